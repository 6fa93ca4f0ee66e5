"""Parameters and the labels of callers, from the job file through a run to its stored row."""

from dataclasses import replace

import anyio
import pytest

from cronstable.api import Actor, CancelRun, Done, StartRun
from cronstable.model.fingerprint import hash_job
from tests.daemons import DUE, Fleet, make_job, virtual

pytestmark = pytest.mark.smoke

PARAMS = {"REGION": {"default": "eu", "choices": ["eu", "us"]}, "NOTE": {"default": ""}}
JOB = {"name": "job", "command": "true", "schedule": "0 * * * *", "params": PARAMS}
US = (("REGION", "us"),)
RETRY = {"maximumRetries": 2, "initialDelay": 20, "maximumDelay": 20, "backoffMultiplier": 1}
RETRIED = JOB | {"onFailure": {"retry": RETRY}}


@virtual
async def test_a_manual_run_gets_its_values_and_a_scheduled_run_the_defaults():
    note = ("NOTE", "${HOME} $(id) {{ 1 }}\nü")
    job = JOB | {"environment": [{"key": "REGION", "value": "shadowed"}]}
    async with Fleet(job, state="shared", lasts=2).running() as fleet:
        node = await fleet.start()
        await node.do(StartRun("job", params=(*US, note)))
        await anyio.sleep(1)
        await node.host.do(CancelRun("job"), Actor("bob", "api"))
        await fleet.wait_until(5)
        assert [(start.env["REGION"], start.env["NOTE"]) for start in fleet.starts] == [("us", note[1]), ("eu", "")]
        await node.stop()
        rows = await (await fleet.start("b")).host.runs("job")
        shown = [(row.key.params, row.key.started_by, row.cancelled_by) for row in rows]
        assert shown == [((), None, None), ((note, *US), "operator", "bob")]


@pytest.mark.parametrize("key", [None, "key"])
@pytest.mark.parametrize(
    ("param", "reason"),
    [
        (("PATH", "/tmp"), "unknown parameter 'PATH'; allowed: REGION, NOTE"),
        (("REGION", "asia"), "parameter REGION cannot be 'asia'; allowed: 'eu', 'us'"),
        (("NOTE", "a\0"), "without a NUL"),
        (("NOTE", "\ud800"), "valid Unicode"),
        (("NOTE", "ü" * 400), "allowed: 2048"),
    ],
)
@virtual
async def test_a_wrong_parameter_is_refused_with_what_is_allowed(key, param, reason):
    async with Fleet(JOB).running() as fleet:
        outcome = await (await fleet.start()).do(StartRun("job", key, params=(param,)))
        assert (outcome.invalid, reason in outcome.reason, fleet.starts) == (True, True, [])


@virtual
async def test_other_values_are_refused_under_the_same_key_and_run_for_the_same_time():
    async with Fleet(JOB, state="shared", at=DUE + 60).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        first = await a.do(StartRun("job", "key", params=US))
        assert await b.do(StartRun("job", "key", params=(("NOTE", ""), *US))) == replace(first, duplicate=True)
        assert "other parameters" in (await b.do(StartRun("job", "key"))).reason
        outcomes = [await a.do(StartRun("job", None, DUE, params)) for params in ((), US, US)]
        assert [isinstance(each, Done) and each.duplicate for each in outcomes] == [False, False, True]
        assert [start.env["REGION"] for start in fleet.starts] == ["us", "eu", "us"]


@pytest.mark.parametrize(
    ("params", "message"),
    [
        *(({name: {"default": ""}}, "controls how programs run") for name in ("PATH", "LD_PRELOAD", "https_proxy")),
        ({"CRONSTABLE_FENCE": {"default": ""}}, "reserves"),
        ({"a=b": {"default": ""}}, "not a valid name"),
        ({"A": {}}, "`default` is missing"),
        ({"A": {"default": "c", "choices": ["a"]}}, "not one of the `choices`"),
        ({"A": {"default": "\0"}}, "NUL"),
        ({"A": {"default": "x" * 2048}}, "the limit is 2048"),
    ],
)
@virtual
async def test_a_wrong_declaration_is_an_error_with_a_remedy(params, message):
    async with Fleet(JOB | {"params": params}).running() as fleet:
        result = fleet.load("a")
        (finding,) = result.findings
        assert (result.config, finding.path[:3], message in finding.message) == (None, ("jobs", 0, "params"), True)
        assert finding.hint or finding.allowed


def test_only_declared_values_change_the_identity_of_a_job():
    def identify(params):
        return hash_job(make_job(raw={"params": params}))

    plain = {"A": {"default": "x"}}
    assert hash_job(make_job()) == identify({})
    assert identify(plain) == identify({"A": {"default": "x", "description": "text"}})
    assert len({identify({}), identify(plain), identify({"A": {"default": "y"}})}) == 3


def list_attempts(fleet):
    return [(start.attempt, start.at, start.env["REGION"]) for start in fleet.starts]


@pytest.mark.parametrize("fault", [None, "restart", "handover", "unstored"])
@virtual
async def test_a_retry_keeps_the_time_the_values_and_the_caller(fault):
    election = None if fault in (None, "restart") else "claims"
    async with Fleet(RETRIED, state="shared", election=election, at=DUE + 60, lasts=1).running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start("a", wait=10)
        if election:
            await fleet.start("b")
        await node.do(StartRun("job", None, DUE - 3600, US))
        node.state_down = fault == "unstored"
        await anyio.sleep(3)
        if fault is not None:
            node.kill()
        if fault == "restart":
            await fleet.start("a")
        await anyio.sleep(200)
        assert list_attempts(fleet) == [(attempt, DUE - 3600, "us") for attempt in range(3)]
        assert {start.key.started_by for start in fleet.starts} == {"operator"}
        assert fleet.starts[-1].node == ("b" if election else "a")


@virtual
async def test_a_node_whose_job_has_no_parameters_does_not_make_the_retry():
    async with Fleet(RETRIED, state="shared", at=DUE + 60).running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start()
        await node.do(StartRun("job", params=US))
        await anyio.sleep(3)
        await node.stop()
        fleet.jobs = [{key: value for key, value in RETRIED.items() if key != "params"}]
        node = await fleet.start(wait=200)
        assert (len(fleet.starts), bool(node.logged("the job was changed"))) == (1, True)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("at", "params", "is_retried"), [(DUE, (), False), (DUE - 3600, (), True), (None, US, True)])
@virtual
async def test_only_a_success_of_the_same_work_ends_a_pending_retry(at, params, is_retried, restarts):
    async with Fleet(RETRIED, state="shared").running() as fleet:
        fleet.failing.add("job")
        node = await fleet.start()
        await fleet.wait_until(2)
        fleet.failing.clear()
        await node.do(StartRun("job", None, at, params))
        await anyio.sleep(1)
        if restarts:
            await node.stop()
            await fleet.start()
        await anyio.sleep(100)
        assert list_attempts(fleet)[2:] == [(1, DUE, "eu")] * is_retried


@virtual
async def test_a_manual_run_beside_a_scheduled_one_gets_its_own_retry():
    async with Fleet(RETRIED, lasts=5).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(2)
        fleet.failing.add("job")
        await node.do(StartRun("job", params=US))
        await anyio.sleep(30)
        assert list_attempts(fleet) == [(0, DUE, "eu"), (0, None, "us"), (1, None, "us")]

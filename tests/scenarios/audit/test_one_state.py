"""Health, the alert, the gate and the audit agree on the state of a job, whatever happens to it."""

import math
import random
from contextlib import asynccontextmanager
from dataclasses import replace

import anyio
import pytest

from cronstable.api import (
    CancelRun,
    DismissOccurrences,
    Done,
    RerunOccurrence,
    Standing,
    StartRun,
    make_judge,
    template_variables,
)
from tests.daemons import DUE, REPORT, virtual
from tests.gossip import Gossip
from tests.scenarios.audit import cluster
from tests.scenarios.audit.cluster import job
from tests.terminal import type_in

LEDGER = job("ledger", alert=REPORT)
HELD = LEDGER | {"onlyIfLastSucceeded": True}
CHILD = job("mail", after=["ledger"])
CLOSE = DismissOccurrences("ledger", 0, 0, "looked at", incident=True)
RELEASE = "`cronstable dismiss ledger --reason WHY`"
JOBS = {
    "plain": [LEDGER],
    "held": [HELD],
    "parent": [LEDGER, CHILD],
    "held parent": [HELD, CHILD],
    "run-all": [LEDGER | {"onMissed": "run-all"}],
    "held run-all": [HELD | {"onMissed": "run-all"}],
}
with_stores = pytest.mark.parametrize("setup", ["alone", "shared store", "gossip"])


@asynccontextmanager
async def running(setup, *jobs, kept=None):
    """Yield the fleet and its last node, which is a follower in a cluster."""
    if setup != "gossip":
        async with cluster.running(setup, *jobs, kept=kept) as found:
            yield found
        return
    async with Gossip(*jobs, state="local", interval=5, timeout=2).running() as fleet:
        yield fleet, (await fleet.start_all())[-1]


async def judge(fleet):
    """Return the job's health, on which all nodes must agree."""
    found = []
    for node in (node for node in fleet.nodes if node.is_running):
        await node.snapshot().cluster_runs.refresh("ledger")
        found.append(make_judge(node.snapshot(), None).judge(node.snapshot().jobs["ledger"]))
    assert len({(each.name, each.note) for each in found}) == 1
    return found[0]


def is_alerting(fleet):
    return bool(fleet.messages) and fleet.messages[-1].event == "onFailure"


def plan_runs(fleet, end):
    """Have the next runs succeed, fail, or hang until they are cancelled."""
    fleet.lasts = math.inf if end == "cancel" else 0
    fleet.script = lambda process: setattr(process, "exit_code", int(end == "fail" and process.job == "ledger"))


def draw_command(rng, newest):
    at = rng.choice([newest, rng.randrange(DUE, newest + 1, 60)])
    return rng.choice(
        [
            RerunOccurrence("ledger", at, force=True),
            StartRun("ledger"),
            StartRun("ledger", scheduled_at=at, force=True),
            DismissOccurrences("ledger", at, at, "not needed"),
            DismissOccurrences("ledger", at, at, "by hand", succeeded=True),
            CLOSE,
        ]
    )


async def check_views(fleet, kind, newest, story):
    """Compare the health with the alert and the audit, and return it."""
    health = await judge(fleet)
    (history,) = await fleet.nodes[-1].snapshot().histories.read(["ledger"], DUE)
    audit = history.judge(DUE, newest)
    # Undone work keeps an alert open, but opens none.
    assert health.name == "undone" or is_alerting(fleet) == (health.name == "failing"), story
    if "run-all" in kind and health.name != "failing":
        assert (health.name == "undone") == any(each.standing is Standing.NOT_DONE for each in audit), story
    last = audit[-1]
    since = [row for row in history.rows if row.order > last.row.order]
    if last.cause == "failure" and all(row.key.nominal_time is not None for row in since):
        assert health.name == "failing", story
    if last.standing is Standing.DONE and not since:
        assert health.name != "failing", story
    return health


@pytest.mark.parametrize(
    ("setup", "kind"),
    [
        *(("alone", kind) for kind in JOBS),
        *(("shared store", kind) for kind in ("held parent", "run-all")),
        *(("gossip", kind) for kind in ("plain", "held run-all")),
    ],
)
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in (1, 2))])
@virtual
async def test_all_views_agree_after_each_drawn_step(setup, kind, seed):
    rng, story, is_held = random.Random(f"{setup} {kind} {seed}"), [], False
    async with running(setup, *JOBS[kind]) as (fleet, _):
        for second in range(0, 480, 20):
            newest = DUE + second // 60 * 60
            plan_runs(fleet, end := rng.choice(["succeed", "succeed", "fail", "fail", "cancel"]))
            await fleet.wait_until(second + 1)
            if second % 60:
                command = draw_command(rng, newest)
                node = rng.choice(fleet.nodes) if isinstance(command, DismissOccurrences) else fleet.nodes[0]
                story.append((second, end, node.name, command, await node.do(command)))
            else:
                story.append((second, end))
                assert any((each.job, each.at) == ("ledger", newest) for each in fleet.starts) != is_held, story
            await anyio.sleep(2)
            for each in JOBS[kind] if end == "cancel" else ():
                await fleet.nodes[0].do(CancelRun(each["name"]))
            await fleet.wait_until(second + 17)
            is_held = (await check_views(fleet, kind, newest, story)).note is not None

        plan_runs(fleet, "succeed")
        await fleet.nodes[0].do(DismissOccurrences("ledger", DUE, newest, "not needed"))
        await fleet.nodes[0].do(CLOSE)
        await anyio.sleep(2)
        assert not is_alerting(fleet), story
        await fleet.wait_until(495)
        assert ((await judge(fleet)).name, fleet.starts[-1].at) == ("ok", DUE + 480), story


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize("end", ["fail", "cancel"])
@virtual
async def test_a_held_job_says_how_to_release_it_after_its_run_has_left_the_history(setup, end):
    async with running(setup, HELD | {"schedule": "*/2 0-9 * * * * *"}, kept=5) as (fleet, node):
        plan_runs(fleet, end)
        await fleet.wait_until(1)
        await fleet.nodes[0].do(CancelRun("ledger"))
        plan_runs(fleet, "succeed")
        await fleet.wait_until(15)
        assert RELEASE in (await node.do(DismissOccurrences("ledger", DUE, DUE, "not needed"))).message
        await fleet.wait_until(91)
        await node.stop()
        node = await fleet.start(node.name, wait=20)
        health, (alert,) = await judge(fleet), fleet.messages
        assert (health.name, len(fleet.starts)) == ("failing", 1)
        assert RELEASE in health.note
        assert RELEASE in template_variables(alert)["message"]
        await node.do(CLOSE)
        await anyio.sleep(20.5)
        assert ((await judge(fleet)).name, is_alerting(fleet), len(fleet.starts) > 1) == ("ok", False, True)


@pytest.mark.parametrize("is_closed", [False, True])
@virtual
async def test_a_long_backfill_and_a_restart_leave_the_state_as_it_was(is_closed):
    async with running("alone", HELD | {"schedule": "0 8 * * *"}, kept=5) as (fleet, node):
        plan_runs(fleet, "fail")
        await fleet.wait_until(5)
        plan_runs(fleet, "succeed")
        if is_closed:
            await node.do(CLOSE)
        for day in range(40, 0, -1):
            assert isinstance(await node.do(StartRun("ledger", scheduled_at=DUE - day * 86_400, force=True)), Done)
            await anyio.sleep(1)
        before = await judge(fleet)
        await node.stop()
        await fleet.start("a", wait=10)
        assert (await judge(fleet)).name == before.name == ("ok" if is_closed else "failing")


@pytest.mark.parametrize("setup", ["alone", "shared store"])
@virtual
async def test_a_failed_step_that_was_finished_by_hand_is_confirmed_and_its_child_starts(setup):
    async with running(setup, HELD | {"onMissed": "run-all"}, CHILD) as (fleet, node):
        plan_runs(fleet, "fail")
        await fleet.wait_until(15)
        assert "waits for ledger" in (await node.do(DismissOccurrences("mail", DUE, DUE, "", succeeded=True))).reason
        assert isinstance(await node.do(DismissOccurrences("ledger", DUE, DUE, "by hand", succeeded=True)), Done)
        await fleet.wait_until(50)
        assert [(each.job, each.at) for each in fleet.starts] == [("ledger", DUE), ("mail", DUE)]
        assert ((await judge(fleet)).name, is_alerting(fleet)) == ("ok", False)


@virtual
async def test_the_incident_of_another_node_is_closed_there():
    async with running("shared store", LEDGER | {"clusterPolicy": "EveryNode"}) as (fleet, node):
        await fleet.wait_until(5)
        plan_runs(fleet, "fail")
        await node.do(StartRun("ledger"))
        await fleet.wait_until(20)
        assert "to close the alert: cronstable dismiss ledger " in template_variables(fleet.messages[-1])["message"]
        assert "--node b" in (await fleet.nodes[0].do(CLOSE)).reason
        assert (await fleet.nodes[0].do(replace(CLOSE, node="b"))).detail == "failed: exit 1"
        await anyio.sleep(20)
        assert ((await judge(fleet)).name, is_alerting(fleet)) == ("ok", False)


@pytest.mark.parametrize(("kind", "alerts"), [("plain", False), ("run-all", True)])
@virtual
async def test_retries_that_end_after_a_later_success_alert_only_if_each_occurrence_counts(kind, alerts):
    retried = JOBS[kind][0] | {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 40}}}
    async with running("alone", retried) as (fleet, node):
        plan_runs(fleet, "fail")
        await fleet.wait_until(5)
        plan_runs(fleet, "succeed")
        assert isinstance(await node.do(StartRun("ledger", scheduled_at=DUE + 1, force=True)), Done)
        await fleet.wait_until(10)
        assert (list(node.snapshot().retries), fleet.messages) == (["ledger"], [])
        await node.reload(retried | {"onFailure": {"retry": {"maximumRetries": 0}}})
        await fleet.wait_until(20)
        assert is_alerting(fleet) == alerts


@virtual
async def test_an_occurrence_that_a_hold_has_skipped_is_owed_after_the_release():
    async with running("alone", *JOBS["held run-all"]) as (fleet, node):
        plan_runs(fleet, "fail")
        await fleet.wait_until(70)
        assert (await type_in(node, "dismiss ledger --succeeded")).code == 2
        assert "would close the failure of ledger (failed" in (await type_in(node, "dismiss ledger --dry-run")).text
        assert RELEASE in (await type_in(node, "status")).text
        await node.do(DismissOccurrences("ledger", DUE, DUE, "by hand", succeeded=True))
        await anyio.sleep(2)
        health = await judge(fleet)
        assert (health.name, health.incident.key.scheduled_at, is_alerting(fleet)) == ("undone", DUE + 60, True)

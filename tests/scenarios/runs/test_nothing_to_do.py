"""A run that exits with one of ``skipExitCodes`` is skipped. A night lasts three minutes."""

import json
import re

import pytest

from cronstable.api import Drain, Outcome, RowKind, template_variables
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.scenarios.flows import ALERT, child, job
from tests.scenarios.paging_site import PAGER, list_subjects, run_with_pager
from tests.scenarios.runners import make_job
from tests.setups import CLUSTERS, SETUPS, WITH_SERVERS, Guide, OneMachine
from tests.terminal import fetch, type_in

NIGHT = 180
IDLE = 99
LOAD = job("load", "*/3 * * * *", skipExitCodes=[IDLE], alert=ALERT)
RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 20}}
HOOKS = {"onSuccess": REPORT, "onFailure": REPORT | RETRY, "onPermanentFailure": REPORT}
FAMILY = (
    child("bill", "load", alert=ALERT),
    child("mail", "bill", alert=ALERT),
    child("rescue", {"job": "load", "when": "failure"}),
    child("tidy", {"job": "load", "when": "always"}),
)
FAILED, SETTLED = "'load' has failed", "'load' needs no repair any more"


def make_site(setup, codes, *others, **keys):
    """The runs of ``load`` exit with the ``codes``, in turn. Any later one has nothing to do."""

    class Exiting(setup):
        def script(self, process):
            if process.job == "load":
                process.exit_code = next(left, IDLE)

    left = iter(codes)
    return Exiting(LOAD | keys, *others)


def name_night(night):
    return f"2027-01-15T08:{night * 3:02}:00Z"


async def describe(node, name="load"):
    await node.snapshot().cluster_runs.refresh(name)
    return json.loads(await fetch(node, f"/jobs/{name}"))


async def list_states(site, name="load"):
    """Return the distinct states of a job on the running nodes, each with its number to repair."""
    entries = [await describe(node, name) for node in site.running_nodes]
    return {(each["state"], each.get("to_repair", 0)) for each in entries}


async def read_metric(node, name, labels=""):
    found = re.search(rf'^cronstable_{name}{{job_name="load"{labels}}} (\S+)', await fetch(node, "/metrics"), re.M)
    return found and float(found[1])


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_the_run_is_skipped_without_a_retry_an_alert_or_a_repair(setup):
    async with make_site(setup, [], onMissed="run-all", onUnfinishedClaim="rerun", **HOOKS).running() as site:
        await site.start_all()
        await site.wait_until(30)
        leader = await site.wait_for_leader()
        (row,) = leader.get_rows("load")
        assert (row.outcome, row.skip_reason, row.exit_code) == (Outcome.SKIPPED, "nothing-to-do", IDLE)
        assert (row.kind, row.key.run_id) == (RowKind.NOTHING_TO_DO, site.starts[0].run_id)
        leader.kill()
        await site.wait_until(60)
        await site.restart(leader)
        await site.wait_until(120)
        assert (len(site.starts), site.messages) == (1, [])
        assert await list_states(site) == {("skipped", 0)}
        for node in site.running_nodes:
            assert (await type_in(node, "audit --to-repair")).code == 0
            assert "it had nothing to do" in (await type_in(node, "why load")).text


@virtual
async def test_each_command_says_that_it_had_nothing_to_do():
    async with make_site(OneMachine, []).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(30)
        run = site.starts[0].run_id
        for command, expected in {
            "status": r"skipped +load .* 99 .*it had nothing to do",
            "runs load": rf"skipped +99 .*{run} .* it had nothing to do",
            "why load": rf"load was skipped .*: it had nothing to do \(nothing-to-do\)\.\n *run {run} on a",
            f"why load {name_night(0)}": rf"was skipped .*: it had nothing to do \(nothing-to-do\)\.\n *run {run} on a",
            "audit load": r"All ok: 1 due, 0 ok, 1 skipped.*\n.*skipped: it had nothing to do \(exit 99\)",
            "run load --wait": r"load: skipped.*: it had nothing to do \(exit 99\)",
            f"rerun load --scheduled-at {name_night(0)} --wait": r"skipped: it had nothing to do \(exit 99\)",
        }.items():
            result = await type_in(node, command)
            assert (result.code, bool(re.search(expected, result.text))) == (0, True), result.text


@pytest.mark.parametrize("setup", [*WITH_SERVERS, OneMachine])
@virtual
async def test_only_a_child_that_always_follows_starts(setup):
    async with make_site(setup, [], *FAMILY, onMissed="run-all").running() as site:
        await site.start_all()
        await site.wait_until(30)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(90)
        assert ([start.job for start in site.starts], site.messages) == (["load", "tidy"], [])
        node = site.running_nodes[0]
        for name in ("bill", "mail", "rescue"):
            assert await list_states(site, name) == {("skipped", 0)}
            why = await type_in(node, f"why {name}")
            assert re.search(rf"{name} was skipped .*: load had nothing to do", why.text)
        assert "blocked" not in (await type_in(node, "status")).text
        assert (await type_in(node, "audit --to-repair")).code == 0


@pytest.mark.parametrize("setup", [Guide, OneMachine])
@virtual
async def test_a_later_child_is_skipped_after_a_restart(setup):
    later = job("bill", "2-59/3 * * * *", after=["load"], alert=ALERT)
    async with make_site(setup, [], later).running() as site:
        await site.start_all()
        await site.wait_until(30)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(150)
        (row,) = await site.running_nodes[0].read_rows("bill")
        assert (row.skip_detail, row.skip_cause) == ("load had nothing to do", "nothing-to-do")
        assert (len(site.starts), site.messages) == (1, [])


@virtual
async def test_a_child_is_still_blocked_by_another_parent_that_has_failed():
    others = job("rates", "*/3 * * * *"), child("bill", "load", "rates")
    async with make_site(OneMachine, [], *others).running() as site:
        site.failing.add("rates")
        await site.start_all()
        await site.wait_until(30)
        assert await list_states(site, "bill") == {("blocked", 1)}


@virtual
async def test_a_success_code_starts_the_children_and_ends_the_alert():
    async with make_site(OneMachine, [1], FAMILY[0], skipExitCodes=[], successExitCodes=[IDLE]).running() as site:
        await site.start_all()
        await site.wait_until(NIGHT + 30)
        assert [start.job for start in site.starts] == ["load", "load", "bill"]
        assert list_subjects(site) == [FAILED, "'load' has recovered"]


@pytest.mark.parametrize(("keys", "outcome"), [({}, "failure"), ({"failsWhen": {"producesStderr": False}}, "skipped")])
@virtual
async def test_the_code_does_not_excuse_output_on_stderr(keys, outcome):
    class Warning(OneMachine):
        def script(self, process):
            process.exit_code, process.stderr = IDLE, b"no files\n"

    async with Warning(LOAD | keys).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(10)
        assert [row.outcome for row in node.get_rows("load")] == [outcome]


@virtual
async def test_it_is_not_late_and_checks_in_but_is_no_last_success():
    sla = {"lateAfterSeconds": 30, "maxTimeSinceSuccessSeconds": 2 * NIGHT}
    monitor = {"url": {"value": "http://127.0.0.1/ping"}, "untilRepaired": True}
    async with make_site(OneMachine, [0], sla=sla, onLate=REPORT, monitor=monitor).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(2 * NIGHT - 10)
        assert [url.partition("?")[0].removeprefix("http://127.0.0.1") for url in site.requests] == 2 * [
            "/ping/start",
            "/ping",
        ]
        assert site.messages == []
        await site.wait_until(3 * NIGHT + 10)
        assert [message.facts.check for message in site.messages] == ["maxTimeSinceSuccess"]
        assert await read_metric(node, "job_last_success_timestamp_seconds") == pytest.approx(DUE, abs=1)
        assert await read_metric(node, "job_runs_total", ',status="skipped"') == 3
        assert await read_metric(node, "job_last_run_success") == 1


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_it_ends_no_alert_or_page_of_an_earlier_night(setup):
    async with run_with_pager(make_site(setup, [1, IDLE, IDLE, 0], alert=PAGER)) as site:
        await site.wait_until(NIGHT + 30)
        assert await read_metric(await site.wait_for_leader(), "job_last_run_success") == 0
        await site.restart(await site.wait_for_leader())
        await site.wait_until(2 * NIGHT + 30)
        assert (list_subjects(site), site.pages) == ([FAILED], [("load", "open")])
        assert await list_states(site) == {("failed", 1)}
        await site.wait_until(3 * NIGHT + 30)
        assert set(list_subjects(site)[1:]) == {"'load' has recovered"}


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("hands_over", [False, True])
@virtual
async def test_a_retry_settles_its_own_failure(setup, hands_over):
    async with run_with_pager(make_site(setup, [1], onFailure=PAGER | RETRY, onMissed="run-all")) as site:
        await site.wait_until(5)
        if hands_over:
            await site.restart(await site.wait_for_leader())
        await site.wait_until(NIGHT - 10)
        assert [start.attempt for start in site.starts] == [0, 1]
        assert ([each.alert for each in site.messages], site.pages[0]) == ([None], ("load", "open"))
        assert set(site.pages[1:]) == {("load", "close")}
        assert await list_states(site) == {("skipped", 0)}
        entry = await describe(await site.wait_for_leader())
        assert (entry["failing"], entry.get("failure_streak")) == (False, None)


@pytest.mark.parametrize("setup", [Guide, OneMachine])
@virtual
async def test_a_retry_leaves_the_failure_of_an_earlier_night_open(setup):
    async with make_site(setup, [1, 1, 1, 1], onFailure=RETRY).running() as site:
        await site.start_all()
        await site.wait_until(NIGHT + 60)
        assert (len(site.starts), list_subjects(site)) == (5, [FAILED])
        node = site.running_nodes[-1]
        assert (await describe(node))["incident"]["run_id"] == site.starts[2].run_id
        assert (await type_in(node, f"rerun load --scheduled-at {name_night(0)} --wait")).code == 0
        await site.wait_until(NIGHT + 120)
        assert (list_subjects(site), await list_states(site)) == ([FAILED, SETTLED], {("skipped", 0)})


@virtual
async def test_the_retry_of_a_manual_run_settles_it_but_another_manual_run_does_not():
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 20}}
    async with make_site(OneMachine, [1, IDLE, 1, 1], schedule="@manual", onFailure=retry).running() as site:
        (node,) = await site.start_all()
        await type_in(node, "run load")
        await site.wait_until(30)
        assert (site.messages, await list_states(site)) == ([], {("skipped", 0)})
        for second in (90, 150):
            await type_in(node, "run load")
            await site.wait_until(second)
            assert (list_subjects(site), await list_states(site)) == ([FAILED], {("failed", 1)})
        assert len(site.starts) == 5


@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_a_run_that_outlasts_its_leaders_term_skips_its_child(state):
    site = make_site(Fleet, [], FAMILY[0], onUnfinishedClaim="rerun")
    site.election, site.state, site.lasts = "claims", state, 30
    async with site.running():
        old, new = await site.start("a"), await site.start("b")
        await site.wait_until(5)
        await old.do(Drain())
        await site.wait_until(90)
        assert (new.leads, len(site.starts), site.messages) == (True, 1, [])
        assert [row.skip_detail for row in await new.read_rows("bill")] == ["load had nothing to do"]


@virtual
async def test_a_settled_failure_does_not_count_towards_the_next_alert():
    alert = ALERT | {"afterFailures": 2}
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 20}}
    async with make_site(OneMachine, [1, IDLE, 1, 1, 1, 1], onFailure=retry, alert=alert).running() as site:
        await site.start_all()
        await site.wait_until(NIGHT + 60)
        assert site.messages == []
        await site.wait_until(2 * NIGHT + 60)
        assert list_subjects(site) == [FAILED]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("on_missed", ["skip", "run-all"])
@pytest.mark.parametrize(
    "repair",
    [
        f"rerun load --scheduled-at {name_night(0)} --wait",
        "rerun --to-repair --wait",
        f"run load --scheduled-at {name_night(0)} --wait",
        f"backfill load --from {name_night(0)} --to {name_night(0)} --force",
    ],
    ids=["rerun", "to-repair", "run", "backfill"],
)
@virtual
async def test_a_repair_settles_its_own_failure(setup, on_missed, repair):
    children = FAMILY[:2] if setup in WITH_SERVERS else ()
    async with make_site(setup, [1], *children, onMissed=on_missed).running() as site:
        await site.start_all()
        await site.wait_until(20)
        await site.restart(await site.wait_for_leader())
        await site.wait_until(70)
        result = await type_in(site.running_nodes[0], repair)
        assert result.code == 0, result.text
        await site.wait_until(NIGHT - 10)
        assert ([start.job for start in site.starts], list_subjects(site)) == (["load", "load"], [FAILED, SETTLED])
        message = template_variables(site.messages[-1])["message"]
        assert message == "load ran again for 2027-01-15 08:00 UTC, and had nothing to do (exit 99).\n"
        for each in site.jobs:
            assert {count for _, count in await list_states(site, each["name"])} == {0}
        assert (await type_in(site.running_nodes[0], "audit --to-repair")).code == 0


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", CLUSTERS)
@virtual
async def test_a_manual_run_on_another_node_ends_the_waiting_retry_of_its_time(setup):
    async with make_site(setup, [1], onFailure={"retry": {"maximumRetries": 1, "initialDelay": 90}}).running() as site:
        await site.start_all()
        await site.wait_until(20)
        follower = next(node for node in site.running_nodes if not node.leads)
        assert (await type_in(follower, f"run load --scheduled-at {name_night(0)} --wait")).code == 0
        await site.wait_until(NIGHT - 10)
        assert (len(site.starts), site.messages, await list_states(site)) == (2, [], {("skipped", 0)})


@virtual
async def test_a_rerun_settles_a_missed_night():
    async with make_site(OneMachine, [0]).running() as site:
        site.state_keys = {"catchUpWindow": "1m"}
        (node,) = await site.start_all()
        await site.wait_until(30)
        await node.stop()
        await site.wait_until(NIGHT + 70)
        node = await site.restart(node)
        await site.wait_until(NIGHT + 90)
        assert await list_states(site) == {("missed", 1)}
        assert (await type_in(node, "rerun --to-repair --wait")).code == 0
        await site.wait_until(2 * NIGHT - 10)
        assert list_subjects(site) == ["'load' missed 1 run", SETTLED]
        assert await list_states(site) == {("skipped", 0)}


@virtual
async def test_a_backfill_goes_on_and_leaves_the_children_out():
    async with make_site(Guide, [1, 1, IDLE, 0], *FAMILY[:2], onMissed="run-all").running() as site:
        node, *_ = await site.start_all()
        await site.wait_until(NIGHT + 30)
        result = await type_in(node, f"backfill load --from {name_night(0)} --to {name_night(1)} --with-children")
        assert (result.code, "load: 1 ok, 0 failed, 1 skipped, 0 left" in result.text) == (0, True), result.text
        assert [(start.job, start.at - DUE) for start in site.starts[2:]] == [
            ("load", 0),
            ("load", NIGHT),
            ("bill", NIGHT),
            ("mail", NIGHT),
        ]
        assert (await type_in(node, "audit --to-repair")).code == 0


@virtual
async def test_a_backfill_does_the_work_that_has_arrived_later():
    async with make_site(Guide, [IDLE, IDLE, 0], FAMILY[0]).running() as site:
        node, *_ = await site.start_all()
        await site.wait_until(30)
        for _ in range(2):
            result = await type_in(node, f"backfill load --from {name_night(0)} --to {name_night(0)} --with-children")
            assert result.code == 0, result.text
        assert [(start.job, start.at) for start in site.starts] == [*[("load", DUE)] * 3, ("bill", DUE)]


@virtual
async def test_it_sets_no_hold():
    async with make_site(OneMachine, [], onlyIfLastSucceeded=True).running() as site:
        await site.start_all()
        await site.wait_until(NIGHT + 10)
        assert [start.at - DUE for start in site.starts] == [0, NIGHT]


@pytest.mark.parametrize("by", ["retry", "run load --wait", f"rerun load --scheduled-at {name_night(0)} --wait"])
@virtual
async def test_it_releases_no_hold_and_the_hold_is_told(by):
    keys = {"onFailure": RETRY} if by == "retry" else {}
    async with make_site(OneMachine, [1], onlyIfLastSucceeded=True, **keys).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(30)
        if by != "retry":
            await type_in(node, by)
        await site.wait_until(60)
        assert list_subjects(site) == [FAILED]
        node = await site.restart(node)
        await site.wait_until(NIGHT + 10)
        assert (len(site.starts), node.get_rows("load")[-1].skip_reason) == (2, "last-not-succeeded")
        assert (await type_in(node, "dismiss load --reason empty")).code == 0
        await site.wait_until(2 * NIGHT + 10)
        assert (len(site.starts), list_subjects(site)) == (3, [FAILED, SETTLED])


@virtual
async def test_many_runs_with_nothing_to_do_do_not_hide_an_old_failure():
    codes = [1, 1, *[IDLE] * 30, 1, IDLE]
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 1}}
    async with make_site(OneMachine, codes, schedule="*/5 * * * * * *", onFailure=retry, alert=None).running() as site:
        (node,) = await site.start_all()
        await site.wait_until(300)
        assert (await describe(node))["incident"]["run_id"] == site.starts[1].run_id
        node = await site.restart(node)
        await site.wait_until(320)
        assert (await describe(node))["incident"]["run_id"] == site.starts[1].run_id


@pytest.mark.parametrize("setup", ["single local", "log shared"])
@virtual
async def test_the_daemon_that_adopts_a_run_skips_it(fleet, engine):
    async with fleet.running(**make_job("job", exit_code=IDLE, retry=True, skipExitCodes=[IDLE])) as (first, *_):
        await fleet.wait_until(5)
        first.kill()
        second = await fleet.start("a")
        await fleet.wait_until(90)
        assert [(row.kind, row.exit_code) for row in await second.read_rows()] == [(RowKind.NOTHING_TO_DO, IDLE)]
        assert (len(engine.runs), fleet.messages) == (1, [])

"""Undone occurrences stay an incident until they are repaired or dismissed, in whole daemons on virtual time."""

import math
from dataclasses import replace

import anyio
import pytest

from cronstable.api import (
    DismissOccurrences,
    Done,
    NoSuchJob,
    Refused,
    RerunOccurrence,
    StartRun,
    make_judge,
    template_variables,
)
from cronstable_daemon.builtin.web.documents.health import describe_health
from cronstable_daemon.builtin.web.documents.jobs import describe_job
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.audit.cluster import everywhere, expect, job, list_alerts, running, with_stores
from tests.terminal import type_in

ALERT = {"onMissed": True, **REPORT}
EACH = {"onMissed": "run-all", "alert": ALERT}
CHAIN = (job("invoice", **EACH), job("charge", after=["invoice"], **EACH))
FRIDAY = DUE + 60
FAILED = {("invoice", 1)}
FAILING = "has failed"
RUNS_AGAIN = "runs again, but 2 occurrences are not done"
RECOVERED = "has recovered"


def dismiss(first=FRIDAY, last=None, name="invoice", reason="billed by hand", **keys):
    return DismissOccurrences(name, first, last or first, reason, **keys)


async def describe(fleet, name="invoice"):
    """Return a job's fields of health, on which all running nodes must agree."""
    found = []
    for node in (node for node in fleet.nodes if node.is_running):
        await node.snapshot().cluster_runs.refresh(name)
        snapshot = node.snapshot()
        found.append(describe_health(make_judge(snapshot), snapshot.jobs[name], snapshot.node_name))
    states = [(each["health"], each.get("undone", {}).get("count")) for each in found]
    assert states == states[:1] * len(states)
    return found[0]


async def judge(fleet, *names):
    entries = [await describe(fleet, name) for name in names or ("invoice", "charge")]
    return [(entry["health"], entry.get("undone", {}).get("count", 0)) for entry in entries]


def get_text(fleet):
    return template_variables(fleet.messages[-1])["message"]


def count_reads(fleet):
    return sum(call[1] == "read" and call[2].startswith("runs/") for call in fleet.state_calls)


@pytest.mark.rotate("setup")
@everywhere
@pytest.mark.parametrize("remedy", ["rerun", "dismiss"])
@virtual
async def test_a_failure_stays_an_incident_after_later_successes(setup, remedy):
    async with running(setup, *CHAIN, failures=FAILED) as (fleet, node):
        await fleet.wait_until(200)
        assert await judge(fleet) == [("undone", 1), ("undone", 1)]
        (series,) = (await describe(fleet, "charge"))["undone"]["series"]
        assert series["repair"]["command"] == "cronstable rerun invoice --scheduled-at 2027-01-15T08:01:00+00:00"
        assert list_alerts(fleet) == [FAILING, RUNS_AGAIN]
        variables = template_variables(fleet.messages[-1])
        assert [variables[key] for key in ("alert", "success", "undone")] == ["recovered", False, 2]
        assert "not done: invoice, 2027-01-15 08:01 UTC: failed: exit 3\nto repair: cronst" in get_text(fleet)

        command = dismiss() if remedy == "dismiss" else RerunOccurrence("invoice", FRIDAY)
        assert isinstance(await (node if remedy == "dismiss" else fleet.nodes[0]).do(command), Done)
        await fleet.wait_until(230)
        assert await judge(fleet) == [("ok", 0), ("ok", 0)]
        await fleet.wait_until(310)
        end = RECOVERED if remedy == "rerun" else "needs no repair any more"
        assert (list_alerts(fleet), list_alerts(fleet, "charge")) == ([FAILING, RUNS_AGAIN, end], [])
        assert (fleet.messages[-1].event, get_text(fleet).count("\n")) == ("onSuccess", 1)
        assert not [name for each in fleet.stores.values() for name in each.documents if name.startswith("alerts/")]


@pytest.mark.rotate("setup")
@with_stores
@pytest.mark.parametrize("policy", ["Leader", "EveryNode"])
@virtual
async def test_a_time_is_to_repair_only_after_its_last_retry(setup, policy):
    retry = {"retry": {"maximumRetries": 2, "initialDelay": 10, "backoffMultiplier": 1}}
    invoice = job("invoice", "1 8 * * *", onFailure=retry, clusterPolicy=policy, **EACH)
    async with running(setup, invoice, lasts=10) as (fleet, node):
        fleet.failing.add("invoice")
        for second in range(65, 110, 10):  # in each run and each delay
            await fleet.wait_until(second)
            await expect(node, 0)
            assert "failed" not in (await type_in(node, "status")).text
        await fleet.wait_until(115)
        await expect(node, len(fleet.nodes) if policy == "EveryNode" else 1)


@virtual
async def test_the_audit_says_that_a_repair_is_under_way():
    jobs = (CHAIN[0] | {"schedule": "1 8 * * *"}, CHAIN[1])
    async with running("shared store", *jobs, failures=FAILED, lasts=10) as (fleet, node):
        await fleet.wait_until(80)
        assert "tried again" not in (await expect(node, 2)).text
        await node.do(RerunOccurrence("invoice", FRIDAY))
        for second, count in (86, 2), (96, 1):
            await fleet.wait_until(second)
            for each in fleet.nodes:
                assert (await expect(each, count)).text.splitlines()[0].endswith("; it is being tried again")


@virtual
async def test_a_descendant_counts_and_other_jobs_recover_with_their_next_success():
    jobs = (CHAIN[0], job("charge", after=["invoice"], alert=ALERT), job("sync", alert=ALERT))
    async with running("shared store", *jobs, failures={("charge", 1), ("sync", 1)}) as (fleet, _):
        await fleet.wait_until(130)
        assert await judge(fleet, "invoice", "charge", "sync") == [("ok", 0), ("undone", 1), ("ok", 0)]
        assert list_alerts(fleet, "charge") == [FAILING, "runs again, but 1 occurrence is not done"]
        assert (list_alerts(fleet, "sync"), list_alerts(fleet)) == ([FAILING, RECOVERED], [])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@pytest.mark.parametrize("second", [70, 130])
@virtual
async def test_the_incident_survives_a_restart_or_a_new_leader_and_reminds(setup, second):
    jobs = (CHAIN[0] | {"alert": ALERT | {"repeatAfter": 150}}, CHAIN[1])
    async with running(setup, *jobs, failures=FAILED) as (fleet, _):
        await fleet.wait_until(second)
        fleet.nodes[0].kill()
        node = await fleet.start("a")
        await fleet.wait_until(370)
        assert await judge(fleet) == [("undone", 1), ("undone", 1)]
        assert list_alerts(fleet) == [FAILING, RUNS_AGAIN, "still needs a repair: 2 occurrences are not done"]
        await node.do(RerunOccurrence("invoice", FRIDAY))
        await fleet.wait_until(400)
        assert (await judge(fleet), list_alerts(fleet)[3:]) == ([("ok", 0), ("ok", 0)], [RECOVERED])


@virtual
async def test_a_restarted_peer_learns_of_the_failure_and_of_its_dismissal_from_other_stores():
    async with running("peers", *CHAIN, failures=FAILED) as (fleet, node):
        await fleet.wait_until(130)
        await node.stop()
        node = await fleet.start("b", wait=20)
        assert await judge(fleet) == [("undone", 1), ("undone", 1)]
        await node.do(dismiss())
        await fleet.nodes[0].stop()
        await fleet.start("a", wait=20)
        assert await judge(fleet) == [("ok", 0), ("ok", 0)]


@virtual
async def test_a_parent_that_is_repaired_alone_keeps_the_incident_open_for_its_child():
    async with running("shared store", *CHAIN, failures=FAILED) as (fleet, node):
        await fleet.wait_until(70)
        fleet.failures = ()
        await node.do(StartRun("invoice", scheduled_at=FRIDAY))
        await fleet.wait_until(130)
        assert await judge(fleet) == [("ok", 0), ("undone", 1)]
        assert list_alerts(fleet) == [FAILING, "runs again, but 1 occurrence is not done"]
        assert "to repair: cronstable rerun charge --scheduled-at 2027-01-15T08:01:00+00:00\n" in get_text(fleet)
        await node.do(StartRun("charge", scheduled_at=FRIDAY))
        await fleet.wait_until(150)
        assert (await judge(fleet), list_alerts(fleet)[2:]) == ([("ok", 0), ("ok", 0)], [RECOVERED])


@virtual
async def test_a_new_failure_alerts_again_and_one_repair_does_not_close_the_incident():
    async with running("alone", CHAIN[0], failures={("invoice", 1), ("invoice", 3)}) as (fleet, node):
        await fleet.wait_until(250)
        assert list_alerts(fleet)[2:] == [FAILING, RUNS_AGAIN]
        await node.do(RerunOccurrence("invoice", FRIDAY))
        await fleet.wait_until(310)
        assert (await judge(fleet, "invoice"), len(fleet.messages)) == ([("undone", 1)], 4)


@pytest.mark.parametrize(("deadline", "missed"), [({}, 0), ({"startingDeadlineSeconds": 30}, 2)])
@virtual
async def test_a_missed_occurrence_is_undone_and_a_backlog_is_not(deadline, missed):
    async with running("alone", CHAIN[0] | deadline, lasts=20) as (fleet, node):
        await fleet.wait_until(30)
        await node.stop()
        await fleet.wait_until(190)
        node = await fleet.start("a", wait=5)
        assert await judge(fleet, "invoice") == [("missed", 2) if missed else ("running", 0)]
        await fleet.wait_until(290)
        assert await judge(fleet, "invoice") == [("undone", 2) if missed else ("ok", 0)]
        assert list_alerts(fleet) == (["missed 2 runs", RUNS_AGAIN] if missed else [])
        outcome = await node.do(dismiss(DUE, DUE + 10_000))
        assert [(each.first, each.count) for each in getattr(outcome, "dismissed", ())] == [(FRIDAY, 2)][:missed]
        assert await judge(fleet, "invoice") == [("ok", 0)]


@virtual
async def test_old_failures_are_shown_and_send_no_alert():
    async with running("alone", job("invoice"), failures=FAILED) as (fleet, node):
        await fleet.wait_until(130)
        await node.stop()
        fleet.jobs = [CHAIN[0] | {"alert": ALERT | {"repeatAfter": 60}}]
        await fleet.start("a")
        await fleet.wait_until(330)
        assert (await judge(fleet, "invoice"), fleet.messages) == ([("undone", 1)], [])


@pytest.mark.parametrize("failures", [(), FAILED])
@virtual
async def test_a_success_reads_no_history(failures):
    async with running("shared store", CHAIN[0], failures=failures) as (fleet, _):
        await fleet.wait_until(150)
        before = count_reads(fleet)
        await fleet.wait_until(400)
        assert count_reads(fleet) == before > 0


@virtual
async def test_the_history_is_not_trimmed_while_an_occurrence_is_undone():
    frequent = job("invoice", "*/5 * * * * * *", onMissed="run-all")
    async with running("alone", frequent, kept=5) as (fleet, node):
        fleet.script = lambda process: setattr(process, "exit_code", int((process.at, process.attempt) == (FRIDAY, 0)))
        await fleet.wait_until(402)
        await node.stop()
        node = await fleet.start("a", wait=10)
        assert await judge(fleet, "invoice") == [("undone", 1)]
        assert isinstance(await node.do(RerunOccurrence("invoice", FRIDAY)), Done)
        await fleet.wait_until(602)
        assert (await judge(fleet, "invoice"), len(fleet.read_stream("runs/invoice")) < 25) == ([("ok", 0)], True)


@pytest.mark.parametrize("is_repaired", [False, True])
@virtual
async def test_an_occurrence_that_leaves_the_history_is_kept_in_memory_and_told(is_repaired):
    async with running("peers without a store", CHAIN[0], failures=FAILED) as (fleet, node):
        await fleet.wait_until(130)
        if is_repaired:
            await fleet.nodes[0].do(RerunOccurrence("invoice", FRIDAY))
        await fleet.wait_until(1990)
        assert await judge(fleet, "invoice") == [("ok", 0) if is_repaired else ("undone", 1)]
        assert len(node.logged("2027-01-15T08:01:00Z is not done, and has left the history")) == (not is_repaired)
        await node.do(dismiss())
        await node.stop()
        await fleet.start("b", wait=20)
        # The peer still passes on the failure, but not what came after it.
        assert await judge(fleet, "invoice") == [("ok", 0)]


@virtual
async def test_an_outage_of_the_store_neither_closes_the_incident_nor_dismisses():
    async with running("alone", *CHAIN, failures=FAILED) as (fleet, node):
        await fleet.wait_until(70)
        node.state_down = True
        await fleet.wait_until(190)
        assert (await judge(fleet), list_alerts(fleet)) == ([("undone", 1), ("undone", 1)], [FAILING, RUNS_AGAIN])
        assert (await node.do(dismiss())).temporary


# -- dismissals --------------------------------------------------------------------------------------------------------


@with_stores
@virtual
async def test_a_dismissal_is_a_row_and_can_be_followed_by_a_rerun_and_another(setup):
    async with running(setup, *CHAIN, failures=FAILED) as (fleet, node):
        await fleet.wait_until(130)
        plan = await node.do(dismiss(reason="", dry_run=True))
        assert ([each.text for each in plan.dismissed], plan.blocked) == (["failed: exit 3"], ("charge",))
        assert await node.do(dismiss()) == plan
        row = (await node.read_rows("invoice"))[0]
        assert (row.skip_reason, row.skip_detail, row.key.started_by) == ("dismissed", "billed by hand", "operator")
        assert node.logged("dismissal") == [
            'dismissal of job invoice with the reason "billed by hand" by operator (test): '
            "done, 1 occurrence from 2027-01-15T08:01:00Z"
        ]
        assert "dismissed by operator: billed by hand" in (await node.do(dismiss())).reason
        snapshot = fleet.nodes[0].snapshot()
        assert describe_job(snapshot, snapshot.jobs["invoice"], 0)["last_run"]["outcome"] == "success"

        fleet.script = lambda process: setattr(process, "exit_code", int(process.at == FRIDAY))
        await anyio.sleep(5)
        assert (await fleet.nodes[0].do(RerunOccurrence("invoice", FRIDAY))).repeats
        await fleet.nodes[0].do(RerunOccurrence("invoice", FRIDAY, force=True))
        await fleet.wait_until(190)
        assert await judge(fleet) == [("undone", 1), ("undone", 1)]
        await node.do(dismiss())
        await anyio.sleep(10)
        assert await judge(fleet) == [("ok", 0), ("ok", 0)]


@pytest.mark.rotate("setup")
@everywhere
@pytest.mark.parametrize("keys", [EACH, {"alert": ALERT}])
@virtual
async def test_dismissing_the_newest_failure_ends_the_incident_of_any_job(setup, keys):
    jobs = (job("invoice", **keys), job("charge", after=["invoice"]), job("mail", after=["charge"]))
    async with running(setup, *jobs, failures=FAILED) as (fleet, node):
        await fleet.wait_until(70)
        assert [health for health, _ in await judge(fleet, "invoice")] == ["failing"]
        await node.do(dismiss())
        await fleet.wait_until(90)
        assert await judge(fleet, "invoice", "charge", "mail") == [("ok", 0)] * 3
        assert list_alerts(fleet) == [FAILING, "needs no repair any more"]
        assert get_text(fleet) == "operator has dismissed invoice for 2027-01-15 08:01 UTC: billed by hand\n"


@virtual
async def test_a_range_dismisses_only_what_is_undone_and_bad_commands_are_refused():
    failures = {("invoice", minute) for minute in (1, 2, 4)}
    async with running("alone", CHAIN[0], failures=failures) as (fleet, node):
        await fleet.wait_until(290)
        fleet.lasts = math.inf
        await fleet.wait_until(310)
        assert await node.do(dismiss(name="nothing")) == NoSuchJob("nothing")
        for command in (dismiss(reason=" "), dismiss(reason="x" * 301), dismiss(FRIDAY, DUE)):
            assert (await node.do(command)).invalid
        for at, words in ((DUE, "succeeded"), (DUE + 300, "cancel it"), (DUE + 1, "no known"), (DUE + 600, "no known")):
            assert words in (await node.do(dismiss(at))).reason
        done = await node.do(dismiss(DUE, DUE + 600))
        assert [(each.first - DUE, each.count) for each in done.dismissed] == [(60, 2), (240, 1)]
        assert await judge(fleet, "invoice") == [("running", 0)]


@virtual
async def test_each_node_answers_for_its_own_occurrences_of_a_job_on_every_node():
    async with running("shared store", CHAIN[0] | {"clusterPolicy": "EveryNode"}, failures=FAILED) as (fleet, node):
        await fleet.wait_until(130)
        assert await judge(fleet, "invoice") == [("undone", 2)]
        await node.do(dismiss())
        await anyio.sleep(10)
        assert [each["node"] for each in (await describe(fleet))["undone"]["series"]] == ["a"]
        assert [each.node for each in fleet.messages if each.event == "onSuccess"] == ["b"]


# -- the obvious command -----------------------------------------------------------------------------------------------


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone without a store", "shared store"])
@pytest.mark.parametrize("keys", [EACH, {"alert": ALERT}])
@virtual
async def test_a_run_without_a_time_points_to_rerun_and_announces_no_recovery(setup, keys):
    async with running(setup, job("invoice", **keys), job("charge", after=["invoice"]), failures=FAILED) as (
        fleet,
        node,
    ):
        await fleet.wait_until(10)
        assert (await node.do(StartRun("invoice"))).message is None
        await fleet.wait_until(70)
        await describe(fleet)
        done = await node.do(StartRun("invoice"))
        assert "`cronstable rerun invoice --scheduled-at 2027-01-15T08:01:00+00:00`" in done.message
        assert "`cronstable rerun invoice --scheduled-at" in (await node.do(StartRun("charge"))).message
        await fleet.wait_until(90)
        assert list_alerts(fleet) == [FAILING]
        assert isinstance(await node.do(RerunOccurrence("invoice")), Done)
        await fleet.wait_until(110)
        assert list_alerts(fleet) == [FAILING, RECOVERED]


async def interrupt(fleet):
    """Lose the leader during the run of ``FRIDAY``."""
    await fleet.wait_until(50)
    fleet.lasts = math.inf
    await fleet.wait_until(62)
    fleet.lasts = 0
    fleet.nodes[0].kill()
    node = await fleet.start("a")
    await fleet.wait_until(115)
    return node


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@pytest.mark.parametrize("command", [RerunOccurrence("invoice", FRIDAY), StartRun("invoice", "key", FRIDAY)])
@virtual
async def test_repeating_an_interrupted_run_needs_force_and_its_alert_says_so(setup, command):
    async with running(setup, job("invoice", alert=ALERT)) as (fleet, _):
        node = await interrupt(fleet)
        assert list_alerts(fleet) == ["was interrupted"]
        assert "\nreason: interrupted: its node went down, and the run has no known result\n" in get_text(fleet)
        assert "--force can do the work twice, so paste it only once\nif it has succeeded: " in get_text(fleet)
        assert "08:01:00+00:00 --succeeded\nto repair: cronstable rerun " in get_text(fleet)
        assert "08:01:00+00:00 --force\n" in get_text(fleet)
        refused = await node.do(command)
        assert isinstance(refused, Refused)
        assert "was interrupted, so it may have succeeded" in refused.reason
        assert refused.repeats or refused.admission
        assert (await node.do(RerunOccurrence("invoice", FRIDAY, dry_run=True))).repeats
        assert isinstance(await node.do(replace(command, force=True)), Done)
        await anyio.sleep(3)
        assert [start.at for start in fleet.starts].count(FRIDAY) == 2


@virtual
async def test_an_interrupted_repair_needs_force_too():
    async with running("alone", job("invoice"), failures=FAILED) as (fleet, node):
        await fleet.wait_until(70)
        fleet.lasts = math.inf
        await node.do(StartRun("invoice", scheduled_at=FRIDAY))
        await anyio.sleep(2)
        node.kill()
        node = await fleet.start("a", wait=30)
        for command in (RerunOccurrence("invoice", FRIDAY), StartRun("invoice", "key", FRIDAY)):
            assert "was interrupted" in (await node.do(command)).reason


@virtual
async def test_a_job_that_is_safe_to_repeat_needs_no_force():
    async with running("alone", job("invoice", alert=ALERT)) as (fleet, _):
        node = await interrupt(fleet)
        await node.reload(job("invoice", alert=ALERT, onUnfinishedClaim="rerun"))
        assert isinstance(await node.do(RerunOccurrence("invoice", FRIDAY)), Done)


@virtual
async def test_a_success_for_an_older_time_is_no_recovery():
    async with running("alone", job("invoice", alert=ALERT), failures={("invoice", 1), ("invoice", 2)}) as (
        fleet,
        node,
    ):
        await fleet.wait_until(130)
        await node.do(RerunOccurrence("invoice", FRIDAY))
        await fleet.wait_until(140)
        assert list_alerts(fleet) == [FAILING]
        await fleet.wait_until(190)
        assert list_alerts(fleet) == [FAILING, RECOVERED]

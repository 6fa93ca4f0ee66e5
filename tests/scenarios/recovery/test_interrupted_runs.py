"""Whole daemons on virtual time lose a node during a run: with a claim log, with a shared store, and with both."""

import json
import signal

import pytest

from cronstable.model.runs import Outcome
from cronstable.testing.clock import run_virtual
from tests.daemons import DUE
from tests.scenarios.runners import add_engine

EVERY_SETUP = pytest.mark.parametrize("setup", ["log", "shared", "log shared", "log local"])


@pytest.mark.rotate("setup")
@EVERY_SETUP
@pytest.mark.parametrize(("policy", "restart_at"), [("skip", 5), ("skip", 25), ("rerun", 5), ("rerun", 25)])
def test_concurrent_runs_of_a_killed_node_are_each_reported_once(fleet, policy, restart_at):
    async def scenario():
        async with fleet.running(schedule="0-2 0 * * * * *", onUnfinishedClaim=policy) as (a, _):
            await fleet.wait_until(4)
            a.kill()
            await fleet.wait_until(restart_at)
            await fleet.start("a")
            await fleet.wait_until(50)
            facts = sorted((int(row.started_at) - DUE, row.node, row.outcome, row.fail_reason) for row in fleet.reports)
            assert facts == [(at, "a", "unknown", "interrupted") for at in range(3)]
            assert sorted(fleet.completed) == [(at, 1) for at in range(3) if policy == "rerun"]
            shown = [sum(row.interrupted for row in await node.read_rows()) for node in fleet.nodes[1:]]
            assert (min if "shared" in fleet.setup else max)(shown) == 3

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@EVERY_SETUP
def test_a_run_that_ended_just_before_the_kill_is_not_interrupted(fleet):
    async def scenario():
        fleet.lasts = 0.01
        async with fleet.running(onUnfinishedClaim="rerun") as (a, b):
            await fleet.wait_until(0.05)
            a.kill()
            await fleet.wait_until(30)
            assert (fleet.reports, fleet.completed) == ([], [(0, 0)])
            assert all(row.outcome is Outcome.SUCCESS for row in await b.read_rows())

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@EVERY_SETUP
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_draining_node_is_interrupted_only_if_it_is_killed(fleet, is_killed):
    async def scenario():
        async with fleet.running() as (a, _):
            await fleet.wait_until(1)
            a.request_stop()
            await fleet.wait_until(19)
            assert not fleet.reports
            if is_killed:
                a.kill()
            await fleet.wait_until(40)
            assert len(fleet.reports) == is_killed

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_an_orderly_stop_of_all_nodes_is_no_interruption_after_the_notes_expire(fleet):
    async def scenario():
        async with fleet.running() as nodes:
            await fleet.wait_until(1)
            for node in nodes:
                node.request_stop()
            await fleet.wait_until(40)
            fleet.lease.entries.clear()
            await fleet.start("a")
            await fleet.wait_until(55)
            assert not fleet.reports

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@EVERY_SETUP
def test_the_result_of_a_node_that_was_cut_off_replaces_the_row(fleet):
    async def scenario():
        async with fleet.running() as (a, b):
            await fleet.wait_until(1)
            a.cut_off = True
            await fleet.wait_until(25)
            assert [row.interrupted for row in await b.read_rows()] == [True]
            a.cut_off = False
            await fleet.wait_until(50)
            assert [(row.outcome, row.node) for row in await b.read_rows()] == [(Outcome.SUCCESS, "a")]
            assert len(fleet.reports) == 1

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@EVERY_SETUP
def test_a_process_that_outlived_its_daemon_is_not_interrupted(fleet):
    async def scenario():
        fleet.lasts = 100.0
        async with fleet.running(onUnfinishedClaim="rerun") as (a, _):
            await fleet.wait_until(1)
            a.kill(with_jobs=False)
            await fleet.wait_until(9)
            a = await fleet.start("a")
            await fleet.wait_until(25)
            (run,) = a.snapshot().live["job"]
            fleet.processes[run.pid].end(signal.SIGKILL)
            await fleet.wait_until(50)
            assert [(row.outcome, row.interrupted) for row in await a.read_rows()] == [(Outcome.UNKNOWN, False)]
            assert ([row.interrupted for row in fleet.reports], fleet.completed) == ([False], [])

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared"])
def test_a_kill_between_claim_and_start_is_recorded_and_reported(fleet):
    async def scenario():
        fleet.prepare = 0.5
        async with fleet.running() as (a, b):
            await fleet.wait_until(0.3)
            a.kill()
            await fleet.wait_until(14)
            assert [row.fail_reason for row in await b.read_rows()] == ["interrupted: may have started"]
            assert len(fleet.reports) == 1

    run_virtual(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("setup", ["log"])
def test_long_runs_stay_tracked_after_their_claims_leave_the_log(fleet):
    async def scenario():
        fleet.lasts = 1000
        tick = {"name": "tick", "command": "true", "schedule": "*/10 * * * * * *", "concurrencyPolicy": "Forbid"}
        others = [{"name": f"other-{n}", "command": "true", "schedule": "0 * * * *"} for n in range(70)]
        async with fleet.running(tick, *others) as (a, b):
            await fleet.wait_until(155)
            assert json.loads(fleet.lease.records[max(fleet.lease.records)])["lo"] > 3
            a.kill()
            await fleet.wait_until(170)
            assert sum(row.interrupted for rows in b.snapshot().history.values() for row in rows) == 72

    run_virtual(scenario)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared", "log shared"])
def test_a_rerun_waits_for_the_slot_of_the_dead_node(fleet):
    async def scenario():
        keys = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
        async with fleet.running(onUnfinishedClaim="rerun", **keys) as (a, _):
            await fleet.wait_until(1)
            a.kill()
            await fleet.wait_until(80)
            assert (len(fleet.reports), fleet.completed) == (1, [(0, 1)])

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log shared"])
def test_a_dead_follower_is_reported_with_redacted_output_and_polling_ends(fleet):
    async def scenario():
        secret = [{"key": "DB_PASSWORD", "value": "hunter2-hunter2"}]
        keys = {"schedule": "30 0 * * * * *", "archiveOutput": True, "environment": secret}
        async with fleet.running(clusterPolicy="EveryNode", **keys) as (_, b):
            await fleet.wait_until(34)
            b.kill()
            await fleet.wait_until(55)
            (row,) = fleet.reports
            assert (row.node, row.stderr[:9]) == ("b", "half done")
            assert "hunter2" not in repr(fleet.state_calls)
            assert b"half done" in b"".join(fleet.stores["all"].streams["logs/job"].values())
            fleet.state_calls.clear()
            await fleet.wait_until(120)
            assert "running/" not in repr(fleet.state_calls)

    run_virtual(scenario)


# -- runs in an engine ------------------------------------------------------------------------------------------------


@pytest.mark.rotate("setup")
@pytest.mark.slow
@EVERY_SETUP
@pytest.mark.parametrize(("restart_at", "ends_at"), [(3, 40), (15, 40), (3, 3)])
def test_a_remote_run_is_taken_over_reported_once_and_retried(fleet, restart_at, ends_at):
    engine = add_engine(fleet)
    retry = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}

    async def scenario():
        async with fleet.running(onFailure={"retry": retry}, onUnfinishedClaim="rerun") as (a, _):
            await fleet.wait_until(2)
            a.kill()
            await fleet.wait_until(restart_at)
            await fleet.start("a")
            await fleet.wait_until(ends_at + 1)
            await engine.finish(*engine.runs, 3, b"done\n")
            await fleet.wait_until(120)
            assert [(row.exit_code, row.stdout) for row in fleet.reports] == [(3, "done\n")]
            assert [handle[-1] for handle in engine.runs] == ["0", "1"]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize(("durable", "reason"), [(True, "executionTimeout of 60 s expired"), (False, "interrupted")])
def test_a_takeover_outlasts_an_outage_and_keeps_the_timeout(fleet, durable, reason):
    engine = add_engine(fleet, durable=durable)

    async def scenario():
        async with fleet.running(executionTimeout=60) as (a, _):
            await fleet.wait_until(2)
            a.kill()
            with engine.outage():
                await fleet.wait_until(40)
            await fleet.wait_until(62)
            assert [row.fail_reason for row in fleet.reports] == [reason]
            assert await engine.count_running() == (0 if durable else 1)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("idempotent", [True, False])
def test_only_an_idempotent_start_is_repeated(fleet, idempotent):
    engine = add_engine(fleet, idempotent=idempotent)

    async def scenario():
        async with fleet.running():
            with engine.outage():
                await fleet.wait_until(1)
            await fleet.wait_until(10)
            assert len(engine.runs) == idempotent
            assert ["may have started" in row.fail_reason for row in fleet.reports] == [True] * (not idempotent)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("back_at", [8, 30])
def test_an_outage_doubles_no_output_and_an_unconfirmed_end_is_named(fleet, back_at):
    engine = add_engine(fleet)

    async def scenario():
        async with fleet.running(executionTimeout=15, killTimeout=1):
            await fleet.wait_until(1)
            with engine.outage():
                await engine.finish(*engine.runs, 3, b"once\n")
                await fleet.wait_until(back_at)
            await fleet.wait_until(31)
            (row,) = fleet.reports
            assert (row.stdout, "may still be going" in row.fail_reason) == ("once\n", back_at == 30)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_replace_and_a_lost_lease_end_remote_runs(fleet):
    engine = add_engine(fleet)

    async def scenario():
        async with fleet.running(schedule="0,2 0 * * * * *", concurrencyPolicy="Replace", onLeaseLost="kill") as (a, _):
            await fleet.wait_until(3)
            assert (len(engine.runs), await engine.count_running()) == (2, 1)
            a.cut_off = True
            await fleet.wait_until(8)
            assert await engine.count_running() == 0
            assert [row.outcome for row in await a.read_rows()] == ["unknown", "cancelled"]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_an_unconfirmed_cancellation_is_logged(fleet, caplog):
    engine = add_engine(fleet)

    async def scenario():
        async with fleet.running(onLeaseLost="kill") as (a, _):
            await fleet.wait_until(1)
            with engine.outage():
                a.cut_off = True
                await fleet.wait_until(20)

    run_virtual(scenario)
    assert caplog.text.count("may still be going") == 1


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared", "log shared"])
@pytest.mark.parametrize("store_is_back_after", [0, 20])
@pytest.mark.parametrize("policy", ["skip", "rerun"])
def test_a_survivor_is_adopted_after_the_leader_has_called_it_interrupted(fleet, store_is_back_after, policy):
    async def scenario():
        fleet.lasts = 1000.0
        async with fleet.running(onLeaseLost="kill", onUnfinishedClaim=policy) as (a, b):
            await fleet.wait_until(1)
            a.kill(with_jobs=False)
            await fleet.wait_until(40)
            assert [row.interrupted for row in await b.read_rows()] == [True]
            lists = [name for name in fleet.get_contents().documents if name.startswith("running/")]
            assert len(lists) == (policy == "rerun")
            a = await fleet.start("a", wait=0)
            a.state_down = bool(store_is_back_after)
            await fleet.wait_until(40 + store_is_back_after)
            a.state_down = False
            await fleet.wait_until(90)
            assert [process.killed_by is not None for process in fleet.starts] == [True] + [False] * (policy == "rerun")
            assert [row.interrupted for row in await b.read_rows()] == [True]
            assert len(fleet.reports) == 1

    run_virtual(scenario)

"""Tests daemons that claim their occurrences in a claim log, on virtual time and an in-memory store."""

import math
from collections import Counter
from copy import deepcopy

import anyio
import pytest

from cronstable.api import CancelRun, Pause, Resume, StartRun
from cronstable.model.decision import Reason, Verdict
from cronstable.model.events import Decided
from cronstable.model.lease import Full
from cronstable.model.runs import Outcome, Trigger
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.rules import handover_notes, metadata
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.handover import NOTE_POLL_INTERVAL
from cronstable_daemon.engine.claims.rules.pending import PendingClaims
from cronstable_daemon.engine.claims.rules.types import Ledger
from tests.daemons import DUE, make_job, virtual
from tests.scenarios.claims.cluster import MINUTELY, RETRIED, THRICE, Cluster, job

RERUN = job(MINUTELY, onUnfinishedClaim="rerun")
FORBID = job(THRICE, concurrencyPolicy="Forbid")
REPLACE = job(THRICE, concurrencyPolicy="Replace")


# -- claiming ---------------------------------------------------------------------------------------------------------


@virtual
async def test_an_occurrence_is_claimed_before_it_starts_and_knows_its_fence():
    async with Cluster(job(MINUTELY)).running() as f:
        claimed_at_spawn = []
        f.script = lambda process: claimed_at_spawn.extend(f.claims())
        node = await f.start()
        await f.wait_until(5)
        (start,) = f.starts
        assert (start.at, start.attempt, start.trigger) == (DUE, 0, Trigger.SCHEDULE)
        assert start.when - start.at < 0.05
        assert claimed_at_spawn == [(0, 0)]
        opened, claimed = f.records()[0], next(record for record in f.records() if record.starts)
        assert opened.head.is_opening
        assert start.fence == str(opened.head.fence)
        assert claimed.derive_run_id(0) == start.run_id
        assert node.decided(0) == (Verdict.RUN, Reason.LEADER)


@pytest.mark.slow
@virtual
async def test_nothing_is_missed_or_doubled_when_leaders_are_killed():
    async with Cluster().running() as f:
        for number in range(3):
            await f.start(f"n{number}")
        await f.wait_until(0.3)
        for number in range(4):
            next(node for node in f.nodes if node.is_running and node.leads).kill()
            await f.start(f"again-{number}")
            await anyio.sleep(12)
        await f.wait_until(49.7)
        f.assert_once_each(range(-14, 49))
        assert any(start.trigger is Trigger.CATCHUP for start in f.starts)
        assert all(start.when - start.at < 12 for start in f.starts)
        fences = [int(start.fence) for start in f.starts]
        assert fences == sorted(fences)


@virtual
async def test_a_stopping_leader_returns_its_claims_and_loses_nothing():
    async with Cluster(prepare=0.3).running() as f:
        first, second = await f.start_two()
        await f.wait_until(3.15)
        assert first.leads
        await first.stop()
        await until(lambda: second.leads, within=5)
        await anyio.sleep(5)
        f.assert_once_each(range(-13, 6))
        assert [(start.node, start.attempt) for start in f.starts if start.at == DUE + 3] == [("b", 0)]
        assert "claimed-not-started" not in f.skips()


@pytest.mark.slow
@pytest.mark.parametrize(("unfinished", "minutes"), [("skip", 8), ("rerun", 1)])
@virtual
async def test_a_thousand_simultaneous_jobs_cost_twenty_writes(unfinished, minutes):
    jobs = [make_job(f"job-{number}", MINUTELY, raw={"onUnfinishedClaim": unfinished}) for number in range(1000)]
    async with Cluster(*jobs, spawning=0.01).running() as f:
        node = await f.start()
        for minute in range(minutes):
            await f.wait_until(60 * minute - 5)
            f.starts.clear()
            node.calls.clear()
            await f.wait_until(60 * minute + 50)
            assert len(f.starts) == 1000
            assert f.starts[-1].when + 0.01 < DUE + 60 * minute + 2
            # All other calls are reads.
            assert node.calls.keys() <= {"append", "trim", "renew", "entries", "reboot_marks"}
            assert node.calls["append"] + node.calls["trim"] <= 20
        assert minutes == 1 or f.lease.low > 1, "no trim was counted"


@virtual
async def test_at_most_sixteen_claims_are_spawning_at_a_time():
    async with Cluster(*(job(MINUTELY, f"job{n}") for n in range(60)), prepare=0.3).running() as f:
        await f.start()
        await f.wait_until(10)
        assert len(f.starts) == 60
        assert max(Counter(round(start.when, 1) for start in f.starts).values()) == 16


@pytest.mark.slow
@virtual
async def test_a_run_that_waits_for_another_one_does_not_hold_up_the_rest():
    async with Cluster(job(MINUTELY, "queued", concurrencyPolicy="Queue"), job(), lasts=90.0).running() as f:
        await f.start()
        await f.wait_until(70)
        assert f.times("queued") == [0]
        assert 65 in f.times()
        await f.wait_until(100)
        assert f.times("queued") == [0, 60]


@virtual
async def test_every_node_jobs_are_never_claimed():
    async with Cluster(job(clusterPolicy="EveryNode")).running() as f:
        await f.start_two()
        await f.wait_until(2.5)
        assert f.times().count(2) == 2
        assert f.claims() == []
        assert {start.fence for start in f.starts} == {None}


@virtual
async def test_follower_decisions_are_provisional():
    async with Cluster().running() as f:
        _, follower = await f.start_two()
        await f.wait_until(2.5)
        record = follower.get_decision("job", DUE + 2)
        assert (record.decision.reason, record.provisional) == (Reason.NOT_LEADER, True)


@virtual
async def test_a_new_job_does_not_back_fill_and_a_removed_one_stops():
    async with Cluster().running() as f:
        node = await f.start()
        await f.wait_until(10.5)
        await node.reload(job(name="new"))
        await f.wait_until(14.5)
        assert max(f.times()) == 10
        assert f.times("new") == [11, 12, 13, 14]


@pytest.mark.slow
@virtual
async def test_a_node_whose_clock_is_far_behind_releases_the_lease():
    async with Cluster().running() as f:
        first = await f.start("a")
        await f.wait_until(200)
        await first.stop()
        second = await f.start("b", clock=VirtualClock.of_loop(wall=DUE - 400))
        await anyio.sleep(4)
        assert not second.leads
        assert second.snapshot().blocked.cause == "clock-behind"
        assert {start.node for start in f.starts} == {"a"}


@pytest.mark.slow
@virtual
async def test_old_records_are_trimmed():
    async with Cluster().running() as f:
        await f.start()
        await f.wait_until(900)
        assert f.lease.low > 100
        assert len(f.lease.records) < 350
        f.assert_once_each(range(-13, 900))


# -- skipping ---------------------------------------------------------------------------------------------------------


@virtual
async def test_a_skip_is_in_the_log_so_that_no_successor_starts_it():
    async with Cluster(job("*/5 * * * * * *", concurrencyPolicy="Forbid"), lasts=7.0).running() as f:
        first = await f.start("a")
        await f.wait_until(1)
        assert f.times()[-1] == -5
        assert first.decided(0) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
        await f.start("b")
        first.kill()
        await anyio.sleep(12)
        assert 0 not in f.times()
        assert f.times()[-1] > 0


@virtual
async def test_a_paused_job_is_skipped_for_good():
    async with Cluster().running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        await node.do(Pause("job", DUE + 3.2))
        await f.wait_until(6)
        assert [at for at in f.times() if at >= 0] == [0, 4, 5]
        assert node.decided(2) == (Verdict.SKIP, Reason.PAUSED)


@virtual
async def test_an_occurrence_in_a_pause_that_is_over_is_not_caught_up():
    async with Cluster(job(MINUTELY)).running() as f:
        node = await f.start()
        await f.wait_until(-10)
        node.election_down = True
        await node.do(Pause("job", DUE + 3600))
        await f.wait_until(5)
        await node.do(Resume("job"))
        node.election_down = False
        await f.wait_until(65)
        assert f.times() == [60]
        assert node.decided(0) == (Verdict.SKIP, Reason.PAUSED)
        assert f.skips() == ["paused"]


@virtual
async def test_a_claimed_run_that_waits_for_a_success_is_skipped_in_the_log():
    async with Cluster(job(MINUTELY, onlyIfLastSucceeded=True), failing={"job"}, state="shared").running() as f:
        node = await f.start()
        await node.do(StartRun("job"))
        await f.wait_until(5)
        assert node.decided(0) == (Verdict.SKIP, Reason.LAST_NOT_SUCCEEDED)
        await anyio.sleep(3)
        assert f.skips() == ["last-not-succeeded"]
        assert [start.trigger for start in f.starts] == [Trigger.MANUAL]


@pytest.mark.parametrize(("mode", "counts"), [("none", {0}), ("last", {1}), ("all", {2, 3})])
@virtual
async def test_the_catch_up_mode_decides_on_late_occurrences(mode, counts):
    async with Cluster(job("*/2 * * * * * *"), cluster={"catchUp": {"mode": mode}}).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(0.5)
        first.kill()
        await f.wait_until(15)
        assert sum(start.trigger is Trigger.CATCHUP for start in f.starts) in counts


@virtual
async def test_late_starts_of_the_sweep_are_bound_by_the_starting_deadline():
    async with Cluster(job(MINUTELY, startingDeadlineSeconds=20)).running() as f:
        first = await f.start("a")
        await f.wait_until(-5)
        first.kill()
        await f.wait_until(30)
        second = await f.start("b")
        await f.wait_until(65)
        assert f.times() == [60]
        assert second.decided(0) == (Verdict.SKIP, Reason.STARTING_DEADLINE)


# -- faults of the store ----------------------------------------------------------------------------------------------


@virtual
async def test_an_outage_of_the_store_delays_and_loses_nothing():
    async with Cluster().running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        node.election_down = True
        await anyio.sleep(10)
        assert f.times()[-1] == 0
        node.election_down = False
        await anyio.sleep(6)
        f.assert_once_each(range(-13, 15))


@virtual
async def test_a_silent_store_is_polled_about_twice_a_second():
    async with Cluster().running() as f:
        node = await f.start()
        await f.wait_until(5)
        node.election_down, reads_of_marks, as_leader = True, 0, []
        for second in range(5, 40):
            led = node.leads
            node.calls.clear()
            await f.wait_until(second + 1)
            reads_of_marks += node.calls.pop("reboot_marks", 0)
            assert (node.calls["renew"] if led else node.calls.total()) <= 2, f"in second {second}"
            as_leader += [node.calls.total()] * led
        # A leader still tries to get its claims through, with random pauses. Its term ends within four seconds.
        assert len(as_leader) <= 4
        assert sum(as_leader) <= 3 * len(as_leader)
        # The @reboot marks are due to be read a minute after the start.
        assert reads_of_marks <= 1


@virtual
async def test_a_long_outage_reports_only_occurrences_older_than_the_window():
    async with Cluster(job("*/10 * * * * * *")).running() as f:
        node = await f.start()
        await f.wait_until(5)
        node.election_down = True
        await f.wait_until(95)
        node.election_down = False
        await f.wait_until(115)
        assert sorted(f.times()) == [-10, 0, 40, 50, 60, 70, 80, 90, 100, 110]
        (row,) = (row for row in node.get_rows() if row.skip_reason == Reason.OUTSIDE_WINDOW)
        assert (row.key.scheduled_at, row.skipped_until, row.skipped_count) == (DUE + 10, DUE + 30, 3)


@virtual
async def test_a_lost_answer_repeats_the_append_but_not_the_run():
    async with Cluster().running() as f:
        node = await f.start()
        await f.wait_until(1.5)
        node.loses_answer = True
        await f.wait_until(5.5)
        assert not node.loses_answer
        f.assert_once_each(range(1, 6))


@virtual
async def test_prefer_leader_starts_unclaimed_while_the_store_does_not_answer():
    async with Cluster(job(clusterPolicy="PreferLeader")).running() as f:
        node = await f.start()
        await f.wait_until(1.5)
        assert f.starts[-1].fence is not None
        node.election_down = True
        await anyio.sleep(12)
        assert f.starts[-1].fence is None
        node.election_down = False
        await anyio.sleep(5)
        f.assert_once_each(range(-13, 18))


@virtual
async def test_prefer_leader_does_not_repeat_a_claimed_occurrence():
    """After a step of the clock, the sweep claims and starts an occurrence while the scheduler still sleeps."""
    async with Cluster(job(THRICE, clusterPolicy="PreferLeader")).running() as f:
        node = await f.start()
        await f.wait_until(-10)
        f.clock.step_wall(5)
        await f.wait_until(4)
        assert f.claims()[-1] == (0, 0)
        await f.wait_until(6)
        node.election_down = True
        await f.wait_until(25)
        assert [(start.at - DUE, start.fence is None) for start in f.starts if start.at >= DUE] == [
            (0, False),
            (20, True),
        ]


def limit_log(monkeypatch, is_full):
    """Make the store refuse each record for which ``is_full(record)`` is true."""
    commit = MemoryLeaseStore.commit_append

    def bounded(store, grant, number, record):
        return Full(store.wall()) if is_full(claim_records.decode(record)) else commit(store, grant, number, record)

    monkeypatch.setattr(MemoryLeaseStore, "commit_append", bounded)


@pytest.mark.slow
@pytest.mark.parametrize(("capacity", "whole"), [(250, True), (30, False)])
@virtual
async def test_a_full_log_advances_its_floor_to_free_space(capacity, whole, monkeypatch):
    """Two windows at one run per second need 240 records.

    A larger log loses nothing. A much smaller log still makes progress, and delayed occurrences are claimed together.
    """
    async with Cluster().running() as f:
        limit_log(monkeypatch, lambda record: record.starts and len(f.lease.records) >= capacity)
        await f.start()
        await f.wait_until(300)
        f.assert_once_each([])
        assert (set(f.times()) >= set(range(299))) is whole
        assert max(f.times()) > 200


@virtual
async def test_a_full_log_is_retried_every_two_seconds_and_each_occurrence_is_reported_once(monkeypatch):
    # The job is so infrequent that only the claim needs a record.
    async with Cluster(job(THRICE)).running() as f:
        node = await f.start()
        await f.wait_until(10)
        node.calls.clear()
        with monkeypatch.context() as patch:
            limit_log(patch, lambda record: True)
            await f.wait_until(50)
        assert 10 <= node.calls["append"] <= 30 / 1.6 + 2
        await f.wait_until(60)
        decisions = [event.record for event in node.events if isinstance(event, Decided)]
        assert [one.scheduled_at - DUE for one in decisions if one.decision.reason is Reason.LOG_FULL] == [20, 40]
        assert f.times()[-2:] == [20, 40]


@virtual
async def test_the_driver_recovers_from_an_exception_after_a_second(monkeypatch):
    async with Cluster().running() as f:
        f.expects_tracebacks = True
        await f.start()
        await f.wait_until(1.5)
        with monkeypatch.context() as patch:
            patch.setattr(PendingClaims, "plan_append", lambda *_: 1 / 0)
            await anyio.sleep(3)
        assert f.times()[-1] == 1
        await f.wait_until(9.5)
        f.assert_once_each(range(1, 10))


# -- starts and ends in the log ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("lasts", "expected"), [(0.01, [(1, 1)]), (0.4, [(1, 0), (0, 1)])])
@virtual
async def test_start_and_end_are_logged_promptly_and_together_if_the_run_is_short(lasts, expected):
    async with Cluster(job(MINUTELY), lasts=lasts).running() as f:
        await f.start()
        await f.wait_until(lasts + 0.05)
        assert [(len(record.spawned), len(record.changes.ended)) for record in f.records()[3:]] == expected


@pytest.mark.parametrize(("slow", "expected"), [(0.1, [2]), (2.5, [1, 1])])
@virtual
async def test_rerun_starts_are_logged_together_unless_a_spawn_is_slow(slow, expected):
    async with Cluster(RERUN, RERUN | {"name": "slow"}).running() as f:
        f.script = lambda process: setattr(process, "spawning", slow if process.job == "slow" else 0.0)
        await f.start()
        await f.wait_until(0.5)
        assert [len(record.spawned) for record in f.records() if record.spawned] == expected[:1]
        await f.wait_until(5)
        assert [len(record.spawned) for record in f.records() if record.spawned] == expected


@virtual
async def test_a_claim_of_a_dead_node_is_skipped_by_default_and_tried_again_on_request():
    async with Cluster(job(MINUTELY, "once"), RERUN, prepare=0.5).running() as f:
        first, second = await f.start_two()
        await f.wait_until(0.3)
        assert first.leads
        first.kill()
        await anyio.sleep(12)
        assert [(start.job, start.attempt, start.node) for start in f.starts] == [("job", 1, "b")]
        assert second.decided(0, "once") == (Verdict.SKIP, Reason.CLAIMED_NOT_STARTED)


@pytest.mark.parametrize(("spawning", "expected"), [(0.5, [("a", 0), ("b", 1)]), (0.0, [("a", 0)])])
@virtual
async def test_the_run_of_a_killed_node_is_repeated_if_it_was_spawning_but_not_if_it_had_ended(spawning, expected):
    async with Cluster(RERUN, spawning=spawning).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(0.3)
        first.kill()
        await f.wait_until(50)
        assert f.attempts() == expected


@virtual
async def test_a_start_known_only_from_a_handover_note_is_not_repeated():
    async with Cluster(RERUN, lasts=0.2).running() as f:
        first, _ = await f.start_two()
        first.refuses = lambda operation: operation == "append" and bool(f.starts)
        await until(lambda: f.starts, within=50)
        await first.election.stand_down(60)
        await f.wait_until(50)
        assert [record.spawned for record in f.records() if record.spawned] == [(f.starts[0].run_id,)]
        assert f.attempts() == [("a", 0)]


@pytest.mark.parametrize("is_logged", [True, False])
@virtual
async def test_a_reload_in_an_outage_does_not_count_started_runs_as_lost(is_logged):
    async with Cluster(RERUN).running() as f:
        node = await f.start()
        node.refuses = lambda operation: not is_logged and operation == "append" and bool(f.starts)
        await f.wait_until(1.5)
        node.refuses = lambda operation: operation in ("append", "put_entry")
        await node.rebuild_election()
        node.refuses = lambda operation: False
        await f.wait_until(50)
        assert f.attempts() == [("a", 0)]
        assert [run for record in f.records() for run in record.spawned] == [f.starts[0].run_id]


@virtual
async def test_an_exception_does_not_count_started_runs_as_lost(monkeypatch):
    async with Cluster(RERUN).running() as f:
        f.expects_tracebacks = True
        node = await f.start()
        await f.wait_until(1.5)
        assert f.attempts() == [("a", 0)]
        with monkeypatch.context() as patch:
            patch.setattr(PendingClaims, "plan_append", lambda *_: 1 / 0)
            await anyio.sleep(3)
        assert node.logged("internal error")
        await f.wait_until(50)
        assert f.attempts() == [("a", 0)]
        assert [run for record in f.records() for run in record.spawned] == [f.starts[0].run_id]


# -- retries ----------------------------------------------------------------------------------------------------------


@virtual
async def test_a_retry_is_claimed_before_it_starts():
    async with Cluster(RETRIED, failing={"job"}).running() as f:
        await f.start()
        await f.wait_until(20)
        assert [(start.at - DUE, start.attempt) for start in f.starts] == f.claims() == [(0, 0), (0, 1), (0, 2)]
        assert [start.trigger for start in f.starts] == [Trigger.SCHEDULE, Trigger.RETRY, Trigger.RETRY]
        assert len({start.run_id for start in f.starts}) == 3
        assert {start.fence for start in f.starts} == {str(f.records()[0].head.fence)}


@virtual
async def test_a_retry_starts_once_the_store_answers():
    async with Cluster(RETRIED, failing={"job"}).running() as f:
        node = await f.start()
        await f.wait_until(2)
        node.election_down = True
        await f.wait_until(12)
        assert f.attempts() == [("a", 0)]
        node.election_down = False
        await f.wait_until(40)
        assert f.attempts() == [("a", 0), ("a", 1), ("a", 2)]


@virtual
async def test_a_retry_is_not_handed_over_when_the_leader_changes():
    async with Cluster(RETRIED | RERUN, failing={"job"}).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(4)
        first.kill()
        await f.wait_until(40)
        assert f.attempts() == [("a", 0), ("a", 1)]


@virtual
async def test_a_resumed_retry_sequence_skips_claimed_attempts():
    """The state store is restored from a backup that names attempt 1, which the dead node had already claimed."""
    async with Cluster(RETRIED, failing={"job"}, state="shared").running() as f:
        first, _ = await f.start_two()
        await f.wait_until(2)
        backup = deepcopy(f.get_contents().streams)
        await f.wait_until(4)
        assert f.attempts() == [("a", 0), ("a", 1)]
        first.kill()
        f.get_contents().streams = backup
        await f.wait_until(50)
        assert f.nodes[1].logged("retry 1 is taken over")
        assert f.attempts() == [("a", 0), ("a", 1), ("b", 2)]


@pytest.mark.parametrize(("second", "claims"), [(1, 1), (3.7, 2)])
@virtual
async def test_a_cancelled_retry_is_not_started_even_if_it_was_claimed(second, claims):
    async with Cluster(RETRIED, failing={"job"}, prepare=0.5).running() as f:
        node = await f.start()
        await f.wait_until(second)
        assert len(f.claims()) == claims
        await node.do(CancelRun("job"))
        await f.wait_until(20)
        assert f.attempts() == [("a", 0)]


@pytest.mark.slow
@virtual
async def test_a_retry_is_not_claimed_between_a_manual_success_and_its_deferred_record():
    """A manual run succeeds during a burst of starts, which defers its record. The retry is due by then."""
    burst = [job("4 0 * * * * *", f"burst-{number}", clusterPolicy="EveryNode") for number in range(480)]
    async with Cluster(RETRIED, *burst, failing={"job"}, lasts=0.8, prepare=0.0).running() as f:
        node = await f.start()
        await f.wait_until(2.8)
        f.failing, f.lasts, node.may_answer = set(), math.inf, anyio.Event()
        await node.do(StartRun("job"))
        await f.wait_until(3.95)
        assert f.claims() == [(0, 0)]
        steps = {"burst-0": f.starts[1].end, "burst-160": node.may_answer.set}
        f.script = lambda process: steps.get(process.job, lambda: None)()
        await f.wait_until(20)
        assert [start.trigger for start in f.starts if start.job == "job"] == [Trigger.SCHEDULE, Trigger.MANUAL]
        assert (f.claims(), f.skips()) == ([(0, 0)], [])
        assert [row.outcome for row in node.get_rows()] == [Outcome.FAILURE, Outcome.SUCCESS]


# -- runs that outlive their node's term ------------------------------------------------------------------------------


async def hand_over(f):
    """Stop node a while its run of second 0 continues, and let node b lead."""
    first, second = await f.start_two()
    await f.wait_until(5)
    assert f.places()[-1] == ("a", 0)
    first.request_stop()
    await until(lambda: second.leads, within=5)
    return first, second


async def cut_off(f):
    """Disconnect node a until b leads, then reconnect it. Its run of second 0 continues."""
    first, second = await f.start_two()
    await f.wait_until(1)
    assert f.places()[-1] == ("a", 0)
    first.election_down = True
    await until(lambda: second.leads, within=15)
    first.election_down = False
    return first, second


@pytest.mark.parametrize("change_leader", [hand_over, cut_off])
@virtual
async def test_forbid_counts_a_run_on_the_previous_leader(change_leader):
    async with Cluster(FORBID, lasts=30.0).running() as f:
        _, second = await change_leader(f)
        await f.wait_until(25)
        assert second.decided(20) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
        await f.wait_until(45)
        assert f.places() == [("a", 0), ("b", 40)]
        if change_leader is hand_over:
            (note,) = map(handover_notes.decode, f.lease.entries.values())
            assert (note.runs, note.active, list(note.results)) == ({}, (), [f.starts[0].run_id])
        else:
            await until(lambda: not f.lease.entries, within=35)


@virtual
async def test_replace_ends_a_run_on_a_draining_node():
    async with Cluster(REPLACE, lasts=300.0).running() as f:
        first, _ = await hand_over(f)
        await f.wait_until(30)
        assert f.places() == [("a", 0), ("b", 20)]
        assert f.starts[0].ended_at <= f.starts[1].when < DUE + 26
        assert first.has_exited


@virtual
async def test_replace_ends_only_the_matching_run_on_a_reconnected_node():
    async with Cluster(REPLACE, job(MINUTELY, "other"), lasts=300.0).running() as f:
        first, _ = await cut_off(f)
        await f.wait_until(30)
        assert f.places() == [("a", 0), ("b", 20)]
        assert list(first.snapshot().live) == ["other"]


@virtual
async def test_the_note_of_a_killed_node_blocks_for_one_ttl_and_is_not_polled_forever():
    async with Cluster(FORBID, lasts=300.0).running() as f:
        first, second = await hand_over(f)
        first.kill()
        await f.wait_until(30)
        assert f.places() == [("a", 0), ("b", 20)]
        assert second.leads
        assert f.lease.entries
        second.calls.clear()
        await f.wait_until(90)
        assert second.leads
        assert 0 < second.calls["entries"] <= 60 / NOTE_POLL_INTERVAL + 1


@virtual
async def test_runs_of_a_killed_node_block_nothing():
    async with Cluster(FORBID, lasts=300.0).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(5)
        first.kill()
        await f.wait_until(25)
        assert f.places() == [("a", 0), ("b", 20)]


@virtual
async def test_a_reelected_node_counts_its_own_runs_without_a_note():
    async with Cluster(FORBID, lasts=30.0).running() as f:
        node = await f.start()
        await f.wait_until(1)
        node.election_down = True
        await until(lambda: not node.leads, within=15)
        node.election_down = False
        await until(lambda: node.leads, within=15)
        await f.wait_until(25)
        assert node.decided(20) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
        assert f.lease.entries == {}


@virtual
async def test_a_node_ignores_its_own_note_after_an_election_rebuild():
    async with Cluster(FORBID | {"schedule": "0,5 * * * * * *"}, lasts=4.0).running() as f:
        node = await f.start()
        await f.wait_until(3)
        await node.rebuild_election()
        assert f.lease.entries
        await f.wait_until(8)
        assert f.times() == [0, 5]


# -- occurrences that are older than the window -----------------------------------------------------------------------

DAILY = job("0 8 * * *", onMissed="run-once")
LATER = 36_000


async def miss_an_occurrence(f):
    """Let no daemon run from just before second 0 until ten hours later."""
    node = await f.start()
    await f.wait_until(-10)
    await node.stop()
    await f.wait_until(LATER)
    assert f.starts == []


def list_backlog(f):
    ledger = Ledger()
    for number, record in zip(sorted(f.lease.records), f.records(), strict=True):
        ledger = claim_records.apply(ledger, number, record)
    return [at - DUE for at in metadata.list_backlog(ledger, "job")]


@virtual
async def test_backlog_rule_claims_a_missed_occurrence_once_as_attempt_zero():
    async with Cluster(DAILY, state="shared").running() as f:
        await miss_an_occurrence(f)
        backup = deepcopy(f.get_contents().streams)
        node = await f.start()
        await anyio.sleep(5)
        (start,) = f.starts
        assert (start.at, start.attempt, start.trigger) == (DUE, 0, Trigger.CATCHUP)
        assert start.fence is not None
        assert (f.claims(), list_backlog(f)) == ([(0, 0)], [])
        # The state store forgets the run. The claim log does not.
        await node.stop()
        f.get_contents().streams = backup
        await f.start("b")
        await anyio.sleep(20)
        assert f.starts == [start]


@pytest.mark.parametrize("is_logged", [False, True])
@virtual
async def test_backlog_rule_leaves_a_missed_run_to_the_next_leader(is_logged):
    async with Cluster(DAILY, state="shared").running() as f:
        await miss_an_occurrence(f)
        first = await f.start("a", wait=0)
        first.refuses = lambda _: bool(list_backlog(f) if is_logged else first.logged("missed runs are caught up"))
        await until(lambda: first.logged("missed runs are caught up"), within=5)
        second = await f.start("b")
        await until(lambda: not first.leads, within=15)
        assert (f.starts, list_backlog(f)) == ([], [0] * is_logged)
        await until(lambda: second.leads, within=15)
        first.refuses = lambda operation: False
        await anyio.sleep(5)
        await second.stop()
        await anyio.sleep(20)
        assert (f.places(), list_backlog(f)) == ([("b", 0)], [])


@virtual
async def test_a_forbidden_missed_run_waits():
    keys = {"concurrencyPolicy": "Forbid", "catchupJitterSeconds": 10}
    async with Cluster(DAILY | keys, state="shared", lasts=20.0).running() as f:
        await miss_an_occurrence(f)
        node = await f.start()
        await node.do(StartRun("job"))
        await anyio.sleep(15)
        assert node.logged("missed runs are caught up")
        assert (f.times(), list_backlog(f)) == ([], [0])
        await anyio.sleep(30)
        assert (f.times(), list_backlog(f)) == ([0], [])
        assert [row.outcome for row in node.get_rows() if row.key.trigger is Trigger.CATCHUP] == [Outcome.SUCCESS]

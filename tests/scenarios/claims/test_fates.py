"""Tests that changed jobs, wrong clocks, rollbacks and a failing claim log cost no more than they must."""

from copy import deepcopy

import anyio
import pytest

from cronstable.api import CancelRun, Drain, Undrain
from cronstable.model.lease import Full
from cronstable.model.runs import Outcome
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.rules import known_jobs
from cronstable_daemon.engine.claims.rules import records as claim_records
from tests.daemons import DUE, make_job, virtual
from tests.scenarios.claims.cluster import MINUTELY, RETRIED, Cluster, job

TEN, YEAR = "*/10 * * * * * *", 365 * 86400
WINDOW = {"catchUp": {"window": 20}}


def make_clock(f, offset=0):
    clock = VirtualClock.of_loop(wall=f.clock.now().wall + offset)
    assert clock.now().wall == pytest.approx(f.clock.now().wall + offset)
    return clock


def make_many(count, schedule="0 3 1 6 *"):
    return [make_job(f"tenant-{number:05}-nightly-invoice-export", schedule) for number in range(count)]


async def read_skips(node, name="job"):
    """Return the reason, the first and the last time of each skipped row, oldest first."""
    rows = [row for row in await node.read_rows(name) if row.outcome is Outcome.SKIPPED]
    times = ((row.key.scheduled_at, row.skipped_until or row.key.scheduled_at, row.skip_reason) for row in rows)
    return [(reason, first - DUE, last - DUE) for first, last, reason in sorted(times) if first >= DUE]


# -- changed jobs -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("others", [0, known_jobs.JOB_SNAPSHOT_LIMIT + 50])
@virtual
async def test_known_since_rule_keeps_the_catch_up_of_unchanged_jobs_in_a_deployment(others):
    async with Cluster(job(TEN), *make_many(others)).running() as f:
        node = await f.start()
        await f.wait_until(5)
        await node.stop()
        await f.wait_until(35)
        f.jobs = [job(TEN, command="edited"), job(TEN, "added"), *f.jobs[1:]]
        await f.start()
        await f.wait_until(45)
        assert (sorted(f.times()), f.times("added")) == ([-10, 0, 10, 20, 30, 40], [40])


@virtual
async def test_known_since_rule_records_the_skip_of_a_job_that_the_log_has_no_space_for(monkeypatch):
    monkeypatch.setattr("cronstable_daemon.engine.claims.rules.session.JOB_SNAPSHOT_LIMIT", 1)
    async with Cluster(job(name="listed"), job(TEN), at=DUE - 18.5).running() as f:
        node = await f.start()
        await f.wait_until(5)
        await node.stop()
        await f.wait_until(35)
        f.jobs.append(job(TEN, "added"))
        node = await f.start()
        await f.wait_until(45)
        assert set(f.times("listed")) >= set(range(45))
        assert f.times() == [-10, 0, 40]
        assert await read_skips(node) == [("job-not-remembered", 10, 30)]


@pytest.mark.parametrize("end", ["stop", "kill"])
@virtual
async def test_known_since_rule_leaves_out_what_an_earlier_leader_decided_without_the_job(end):
    async with Cluster(job("0 * * * * * *", "old")).running() as f:
        leader = await f.start("a")
        f.jobs = [job("0 * * * * * *", "renamed"), job("5 * * * * * *", "added")]
        await f.start("b")
        await f.wait_until(20)
        await leader.stop() if end == "stop" else leader.kill()
        await f.wait_until(70)
        assert [(start.job, start.at - DUE) for start in f.starts] == [("old", 0), ("renamed", 60), ("added", 65)]


@pytest.mark.slow
@virtual
async def test_known_since_rule_catches_up_a_job_that_was_added_while_no_leader_could_write():
    async with Cluster(job(TEN, "old"), cluster=WINDOW).running() as f:
        nodes = await f.start_two()
        await f.wait_until(1)
        for node in nodes:
            node.refuses = lambda operation: operation == "append"
        await f.wait_until(40)
        for node in nodes:
            await node.reload(job(TEN, "old"), job("45 0 * * * * *", onMissed="run-once"))
        await f.wait_until(200)
        for node in nodes:
            node.refuses = lambda operation: False
        await f.wait_until(240)
        assert f.times() == [45]


@virtual
async def test_known_since_rule_does_not_catch_up_a_job_that_was_off_during_an_outage():
    async with Cluster(job(TEN)).running() as f:
        node = await f.start()
        await f.wait_until(1)
        node.election_down = True
        await node.reload(job(TEN, enabled=False))
        await f.wait_until(25)
        await node.reload(job(TEN))
        await f.wait_until(35)
        node.election_down = False
        await f.wait_until(45)
        assert sorted(f.times()) == [-10, 0, 30, 40]


# -- gaps -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("cause", ["stop", "kill", "outage", "unanswered", "freeze", "full"])
@virtual
async def test_through_rule_gives_every_cause_of_a_gap_the_same_fates(cause, monkeypatch):
    async with Cluster(job(TEN), job(TEN, "billing", onMissed="run-once"), cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(9.9 if cause == "unanswered" else 1)
        with monkeypatch.context() as patch:
            match cause:
                case "stop":
                    await node.stop()
                case "kill":
                    node.kill()
                case "freeze":
                    node.pause()
                case "full":
                    patch.setattr(MemoryLeaseStore, "commit_append", lambda store, *_: Full(store.wall()))
                case _:
                    node.election_down = True
            await f.wait_until(51)
        node.election_down = False
        node.heal()
        node = node if node.is_running else await f.start()
        await f.wait_until(75)
        assert sorted(f.times()) == [-10, 0, 40, 50, 60, 70]
        assert f.times("billing") == [-10, 0, 50, 60, 70]
        assert await read_skips(node) == [("outside-window", 10, 30)]
        assert await read_skips(node, "billing") == [("outside-window", 10, 30), ("coalesced", 40, 40)]


@pytest.mark.slow
@virtual
async def test_backlog_rule_lets_a_successor_continue_a_long_catch_up_without_a_state_store():
    async with Cluster(job("0 * * * * * *", onMissed="run-all"), cluster=WINDOW).running() as f:
        node = await f.start("a")
        await f.wait_until(1)
        await node.stop()
        await f.wait_until(330)
        f.lasts = 70
        a, _ = await f.start_two()
        await f.wait_until(480)
        assert min(f.lease.records) > 1 or f.records()[-1].head.low > 5, "the catch-up holds up the trimming"
        a.kill()
        await f.wait_until(700)
        assert [place for place in f.places() if 0 < place[1] <= 300] == [
            *(("a", at) for at in (60, 120, 180)),
            *(("b", at) for at in (240, 300)),
        ]


@virtual
async def test_a_new_log_runs_prefer_leader_jobs_at_once_and_leader_jobs_later():
    async with Cluster(job(), job(name="eager", clusterPolicy="PreferLeader"), at=DUE + 0.5).running() as f:
        node = await f.start()
        await f.wait_until(10.5)
        assert f.times("eager") == [*range(1, 11)]
        assert f.times() == [*range(6, 11)]
        assert await read_skips(node) == await read_skips(node, "eager") == []


# -- the size of the log ----------------------------------------------------------------------------------------------


@pytest.mark.slow
@virtual
async def test_bounded_records_rule_holds_when_all_jobs_are_rescheduled():
    async with Cluster(job(), *make_many(5000)).running() as f:
        node = await f.start()
        await f.wait_until(0)
        await node.reload(job(), *make_many(5000, "0 4 1 6 *"))
        await f.wait_until(20.5)
        sizes = sorted(map(len, f.lease.records.values()))
        assert sizes[-1] < 12_000
        assert sizes[-4] < 500
        f.assert_once_each(range(21))


@pytest.mark.slow
@virtual
async def test_bounded_records_rule_finds_a_size_that_the_store_accepts(monkeypatch):
    commit = MemoryLeaseStore.commit_append
    monkeypatch.setattr(
        MemoryLeaseStore,
        "commit_append",
        lambda store, grant, number, data: (
            Full(store.wall()) if len(data) > 1500 else commit(store, grant, number, data)
        ),
    )
    async with Cluster(*make_many(400, "0 * * * *")).running() as f:
        await f.start()
        await f.wait_until(50)
        assert len(f.starts) == len({start.job for start in f.starts}) == 400


@pytest.mark.slow
@pytest.mark.parametrize("restart", [False, True])
@virtual
async def test_bounded_records_rule_trims_a_store_that_refuses_every_record(restart, monkeypatch):
    commit = MemoryLeaseStore.commit_append

    def bounded(store, grant, number, data):
        return Full(store.wall()) if len(store.lease.records) >= 20 else commit(store, grant, number, data)

    monkeypatch.setattr(MemoryLeaseStore, "commit_append", bounded)
    async with Cluster(job(), cluster=WINDOW).running() as f:
        node = await f.start()
        await until(lambda: node.snapshot().blocked, within=30)
        if restart:
            node.kill()
            await f.start()
        await f.wait_until(150)
        f.assert_once_each([])
        assert max(f.times()) > 100


# -- clocks -----------------------------------------------------------------------------------------------------------


@virtual
async def test_clocks_rule_ignores_the_wrong_time_at_which_a_follower_loaded_its_jobs():
    async with Cluster(job()).running() as f:
        leader = await f.start("a")
        f.jobs.append(job(TEN, "added"))
        follower = await f.start("b", clock=make_clock(f, 3600))
        follower.clock.step_wall(-3600)
        await f.wait_until(5)
        await leader.stop()
        await f.wait_until(20.5)
        f.assert_once_each(range(21))
        assert f.times("added") == [10, 20]


@pytest.mark.slow
@virtual
async def test_clocks_rule_follows_the_store_while_the_leader_is_far_ahead():
    async with Cluster(job(), cluster=WINDOW).running() as f:
        node = await f.start(clock=make_clock(f))
        await f.wait_until(0.5)
        node.clock.step_wall(YEAR)
        await f.wait_until(30.5)
        assert node.snapshot().clock_ahead == pytest.approx(YEAR, abs=1)
        assert node.logged("ahead of the store's")
        node.clock.step_wall(-YEAR)
        await f.wait_until(200.5)
        assert node.snapshot().clock_ahead is None
        assert [at for at in f.times() if at >= 0] == [*range(201)]
        assert f.lease.low > 100


@pytest.mark.slow
@pytest.mark.rotate("step")
@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize("step", [600, YEAR])
@virtual
async def test_clocks_rule_recovers_when_the_store_was_wrong_too(step, restart):
    async with Cluster(job(TEN), job(TEN, "billing", onMissed="run-once"), cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(1)
        f.clock.step_wall(step)
        await anyio.sleep(64)
        early = [at for at in f.times() if at > 100]
        assert early
        if restart:
            await node.stop()
        f.clock.step_wall(-step)
        node = await f.start() if restart else node
        await f.wait_until(705)
        assert set(f.times()) >= set(range(60, 701, 10))
        for name in ("job", "billing"):
            assert len(f.times(name)) == len(set(f.times(name)))
        assert f.records()[-1].head.low > max(f.lease.records) - 30


@virtual
async def test_clocks_rule_keeps_the_lease_when_both_clocks_are_corrected_at_once():
    async with Cluster(job(), cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        f.clock.step_wall(YEAR)
        await anyio.sleep(0.9)
        f.clock.step_wall(-YEAR)
        await f.wait_until(10.5)
        assert set(f.times()) >= set(range(11))
        assert not node.logged("behind the claim log")


@pytest.mark.slow
@pytest.mark.parametrize(("step", "lasts", "is_corrected"), [(-YEAR, 3, True), (-3600, 20, True), (-65, 20, False)])
@virtual
async def test_clocks_rule_ends_a_stand_down_when_the_clock_is_corrected_or_catches_up(step, lasts, is_corrected):
    async with Cluster(job(), cluster=WINDOW).running() as f:
        node = await f.start(clock=make_clock(f))
        await f.wait_until(100.5)
        node.clock.step_wall(step)
        await anyio.sleep(3)
        assert (node.leads, node.snapshot().blocked.cause) == (False, "clock-behind")
        await anyio.sleep(lasts - 3)
        node.clock.step_wall(-step * is_corrected)
        await anyio.sleep(3)
        assert (node.leads, node.snapshot().blocked) == (True, None)
        assert len(node.logged("this node is the leader")) == 2


# -- rollbacks --------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("forgotten", [0.9, 2, 8])
@virtual
async def test_rollback_rule_repeats_and_loses_nothing_that_the_leader_knows(forgotten):
    async with Cluster(job(), state="shared").running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        backup = deepcopy(f.lease)
        await anyio.sleep(forgotten)
        for name in ("record", "records", "low"):
            setattr(f.lease, name, getattr(backup, name))
        await f.wait_until(60.5)
        f.assert_once_each(range(61))
        assert node.logged("went back in time")
        assert await read_skips(node) == []


@virtual
async def test_rollback_rule_loses_nothing_later_in_a_store_that_allows_holes(monkeypatch):
    monkeypatch.setattr("cronstable_daemon.engine.claims.rules.reading.MAX_UNREADABLE_RECORDS", 5)
    async with Cluster().running() as f:
        await f.start()
        await f.wait_until(0.5)
        backup = deepcopy(f.lease.record)
        kept = max(f.lease.records)
        await f.wait_until(10.5)
        for number in range(kept + 1, max(f.lease.records)):
            del f.lease.records[number]
        f.lease.record = backup
        await f.wait_until(40.5)
        f.assert_once_each(range(41))


# -- withdrawn jobs ---------------------------------------------------------------------------------------------------


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("edited", [job("0 0 * * *"), job(TEN, enabled=False)], ids=["rescheduled", "disabled"])
@virtual
async def test_withdrawn_rule_records_what_waited_for_the_log_when_its_job_was_edited(edited, state):
    async with Cluster(job(TEN), job(TEN, "other"), state=state, cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(5)
        node.election_down = True
        await f.wait_until(55)
        await node.reload(edited, job(TEN, "other"))
        await f.wait_until(95)
        node.election_down = False
        await f.wait_until(105)
        assert f.times() == [-10, 0]
        assert await read_skips(node) == [("outside-window", 10, 30), ("disabled", 40, 50)]
        assert len(node.logged("job job: missed 3 occurrences")) == 1


@virtual
async def test_withdrawn_rule_records_nothing_that_another_leader_has_decided():
    async with Cluster(job(TEN), job("0 0 1 1 *", "other")).running() as f:
        first, second = await f.start_two()
        await f.wait_until(25)
        await second.reload(job("0 0 * * *"))
        await first.stop()
        await f.wait_until(45)
        assert (f.times(), await read_skips(second)) == ([-10, 0, 10, 20], [])


# -- returned claims --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("keys", "back_at", "reason"),
    [
        ({}, 15, None),
        ({}, 45, "outside-window"),
        ({"startingDeadlineSeconds": 10}, 15, "starting-deadline"),
        ({"onMissed": "run-once"}, 45, None),
        ({"onMissed": "run-once"}, 75, "outside-window"),
        ({"onMissed": "run-once"}, 85, "outside-window"),
        ({"onMissed": "run-all"}, 85, None),
    ],
)
@virtual
async def test_keep_claims_rule_applies_the_rule_for_lateness_to_a_returned_claim(keys, back_at, reason):
    async with Cluster(job(MINUTELY, **keys), prepare=0.3, cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(0.15)
        await node.stop()
        assert node.logged("1 claimed runs are returned")
        await f.wait_until(back_at)
        node = await f.start(wait=5)
        assert f.times().count(0) == (reason is None)
        assert await read_skips(node) == ([(reason, 0, 0)] if reason else [])
        assert bool(node.logged("missed the occurrence")) == bool(reason)


@virtual
async def test_handover_notes_rule_lists_a_run_before_the_log_calls_it_draining():
    async with Cluster(job(MINUTELY), lasts=50).running() as f:
        first, second = await f.start_two()
        await f.wait_until(2)
        first.request_stop()
        await until(lambda: f.records()[-1].changes.draining, within=1, every=0.001)
        first.kill()
        await f.wait_until(30)
        assert [row.interrupted for row in second.get_rows()] == [True]


# -- a blocked leader -------------------------------------------------------------------------------------------------


@pytest.mark.slow
@virtual
async def test_give_way_rule_hands_the_lease_to_a_node_whose_log_answers():
    async with Cluster(job(), job(name="eager", clusterPolicy="PreferLeader")).running() as f:
        a, b = await f.start_two()
        await f.wait_until(0.5)
        a.refuses = lambda operation: operation == "append"
        await f.wait_until(10.5)
        assert a.leads
        assert a.snapshot().blocked.cause == "log-unavailable"
        assert a.logged("cannot start jobs: the claim log does not answer (the store is away); check the store")
        assert max(f.times("eager")) >= 6
        await until(lambda: b.leads, within=10)
        assert a.snapshot().blocked is not None
        await f.wait_until(40.5)
        assert (a.snapshot().blocked, b.snapshot().blocked, b.leads) == (None, None, True)
        f.assert_once_each(range(41))


@pytest.mark.slow
@virtual
async def test_give_way_rule_names_a_log_that_takes_long_to_read(monkeypatch):
    async def read_slowly(self, number, read=MemoryLeaseStore.read):
        await anyio.sleep(0.2)
        return await read(self, number)

    async with Cluster().running() as f:
        first, second = await f.start_two()
        await f.wait_until(20.5)
        monkeypatch.setattr(MemoryLeaseStore, "read", read_slowly)
        await first.stop()
        await f.wait_until(28)
        assert (second.leads, second.snapshot().blocked.cause) == (True, "log-slow")
        assert second.logged("cannot start jobs: the claim log is still being read; check why")
        await f.wait_until(60.5)
        assert (second.snapshot().blocked, len(second.logged("this node is the leader"))) == (None, 1)
        f.assert_once_each(range(61))


@virtual
async def test_cluster_policy_rule_starts_nothing_unclaimed_that_has_left_the_window():
    async with Cluster(job(MINUTELY, clusterPolicy="PreferLeader"), cluster=WINDOW).running() as f:
        first, _ = await f.start_two()
        await f.wait_until(-1)
        first.refuses = lambda operation: operation == "append"
        await f.wait_until(0.5)
        await first.do(Drain())
        await first.do(Undrain())
        await f.wait_until(22)
        first.election_down = True
        await f.wait_until(40)
        assert f.places() == [("b", 0)]


@virtual
async def test_bounded_records_rule_trims_a_full_log_although_a_catch_up_waits(monkeypatch):
    async with Cluster(job(), job(TEN, "billing", onMissed="run-all"), lasts=4, cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        await node.stop()
        await f.wait_until(300.5)
        await f.start(wait=10)
        capacity, append = len(f.lease.records), MemoryLeaseStore.commit_append
        monkeypatch.setattr(
            MemoryLeaseStore,
            "commit_append",
            lambda self, *rest: Full(self.wall()) if len(self.lease.records) >= capacity else append(self, *rest),
        )
        await f.wait_until(365)
        assert max(f.times()) > 335


@virtual
async def test_give_way_rule_keeps_the_lease_through_an_outage_of_the_whole_store():
    async with Cluster(job()).running() as f:
        node = await f.start()
        await f.wait_until(0.5)
        node.election_down = True
        await f.wait_until(30)
        node.election_down = False
        await f.wait_until(40.5)
        assert not node.logged("resigned")
        assert not node.logged("cannot start jobs")
        f.assert_once_each(range(41))


@virtual
async def test_a_retry_that_is_cancelled_while_its_claim_is_unanswered_never_starts():
    async with Cluster(RETRIED, failing={"job"}).running() as f:
        a, _ = await f.start_two()
        await f.wait_until(2)
        a.may_answer = anyio.Event()
        await f.wait_until(3.5)
        await a.do(CancelRun("job"))
        a.may_answer.set()
        await f.wait_until(6)
        await a.stop()
        await f.wait_until(30)
        assert (f.claims(), f.attempts()) == ([(0, 0), (0, 1)], [("a", 0)])


@virtual
async def test_a_claim_that_was_returned_gets_no_skip_from_its_former_node():
    scoped = job("0 * * * * * *", concurrencyPolicy="Forbid", concurrencyScope="cluster")
    async with Cluster(scoped, state="shared", lasts=20.0).running() as f:
        a, b = await f.start_two()
        await f.wait_until(-1)
        reach_state, may_ask = a.reach_state, anyio.Event()

        async def wait_for_the_slot(operation, *arguments):
            if operation == "acquire":
                await may_ask.wait()
            await reach_state(operation, *arguments)

        a.reach_state = wait_for_the_slot
        await f.wait_until(0.5)
        a.request_stop()
        await until(lambda: f.starts, within=3)
        may_ask.set()
        await f.wait_until(40)
        assert (f.places(), await read_skips(b)) == ([("b", 0)], [])


# -- metadata ---------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@virtual
async def test_metadata_rule_keeps_the_list_of_jobs_readable_after_trims():
    async with Cluster(job(), cluster=WINDOW).running() as f:
        await f.start()
        await f.wait_until(200)
        assert f.lease.low > 1
        needed = [data for number, data in f.lease.records.items() if number >= f.records()[-1].head.low]
        assert 1 <= sum("jobs" in claim_records.decode(data).changes.metadata for data in needed) <= 2


@virtual
async def test_known_since_rule_logs_the_list_of_jobs_once_a_full_store_has_space(monkeypatch):
    async with Cluster(job(TEN), cluster=WINDOW).running() as f:
        node = await f.start()
        await f.wait_until(1)
        with monkeypatch.context() as full:
            full.setattr(MemoryLeaseStore, "commit_append", lambda self, *_: Full(self.wall()))
            await node.reload(job(TEN), job(TEN, "added"))
            await f.wait_until(5)
        await f.wait_until(15)
        await node.stop()
        await f.wait_until(25)
        f.jobs.append(job(TEN, "another"))
        await f.start(wait=1)
        assert f.times() == [-10, 0, 10, 20]

"""Each occurrence in a gap gets one run or row: after downtime, a suspension, a wrong clock or an outage of the log."""

import logging
import math
from dataclasses import replace

import anyio
import pytest

from cronstable.api import Outcome, Pause, RunKey, RunRecord
from cronstable.model.decision import Reason
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.memory import MemoryLease
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.engine.state import write_queue
from cronstable_daemon.engine.state.rules.records import encode_run
from tests.daemons import DUE, Fleet, make_job, virtual
from tests.scenarios.missed.world import ELECTED, TEN_MINUTES, World, job

SECONDS = "* * * * * * *"
YEAR = 365 * 86_400
LOGGED = {"election": "claims", "cluster": {"catchUp": {"window": 120}}}


def list_gaps(node, name="job"):
    """Return reason, first time, last time and count of each skip that the node knows."""
    rows = sorted(
        (row for row in node.get_rows(name) if row.outcome is Outcome.SKIPPED), key=lambda row: row.key.scheduled_at
    )
    return [
        (
            row.skip_reason,
            row.key.scheduled_at - DUE,
            (row.skipped_until or row.key.scheduled_at) - DUE,
            row.occurrences,
        )
        for row in rows
    ]


def count_missed(node, name="job"):
    counters = node.snapshot().tally.jobs.get(name)
    return 0 if counters is None else counters.missed


def list_warnings(node):
    return [r.getMessage() for r in node.log_records if r.levelno == logging.WARNING and "missed" in r.getMessage()]


def list_times(world, name="job"):
    return [start.at - DUE for start in world.starts if start.job == name and start.at is not None]


async def end(node, how):
    await node.stop() if how == "stop" else node.kill()


# -- downtime


@pytest.mark.parametrize("how", ["stop", "kill"])
@virtual
async def test_downtime_is_one_row_one_warning_and_counted(how):
    async with World(job()).running() as world:
        world.state_keys["catchUpWindow"] = "5m"
        first = await world.start()
        await world.wait_until(70)
        await end(first, how)
        node = await world.live(610, 5)
        assert list_gaps(node) == [("downtime", 120, 600, 9)]
        assert (count_missed(node), len(list_warnings(node))) == (9, 1)
        assert list_gaps(await world.live(620, 5)) == [("downtime", 120, 600, 9)]
    assert list_times(world) == [0, 60]


@virtual
async def test_a_year_of_seconds_is_counted_exactly():
    async with World(job(SECONDS, onMissed="run-once")).running() as world:
        await world.live(0.5, 2.2)
        node = await world.live(YEAR + 0.5, 0.3)
    assert (list_gaps(node), node.caught_up) == ([("downtime", 3, YEAR - 1, YEAR - 3)], [YEAR])


@virtual
async def test_a_run_that_a_crash_interrupted_is_not_in_the_gap():
    async with World(job()).running() as world:
        world.lasts = math.inf
        await world.live(-30, 40)
        assert list_gaps(await world.live(130, 5)) == [("downtime", 60, 120, 2)]


@virtual
async def test_an_orderly_stop_spares_the_next_daemon_the_search():
    async with World(job(TEN_MINUTES)).running() as world:
        first = await world.start()
        await world.wait_until(10)
        await first.stop()
        world.state_calls.clear()
        await world.live(20, 5)
    assert len([call for call in world.state_calls if call[1:3] == ("read", "runs/job")]) == 1


@virtual
async def test_runs_and_idle_time_write_no_job_set_snapshot():
    async with World(job()).running() as world:
        await world.live(-30, 7200)
    written = [call[2] for call in world.state_calls if call[1] == "append" and call[2].startswith("roster/")]
    assert sorted(written) == ["roster/all", "roster/versions"]


@virtual
async def test_paused_times_get_their_own_row_and_are_not_missed():
    async with World(job()).running() as world:
        async with world.life(-30, 40) as node:
            await world.wait_until(5)
            await node.do(Pause("job", DUE + 200))
        node = await world.live(610, 5)
    assert list_gaps(node) == [("paused", 60, 180, 3), ("downtime", 240, 600, 7)]
    assert count_missed(node) == 7


@pytest.mark.rotate("by")
@pytest.mark.parametrize("by", ["reload", "restart"])
@pytest.mark.parametrize(
    ("change", "gaps"),
    [
        ({"enabled": False}, []),
        ({"name": "other", "command": "other"}, []),
        ({"schedule": "0 0 1 1 *"}, []),
        ({"name": "other"}, [("downtime", 60, 600, 10)]),  # A renamed job stays in force.
    ],
)
@virtual
async def test_time_in_which_a_job_was_not_in_force_is_not_missed(by, change, gaps):
    jobs = [job(onMissed="run-all"), job(name="steady", onMissed="run-once")]
    async with World(*jobs).running() as world:
        async with world.life(-30, 50) as node:
            await world.wait_until(10)
            if by == "reload":
                await node.reload(jobs[0] | change, jobs[1])
        world.jobs = [jobs[0] | change, jobs[1]]
        if by == "restart":
            await world.live(30, 20)
        world.jobs = jobs
        node = await world.live(610, 10)
    assert (list_times(world), list_gaps(node)) == ([0], gaps)
    assert (list_times(world, "steady"), list_gaps(node, "steady")) == ([0, 600], [("downtime", 60, 540, 9)])


@virtual
async def test_a_job_that_is_disabled_records_its_backlog_as_skipped():
    delayed = job(onMissed="run-once", catchupJitterSeconds=100_000)
    async with World(delayed).after_first_life() as world, world.life(70, 20) as node:
        await anyio.sleep(5)
        await node.reload(delayed | {"enabled": False})
    assert list_gaps(node) == [("disabled", 60, 60, 1)]


@pytest.mark.parametrize("edited", [job(), job(name="renamed", onMissed="run-once")], ids=["skip", "renamed"])
@virtual
async def test_a_backlog_that_a_restart_leaves_behind_is_skipped_once(edited):
    async with World(job(onMissed="run-once", catchupJitterSeconds=100_000)).after_first_life() as world:
        await world.live(70, 5)
        world.jobs = [edited]
        await world.live(80, 5)
        await world.live(90, 5)
        rows = [row for row in world.read_stream("runs/job") if row["outcome"] == "skipped"]
    assert [(row["scheduledAt"] - DUE, row["skipReason"]) for row in rows] == [(60, "disabled")]


@virtual
async def test_a_deadline_that_passes_during_the_catch_up_is_missed():
    async with World(job(onMissed="run-all", startingDeadlineSeconds=150)).after_first_life() as world:
        world.lasts = 100.0
        node = await world.live(181, 110)
    assert node.caught_up == [60, 180]
    assert (list_gaps(node), count_missed(node)) == ([("starting-deadline", 120, 120, 1)], 1)


@virtual
async def test_a_start_whose_row_is_lost_is_unknown_and_not_repeated():
    async with World(job(onMissed="run-all")).running() as world:
        await world.live(-30, 160)
        rows = world.get_contents().streams["runs/job"]
        del rows[list(rows)[1]]
        node = await world.live(140, 5)
    assert (list_gaps(node), node.caught_up, count_missed(node)) == ([("fate-unknown", 60, 60, 1)], [], 1)


@virtual
async def test_a_lost_row_is_found_although_the_next_clock_is_behind():
    async with World(job()).running() as world:
        async with world.life(-30, 170) as first:
            await world.wait_until(130)
            world.jobs.append(job("0 0 1 1 *", name="added"))
            await first.reload()
        rows = world.get_contents().streams["runs/job"]
        del rows[list(rows)[1]]
        node = await world.start(clock=VirtualClock.of_loop(wall=DUE + 140 - 3600))
        node.clock.step_wall(3600)
        await world.wait_until(190)
        assert (list_gaps(node), count_missed(node)) == ([("fate-unknown", 60, 60, 1)], 1)


@pytest.mark.parametrize("keys", [{}, {"state": "shared", **LOGGED}])
@virtual
async def test_the_unfinished_catch_up_of_an_older_version_is_continued(keys):
    async with World(job(TEN_MINUTES, onMissed="run-all"), **keys).after_first_life() as world:
        world.add_record(
            "catchup/job", Checkpoint(world.checkpoint.definition, DUE, TimeRange(DUE - 1800, DUE)).encode(DUE)
        )
        assert (await world.live(30, 30)).caught_up == [-1200, -600]
        assert (await world.live(70, 30)).caught_up == []
    assert world.checkpoint.list_unfinished() == []


@virtual
async def test_many_jobs_neither_overflow_the_write_queue_nor_flood_the_log(monkeypatch):
    monkeypatch.setattr(write_queue.WriteQueue.__init__, "__defaults__", (60,))
    monkeypatch.setattr("cronstable_daemon.engine.missed.missed.MAX_QUEUED_WRITES", 20)
    async with World(*(make_job(f"job-{n}", "0 * * * *") for n in range(200))).running() as world:
        await world.live(10, 5)
        world.slow = {"append": 0.05}
        node = await world.live(7210, 30)
    assert all(len(world.read_stream(f"runs/job-{n}")) == 1 for n in range(200))
    assert len(list_warnings(node)) == 11
    assert "380 more occurrences of 190 jobs" in list_warnings(node)[-1]


@virtual
async def test_without_claims_the_owner_records_the_downtime_of_the_cluster():
    async with World(job(), **ELECTED).after_first_life() as world:
        assert list_gaps(await world.live(190, 5, "b")) == []
        assert list_gaps(await world.live(200, 5)) == [("downtime", 60, 180, 3)]


# -- suspensions and wrong clocks


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "local"])
@virtual
async def test_on_missed_applies_to_a_suspension(state):
    keys = {"onMissed": "run-all", "startingDeadlineSeconds": 150, "concurrencyPolicy": "Forbid"}
    async with World(job(**keys), state=state).running() as world, world.life(-30, 660) as node:
        await world.wait_until(10)
        node.pause()
        await world.wait_until(602)
        node.heal()
    assert (node.on_time, node.caught_up) == ([0], [480, 540, 600])
    assert (list_gaps(node), count_missed(node)) == ([("late-resync", 60, 420, 7)], 7)


@pytest.mark.rotate("ahead")
@pytest.mark.parametrize("ahead", [3600, YEAR])
@pytest.mark.parametrize("restart", [None, "stop", "kill"])
@virtual
async def test_after_a_fast_clock_jobs_run_at_once_and_early_starts_are_not_repeated(ahead, restart):
    async with World(job("*/2 * * * * * *", onMissed="run-once"), at=DUE - 0.5).running() as world:
        world.lasts, node = 0.1, await world.start()
        await world.wait_until(1)
        world.clock.step_wall(ahead)
        await world.wait_until(ahead + 61)
        early = [at for at in list_times(world) if at >= ahead]
        if restart:
            await end(node, restart)
        world.clock.step_wall(-ahead)
        node = await world.start() if restart else node
        await world.wait_until(121)
        assert [at for at in list_times(world) if 61 < at < 121] == list(range(62, 121, 2))
        assert world.checkpoint.through == DUE + 120
        # By now the early rows have left the recent history.
        await node.stop()
        await world.live(ahead - 9, 80)
    assert len(early) == 30
    assert len(list_times(world)) == len(set(list_times(world)))
    assert {ahead - 4, ahead + 62} <= set(list_times(world))


@virtual
async def test_early_starts_whose_rows_are_trimmed_are_not_repeated():
    async with World(job(), at=DUE - 30).running() as world:
        world.state_keys = {"maxRunsPerJob": 2}
        await world.live(3570, 1500)
        await world.live(3400, 1800)
    assert sorted(list_times(world)) == list(range(3420, 5200, 60))


@virtual
async def test_a_clock_that_is_set_back_repeats_nothing_of_an_earlier_daemon():
    async with World(job()).running() as world:
        await world.live(-30, 1830)
        await world.start()
        world.clock.step_wall(-1900)
        await world.wait_until(1870)
    assert [at for at in list_times(world) if at >= 0] == list(range(0, 1861, 60))


@virtual
async def test_a_machine_that_boots_in_the_past_repeats_nothing():
    async with World(job(onMissed="run-all")).running() as world:
        await world.live(-30, 160)
        async with world.life(5 - YEAR, 10) as node:
            await anyio.sleep(2)
            world.clock.step_wall(YEAR + 250)
            await world.wait_until(330)
    assert node.caught_up == [180, 240]


# -- with a claim log, whose sweep covers the last 120 s


@pytest.mark.slow
@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_on_missed_applies_to_an_outage_of_the_log(state):
    async with World(job(onMissed="run-once"), state=state, **LOGGED).running() as world, world.life(-30, 680) as node:
        await world.wait_until(10)
        node.election_down = True
        await world.wait_until(610)
        node.election_down = False
    assert node.caught_up == [600]
    assert (list_gaps(node), count_missed(node)) == ([("outside-window", 60, 480, 8), ("coalesced", 540, 540, 1)], 9)
    assert node.get_decision("job", DUE + 600).decision.reason is Reason.CATCH_UP


@virtual
async def test_a_gap_waits_at_most_a_minute_for_the_state_store():
    world = World(job(TEN_MINUTES, onMissed="run-once"), state="shared", **LOGGED)
    async with world.after_first_life(), world.life(1400, 80) as node:
        node.state_down = True
        await anyio.sleep(50)
        assert node.caught_up == []
    assert (node.caught_up, list_gaps(node)) == ([1200], [("outside-window", 600, 600, 1)])


@virtual
async def test_the_next_leader_continues_the_logged_backlog_without_a_state_store():
    async with World(job(TEN_MINUTES, onMissed="run-all"), state=None, **LOGGED).after_first_life() as world:
        world.lasts = 100.0
        assert (await world.live(2000, 150)).caught_up == [600, 1200]
        assert (await world.live(2160, 30, "b")).caught_up == [1800]


@virtual
async def test_the_logged_backlog_of_a_disabled_job_is_skipped():
    delayed = job(TEN_MINUTES, onMissed="run-once", catchupJitterSeconds=100_000)
    async with World(delayed, state=None, **LOGGED).after_first_life() as world, world.life(800, 30) as node:
        await anyio.sleep(15)
        await node.reload(delayed | {"enabled": False})
    assert list_gaps(node) == [("disabled", 600, 600, 1)]


@virtual
async def test_a_full_backlog_keeps_the_gap_open_until_there_is_capacity(monkeypatch):
    monkeypatch.setattr("cronstable.config.validation.queue_capacity.BACKLOG_BYTES_IN_LARGE_LOG", 150)
    jobs = [job(TEN_MINUTES, name=f"job-{n}", onMissed="run-all") for n in range(8)]
    async with World(*jobs, state=None, **LOGGED).after_first_life() as world:
        node = await world.live(1400, 90)
    assert sorted(node.caught_up) == [600] * 8 + [1200] * 8


@virtual
async def test_prefer_leader_runs_of_another_node_are_not_caught_up():
    keys = {"onMissed": "run-all", "clusterPolicy": "PreferLeader"}
    async with World(job(**keys), state="shared", **LOGGED).after_first_life() as world:
        async with world.life(200, 200, "b") as node:
            node.election_down = True
        await world.live(610, 30)
    assert sorted(list_times(world)) == list(range(0, 601, 60))


@virtual
async def test_the_first_seconds_of_a_new_cluster_were_never_due():
    async with World(job(SECONDS), state=None, **LOGGED).running() as world:
        node = await world.live(0.5, 12)
    assert (min(list_times(world)), list_gaps(node), count_missed(node)) == (6, [], 0)
    assert node.logged("its history begins at 2027-01-15T08:00:06Z")


@pytest.mark.parametrize(
    ("how", "keys", "caught_up", "gaps"),
    [
        ("stop", {}, [540, 600], [("outside-window", 60, 480, 8)]),
        ("kill", {}, [], [("fate-unknown", 60, 600, 10)]),
        ("kill", {"onMissed": "run-once"}, [600], [("outside-window", 60, 540, 9)]),
    ],
)
@virtual
async def test_in_a_new_log_only_what_is_known_not_to_have_run_is_caught_up(how, keys, caught_up, gaps):
    async with World(job(**keys), state="shared", at=DUE - 30, **LOGGED).running() as world:
        first = await world.start()
        await world.wait_until(20)
        await end(first, how)
        world.lease = MemoryLease()
        node = await world.live(610, 30, "b")
    assert (node.caught_up, list_gaps(node), count_missed(node)) == (caught_up, gaps, gaps[0][3])


@virtual
async def test_in_a_new_log_the_window_coalesces_as_the_sweep_does():
    async with World(job(concurrencyPolicy="Forbid"), at=DUE - 20, state="shared", **LOGGED).running() as world:
        await end(await world.start(wait=30), "stop")
        world.lease = MemoryLease()
        node = await world.live(250, 20)
        assert (node.caught_up, count_missed(node)) == ([240], 3)
        assert list_gaps(node) == [("outside-window", 60, 120, 2), ("coalesced", 180, 180, 1)]


@pytest.mark.parametrize(("is_paused", "starts"), [(False, [180, 240]), (True, [])])
@virtual
async def test_in_a_new_log_the_window_starts_its_runs_together_and_never_later(is_paused, starts):
    async with World(job(), at=DUE - 20, state="shared", **LOGGED).running() as world:
        await end(await world.start(wait=30), "stop")
        world.lease, world.lasts = MemoryLease(), 500
        async with world.life(250, 200) as node:
            await anyio.sleep(1)
            if is_paused:
                await node.do(Pause("job", DUE + 400))
    assert node.caught_up == starts


@virtual
async def test_a_leader_that_was_lost_after_an_orderly_stop_voids_the_proof():
    async with World(job(), state="shared", at=DUE - 30, **LOGGED).running() as world:
        first = await world.start()
        await world.wait_until(20)
        await first.stop()
        await world.live(21, 20, "b")
        world.lease = MemoryLease()
        node = await world.live(130, 30)
    assert (node.caught_up, list_gaps(node)) == ([], [("fate-unknown", 60, 120, 2)])


@pytest.mark.parametrize(
    ("state", "caught_up", "gaps"),
    [(None, [], [("job-not-remembered", 600, 1200, 2)]), ("shared", [1200], [("outside-window", 600, 600, 1)])],
)
@virtual
async def test_a_job_that_the_log_does_not_remember_needs_the_state_store(state, caught_up, gaps, monkeypatch):
    for module in ("known_jobs", "session"):
        monkeypatch.setattr(f"cronstable_daemon.engine.claims.rules.{module}.JOB_SNAPSHOT_LIMIT", 1)
    jobs = [job("5 * * * *", name="soon"), job("10,20 * * * *", onMissed="run-once")]
    async with World(*jobs, state=state, **LOGGED).after_first_life() as world:
        world.jobs = [*jobs, job("0 0 1 1 *", name="new")]
        node = await world.live(1400, 30)
    assert (node.caught_up, list_gaps(node)) == (caught_up, gaps)


@pytest.mark.parametrize("is_cut_short", [False, True])
@pytest.mark.parametrize(
    ("limit", "is_new", "state", "caught_up", "gaps"),
    [
        (2000, True, "shared", [1200], [("outside-window", 600, 600, 1)]),
        (2000, True, None, [], []),
        (1, False, None, [], [("job-not-remembered", 600, 1200, 2)]),
    ],
)
@virtual
async def test_a_job_that_the_log_lacks_keeps_its_gap(limit, is_new, state, caught_up, gaps, is_cut_short, monkeypatch):
    for module in ("known_jobs", "session"):
        monkeypatch.setattr(f"cronstable_daemon.engine.claims.rules.{module}.JOB_SNAPSHOT_LIMIT", limit)
    soon, lacking = job("5 * * * *", name="soon"), job("10,20,24 * * * *", onMissed="run-once")
    async with World(soon, *[lacking] * (not is_new), state=state, **LOGGED).after_first_life() as world:
        world.jobs = [soon, lacking, job("0 0 1 1 *", name="new")]
        with monkeypatch.context() as patch:
            patch.setattr("cronstable_daemon.engine.claims.writer.ClaimWriter.run_round", lambda _: anyio.sleep(1))
            await world.live(100, 5)
        if is_cut_short:
            with monkeypatch.context() as patch:
                patch.setattr("cronstable_daemon.engine.claims.open_gaps.OpenGaps.ready", ())
                async with world.life(1330, 31) as node:
                    await anyio.sleep(30)
                    await node.stop()
        node = await world.live(1400, 30)
    assert (node.caught_up, list_gaps(node)) == (caught_up, gaps)


# -- what polling would only notice late


@pytest.mark.parametrize("keys", [{}, {"state": "shared", **LOGGED}])
@virtual
async def test_a_job_that_a_reload_adds_gets_its_checkpoint_at_once(keys):
    async with World(job(name="other"), **keys).running() as world, world.life(1, 11) as node:
        await anyio.sleep(10)
        await node.reload(job(name="other"), job(onMissed="run-once"))
    assert world.checkpoint_streams == ["catchup/job"]


@pytest.mark.rotate("election")
@pytest.mark.parametrize("election", ["lease", "claims"])
@virtual
async def test_a_new_leader_reads_the_checkpoints_at_once(election):
    async with World(job(onMissed="run-once"), state="shared", election=election).running() as world:
        node = await world.start(wait=0)
        node.election_down = True
        await anyio.sleep(66)
        node.election_down = False
        await until(lambda: node.leads, within=10)
        await anyio.sleep(1.5)
        assert world.checkpoint_streams == ["catchup/job"]


@virtual
async def test_the_first_start_waits_for_the_rows_of_a_fast_clock():
    async with World(job(SECONDS)).running() as world:
        first = await world.start()
        await world.wait_until(3.5)
        await first.stop()
        world.slow = {"read": 0.3}
        await world.live(-2.1, 8)
    assert len(list_times(world)) == len(set(list_times(world)))
    assert 5 in list_times(world)


@virtual
async def test_a_store_that_opens_late_still_prevents_the_repeat_of_early_starts():
    async with World(job()).running() as world:
        await world.live(3570, 1800)
        async with world.life(3500, 1950) as node:
            node.state_down = True
            await anyio.sleep(10)
            node.state_down = False
    assert sorted(list_times(world)) == list(range(3540, 5450, 60))


@virtual
async def test_an_occurrence_during_the_stop_starts_late_although_the_next_clock_is_behind():
    async with World(job(), at=DUE - 30).running() as world:
        world.lasts, first = 70.0, await world.start()
        await world.wait_until(10)
        await first.stop()
        node = await world.start(clock=VirtualClock.of_loop(wall=DUE + 75 - 3600))
        node.clock.step_wall(3600)
        await world.wait_until(130)
        assert (node.caught_up, list_gaps(node)) == ([60], [])


@pytest.mark.parametrize("restarts", [False, True])
@virtual
async def test_a_job_that_a_fast_clock_has_added_counts_from_the_real_time(restarts):
    async with World(make_job("other"), at=DUE - 30).running() as world:
        await (await world.start()).stop()
        world.jobs.append(job("0 8 * * *", onMissed="run-once"))
        node = await world.start(clock=VirtualClock.of_loop(wall=DUE - 20 + 3600))
        await world.wait_until(70)
        node.clock.step_wall(-3600)
        if restarts:
            await node.stop()
            await world.start()
        await world.wait_until(200)
    assert list_times(world) == [0]


@virtual
async def test_a_clock_that_goes_back_before_the_store_began_catches_nothing_up():
    async with World(make_job("other"), at=DUE - 30).running() as world:
        await (await world.start()).stop()
        world.jobs.append(job("0 7 * * *", onMissed="run-once"))
        node = await world.start(clock=VirtualClock.of_loop(wall=DUE - 20))
        await world.wait_until(70)
        node.clock.step_wall(-3600)
        await world.wait_until(200)
        assert (list_times(world), list_gaps(node)) == ([], [])


@pytest.mark.parametrize("cause", ["downtime", "late-resync"])
@virtual
async def test_the_gap_row_of_a_fast_clock_hides_no_later_gap(cause):
    async with World(job(TEN_MINUTES, onMissed="skip")).running() as w:
        w.state_keys["catchUpWindow"] = 0
        node = await w.start()
        await w.wait_until(1)
        w.clock.step_wall(3630)
        await anyio.sleep(60)
        w.clock.step_wall(-3630)
        await w.wait_until(1201)
        if cause == "downtime":
            await node.stop()
        w.clock.step_wall(3030)
        node = await w.start() if cause == "downtime" else node
        await anyio.sleep(61)
        assert list_times(w) == [0, 600, 1200]
        assert list_gaps(node)[-1] == (cause, 1800, 4200, 5)


@pytest.mark.parametrize("fast_for", [1, 5], ids=["loaded", "started"])
@virtual
async def test_a_fast_clock_does_not_make_a_later_downtime_unknown(fast_for):
    async with World(job("*/10 * * * * * *", onMissed="run-all"), at=DUE + 1).running() as world:
        node = await world.start()
        world.clock.step_wall(45)
        await node.stop()
        world.jobs.append(job("*/10 * * * * * *", name="added", onMissed="run-all"))
        node = await world.start(wait=fast_for)
        world.clock.step_wall(-45)
        await world.wait_until(19)
        await node.stop()
        await world.wait_until(51)
        node = await world.start(wait=6)
        assert (sorted(list_times(world, "added")), list_gaps(node, "added")) == ([10, 20, 30, 40, 50], [])


@virtual
async def test_rows_of_a_slow_clock_do_not_make_earlier_starts_unknown():
    async with World(job(SECONDS), at=DUE + 0.5).running() as world:
        node = await world.start()
        await world.wait_until(60.5)
        await node.stop()
        world.clock.step_wall(-YEAR)
        (await world.start(wait=3)).kill()
        world.clock.step_wall(YEAR)
        node = await world.start(wait=3)
        assert [gap[0] for gap in list_gaps(node)] == ["downtime"]


@pytest.mark.parametrize("how", ["stop", "kill"])
@virtual
async def test_a_whole_life_under_a_slow_clock_makes_no_job_older(how):
    async with World(job(onMissed="run-all"), at=DUE + 10).running() as world:
        await end(await world.start(wait=60), "stop")
        world.jobs.append(job(name="added", onMissed="run-all"))
        world.clock.step_wall(-YEAR)
        for _ in range(2):
            await end(await world.start(wait=5), how)
        world.clock.step_wall(YEAR)
        await world.live(130, 20)
        assert (list_times(world), list_times(world, "added")) == ([60, 120], [120])


@virtual
async def test_a_store_that_began_under_a_fast_clock_still_finds_downtime():
    async with World(job(), at=DUE + YEAR + 10).running() as world:
        await end(await world.start(wait=5), "stop")
        world.clock.step_wall(-YEAR)
        (await world.start(wait=5)).kill()
        async with world.life(130, 5) as node:
            await anyio.sleep(1)
            assert list_gaps(node) == [("downtime", 60, 120, 2)]


def gap(count, node="a", reason="outside-window", at=DUE - 30):
    first = DUE - 3600
    row = RunRecord(RunKey("", "job", first), Outcome.SKIPPED, None, None, at, None, skip_reason=reason, node=node)
    return replace(row, skipped_until=first + 60 * (count - 1), skipped_count=count) if count > 1 else row


@pytest.mark.parametrize(("policy", "counts"), [("Leader", [7]), ("EveryNode", [5, 7])])
@virtual
async def test_a_daemon_shows_a_repeated_gap_once(policy, counts):
    job = {"name": "job", "command": "true", "schedule": "0 0 31 2 *", "clusterPolicy": policy}
    async with Fleet(job, election="scripted", state="shared").running() as fleet:
        for row in (gap(5, "b"), gap(5, "b", at=DUE - 25), gap(7, "c", at=DUE - 20)):
            fleet.add_record("runs/job", encode_run(row, ""))
        node = await fleet.start(wait=1)
        snapshot = node.snapshot()
        shared = snapshot.cluster_runs.get_job(snapshot.jobs["job"], None).history
        for rows in (node.get_rows(), (await node.read_rows())[::-1], shared):
            assert [row.skipped_count for row in rows] == counts
        day = snapshot.cluster_runs.get_day("job", None, None)
        assert sum(skipped for _, (*_, skipped) in day.quarters(DUE)) == sum(counts)


@pytest.mark.parametrize("has_moved", [True, False])
@virtual
async def test_without_shared_state_an_empty_store_is_a_loss_only_at_the_old_address(has_moved):
    async with World(job(TEN_MINUTES), state="local", **LOGGED).after_first_life() as world:
        world.lease = MemoryLease()
        if has_moved:
            world.locate_election = lambda: {"backend": "filesystem", "filesystem": {"path": "/elsewhere"}}
        node = await world.live(200, 20)
    assert bool(node.logged("The store is empty")) != has_moved


@virtual
async def test_a_single_daemon_that_becomes_a_cluster_records_what_the_change_skips():
    async with World(job(), state="shared", at=DUE - 30).running() as world:
        node = await world.start()
        await world.wait_until(57)
        world.election = "claims"
        await node.reload()
        await world.wait_until(80)
        assert node.leads
    assert (list_times(world), list_gaps(node)) == ([0], [("fate-unknown", 60, 60, 1)])

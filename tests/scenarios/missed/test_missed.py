"""Tests catch-up, pauses and ``onlyIfLastSucceeded`` across restarts on one store."""

from dataclasses import replace

import anyio
import pytest
import yaml

from cronstable.api import Pause, Resume, StartRun
from cronstable.model.decision import Reason
from cronstable.testing.clock import VirtualClock, until
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from tests.case_files import CASES
from tests.daemons import DUE, virtual
from tests.scenarios.missed.world import ELECTED, TEN_MINUTES, World, job

CLAIMED = {"state": "shared", "election": "claims", "cluster": {"catchUp": {"window": 120}}}


@pytest.mark.parametrize(
    "name",
    [
        "exec-catchup-run-once-after-long-outage",
        "extra/exec-catchup-run-all-after-outage",
        "extra/exec-catchup-run-all-within-its-deadline",
    ],
)
@virtual
async def test_an_outage_is_caught_up_as_expected(name):
    case = yaml.safe_load((CASES / f"{name}.yaml").read_text())
    back = 30 + 60 * case["input"]["outage_minutes"]
    async with World(job(**case["input"]["job"])).running() as world:
        await world.live(-30, 100)
        node = await world.live(back, 1200)
        assert len(node.caught_up) == case["expected"]["catch_up_runs"]
        assert node.caught_up == sorted(at for at in node.caught_up if at <= back)
        assert bool(node.on_time) is case["expected"]["then_normal"]
        assert (await world.live(back + 1201, 30)).caught_up == []


@virtual
async def test_a_quick_restart_or_first_start_catches_up_nothing():
    async with World(job(onMissed="run-all")).after_first_life() as world:
        assert (await world.live(20, 20)).caught_up == []


@virtual
async def test_occurrences_during_startup_count_as_missed():
    async with World(job(onMissed="run-all")).after_first_life() as world, world.life(59, 103) as node:
        # The daemon is created before second 60, and begins to run after it.
        node.pause()
        await anyio.sleep(3)
        node.heal()
    assert (node.caught_up, node.on_time) == ([60], [120])


@virtual
async def test_without_the_key_nothing_is_caught_up_and_nothing_written():
    async with World(job()).after_first_life() as world:
        assert (await world.live(3600, 50)).caught_up == []
    assert world.checkpoint_streams == []


@virtual
async def test_a_catch_up_that_is_killed_goes_on_after_the_next_start_and_repeats_nothing():
    async with World(job(TEN_MINUTES, onMissed="run-all")).after_first_life() as world:
        world.lasts = 100.0
        assert (await world.live(3601, 350)).caught_up == [600, 1200, 1800, 2400]
        world.lasts = 1.0
        assert (await world.live(3952, 100)).caught_up == [3000, 3600]
    assert world.checkpoint.gap is None


@virtual
async def test_a_run_that_a_stale_view_defers_just_before_its_spawn_stays_in_the_backlog():
    async with World(job(TEN_MINUTES, onMissed="run-all"), **ELECTED).after_first_life() as world:
        world.prepare = 3.0
        async with world.life(1201, 120) as node:
            await until(lambda: world.checkpoint.backlog == (DUE + 1200,), within=60, every=0.1)
            await anyio.sleep(1)
            stale = replace(node.view(), stale=True)
            node.view = lambda: stale
            await anyio.sleep(5)
            assert node.caught_up == []
            del node.view
    assert sorted(node.caught_up) == [600, 1200]


@pytest.mark.parametrize("lives", [2.0, 3.7, 5.2])
@virtual
async def test_a_kill_with_slow_writes_repeats_at_most_one_run(lives):
    async with World(job(onMissed="run-all")).after_first_life() as world:
        world.slow, world.lasts = {"append": 0.4}, 0.01
        ran = (await world.live(1230, lives)).caught_up
        assert 0 < len(ran) < 20
        world.slow, world.lasts = {}, 1.0
        ran += (await world.live(1240, 40)).caught_up
    assert sorted(set(ran)) == list(range(60, 1201, 60))
    assert len(ran) <= 21


@pytest.mark.parametrize("change", [{"schedule": "45 * * * *"}, {"enabled": False}])
@virtual
async def test_a_reload_in_the_middle_of_a_catch_up_ends_it(change):
    async with World(job(onMissed="run-all")).after_first_life() as world:
        world.lasts = 20.0
        async with world.life(1205, 300) as node:
            await anyio.sleep(30)
            await node.reload(job(onMissed="run-all", **change))
        assert node.caught_up in ([60, 120], [60])
        world.jobs, world.lasts = [job(onMissed="run-all")], 1.0
        assert [at for at in (await world.live(2400, 30)).caught_up if at <= 1200] == []


@virtual
async def test_a_late_store_is_read_before_the_checkpoint_is_written():
    async with World(job(TEN_MINUTES, onMissed="run-all")).after_first_life() as world, world.life(3601, 900) as node:
        node.state_down = True
        await anyio.sleep(700)
        node.state_down = False
    assert (node.caught_up, node.on_time) == ([*range(600, 3601, 600)], [4200])
    assert world.checkpoint.through == DUE + 4200


@virtual
async def test_jitter_delays_the_catch_up():
    async with World(job(onMissed="run-once", catchupJitterSeconds=100_000)).after_first_life() as world:
        assert (await world.live(3601, 30)).caught_up == []


@virtual
async def test_a_job_is_not_caught_up_for_the_time_in_which_it_was_disabled():
    async with World(job(onMissed="run-once")).after_first_life() as world:
        for at, enabled, caught_up in [(3601, True, [3600]), (7201, False, []), (7450, True, []), (7570, True, [7560])]:
            world.jobs = [job("*/2 * * * *", onMissed="run-once", enabled=enabled)]
            assert (await world.live(at, 30)).caught_up == caught_up


@virtual
async def test_disabling_a_job_cancels_its_pending_catch_up():
    delayed = job(onMissed="run-once", catchupJitterSeconds=100_000)
    async with World(delayed).after_first_life() as world:
        async with world.life(3610, 40) as node:
            await anyio.sleep(10)
            await node.reload(delayed | {"enabled": False})
        assert world.checkpoint.gap is None
        world.jobs = [job(onMissed="run-once")]
        assert (await world.live(3655, 4)).caught_up == []


@virtual
async def test_a_forbid_job_catches_up_one_run_after_the_other():
    async with World(job(TEN_MINUTES, onMissed="run-all", concurrencyPolicy="Forbid")).after_first_life() as world:
        world.lasts = 30.0
        assert (await world.live(1801, 120)).caught_up == [600, 1200, 1800]


# -- pauses


@virtual
async def test_paused_occurrences_are_not_caught_up():
    async with World(job(TEN_MINUTES, onMissed="run-all")).running() as world:
        async with world.life(-30, 100) as node:
            await anyio.sleep(40)
            await node.do(Pause("job", DUE + 1700))
        assert (await world.live(3601, 30)).caught_up == [1800, 2400, 3000, 3600]


@virtual
async def test_pause_and_resume_survive_a_restart():
    async with World(job(onMissed="run-all")).running() as world:
        async with world.life(-30, 20) as node:
            await anyio.sleep(1)
            await node.do(Pause("job", DUE + 7200, note="tea", by="ann"))
        async with world.life(10, 100) as node:
            await anyio.sleep(70)
            pause = node.snapshot().paused["job"]
            assert (pause.until, pause.note, pause.by) == (DUE + 7200, "tea", "ann")
            assert node.on_time == []
            await node.do(Resume("job"))
        # With the checkpoint from before the pause, only the stored pause keeps seconds 0 and 60 from being caught up.
        world.add_record("catchup/job", Checkpoint(world.checkpoint.definition, DUE - 30).encode(DUE + 110))
        node = await world.live(200, 80)
    assert node.snapshot().paused == {}
    assert (node.caught_up, node.on_time) == ([120, 180], [240])


@virtual
async def test_a_pause_outlives_a_clock_that_is_set_back_and_a_restart():
    async with World(job()).running() as world:
        async with world.life(3600, 20) as node:
            await anyio.sleep(1)
            await node.do(Pause("job", DUE + 7200))
        assert (await world.live(0, 600)).on_time == []


@pytest.mark.parametrize("ahead", [-900, 0, 900])
@virtual
async def test_pauses_and_resumes_reach_all_nodes_of_a_store_in_order_despite_clock_skew(ahead):
    async def send_to_other_node(at, command):
        other = await world.start("b", clock=VirtualClock.of_loop(wall=DUE + at))
        await other.do(command)
        await other.stop()

    async with World(job(), state="shared").running() as world, world.life(-30, 2400) as node:
        await anyio.sleep(1)
        await send_to_other_node(ahead + 1, Pause("job", DUE + 7200))
        await world.wait_until(1170)
        assert node.on_time == []
        await send_to_other_node(1201 - ahead, Resume("job"))
    assert node.on_time[-1] == 2340
    assert 1320 + abs(ahead) in node.on_time


# -- several nodes


@virtual
async def test_the_next_owner_does_not_repeat_a_catch_up():
    async with World(job(TEN_MINUTES, onMissed="run-once"), **ELECTED).after_first_life() as world:
        assert (await world.live(3601, 20, "b")).caught_up == []
        assert (await world.live(3601, 20)).caught_up == [3600]
        async with world.life(3650, 60, "b") as node:
            await anyio.sleep(30)
            world.leader = "b"
    assert node.caught_up == []


@virtual
async def test_a_new_leader_starts_the_catch_up_that_its_predecessor_missed():
    world = World(job(TEN_MINUTES, onMissed="run-once", catchupJitterSeconds=0), **ELECTED)
    async with world.after_first_life(), world.life(3601, 60, "b") as node:
        await anyio.sleep(30)
        world.leader = "b"
    assert node.caught_up == [3600]


@virtual
async def test_a_catch_up_that_its_leader_did_not_finish_is_finished_once_by_the_next_one():
    async with World(job(TEN_MINUTES, onMissed="run-all"), **ELECTED).after_first_life() as world:
        world.lasts = 100.0
        assert (await world.live(3601, 350)).caught_up == [600, 1200, 1800, 2400]
        world.lasts, written = 1.0, world.read_stream("catchup/job")
        async with world.life(4190, 60, "b") as node:
            await anyio.sleep(9.5)
            # A node that only follows leaves the checkpoint as the last owner wrote it.
            assert world.read_stream("catchup/job") == written
            world.leader = "b"
        assert (node.caught_up, node.on_time) == ([3000, 3600, 4200], [])
        assert (world.checkpoint.through, world.checkpoint.gap) == (DUE + 4200, None)
        world.leader = "a"
        assert (await world.live(4300, 30)).caught_up == []


@virtual
async def test_an_election_without_a_shared_store_logs_that_catch_up_is_off():
    async with World(job(onMissed="run-once"), election="scripted").after_first_life() as world:
        node = await world.live(3601, 30)
    assert node.caught_up == []
    assert node.logged("onMissed has no effect")


@virtual
async def test_a_disabled_job_gets_no_warning_that_claims_are_missing():
    async with World(job(onMissed="run-once", enabled=False), election="claims").running() as world:
        node = await world.live(1, 30)
    assert not node.logged("onMissed has no effect")


@virtual
async def test_every_node_has_its_own_checkpoint():
    async with World(job(onMissed="run-once", clusterPolicy="EveryNode"), **ELECTED).after_first_life() as world:
        assert (await world.live(3570, 100, "b")).on_time == [3600, 3660]
        assert (await world.live(3601, 20)).caught_up == [3600]
    assert world.checkpoint_streams == ["catchup/job/a", "catchup/job/b"]


# -- with a claim log, whose sweep covers the last 120 s


@pytest.mark.parametrize(
    ("schedule", "back", "swept", "older"),
    [("* * * * *", 610, [540, 600], range(60, 481, 60)), (TEN_MINUTES, 3601, [3600], range(600, 3001, 600))],
)
@virtual
async def test_with_claims_the_occurrences_older_than_the_window_come_first(schedule, back, swept, older):
    async with World(job(schedule, onMissed="run-all"), **CLAIMED).after_first_life() as world:
        node = await world.live(back, 30)
    assert node.caught_up == [*older, *swept]
    assert node.logged(f"{len(older)} missed runs are caught up")
    assert all(start.fence for start in world.starts)


@virtual
async def test_expired_occurrences_are_caught_up_after_a_slow_election():
    async def hide_the_log(operation):
        if operation == "span":
            await world.wait_until(670)

    async with World(job(onMissed="run-all"), **CLAIMED).after_first_life() as world, world.life(610, 80) as node:
        # A leader is known long before the first sweep. Second 540 leaves the window in between.
        world.before_election = hide_the_log
        await world.wait_until(669)
        assert node.logged("missed runs are caught up") == []
    assert node.caught_up == [*range(60, 661, 60)]


@pytest.mark.parametrize("policy", ["Leader", "PreferLeader"])
@virtual
async def test_with_claims_catch_up_waits_for_a_known_leader(policy):
    world = World(job(onMissed="run-once", clusterPolicy=policy), **CLAIMED)
    async with world.after_first_life(), world.life(3601, 30) as node:
        node.election_down = True
    assert node.caught_up == node.logged("missed runs are caught up") == []


@virtual
async def test_a_claim_that_was_fenced_is_asked_for_again():
    async def end_the_term(operation):
        if operation == "append" and len(node.logged("missed runs are caught up")) == 1 and not ended:
            ended.append(world.lease.delete())

    world, ended = World(job(TEN_MINUTES, onMissed="run-once"), **CLAIMED), []
    async with world.after_first_life(), world.life(3801, 50) as node:
        world.before_election = end_the_term
    assert len(node.logged("missed runs are caught up")) > 1
    assert node.caught_up == [3600]
    assert world.checkpoint.gap is None


# -- onlyIfLastSucceeded


@virtual
async def test_a_job_whose_last_run_failed_waits_for_a_success_over_restarts_and_skips():
    async with World(job(onlyIfLastSucceeded=True)).running() as world:
        world.failing = {"job"}
        node = await world.live(-30, 2400)
        assert (node.on_time, node.last_reason) == ([0], Reason.LAST_NOT_SUCCEEDED)
        world.failing = set()
        async with world.life(3590, 150) as node:
            await anyio.sleep(90)
            await node.do(StartRun("job"))
    assert node.on_time == [3720]


@pytest.mark.parametrize(("fail_closed", "on_time"), [(False, [60]), (True, [])])
@virtual
async def test_without_the_store_the_gate_uses_memory_or_blocks(fail_closed, on_time):
    world = World(job(onlyIfLastSucceeded=True), fail_closed=fail_closed)
    world.failing = {"job"}
    async with world.after_first_life(), world.life(30, 60) as node:
        node.state_down = True
    assert node.on_time == on_time
    assert (node.last_reason is Reason.STORE_UNAVAILABLE) is fail_closed


@pytest.mark.parametrize(("fail_closed", "on_time"), [(False, [0, 60, 120, 180]), (True, [0])])
@virtual
async def test_a_later_store_outage_also_blocks_a_job_that_needs_a_success(fail_closed, on_time):
    world = World(job(onlyIfLastSucceeded=True), fail_closed=fail_closed)
    async with world.running(), world.life(-30, 220) as node:
        await world.wait_until(0.5)
        node.state_down = True
    assert node.on_time == on_time
    assert (node.last_reason is Reason.STORE_UNAVAILABLE) is fail_closed


@pytest.mark.parametrize(("failing", "expected"), [(set(), [3600]), ({"job"}, [])])
@virtual
async def test_a_failure_holds_back_the_catch_up_of_a_job_that_needs_a_success(failing, expected):
    world = World(job(onlyIfLastSucceeded=True, onMissed="run-once"))
    world.failing = failing
    async with world.after_first_life():
        assert (await world.live(3601, 20)).caught_up == expected

"""Every retry sequence ends in a success, a cancellation or one reported permanent failure."""

from dataclasses import replace

import anyio
import pytest

from cronstable.api import CancelRun, StartRun
from cronstable.model.runs import Outcome, Trigger
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.memory import MemoryLease
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, SlowNode, World, count_cancelled, reported_job

LOG_ONLY = {"election": "claims"}
LOG_AND_LOCAL = {"election": "claims", "state": "local"}


async def end(node, how):
    node.kill() if how == "kill" else await node.stop()


# -- a stop


@pytest.mark.parametrize(("setup", "latest"), [(FENCED, 27), (ELECTED, 82)])
@virtual
async def test_the_next_leader_retries_a_run_that_fails_while_its_daemon_stops(setup, latest):
    async with World(reported_job(delay=2), lasts=20.0, **setup).running() as world:
        first, _ = await world.start_until(1, "ab")
        world.leader = "b"
        await first.stop()
        await world.wait_until(200)
    assert world.numbers == [("a", 0, 0), ("b", 0, 1)]
    assert world.starts[1].when - DUE <= latest
    assert world.given_up == [1]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [ALONE, FENCED, LOG_AND_LOCAL])
@virtual
async def test_a_run_that_fails_while_its_daemon_stops_is_retried_after_the_restart(setup):
    async with World(reported_job(delay=10), lasts=20.0, **setup).running() as world:
        (node,) = await world.start_until(1)
        await node.stop()
        await world.start_until(200)
    assert world.attempts == [("a", 0, 0), ("a", 30, 1)]
    assert world.given_up == [1]


@virtual
async def test_a_stop_reports_a_retry_that_the_store_never_got():
    async with World(reported_job(), **ALONE).running() as world:
        (node,) = await world.start_until(-1)
        node.state_down = True
        await world.wait_until(10)
        await node.stop()
        await world.start_until(200)
    # One message ends the retry. The other says that the store lacks the run's start.
    assert (len(world.starts), world.given_up) == (1, [0, 0])
    assert sorted(each.record.outcome for each in world.messages) == ["failure", "skipped"]


@virtual
async def test_a_retry_that_ends_while_it_waits_for_its_claim_does_not_look_lost():
    async with World(reported_job(), **FENCED).running() as world:
        (node,) = await world.start_until(59.9)
        node.election_down = True
        await world.wait_until(60.5)
        await node.do(CancelRun("job"))
        node.election_down = False
        await world.wait_until(70)
        await node.stop()
        (node,) = await world.start_until(200)
    assert (len(world.starts), world.given_up, count_cancelled(node)) == (1, [], 0)


# -- a handover


@pytest.mark.parametrize("state_stays_away", [False, True])
@pytest.mark.parametrize("how", ["kill", "stop"])
@virtual
async def test_the_next_leader_continues_an_attempt_that_only_the_log_knows(how, state_stays_away):
    async with World(reported_job(), **FENCED).running() as world:
        first, second = await world.start_until(-1, "ab")
        first.state_down, second.state_down = True, state_stays_away
        await world.wait_until(2)
        await end(first, how)
        await world.wait_until(100)
        second.state_down = False
        await world.wait_until(300)
    assert world.attempts == [("a", 0, 0), ("b", 60, 1)]
    assert world.given_up == [1]


@pytest.mark.parametrize("is_planned", [False, True])
@pytest.mark.parametrize("attempt", [0, 1])
@virtual
async def test_the_next_leader_retries_a_failure_that_only_the_history_knows(attempt, is_planned):
    async with World(reported_job(retries=2, delay=20), lasts=1.0, **FENCED).running() as world:
        first, _ = await world.start_until(21 * attempt + 0.9, "ab")
        first.election_down = True
        await world.wait_until(21 * attempt + 1.5)
        first.kill()
        if not is_planned:
            world.get_contents().streams["retries/job"].popitem()
        await world.wait_until(150)
    assert [start.attempt for start in world.starts] == [0, 1, 2]
    assert world.given_up == [2]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [LOG_ONLY, LOG_AND_LOCAL])
@pytest.mark.parametrize("how", ["kill", "stop", "cut off"])
@virtual
async def test_without_a_shared_store_a_handover_abandons_the_retry_once(how, setup):
    async with World(reported_job(), **setup).running() as world:
        first, second = await world.start_until(5, "ab")
        if how == "cut off":
            first.cut_off = True
        else:
            await end(first, how)
        await world.wait_until(30)
        assert world.given_up == [0]
        assert count_cancelled(first) + count_cancelled(second) == 1
        first.heal() if how == "cut off" else await world.start("a")
        await world.wait_until(45)
        await second.stop()
        await world.wait_until(300)
    assert (len(world.starts), world.given_up) == (1, [0])


@pytest.mark.parametrize("how", ["kill", "stop"])
@pytest.mark.parametrize("other_led", [False, True])
@virtual
async def test_a_restarted_leader_with_a_local_store_resumes_only_what_nobody_has_abandoned(how, other_led):
    async with World(reported_job(), **LOG_AND_LOCAL).running() as world:
        (node,) = await world.start_until(5)
        await end(node, how)
        if other_led:
            (other,) = await world.start_until(30, "b")
            await other.stop()
        await world.start_until(300)
    assert world.attempts == [("a", 0, 0)] + [("a", 60, 1)] * (not other_led)
    assert world.given_up == [int(not other_led)]


@virtual
async def test_a_restarted_leader_with_a_local_store_resumes_its_retry_on_a_new_log():
    async with World(reported_job(), **LOG_AND_LOCAL).running() as world:
        (node,) = await world.start_until(5)
        await node.stop()
        world.lease = MemoryLease()
        await world.wait_until(20)
        await world.start_until(70)
    assert (world.attempts, world.given_up) == ([("a", 0, 0), ("a", 60, 1)], [1])


@pytest.mark.parametrize(("setup", "restarts"), [(LOG_ONLY, False), (LOG_AND_LOCAL, False), (LOG_AND_LOCAL, True)])
@virtual
async def test_a_leader_that_is_cut_off_while_its_retry_awaits_the_claim_leaves_the_report_to_the_next(setup, restarts):
    async with World(reported_job(delay=10), **setup).running() as world:
        first, _ = await world.start_until(9.9, "ab")
        first.election_down = True
        await world.wait_until(30)
        if restarts:
            await first.stop()
            world.jobs = [reported_job(command="other")]
            await world.start("a")
        first.election_down = False
        await world.wait_until(60)
    assert (len(world.starts), world.given_up) == (1, [0])


@virtual
async def test_a_retry_is_not_abandoned_while_the_lease_still_names_its_node():
    class Deposed(SlowNode):
        def view(self):
            leads = not DUE + 59 < self.clock.now().wall < DUE + 61
            return replace(super().view(), is_leader=leads, available=leads)

    async with World(reported_job(), election="scripted").running() as world:
        world.node_class = Deposed
        await world.start_until(130)
    assert (world.numbers, world.given_up) == ([("a", 0, 0), ("a", 0, 1)], [1])


@virtual
async def test_a_leader_that_returns_reports_the_retry_that_it_had_left_to_the_next():
    async with World(reported_job(), **LOG_AND_LOCAL).running() as world:
        first, second = await world.start_until(5, "ab")
        first.election_down = True
        await until(lambda: second.leads, within=10)
        first.election_down = False
        await until(lambda: first.logged("retry 1 is abandoned"), within=10)
        second.kill()
        assert not world.given_up
        await world.wait_until(100)
    assert (len(world.starts), world.given_up) == (1, [0])


@pytest.mark.slow
@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [FENCED, ELECTED])
@virtual
async def test_a_late_write_about_an_older_occurrence_cancels_no_retry(setup):
    async with World(reported_job("0,1 8 * * *", delay=100), **setup).running() as world:
        first, _ = await world.start_until(-1, "ab")
        first.state_down = True
        await world.wait_until(2)
        first.cut_off, world.leader = True, "b"
        await world.wait_until(65)
        first.state_down = False
        first.heal()
        await world.wait_until(400)
    assert world.numbers == [("a", 0, 0), ("b", 60, 0), ("b", 60, 1)]
    assert world.given_up == [0, 2]


@pytest.mark.slow
@virtual
async def test_a_job_that_failed_on_all_nodes_during_an_outage_is_retried_once():
    async with World(reported_job(clusterPolicy="PreferLeader"), at=DUE - 20, **FENCED).running() as world:
        nodes = await world.start_until(-15, "abc")
        for node in nodes:
            node.cut_off = True
        await world.wait_until(10)
        for node in nodes:
            node.heal()
        await world.wait_until(400)
    assert [start.attempt for start in world.starts] == [0, 0, 0, 1]
    assert world.given_up == [3]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [FENCED, ALONE])
@virtual
async def test_an_attempt_whose_daemon_dies_just_before_the_start_is_reported(setup):
    async with World(reported_job(), **setup).running() as world:
        (node,) = await world.start_until(20)
        node.slow_claims = world.prepare = 3.0
        await world.wait_until(61)
        node.kill()
        assert world.story == ["pending", "launched"]
        for second in (200, 400):
            (node,) = await world.start_until(second)
            await node.stop()
    assert (len(world.starts), world.given_up) == (1, [0])


# -- edits and limits


@pytest.mark.rotate("setup", "names")
@pytest.mark.slow
@pytest.mark.parametrize("edit", [{"enabled": False}, {"retries": 0}])
@pytest.mark.parametrize(("setup", "names"), [(ALONE, "a"), (FENCED, "ab"), (FENCED, "b"), (LOG_AND_LOCAL, "ab")])
@virtual
async def test_an_edit_by_restart_reports_the_failure_once(edit, setup, names):
    async with World(reported_job(), **setup).running() as world:
        (node,) = await world.start_until(20)
        await node.stop()
        world.jobs = [reported_job(**edit)]
        await world.start_until(300, names)
    assert (len(world.starts), world.given_up) == (1, [0])


@pytest.mark.parametrize(("setup", "name"), [(ALONE, "a"), (FENCED, "b"), (LOG_ONLY, "b")])
@virtual
async def test_the_retry_of_a_job_that_a_restart_removed_ends_with_a_row(setup, name):
    async with World(reported_job(), **setup).running() as world:
        (node,) = await world.start_until(20)
        node.kill()
        world.jobs = [{**reported_job("0 0 1 1 *"), "name": "other"}]
        (node,) = await world.start_until(300, name)
        assert [row.outcome for row in await node.read_rows()].count(Outcome.CANCELLED) == 1


@pytest.mark.parametrize(("setup", "name"), [(ALONE, "a"), (FENCED, "b")])
@virtual
async def test_a_retry_that_is_too_late_reports_the_last_failed_run(setup, name):
    async with World(reported_job(retries=3, startingDeadlineSeconds=30), **setup).running() as world:
        (node,) = await world.start_until(70)
        node.kill()
        await world.wait_until(200)
        await world.start_until(400, name)
    assert (len(world.starts), world.given_up) == (2, [1])


@pytest.mark.parametrize("boots", [("b0070001", "b0070002"), (None, None)])
@virtual
async def test_a_reboot_job_that_runs_again_ends_its_old_sequence(boots):
    async with World(reported_job("@reboot"), **ALONE).running() as world:
        world.boot_id = boots[0]
        (node,) = await world.start_until(20)
        node.kill()
        world.boot_id = boots[1]
        world.failing.clear()
        await world.start_until(200)
    assert (len(world.starts), world.given_up) == (2, [0])
    assert len(world.story) == 2


@pytest.mark.slow
@virtual
async def test_a_former_leader_does_not_report_what_the_next_one_has_retried():
    async with World(reported_job(), **FENCED).running() as world:
        first, _ = await world.start_until(20, "ab")
        first.election_down = True
        world.failing.clear()
        await world.wait_until(70)
        await first.reload(reported_job(command="other"))
        await world.wait_until(200)
    assert (world.numbers, world.given_up) == ([("a", 0, 0), ("b", 0, 1)], [])


# -- the next occurrence


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [{}, ALONE, FENCED])
@virtual
async def test_the_next_occurrence_reports_the_sequence_that_it_cuts_short(setup):
    async with World(reported_job("* 8 * * *", retries=5, delay=40), **setup).running() as world:
        await world.start_until(130)
    assert [start.attempt for start in world.starts] == [0, 1, 0, 1, 0]
    assert world.given_up == [1, 3]


@pytest.mark.parametrize("how", ["kill", "stop"])
@virtual
async def test_another_leaders_occurrence_reports_the_sequence_that_it_cuts_short(how):
    async with World(reported_job("0,1 8 * * *", delay=3600), **FENCED).running() as world:
        first, _ = await world.start_until(20, "ab")
        await end(first, how)
        world.failing.clear()
        await world.wait_until(125)
        assert world.given_up == [0]
        await world.wait_until(200)
    assert (len(world.starts), world.given_up) == (2, [0])


@pytest.mark.parametrize(
    ("policy", "code", "given_up"), [("Allow", 1, [1, 3]), ("Allow", 0, [3]), ("Replace", 1, [0, 3])]
)
@virtual
async def test_a_retry_that_outlasts_its_sequence_ends_it_with_its_own_result(policy, code, given_up):
    def script(process):
        if (process.at, process.attempt) == (DUE, 1):
            process.lasts, process.exit_code = 20.0, code

    async with World(reported_job("0,1 8 * * *", delay=50, concurrencyPolicy=policy)).running() as world:
        world.script = script
        await world.start_until(200)
    assert world.given_up == given_up


@virtual
async def test_the_last_failed_run_is_reported_even_if_it_was_manual():
    async with World(reported_job("0,1 8 * * *", delay=100)).running() as world:
        (node,) = await world.start_until(10)
        await node.do(StartRun("job"))
        await world.wait_until(70)
    assert world.given_up == [1]


# -- late starts


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [FENCED, LOG_ONLY])
@virtual
async def test_a_late_start_is_retried(setup):
    async with World(reported_job(delay=5), **setup).running() as world:
        (node,) = await world.start_until(-2)
        await node.stop()
        await world.wait_until(3)
        await world.start_until(60, "b")
    assert [(start.attempt, start.env["CRONSTABLE_CATCHUP"]) for start in world.starts] == [(0, "1"), (1, "0")]
    assert world.given_up == [1]


@virtual
async def test_a_rerun_is_retried():
    async with World(
        reported_job(retries=2, delay=5, onUnfinishedClaim="rerun"), lasts=10.0, **FENCED
    ).running() as world:
        first, _ = await world.start_until(5, "ab")
        first.kill()
        await world.wait_until(100)
    assert [start.trigger for start in world.starts] == [Trigger.SCHEDULE, Trigger.CATCHUP, Trigger.RETRY]
    assert world.given_up == [2]


@virtual
async def test_of_several_missed_occurrences_only_the_newest_is_retried():
    async with World(reported_job("0-3 8 * * *", delay=5, onMissed="run-all"), **ALONE).running() as world:
        world.failing.clear()
        (node,) = await world.start_until(5)
        await node.stop()
        world.failing.add("job")
        await world.wait_until(400)
        await world.start_until(500)
    assert [number[1:] for number in world.numbers] == [(0, 0), (60, 0), (120, 0), (180, 0), (180, 1)]
    assert world.given_up == [1, 2, 4]


@pytest.mark.parametrize("newest_fails", [False, True])
@virtual
async def test_an_older_late_start_is_not_retried_and_displaces_no_sequence(newest_fails):
    def script(process):
        process.exit_code = int(process.at in (DUE + 60, DUE + 120) or (newest_fails and process.at == DUE + 180))
        # The first run outlasts the period, so a due occurrence does not wait for the backlog.
        process.lasts = {DUE: 100.0, DUE + 60: 30.0}.get(process.at, 0.0)

    async with World(reported_job("0-3 8 * * *", onMissed="run-all"), **ALONE).running() as world:
        world.script = script
        (node,) = await world.start_until(5)
        node.request_stop()
        await world.wait_until(170)
        await world.start_until(400)
    numbers = [(0, 0), (60, 0), (180, 0), (120, 0)] + [(180, 1)] * newest_fails
    assert [number[1:] for number in world.numbers] == numbers
    assert world.given_up == [1, 3] + [4] * newest_fails


@virtual
async def test_an_older_occurrence_that_a_thawed_leader_starts_last_displaces_no_sequence():
    late = reported_job("0,6,12,18 0 8 * * * *", delay=10, clusterPolicy="PreferLeader")
    async with World(late, lasts=1.0, **FENCED).running() as world:
        (node,) = await world.start_until(5.99)
        node.pause()
        await world.wait_until(20)
        node.heal()
        await world.wait_until(40)
    assert [number[1:] for number in world.numbers] == [(0, 0), (18, 0), (12, 0), (6, 0), (18, 1)]


# -- wrong clocks


@pytest.mark.parametrize("ahead", [3600, 365 * 86400])
@virtual
async def test_an_attempt_that_a_fast_clock_has_dated_is_taken_over_after_its_delay(ahead):
    async with World(reported_job("0 0 1 1 *"), **ELECTED).running() as world:
        first = await world.start("a", clock=VirtualClock.of_loop(wall=world.at + ahead))
        await first.do(StartRun("job"))
        await anyio.sleep(1)
        first.kill()
        world.leader = "b"
        await world.start_until(70, "b")
    assert world.numbers == [("a", None, 0), ("b", None, 1)]


@virtual
async def test_the_late_end_of_an_old_sequence_raises_no_alert_after_a_success():
    # The new leader leaves such a job's retry in the store, and so ends it only after the next run.
    needs_no_claim = reported_job("0,1 8 * * *", delay=3600, alert=REPORT, clusterPolicy="PreferLeader")
    async with World(needs_no_claim, **FENCED).running() as world:
        first, _ = await world.start_until(20, "ab")
        first.kill()
        world.failing.clear()
        await world.wait_until(200)
    assert world.given_up == [0]
    assert [message.alert.kind for message in world.messages if message.alert] == []


@virtual
async def test_an_inherited_report_is_not_repeated_for_an_end_that_was_not_stored():
    async with World(reported_job("0,1,2 8 * * *", delay=3600), **ALONE).running() as world:
        (first,) = await world.start_until(50)
        first.refuses_retries, first.send = True, lambda _: anyio.sleep_forever()
        await world.wait_until(62)
        first.kill()
        await world.start_until(100)
    assert world.given_up.count(0) == 1

"""Tests retries and the queue with gates, reloads, cancellations and pauses, on virtual time."""

import asyncio
import itertools
import math
from contextlib import asynccontextmanager
from dataclasses import replace

import anyio
import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from cronstable.api import CancelRun, Done, Pause, Refused, StartRun
from cronstable.model.decision import Reason, Verdict
from cronstable.model.runs import Outcome, Trigger
from cronstable.testing.clock import run_virtual, until
from tests.case_files import CASES
from tests.daemons import DUE, REPORT, Fleet, Node, virtual

pytestmark = pytest.mark.smoke

NEVER = "0 0 1 1 *"
ALL_ATTEMPTS = [(0, 0), (2, 1), (6, 2), (14, 3)]


def job(schedule="0 8 * * *", *, retries=3, retry=None, **keys):
    retry = retry or {"maximumRetries": retries, "initialDelay": 2, "maximumDelay": 60, "backoffMultiplier": 2}
    hooks = {"onFailure": {"retry": retry, **REPORT}, "onPermanentFailure": REPORT, "onSuccess": REPORT}
    return {"name": "job", "command": "false", "schedule": schedule, **hooks, **keys}


def queued_job(schedule):
    return job(schedule, retries=0, concurrencyPolicy="Queue")


class DoubtingNode(Node):
    def view(self):
        if self.fleet.view_breaks:
            raise RuntimeError("broken plugin")
        return replace(super().view(), **self.fleet.doubt)

    def get_levels(self, text):
        return [record.levelname for record in self.log_records if text in record.getMessage()]


class World(Fleet):
    """One node whose job fails. ``doubt`` replaces fields of its view."""

    node_class = DoubtingNode

    def __init__(self, *jobs, **keys):
        super().__init__(*(jobs or [job()]), at=DUE - 1, **keys)
        self.failing, self.doubt, self.view_breaks, self.most_living = {"job"}, {}, False, 0

    @asynccontextmanager
    async def until(self, second):
        """Start the node, run the block from half a second before ``DUE``, and then wait until ``second``."""
        async with self.running():
            yield await self.start(wait=0.5)
            await self.wait_until(second)

    def script(self, process):
        self.most_living = max(self.most_living, len(self.processes) + 1)

    @property
    def runs(self):
        return [start for start in self.starts if start.job == "job"]

    @property
    def attempts(self):
        return [(round(start.when - DUE, 3), start.attempt) for start in self.runs]

    @property
    def hooks(self):
        return [message.event for message in self.messages]

    async def reload(self, *jobs):
        self.jobs = list(jobs)
        await self.nodes[0].reload()


@virtual
async def test_attempts_come_after_their_delays_and_the_last_failure_is_final():
    async with (world := World()).until(100) as node:
        await world.wait_until(1)
        shown = node.snapshot().retries["job"]
    assert (shown.attempt, shown.maximum, shown.delay) == (1, 3, 2.0)
    assert shown.at - DUE == pytest.approx(2)
    assert world.attempts == ALL_ATTEMPTS
    assert world.hooks == ["onFailure"] * 4 + ["onPermanentFailure"]
    assert node.snapshot().retries == {}


@pytest.mark.parametrize("name", ["exec-retry-backoff", "extra/exec-retry-shrinking", "extra/exec-retry-constant"])
@virtual
async def test_a_case_of_retries_has_its_attempts_delays_and_one_final_report(name):
    case = yaml.safe_load((CASES / f"{name}.yaml").read_text())
    async with (world := World(job(retry=case["input"]["job"]["onFailure"]["retry"]))).until(100):
        pass
    assert len(world.starts) == case["expected"]["attempts"]
    gaps = [later.when - earlier.when for earlier, later in itertools.pairwise(world.starts)]
    assert gaps == pytest.approx(case["expected"]["delays_s"], abs=case["expected"]["tolerance_s"])
    assert world.hooks.count("onPermanentFailure") == case["expected"]["permanent_failure_reports"]


@pytest.mark.parametrize("trigger", [Trigger.SCHEDULE, Trigger.MANUAL])
@virtual
async def test_all_attempts_are_one_occurrence(trigger):
    async with (world := World(job(NEVER) if trigger is Trigger.MANUAL else job())).until(100) as node:
        if trigger is Trigger.MANUAL:
            await node.do(StartRun("job"))
    assert len({start.env["CRONSTABLE_OCCURRENCE_ID"] for start in world.starts}) == 1
    assert len({start.run_id for start in world.starts}) == 4
    assert [start.trigger for start in world.starts] == [trigger] + [Trigger.RETRY] * 3


@virtual
async def test_success_ends_the_attempts():
    async with (world := World()).until(100):
        await world.wait_until(5)
        world.failing.clear()
    assert world.attempts == ALL_ATTEMPTS[:3]
    assert world.hooks == ["onFailure", "onFailure", "onSuccess"]


@virtual
async def test_a_command_that_cannot_be_launched_is_tried_again_like_any_failure():
    async with (world := World()).until(60) as node:
        world.script = lambda process: setattr(process, "refusal", "no such file")
    assert [(round(row.finished_at - DUE, 3), row.key.attempt) for row in node.get_rows()] == ALL_ATTEMPTS
    assert {row.exit_code for row in node.get_rows()} == {127}


@virtual
async def test_a_scheduled_run_resets_the_retry_sequence():
    async with (world := World(job("* * * * *", retries=-1))).until(75):
        pass
    assert [start.attempt for start in world.starts] == [0, 1, 2, 3, 4, 0, 1, 2, 3]


# -- a burst of starts, which defers the recording of finished runs


def add_burst(world, second):
    world.jobs += [{"name": f"other{n}", "command": "true", "schedule": f"{second} 0 8 * * * *"} for n in range(320)]


async def end_in_burst(world, process):
    """Let ``process`` succeed as the burst begins. Return in mid-burst, when its end is known but not recorded."""
    begun = anyio.Event()
    world.script = lambda _: begun.set()
    await begun.wait()
    process.exit_code = 0
    process.end()
    await until(lambda: len(world.starts) > 200, within=1, every=0)
    assert process.run_id not in [row.key.run_id for row in process.machine.get_rows()]


@virtual
async def test_no_attempt_follows_a_deferred_success():
    add_burst(world := World(lasts=0.1), 2)
    async with world.until(10) as node:
        await world.wait_until(1)
        world.lasts = math.inf
        await node.do(StartRun("job"))
        await world.wait_until(1.5)
        world.lasts = 1.0
        await end_in_burst(world, world.runs[1])
        # The spawns block the loop until the retry is due.
        asyncio.get_running_loop()._skipping.now += 0.2
    assert world.attempts == [(0, 0), (1, 0)]
    assert world.hooks == ["onFailure", "onSuccess"]
    assert [row.outcome for row in node.get_rows()] == [Outcome.FAILURE, Outcome.SUCCESS]
    assert node.snapshot().retries == {}


@virtual
async def test_a_run_with_a_deferred_end_is_not_cancelled():
    add_burst(world := World(lasts=5.0), 2)
    async with world.until(10) as node:
        await world.wait_until(1)
        await end_in_burst(world, world.runs[0])
        assert await node.do(CancelRun("job")) == Refused("the job is not running")


# -- leadership and pauses


@virtual
async def test_uncertain_ownership_defers_an_attempt_and_logs_once_at_info():
    async with (world := World(election="scripted")).until(11.5) as node:
        await world.wait_until(0.5)
        world.leader, world.doubt = "b", {"quorate": False}
        await world.wait_until(9.5)
        world.leader, world.doubt = "a", {}
    assert world.attempts == [(0, 0), (10, 1)]
    levels = node.get_levels("may not start yet")
    assert levels.count("INFO") == 1
    assert levels.count("DEBUG") >= 2
    assert "onPermanentFailure" not in world.hooks


@pytest.mark.parametrize("doubt", [{"conflict_names": ("a",)}, {"settled": False}, "the view breaks"])
@virtual
async def test_a_conflict_or_a_converging_or_broken_view_defers_an_attempt(doubt):
    async with (world := World(election="scripted")).until(30) as node:
        await world.wait_until(0.5)
        if isinstance(doubt, dict):
            world.leader, world.doubt = "b", doubt
        else:
            world.view_breaks = world.expects_tracebacks = True
    assert world.attempts == [(0, 0)]
    assert "job" in node.snapshot().retries


@pytest.mark.parametrize("moves_at", [0.5, 2.5], ids=["during the delay", "right before the spawn"])
@virtual
async def test_ownership_that_moved_abandons_the_attempt_with_a_warning_and_a_row(moves_at):
    async with (world := World(election="scripted")).until(60) as node:
        await world.wait_until(0.1)
        world.prepare = 1.0
        await world.wait_until(moves_at)
        world.leader = "b"
    assert world.attempts == [(0, 0)]
    assert node.get_levels("abandoned") == ["WARNING"]
    last = node.get_rows()[-1]
    assert (last.outcome, last.key.attempt) == (Outcome.CANCELLED, 1)
    assert world.hooks == ["onFailure", "onPermanentFailure"]
    assert node.snapshot().retries == {}


@virtual
async def test_a_pause_defers():
    async with (world := World()).until(30) as node:
        await world.wait_until(0.5)
        await node.do(Pause("job", DUE + 20.0))
    assert world.attempts[1][0] >= 20
    assert world.attempts[1][1] == 1


# -- reloads, cancellations and stops


@pytest.mark.parametrize(
    "edit", [[], [job(enabled=False)], [job(retries=0)]], ids=["removed", "disabled", "no-retries"]
)
@virtual
async def test_removing_a_job_or_its_retries_ends_its_retry_sequence(edit):
    async with (world := World()).until(100) as node:
        await world.wait_until(0.5)
        await world.reload(*edit)
        assert node.snapshot().retries == {}
    assert world.attempts == [(0, 0)]
    assert node.get_levels("will not be made") == ["INFO"]
    assert world.hooks == ["onFailure", "onPermanentFailure"]


@virtual
async def test_an_unchanged_reload_keeps_the_retry_sequence():
    async with (world := World()).until(100) as node:
        for second in range(20):
            await world.wait_until(second + 0.5)
            await world.reload(job())
    assert len(node.logged("the job set is unchanged")) == 20
    assert world.attempts == ALL_ATTEMPTS


@virtual
async def test_a_failure_after_a_reload_that_removed_the_job_is_final_and_does_not_crash():
    async with (world := World(lasts=5.0)).until(100):
        await world.wait_until(0.5)
        await world.reload()
    assert world.attempts == [(0, 0)]
    assert world.hooks == ["onFailure", "onPermanentFailure"]


@pytest.mark.parametrize(
    ("lasts", "cancelled", "outcome", "hooks"), [(0, 0, Outcome.FAILURE, ["onFailure"]), (50, 1, Outcome.CANCELLED, [])]
)
@virtual
async def test_cancelling_ends_the_wait_or_the_run_and_refuses_when_there_is_neither(lasts, cancelled, outcome, hooks):
    async with (world := World(lasts=lasts)).until(100) as node:
        await world.wait_until(0.5)
        assert await node.do(CancelRun("job")) == Done(cancelled)
        await world.wait_until(0.6)
        assert await node.do(CancelRun("job")) == Refused("the job is not running")
    assert world.attempts == [(0, 0)]
    assert [row.outcome for row in node.get_rows()] == [outcome]
    assert world.hooks == hooks


@pytest.mark.parametrize("lasts", [0, 5], ids=["waiting", "running"])
@virtual
async def test_a_stop_without_a_state_store_makes_the_failure_permanent(lasts):
    async with (world := World(lasts=lasts)).until(100) as node:
        await world.wait_until(0.5)
        await node.stop()
    assert world.attempts == [(0, 0)]
    assert node.snapshot().retries == {}
    assert world.hooks == ["onFailure", "onPermanentFailure"]


# -- overlap


@virtual
async def test_a_replaced_run_is_not_tried_again_and_its_successor_is():
    async with (world := World(job("0,1 8 * * *", concurrencyPolicy="Replace"), lasts=70.0)).until(150):
        pass
    assert world.attempts == [(0, 0), (60, 0), (132, 1)]


@virtual
async def test_forbid_defers_an_attempt_behind_a_manual_run():
    async with (world := World(job(concurrencyPolicy="Forbid"))).until(15) as node:
        await world.wait_until(0.5)
        world.lasts = 10.0
        await node.do(StartRun("job"))
    assert world.most_living == 1
    assert world.attempts[:2] == [(0, 0), (0.5, 0)]
    assert world.attempts[2][1] == 1


@virtual
async def test_a_queued_run_starts_when_the_one_ahead_is_over_and_one_waits_at_most():
    async with (world := World(queued_job("0-3 8 * * *"), lasts=150.0)).until(700) as node:
        pass
    assert world.most_living == 1
    assert world.attempts == [(0, 0), (150, 0), (300, 0)]
    assert [start.at - DUE for start in world.starts] == [0, 60, 180]
    assert [row.skip_reason for row in node.get_rows() if row.outcome is Outcome.SKIPPED] == ["queue-full"]
    decision = node.get_decision("job", DUE + 60).decision
    assert (decision.verdict, decision.reason) == (Verdict.RUN, Reason.NO_ELECTION)


@virtual
async def test_a_manual_start_at_the_same_instant_queues_and_a_second_one_is_refused():
    async with (world := World(queued_job(NEVER), lasts=10.0)).until(100) as node:
        assert [type(await node.do(StartRun("job"))) for _ in range(3)] == [Done, Done, Refused]
    assert world.most_living == 1
    assert world.attempts == [(-0.5, 0), (9.5, 0)]


@virtual
async def test_cancelling_takes_a_queued_run_out_of_the_queue():
    async with (world := World(queued_job(NEVER), lasts=10.0)).until(100) as node:
        for _ in range(2):
            await node.do(StartRun("job"))
        await world.wait_until(0.5)
        assert await node.do(CancelRun("job")) == Done(2)
        await world.wait_until(0.6)
        assert await node.do(CancelRun("job")) == Refused("the job is not running")
    assert world.attempts == [(-0.5, 0)]


@pytest.mark.parametrize("edit", [[], [job(NEVER, enabled=False)]], ids=["removed", "disabled"])
@virtual
async def test_a_queued_scheduled_run_whose_job_is_gone_does_not_start(edit):
    async with (world := World(queued_job("0,1 8 * * *"), lasts=100.0)).until(400) as node:
        await world.wait_until(60.5)
        assert node.snapshot().queued == {"job"}
        await world.reload(*edit)
    assert world.attempts == [(0, 0)]


@virtual
async def test_a_stop_takes_the_waiting_run_out_of_the_queue():
    async with (world := World(queued_job("0,1 8 * * *"), lasts=100.0)).until(400) as node:
        await world.wait_until(60.5)
        assert node.snapshot().queued == {"job"}
        node.request_stop()
    assert world.attempts == [(0, 0)]
    assert node.snapshot().queued == frozenset()
    assert node.get_rows()[-1].skip_reason == "wait-abandoned"


# -- any interleaving

ACTIONS = ["reload", "change", "remove", "cancel", "pause", "start", "moved", "doubt", "mine"]


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    steps=st.lists(st.tuples(st.floats(0, 6), st.sampled_from(ACTIONS)), max_size=12), lasts=st.sampled_from([0, 1, 5])
)
def test_no_interleaving_of_reload_cancel_pause_and_handover_doubles_an_attempt(steps, lasts):
    async def scenario():
        async with (world := World(election="scripted", lasts=lasts)).until(0) as node:
            for pause, action in steps:
                await anyio.sleep(pause)
                match action:
                    case "reload":
                        await world.reload(job())
                    case "change":
                        await world.reload(job(command=f"exit {pause}"))
                    case "remove":
                        await world.reload()
                    case "cancel":
                        await node.do(CancelRun("job"))
                    case "pause":
                        await node.do(Pause("job", world.clock.now().wall + 3))
                    case "start":
                        await node.do(StartRun("job"))
                    case _:
                        world.leader, world.doubt = "a" if action == "mine" else "b", {"quorate": action != "doubt"}
            # This is longer than a whole sequence.
            await anyio.sleep(45)
        return world.starts

    attempts = {}
    for start in run_virtual(scenario):
        if start.trigger is Trigger.RETRY:
            attempts.setdefault(start.env["CRONSTABLE_OCCURRENCE_ID"], []).append(start.attempt)
    for made in attempts.values():
        assert made == sorted(set(made)), "an attempt was made twice"
        assert max(made) <= 3

"""Tests when a daemon starts due jobs, with gates, pauses and clock steps, on virtual time."""

from dataclasses import replace

import anyio
import pytest

from cronstable.api import ClusterView, Pause, StartRun
from cronstable.model.decision import Reason, Verdict
from cronstable.model.events import Decided, RunFinished, RunStarted
from cronstable.model.runs import Outcome, Trigger
from tests.daemons import DUE, Fleet, Node, virtual

STALE = ClusterView("gossip", "a", "0", stale=True)
LEADS = ClusterView("gossip", "a", "0", quorate=True, leader="a", is_leader=True)
FOLLOWS = ClusterView("gossip", "a", "0", quorate=True, leader="b")


def job(name="job", schedule="* * * * *", **keys):
    return {"name": name, "command": "true", "schedule": schedule, **keys}


class Scripted(Node):
    """A node whose election shows ``World.view``, or raises it. A refresh takes a second."""

    def make_election(self, *arguments):
        if self.fleet.view is None:
            raise OSError("the backend does not start")
        return super().make_election(*arguments)

    def view(self):
        if isinstance(self.fleet.view, Exception):
            raise self.fleet.view
        return self.fleet.view

    async def refresh(self):
        self.fleet.refreshes += 1
        await anyio.sleep(1)
        self.fleet.view = self.fleet.refreshed_view

    def get_announced(self, name):
        """Return the job's last decision as it was announced. The host shows it as final if nothing catches up."""
        return [event.record for event in self.events if isinstance(event, Decided) and event.record.job == name][-1]


class World(Fleet):
    """One node that starts half a second before ``DUE``."""

    node_class = Scripted

    def __init__(self, *jobs, view=LEADS, refreshed_view=STALE, **options):
        super().__init__(*(jobs or [job()]), at=DUE - 0.5, **options)
        self.view, self.refreshed_view, self.refreshes = view, refreshed_view, 0

    async def play(self, seconds):
        node = await self.start()
        await self.wait_until(seconds)
        return node

    def offsets(self):
        return [(start.job, round(start.when - DUE, 3)) for start in self.starts]

    def times(self):
        return [start.at - DUE for start in self.starts]


@pytest.mark.parametrize(("schedule", "seconds"), [("* * * * *", range(0, 121, 60)), ("* * * * * * *", range(600))])
@virtual
async def test_jobs_start_at_each_instant_with_their_scheduled_time(schedule, seconds):
    async with World(job(schedule=schedule)).running() as world:
        await world.play(seconds[-1] + 0.5)
        assert world.offsets() == [("job", second) for second in seconds]
        assert world.times() == list(seconds)


@virtual
async def test_a_paused_job_is_skipped_with_a_row_of_history_and_goes_on_afterwards():
    async with World().running() as world:
        node = await world.start()
        await node.do(Pause("job", DUE + 30, "maintenance"))
        await world.wait_until(61)
        assert world.offsets() == [("job", 60)]
        assert (node.get_rows()[0].outcome, node.get_rows()[0].skip_reason) == (Outcome.SKIPPED, "paused")


@virtual
async def test_forbid_skips_while_the_previous_run_is_active():
    async with World(job(concurrencyPolicy="Forbid"), lasts=90).running() as world:
        node = await world.play(125)
        assert world.offsets() == [("job", 0), ("job", 120)]
        assert node.get_decision("job", DUE + 60).decision.reason is Reason.CONCURRENCY_FORBID


@virtual
async def test_replace_ends_the_old_run_before_the_new_one_starts():
    async with World(job(concurrencyPolicy="Replace"), lasts=90).running() as world:
        others = []
        world.script = lambda process: others.extend(world.processes)
        node = await world.play(65)
        assert (world.offsets(), others) == ([("job", 0), ("job", 60)], [])
        assert node.get_rows()[0].outcome is Outcome.CANCELLED


@virtual
async def test_a_clock_set_forward_two_hours_gives_no_burst_and_one_warning():
    async with World().running() as world:
        node = await world.play(9.5)
        world.clock.step_wall(7200)
        await anyio.sleep(190)
        assert [at for _, at in world.offsets()] == [0, 7214.5, 7260, 7320, 7380]
        assert len(node.logged("the wall clock was stepped by +7200.0 s")) == 1
        assert [row.skip_reason for row in node.get_rows() if row.outcome is Outcome.SKIPPED] == ["late-resync"]


@virtual
async def test_a_clock_set_back_an_hour_defers_and_repeats_nothing():
    async with World(job(schedule="0 * * * *")).running() as world:
        await world.play(9.5)
        world.clock.step_wall(-3600)
        await world.wait_until(7199)
        assert world.times() == [0, 3600]


@pytest.mark.parametrize("second", [-0.1, 0, 30])
@virtual
async def test_nothing_starts_once_the_daemon_is_stopping(second):
    """A manual run keeps the daemon alive."""
    async with World(lasts=300).running() as world:
        node = await world.start()
        await node.do(StartRun("job"))
        await world.wait_until(second)
        node.request_stop()
        before = list(world.starts)
        await world.wait_until(200)
        assert node.is_running
        assert world.starts == before


# -- leadership -------------------------------------------------------------------------------------------------------


@virtual
async def test_a_follower_skips_with_the_holder_as_evidence_and_without_a_row_of_history():
    async with World(election="scripted", view=FOLLOWS).running() as world:
        node = await world.play(1)
        record = node.get_announced("job")
        assert (record.decision.verdict, record.decision.reason) == (Verdict.SKIP, Reason.NOT_LEADER)
        assert "b" in record.decision.evidence.values()
        assert record.provisional
        assert not world.starts
        assert not node.snapshot().history


@virtual
async def test_leader_jobs_fail_closed_without_an_election_and_the_others_run():
    jobs = [job(policy, clusterPolicy=policy) for policy in ("Leader", "PreferLeader", "EveryNode")]
    async with World(*jobs, election="scripted", view=None).running() as world:
        node = await world.play(1)
        assert world.offsets() == [("PreferLeader", 0), ("EveryNode", 0)]
        assert node.get_decision("Leader", DUE).decision.reason is Reason.MANAGER_ABSENT


@virtual
async def test_a_view_that_raises_closes_the_gate_and_the_scheduler_goes_on():
    async with World(election="scripted", view=RuntimeError("broken plugin")).running() as world:
        world.expects_tracebacks = True
        node = await world.start()
        await world.wait_until(30)
        world.view = LEADS
        await world.wait_until(61)
        assert world.offsets() == [("job", 60)]
        assert node.get_decision("job", DUE).decision.reason is Reason.GATE_ERROR
        assert node.logged("the leadership check failed")


@virtual
async def test_leadership_lost_between_decision_and_spawn_stops_the_spawn():
    async with World(election="scripted").running() as world:
        world.prepare = 5
        node = await world.play(4.999)
        world.view = FOLLOWS
        await world.wait_until(30)
        assert world.starts == []
        assert node.get_decision("job", DUE).decision.reason is Reason.NOT_LEADER


@virtual
async def test_an_occurrence_of_before_the_term_is_skipped():
    async with World(election="scripted").running() as world:
        world.view = replace(LEADS, since=world.clock.now().boot + 1)
        node = await world.play(5)
        assert world.starts == []
        assert node.get_decision("job", DUE).decision.reason is Reason.DUE_BEFORE_TERM


POLICIES = [job("leaders"), job("everybody", clusterPolicy="EveryNode")]


@pytest.mark.parametrize(
    ("refreshed", "later", "decided"),
    [
        (LEADS, [("leaders", 1)], (Verdict.RUN, Reason.LEADER, False)),
        (FOLLOWS, [], (Verdict.SKIP, Reason.NOT_LEADER, True)),
        (STALE, [], (Verdict.SKIP, Reason.STALE_VIEW, False)),
    ],
)
@virtual
async def test_only_leader_jobs_wait_for_one_refresh_of_an_uncertain_view(refreshed, later, decided):
    async with World(*POLICIES, election="scripted", view=STALE, refreshed_view=refreshed).running() as world:
        record = (await world.play(5)).get_announced("leaders")
        assert world.offsets() == [("everybody", 0), *later]
        assert (record.decision.verdict, record.decision.reason, record.provisional) == decided
        assert world.refreshes == 1


@virtual
async def test_a_job_removed_during_the_refresh_does_not_run():
    async with World(*POLICIES, election="scripted", view=STALE, refreshed_view=LEADS).running() as world:
        node = await world.play(0.5)
        await node.reload(POLICIES[1])
        await world.wait_until(5)
        assert (world.offsets(), world.view) == ([("everybody", 0)], LEADS)


# -- bursts -----------------------------------------------------------------------------------------------------------


def make_burst(count):
    return [job(f"job{number}") for number in range(count)]


def list_starts_and_ends(node):
    return [type(event) for event in node.events if isinstance(event, RunStarted | RunFinished)]


@virtual
async def test_five_hundred_jobs_due_at_once_all_start_in_configuration_order():
    async with World(*make_burst(500)).running() as world:
        await world.play(1)
        assert world.offsets() == [(f"job{number}", 0) for number in range(500)]


@pytest.mark.parametrize("spawn_takes", [0, 0.01])
@virtual
async def test_run_ends_are_deferred_during_a_burst_unless_it_is_slow(spawn_takes):
    async with World(*make_burst(300)).running() as world:
        world.script = lambda process: world.clock.advance(spawn_takes)
        node = await world.play(10)
        order = list_starts_and_ends(node)
        assert order.count(RunStarted) == order.count(RunFinished) == 300
        assert (order.index(RunFinished) < 300) == bool(spawn_takes)
        assert len(node.snapshot().history) == 300
        assert not node.snapshot().live


@virtual
async def test_a_jobs_deferred_end_is_reported_before_its_next_decision():
    """A manual run ends early in a burst, and its job comes last in that burst."""
    async with World(*make_burst(300), job(concurrencyPolicy="Forbid"), lasts=30).running() as world:
        node = await world.start()
        await node.do(StartRun("job"))
        world.script = lambda process: process.job == "job0" and world.starts[0].end()
        await world.wait_until(31)
        assert [(row.key.trigger, row.outcome) for row in node.get_rows()] == [
            (Trigger.MANUAL, Outcome.SUCCESS),
            (Trigger.SCHEDULE, Outcome.SUCCESS),
        ]
        assert not node.snapshot().live

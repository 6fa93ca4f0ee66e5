"""Tests catch-up, pauses and ``onlyIfLastSucceeded`` across restarts on one store."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC
from pathlib import Path
from types import MappingProxyType
from typing import Any

import anyio
import pytest
import yaml

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config.model import StateConfig
from cronstable.cron.expression import Schedule
from cronstable.daemon.commands import Commands
from cronstable.model.cluster_view import ClusterView
from cronstable.model.decision import Decision, DecisionRing, Reason, Verdict
from cronstable.model.job import ClusterPolicy, ConcurrencyPolicy, Job, JobOptions
from cronstable.model.lease import StoreUnavailable
from cronstable.model.runs import LiveRun, Outcome, RunRecord, Trigger
from cronstable.plugin.contract.commands import Actor, Pause, Resume
from cronstable.plugin.contract.state_store import StoreInfo, Topology
from cronstable.plugin.descriptors import StateStoreBackend
from cronstable.runs.launcher import Launcher
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.scheduler.missed import MissedRuns
from cronstable.scheduler.pauses import Pauses
from cronstable.scheduler.rules.missed import Checkpoint
from cronstable.scheduler.scheduler import Scheduler
from cronstable.state.client import StateClient
from cronstable.state.history import RunHistory
from cronstable.state.rules.records import decode
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost, SeededIds, SeededRng

CASES = Path(__file__).resolve().parents[2] / "cases"
NOON = 1_800_000_000 - 1_800_000_000 % 86_400 + 12 * 3600
BACKEND = StateStoreBackend(name="memory", factory="none:none")
OPERATOR = Actor("operator", "test")
MINUTE = 60


class Store(MemoryStateStore):
    topology = Topology.SINGLE_NODE
    down = False

    async def open(self) -> StoreInfo:
        if self.down:
            raise StoreUnavailable("down")
        return StoreInfo("memory", self.topology, "here")

    slow = 0.0

    async def append(self, stream: str, data: bytes) -> str:
        if self.down:
            raise StoreUnavailable("down")
        await anyio.sleep(self.slow)
        return await super().append(stream, data)


class Cluster:
    def __init__(self) -> None:
        self.elects = False
        self.answer: ClusterView | None = None

    def view(self) -> ClusterView | None:
        return self.answer


class Claimer:
    """A fake claims driver that starts the requested runs."""

    def __init__(self) -> None:
        self.claims = False
        self.window = 120.0
        self.has_swept = True
        self.refusal: Decision | None = None
        self.asked: list[int] = []

    def needs_claim(self, job: Job) -> bool:
        return self.claims

    def catch_up(self, job: Job, at: int, over: Callable[[Decision | None], None]) -> bool:
        self.asked.append(at)
        over(self.refusal)
        return True


def job(name: str = "a", schedule: str = "* * * * *", **raw: Any) -> Job:
    own = ("enabled", "cluster_policy", "concurrency_policy")
    options: dict[str, Any] = {key: raw.pop(key) for key in own if key in raw}
    parsed = Schedule.parse(schedule, job_name=name, zone=UTC)
    return Job(name, "true", parsed, JobOptions(raw=MappingProxyType(raw), **options))


class World:
    """One daemon, from start to exit."""

    def __init__(self, contents: Contents, jobs: list[Job], at: float, *, node: str, fail_closed: bool) -> None:
        self.clock = VirtualClock.of_loop(wall=at)
        self.host = FakeHost(self.clock)
        self.lasts, self.outcome = 1.0, Outcome.SUCCESS
        self.runs: list[tuple[str, int | None, Trigger]] = []
        self.cluster, self.claimer = Cluster(), Claimer()
        self.store = Store(self.clock, contents)
        self.client = StateClient(
            make=lambda policy, host: self.store, host=self.host, clock=self.clock, rng=SeededRng(), log=self.host.log
        )
        self.client.configure(StateConfig(BACKEND, None, {}, fail_closed=fail_closed))
        self.tasks = anyio.create_task_group()
        self.launcher = Launcher(
            tasks=self.tasks,
            execute=self._execute,
            clock=self.clock,
            ids=SeededIds(f"{node}{at}"),
            bus=EventBus(self.host.log),
            hub=RecentOutput(),
            log=self.host.log,
            node=lambda: node,
            decisions=DecisionRing(),
            observers=lambda: (self.missed, self.history),
        )
        cluster: Any = self.cluster
        self.scheduler = Scheduler(
            after_success=lambda job: self.history.check_last_succeeded(job),
            paused_since=lambda job, at: self.pauses.paused_since(job, at),
            clock=self.clock,
            cluster=cluster,
            launcher=self.launcher,
            log=self.host.log,
        )
        self.jobs = jobs
        self.history = RunHistory(
            state=self.client,
            launcher=self.launcher,
            clock=self.clock,
            jobs=lambda: {one.name: one for one in self.jobs},
            log=self.host.log,
        )
        self.pauses = Pauses(state=self.client, scheduler=self.scheduler, clock=self.clock)
        self.missed = MissedRuns(
            state=self.client,
            scheduler=self.scheduler,
            cluster=cluster,
            launcher=self.launcher,
            history=self.history,
            claimer=self.claimer,
            clock=self.clock,
            log=self.host.log,
        )
        self.commands = Commands(
            scheduler=self.scheduler,
            launcher=self.launcher,
            log=self.host.log,
            shutdown=lambda: None,
            set_pause=self.pauses.set,
        )

    async def _execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        permit()
        now = self.clock.now().wall
        self.runs.append((request.job.name, request.key.scheduled_at, request.key.trigger))
        on_started(LiveRun(request.key, 7, now))
        await self.clock.sleep(self.lasts)
        return RunRecord(request.key, self.outcome, 0, now, self.clock.now().wall, self.lasts)

    def caught_up(self, name: str = "a") -> list[int | None]:
        return [at for job, at, trigger in self.runs if trigger is Trigger.CATCHUP and job == name]

    def on_time(self, name: str = "a") -> list[int | None]:
        return [at for job, at, trigger in self.runs if trigger is Trigger.SCHEDULE and job == name]

    def reasons(self, name: str = "a") -> list[Reason]:
        return [one.decision.reason for one in self.launcher.decisions.iter_job(name)]

    def lead(self, is_leader: bool = True) -> None:
        self.cluster.elects = True
        leader = "node-a" if is_leader else "other"
        self.cluster.answer = ClusterView("x", "node-a", "id", quorate=True, leader=leader, is_leader=is_leader)


Scenario = Callable[[World], Awaitable[None]]


async def do_nothing(world: World) -> None:
    """Leave the scenario unchanged."""


def live(
    contents: Contents,
    jobs: list[Job],
    at: float,
    seconds: float,
    scenario: Scenario = do_nothing,
    *,
    before: Callable[[World], None] = lambda world: None,
    node: str = "node-a",
    fail_closed: bool = False,
    begins: float = 0.0,
) -> World:
    """Run a daemon for ``seconds`` from wall time ``at``, then kill it. Scheduling starts after ``begins`` seconds."""

    async def main() -> World:
        world = World(contents, jobs, at, node=node, fail_closed=fail_closed)
        before(world)
        await world.clock.sleep(begins)
        world.scheduler.load(jobs)
        async with world.tasks as tasks:
            tasks.start_soon(world.client.run)
            tasks.start_soon(world.history.run)
            tasks.start_soon(world.pauses.run)
            await world.client.wait_first_open(5)
            with anyio.move_on_after(1):
                await world.pauses.wait_restored()
            with anyio.move_on_after(1):
                await world.history.wait_restored()
            tasks.start_soon(world.missed.run)
            tasks.start_soon(world.scheduler.run)
            tasks.start_soon(_await, scenario(world))
            await world.clock.sleep(seconds)
            tasks.cancel_scope.cancel()
        return world

    return run_virtual(main)


async def _await(this: Awaitable[None]) -> None:
    await this


def checkpoint(contents: Contents, stream: str = "catchup/a") -> Checkpoint | None:
    newest = contents.streams[stream][max(contents.streams[stream])]
    return Checkpoint.decode(decode(newest) or {})


GIVEN = (
    "exec-catchup-run-once-after-long-outage",
    "extra/exec-catchup-run-all-after-outage",
    "extra/exec-catchup-run-all-within-its-deadline",
)


@pytest.mark.parametrize("name", GIVEN)
def test_an_outage_is_caught_up_as_expected(name: str) -> None:
    case: Mapping[str, Any] = yaml.safe_load((CASES / f"{name}.yaml").read_text())
    given, contents = case["input"], Contents()
    one = job(**given["job"])
    live(contents, [one], NOON - 30, 100)
    back = NOON + 60 + given["outage_minutes"] * MINUTE - 30
    world = live(contents, [one], back, 20 * MINUTE)
    assert len(world.caught_up()) == case["expected"]["catch_up_runs"]
    assert world.caught_up() == sorted(at for at in world.caught_up() if at is not None and at <= back)
    assert bool(world.on_time()) is case["expected"]["then_normal"]
    assert live(contents, [one], back + 20 * MINUTE + 1, 30).caught_up() == []


def test_a_quick_restart_or_first_start_catches_up_nothing() -> None:
    contents, one = Contents(), job(onMissed="run-all")
    assert live(contents, [one], NOON - 30, 50).caught_up() == []
    assert live(contents, [one], NOON + 20, 20).caught_up() == []


def test_occurrences_during_startup_count_as_missed() -> None:
    contents, one = Contents(), job(onMissed="run-all")
    live(contents, [one], NOON - 30, 40)
    world = live(contents, [one], NOON + MINUTE - 1, 100, begins=3)
    assert world.caught_up() == [NOON + MINUTE]
    assert world.on_time() == [NOON + 2 * MINUTE]


def test_without_the_key_nothing_is_caught_up_and_nothing_written() -> None:
    contents, one = Contents(), job()
    live(contents, [one], NOON - 30, 50)
    assert live(contents, [one], NOON + 3600, 50).caught_up() == []
    assert not [name for name in contents.streams if name.startswith("catchup/")]


def test_a_catch_up_that_is_killed_goes_on_after_the_next_start_and_repeats_nothing() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-all")
    live(contents, [one], NOON - 30, 50)

    def slow(world: World) -> None:
        world.lasts = 100.0

    first = live(contents, [one], NOON + 3601, 350, before=slow).caught_up()
    second = live(contents, [one], NOON + 3601 + 351, 100).caught_up()
    assert first == [NOON + 600, NOON + 1200, NOON + 1800, NOON + 2400]
    assert second == [NOON + 3000, NOON + 3600]
    found = checkpoint(contents)
    assert found is not None
    assert found.gap is None


@pytest.mark.parametrize("lives", [2.0, 3.7, 5.2])
def test_a_kill_with_slow_writes_repeats_at_most_one_run(lives: float) -> None:
    contents, one = Contents(), job(onMissed="run-all")
    live(contents, [one], NOON - 30, 50)

    def slow(world: World) -> None:
        world.store.slow, world.lasts = 0.4, 0.01

    back = NOON + 20 * MINUTE + 30
    ran = live(contents, [one], back, lives, before=slow).caught_up()
    ran += live(contents, [one], back + 10, 40).caught_up()
    assert sorted(set(map(str, ran))) == [str(NOON + minute * MINUTE) for minute in range(1, 21)]
    assert len(ran) <= 21


@pytest.mark.parametrize("change", [{"schedule": "*/5 * * * *"}, {"enabled": False}])
def test_a_reload_in_the_middle_of_a_catch_up_ends_it(change: dict[str, Any]) -> None:
    contents, one = Contents(), job(onMissed="run-all")
    live(contents, [one], NOON - 30, 50)

    async def reload(world: World) -> None:
        world.lasts = 20.0
        await world.clock.sleep(30)
        world.scheduler.load([job(onMissed="run-all", **change)])

    world = live(contents, [one], NOON + 20 * MINUTE + 5, 300, reload)
    assert world.caught_up() in ([NOON + MINUTE, NOON + 2 * MINUTE], [NOON + MINUTE])
    assert world.host.logged("catching up missed runs failed") == []
    later = live(contents, [one], NOON + 40 * MINUTE, 30).caught_up()
    assert [at for at in later if at is not None and at <= NOON + 20 * MINUTE] == []


def test_paused_occurrences_are_not_caught_up() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-all")

    async def pause(world: World) -> None:
        await world.clock.sleep(40)
        await world.commands.do(Pause("a", NOON + 1700), OPERATOR)

    live(contents, [one], NOON - 30, 100, pause)
    assert live(contents, [one], NOON + 3601, 30).caught_up() == [NOON + 1800, NOON + 2400, NOON + 3000, NOON + 3600]


def test_pause_and_resume_survive_a_restart() -> None:
    contents, one = Contents(), job()

    async def pause(world: World) -> None:
        await world.commands.do(Pause("a", NOON + 7200, note="tea", by="ann"), OPERATOR)

    live(contents, [one], NOON - 30, 20, pause)
    paused: list[Pause] = []

    async def resume(world: World) -> None:
        paused.append(world.scheduler.pauses["a"])
        await world.clock.sleep(70)
        assert world.on_time() == []
        await world.commands.do(Resume("a"), OPERATOR)

    live(contents, [one], NOON + 10, 100, resume)
    assert (paused[0].until, paused[0].note, paused[0].by) == (NOON + 7200, "tea", "ann")
    world = live(contents, [one], NOON + 200, 80)
    assert world.scheduler.pauses == {}
    assert world.on_time() == [NOON + 240]
    assert world.scheduler.is_paused_at(one, NOON + 60)
    assert not world.scheduler.is_paused_at(one, NOON + 240)


def test_a_pause_applies_to_all_nodes_that_share_the_store() -> None:
    contents, one = Contents(), job()

    def shared(world: World) -> None:
        world.store.topology = Topology.SHARED

    async def other(world: World) -> None:
        other_node = World(contents, [one], NOON - 20, node="node-b", fail_closed=False)
        other_node.scheduler.load([one])
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(other_node.client.run)
            await other_node.client.wait_first_open(5)
            await other_node.commands.do(Pause("a", NOON + 7200), OPERATOR)
            await other_node.client.flush()
            tasks.cancel_scope.cancel()

    world = live(contents, [one], NOON - 30, 100, other, before=shared)
    assert world.on_time() == []


@pytest.mark.parametrize("ahead", [-900, 0, 900])
def test_pauses_and_resumes_keep_their_order_despite_clock_skew(ahead: int) -> None:
    contents, one = Contents(), job()

    def shared(world: World) -> None:
        world.store.topology = Topology.SHARED

    async def other_node(at: float, command: Pause | Resume) -> None:
        other = World(contents, [one], at, node="node-b", fail_closed=False)
        other.scheduler.load([one])
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(other.client.run)
            await other.client.wait_first_open(5)
            await other.commands.do(command, OPERATOR)
            await other.client.flush()
            tasks.cancel_scope.cancel()

    async def scenario(world: World) -> None:
        await other_node(NOON + ahead, Pause("a", NOON + 7200))
        await world.clock.sleep(3600)
        assert world.on_time() == []
        await other_node(NOON + 3600 - ahead, Resume("a"))

    world = live(contents, [one], NOON - 30, 7000, scenario, before=shared)
    assert world.on_time()[-1] == NOON + 6960
    assert NOON + 3720 + abs(ahead) in world.on_time()


def test_a_pause_outlives_a_clock_that_is_set_back_and_a_restart() -> None:
    contents, one = Contents(), job()

    async def pause(world: World) -> None:
        await world.commands.do(Pause("a", NOON + 7200), OPERATOR)

    live(contents, [one], NOON + 3600, 20, pause)
    assert live(contents, [one], NOON, 600).on_time() == []


def test_a_late_store_is_read_before_the_checkpoint_is_written() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-once")
    live(contents, [one], NOON - 30, 50)

    def down(world: World) -> None:
        world.store.down = True

    async def up(world: World) -> None:
        await world.clock.sleep(700)
        world.store.down = False

    world = live(contents, [one], NOON + 3601, 900, up, before=down)
    assert world.caught_up() == [NOON + 3600]
    assert world.on_time() == [NOON + 4200]
    found = checkpoint(contents)
    assert found is not None
    assert found.through == NOON + 4200


def test_jitter_delays_the_catch_up() -> None:
    contents, one = Contents(), job(onMissed="run-once", catchupJitterSeconds=100_000)
    live(contents, [one], NOON - 30, 50)
    assert live(contents, [one], NOON + 3601, 30).caught_up() == []


def test_a_changed_schedule_or_disabled_job_is_not_caught_up() -> None:
    contents = Contents()
    live(contents, [job(onMissed="run-once")], NOON - 30, 50)
    assert live(contents, [job(schedule="*/2 * * * *", onMissed="run-once")], NOON + 3601, 30).caught_up() == []
    off = job(schedule="*/2 * * * *", onMissed="run-once", enabled=False)
    live(contents, [off], NOON + 7201, 30)
    on = job(schedule="*/2 * * * *", onMissed="run-once")
    assert live(contents, [on], NOON + 7450, 30).caught_up() == [NOON + 7440]


def test_disabling_a_job_cancels_its_pending_catch_up() -> None:
    contents, one = Contents(), job(onMissed="run-once", catchupJitterSeconds=100_000)
    live(contents, [one], NOON - 30, 50)

    async def disable(world: World) -> None:
        await world.clock.sleep(10)
        off = job(onMissed="run-once", catchupJitterSeconds=100_000, enabled=False)
        world.jobs = [off]
        world.scheduler.load([off])

    live(contents, [one], NOON + 3610, 40, disable)
    found = checkpoint(contents)
    assert found is not None
    assert found.gap is None
    eager = job(onMissed="run-once")
    assert live(contents, [eager], NOON + 3655, 4).caught_up() == []


def test_the_next_owner_does_not_repeat_a_catch_up() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-once")

    def leads(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead()

    def follows(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead(is_leader=False)

    live(contents, [one], NOON - 30, 50, before=leads)

    async def wins_later(world: World) -> None:
        await world.clock.sleep(30)
        world.lead()

    assert live(contents, [one], NOON + 3601, 20, before=follows, node="node-b").caught_up() == []
    assert live(contents, [one], NOON + 3601, 20, before=leads).caught_up() == [NOON + 3600]
    assert live(contents, [one], NOON + 3650, 60, wins_later, before=follows, node="node-b").caught_up() == []


def test_a_new_leader_starts_the_catch_up_that_its_predecessor_missed() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-once", catchupJitterSeconds=0)

    def follows(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead(is_leader=False)

    def leads(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead()

    live(contents, [one], NOON - 30, 50, before=leads)

    async def wins_later(world: World) -> None:
        await world.clock.sleep(30)
        world.lead()

    assert live(contents, [one], NOON + 3601, 60, wins_later, before=follows, node="node-b").caught_up() == [
        NOON + 3600
    ]


def test_a_catch_up_that_its_leader_did_not_finish_is_finished_once_by_the_next_one() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-all")

    def leads(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead()
        world.lasts = 100.0

    def follows(world: World) -> None:
        leads(world)
        world.lead(is_leader=False)
        world.lasts = 1.0

    live(contents, [one], NOON - 30, 50, before=leads)
    assert live(contents, [one], NOON + 3601, 350, before=leads).caught_up() == [
        NOON + 600,
        NOON + 1200,
        NOON + 1800,
        NOON + 2400,
    ]
    started = contents.written

    async def wins_at_a_slot(world: World) -> None:
        await world.clock.sleep(9.5)
        # A node that only follows leaves the checkpoint as the last owner wrote it.
        assert not [name for name in contents.streams["catchup/a"] if int(name) > started]
        world.lead()

    world = live(contents, [one], NOON + 4190, 60, wins_at_a_slot, before=follows, node="node-b")
    assert world.on_time() == [NOON + 4200]
    assert world.caught_up() == [NOON + 3000, NOON + 3600]
    found = checkpoint(contents)
    assert found is not None
    assert (found.through, found.gap) == (NOON + 4200, None)
    assert live(contents, [one], NOON + 4300, 30, before=leads).caught_up() == []


def test_an_election_without_a_shared_store_logs_that_catch_up_is_off() -> None:
    contents, one = Contents(), job(onMissed="run-once")
    live(contents, [one], NOON - 30, 50, before=World.lead)
    world = live(contents, [one], NOON + 3601, 30, before=World.lead)
    assert world.caught_up() == []
    assert world.host.logged("onMissed has no effect")


def test_every_node_has_its_own_checkpoint() -> None:
    contents, one = Contents(), job(onMissed="run-once", cluster_policy=ClusterPolicy.EVERY_NODE)

    def shared(world: World) -> None:
        world.store.topology = Topology.SHARED
        world.lead()

    live(contents, [one], NOON - 30, 50, before=shared)
    live(contents, [one], NOON - 30, 3700, before=shared, node="node-b")
    assert live(contents, [one], NOON + 3601, 20, before=shared).caught_up() == [NOON + 3600]
    assert sorted(name for name in contents.streams if name.startswith("catchup/")) == [
        "catchup/a/node-a",
        "catchup/a/node-b",
    ]


def claiming(world: World) -> None:
    world.store.topology = Topology.SHARED
    world.lead()
    world.claimer.claims = True


def test_with_claims_only_occurrences_older_than_the_window_are_requested() -> None:
    contents, one = Contents(), job(onMissed="run-all")
    live(contents, [one], NOON - 30, 50, before=claiming)
    world = live(contents, [one], NOON + 610, 20, before=claiming)
    # A leader is known at startup, so the sweep covers the window that ends then.
    assert world.claimer.asked == list(range(NOON + 60, NOON + 610 - 120, 60))
    assert world.caught_up() == []


def test_sweep_decisions_do_not_hide_older_missed_occurrences() -> None:
    contents, one = Contents(), job(schedule="*/10 * * * *", onMissed="run-all")
    live(contents, [one], NOON - 30, 50, before=claiming)

    def late(world: World) -> None:
        claiming(world)
        world.cluster.answer = ClusterView("x", "node-a", "id")

    async def sweeps(world: World) -> None:
        await world.clock.sleep(2)
        world.launcher.record(one, NOON + 3000, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW))
        world.launcher.record(one, NOON + 3600, Decision(Verdict.RUN, Reason.CATCH_UP), run_id="swept")
        world.lead()

    world = live(contents, [one], NOON + 3601, 30, sweeps, before=late)
    assert world.claimer.asked == [NOON + 600, NOON + 1200, NOON + 1800, NOON + 2400, NOON + 3000]


def test_expired_occurrences_are_caught_up_after_a_slow_election() -> None:
    contents, one = Contents(), job(onMissed="run-all")
    live(contents, [one], NOON - 30, 50, before=claiming)

    def early(world: World) -> None:
        claiming(world)
        world.claimer.has_swept = False

    async def sweeps(world: World) -> None:
        # A dead leader's lease remains for a while. Using it would start the window too early.
        await world.clock.sleep(30)
        assert world.claimer.asked == []
        world.launcher.record(one, NOON + 540, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW))
        world.claimer.has_swept = True

    world = live(contents, [one], NOON + 610, 45, sweeps, before=early)
    assert world.claimer.asked == [*range(NOON + 60, NOON + 610 - 120, 60), NOON + 540]


def test_with_claims_catch_up_waits_for_a_known_leader() -> None:
    contents, one = Contents(), job(onMissed="run-once")
    live(contents, [one], NOON - 30, 50, before=claiming)

    def clear_leader(world: World) -> None:
        claiming(world)
        world.cluster.answer = ClusterView("x", "node-a", "id")

    world = live(contents, [one], NOON + 3601, 30, before=clear_leader)
    assert world.claimer.asked == []


def test_a_claim_that_was_fenced_is_asked_for_again() -> None:
    contents, one = Contents(), job(onMissed="run-once")
    live(contents, [one], NOON - 30, 50, before=claiming)

    def fenced(world: World) -> None:
        claiming(world)
        world.claimer.refusal = Decision(Verdict.DEFER, Reason.FENCED)

    async def heals(world: World) -> None:
        await world.clock.sleep(5)
        world.claimer.refusal = None

    world = live(contents, [one], NOON + 3601, 20, heals, before=fenced)
    assert len(world.claimer.asked) > 1
    assert len(set(world.claimer.asked)) == 1
    found = checkpoint(contents)
    assert found is not None
    assert found.gap is None


# -- onlyIfLastSucceeded ----------------------------------------------------------------------------------------------


def fails(world: World) -> None:
    world.outcome = Outcome.FAILURE


def test_a_job_whose_last_run_failed_waits_for_a_success_over_restarts_and_skips() -> None:
    contents, one = Contents(), job(onlyIfLastSucceeded=True)
    first = live(contents, [one], NOON - 30, 40 * MINUTE, before=fails)
    assert first.on_time() == [NOON]
    assert first.reasons()[0] is Reason.LAST_NOT_SUCCEEDED

    async def repair(world: World) -> None:
        await world.clock.sleep(90)
        run = Decision(Verdict.RUN, Reason.MANUAL)
        world.launcher.start(one, run, scheduled_at=None, trigger=Trigger.MANUAL, recheck=lambda: run)

    world = live(contents, [one], NOON + 3590, 150, repair)
    assert world.on_time() == [NOON + 3600 + 120]


@pytest.mark.parametrize("fail_closed", [False, True])
def test_without_the_store_the_gate_uses_memory_or_blocks(fail_closed: bool) -> None:
    contents, one = Contents(), job(onlyIfLastSucceeded=True)
    live(contents, [one], NOON - 30, 50, before=fails)

    def down(world: World) -> None:
        world.store.down = True

    world = live(contents, [one], NOON + 30, 60, before=down, fail_closed=fail_closed)
    assert world.on_time() == ([] if fail_closed else [NOON + 60])
    assert (world.reasons()[0] is Reason.STORE_UNAVAILABLE) is fail_closed


@pytest.mark.parametrize("fail_closed", [False, True])
def test_a_later_store_outage_also_blocks_a_job_that_needs_a_success(fail_closed: bool) -> None:
    one = job(onlyIfLastSucceeded=True)

    async def lose(world: World) -> None:
        await world.clock.sleep(30.5)
        # The store's last call before the next run concerns the run at noon.
        world.store.down = True

    world = live(Contents(), [one], NOON - 30, 220, lose, fail_closed=fail_closed)
    assert world.on_time() == ([NOON] if fail_closed else [NOON, NOON + 60, NOON + 120, NOON + 180])
    assert (world.reasons()[0] is Reason.STORE_UNAVAILABLE) is fail_closed


def test_catch_up_ignores_the_last_outcome() -> None:
    contents, one = Contents(), job(onlyIfLastSucceeded=True, onMissed="run-once")
    live(contents, [one], NOON - 30, 50, before=fails)
    assert live(contents, [one], NOON + 3601, 20).caught_up() == [NOON + 3600]


def test_a_forbid_job_catches_up_one_run_after_the_other() -> None:
    contents = Contents()
    one = job(schedule="*/10 * * * *", onMissed="run-all", concurrency_policy=ConcurrencyPolicy.FORBID)
    live(contents, [one], NOON - 30, 50)

    def slow(world: World) -> None:
        world.lasts = 30.0

    world = live(contents, [one], NOON + 1801, 120, before=slow)
    assert world.caught_up() == [NOON + 600, NOON + 1200, NOON + 1800]

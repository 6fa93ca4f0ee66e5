"""Tests cluster-wide slots with node crashes and store outages, on virtual time."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC
from types import MappingProxyType, SimpleNamespace
from typing import Any

import anyio
import pytest

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.cron.expression import Schedule
from cronstable.model.decision import Decision, DecisionRing, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job, JobOptions, Json
from cronstable.model.lease import Grant, StoreUnavailable
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.host import SlotView
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.runs.launcher import Launcher
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.state.client import Newest
from cronstable.state.locks import StoreLeases
from cronstable.state.rules import records
from cronstable.state.rules.records import WriteKind
from cronstable.state.slots import Slots
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual

GO = Decision(Verdict.RUN, Reason.MANUAL)
TTL = 30.0


class _HangingLease:
    """A lease whose store does not answer."""

    async def acquire(self, *args: object, **more: object) -> None:
        await anyio.sleep(3600)

    async def renew(self, *args: object, **more: object) -> None:
        await anyio.sleep(3600)

    async def observe(self) -> None:
        raise StoreUnavailable("gone")

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        raise RuntimeError("a bug")


class _SlowLease:
    """A lease whose calls take effect but answer late."""

    def __init__(self, lease: LeaseStore, clock: VirtualClock, seconds: float) -> None:
        self._lease, self._clock, self._seconds = lease, clock, seconds

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any, **more: Any) -> Any:
            answer = await getattr(self._lease, name)(*args, **more)
            await self._clock.sleep(self._seconds)
            return answer

        return call


class FakeStateClient:
    def __init__(self, world: World) -> None:
        self._store = MemoryStateStore(world.clock, world.contents)
        self._world = world
        self.policy: Any = SimpleNamespace(slot_ttl=TTL)
        self.fail_closed = False
        self.hangs = False
        self.slow = 0.0

    def lease(self, name: str) -> Any:
        if self.hangs:
            return _HangingLease()
        lease = self._store.lease(name)
        return _SlowLease(lease, self._world.clock, self.slow) if self.slow else lease

    def write(self, kind: WriteKind, stream: str, data: Mapping[str, Json], *, keep: int | None = None) -> None:
        streams = self._world.contents.streams.setdefault(stream, {})
        streams[self._world.contents.allocate_id()] = records.encode(data)

    async def newest(self, stream: str) -> Newest | None:
        found = await self._store.read(stream, limit=1)
        return Newest(records.decode(found[-1].data) if found else None)


class Ids:
    def __init__(self, name: str) -> None:
        self._name, self._n = name, 0

    def token(self, nbytes: int = 6) -> str:
        self._n += 1
        return f"{self._name}{self._n}"


@dataclass
class World:
    """The shared state. ``living`` holds active runs by node, and ``most`` is the peak number of active nodes."""

    clock: VirtualClock
    tasks: anyio.abc.TaskGroup
    contents: Contents = field(default_factory=Contents)
    living: list[str] = field(default_factory=list)
    most: int = 0
    lasts: float = 60.0
    serial: int = 0

    def nodes(self, *names: str) -> list[Node]:
        return [Node(self, name) for name in names]


class Node:
    def __init__(self, world: World, name: str) -> None:
        world.serial += 1
        self.world, self.name = world, name
        self.lines: list[str] = []
        log = logging.Logger("test", logging.DEBUG)
        log.addHandler(_LogCollector(self.lines))
        self.client = FakeStateClient(world)
        ids = Ids(f"{name}{world.serial}-")
        self.tasks = anyio.create_task_group()
        self.launcher = Launcher(
            tasks=self.tasks,
            execute=self._execute,
            clock=world.clock,
            ids=ids,
            bus=EventBus(log),
            hub=RecentOutput(),
            log=log,
            node=lambda: name,
            decisions=DecisionRing(),
            slots=lambda: self.slots,
        )
        leases = StoreLeases(find=self.client.lease, clock=world.clock, ids=ids, log=log, node=lambda: name)
        self.background = BackgroundTasks(self.tasks)
        self.slots = Slots(
            tasks=self.tasks,
            state=self.client,
            leases=leases,
            runs=self.launcher,
            background=self.background,
            clock=world.clock,
            log=log,
            node=lambda: name,
            on_takeover=lambda job, holder: self.takeovers.append((job.name, holder)),
        )
        self.takeovers = []
        self._scope = anyio.CancelScope()
        world.tasks.start_soon(self._live)

    async def _live(self) -> None:
        with self._scope:
            async with self.tasks:
                await anyio.sleep_forever()

    async def _execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        now = self.world.clock.now().wall
        if request.cancellation.requested:
            return RunRecord(request.key, Outcome.CANCELLED, None, None, now, None, request.cancellation.reason)
        permit()
        on_started(LiveRun(request.key, 4711, now))
        self.world.living.append(self.name)
        self.world.most = max(self.world.most, len(set(self.world.living)))
        outcome = Outcome.CANCELLED
        try:
            with request.cancellation.scope():
                await self.world.clock.sleep(self.world.lasts)
                outcome = Outcome.SUCCESS
        finally:
            self.world.living.remove(self.name)
        end = self.world.clock.now().wall
        return RunRecord(request.key, outcome, 0, now, end, end - now, fail_reason=request.cancellation.reason or None)

    def start(self, policy: ConcurrencyPolicy = ConcurrencyPolicy.FORBID, scope: str = "cluster") -> str | Decision:
        return self.launcher.start(
            job(policy, scope), GO, scheduled_at=None, trigger=Trigger.MANUAL, recheck=lambda: GO
        )

    def kill(self) -> None:
        self._scope.cancel()

    def logged(self, text: str) -> bool:
        return any(text in line for line in self.lines)

    @property
    def outcomes(self) -> list[str]:
        rows = self.launcher.get_history().get("job", ())
        return [row.skip_reason or row.outcome.value for row in rows]


class _LogCollector(logging.Handler):
    def __init__(self, into: list[str]) -> None:
        super().__init__()
        self._into = into

    def emit(self, record: logging.LogRecord) -> None:
        self._into.append(record.getMessage())


def job(policy: ConcurrencyPolicy, scope: str = "cluster") -> Job:
    raw: dict[str, Json] = {"concurrencyScope": scope}
    options = JobOptions(concurrency_policy=policy, raw=MappingProxyType(raw))
    return Job("job", "true", Schedule.parse("@daily", job_name="job", zone=UTC), options)


def play(script: Callable[[World], Awaitable[None]]) -> World:
    async def scenario() -> World:
        async with anyio.create_task_group() as tasks:
            world = World(VirtualClock.of_loop(), tasks)
            await script(world)
            tasks.cancel_scope.cancel()
        return world

    return run_virtual(scenario)


def test_forbid_skips_while_another_node_runs_the_job_and_names_it() -> None:
    async def script(world: World) -> None:
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(10)
        b.start()
        await anyio.sleep(1)
        assert b.outcomes == ["slot-held"]
        assert b.logged("not started, a runs it")
        assert a.slots.view() == {"job": SlotView(True, "a", 1)}
        assert b.slots.view() == {"job": SlotView(False, "a", 0)}
        await anyio.sleep(60)
        b.start()
        await anyio.sleep(1)
        assert world.living == ["b"]
        assert a.slots.view() == {}

    assert play(script).most == 1


def test_a_slot_is_renewed_for_as_long_as_the_run_lives() -> None:
    async def script(world: World) -> None:
        world.lasts = 20 * TTL
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start()
        for _ in range(18):
            await anyio.sleep(TTL)
            b.start()
        await anyio.sleep(1)
        assert b.outcomes == ["slot-held"] * 18

    assert play(script).most == 1


def test_a_job_of_node_scope_takes_no_slot() -> None:
    async def script(world: World) -> None:
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start(scope="node")
        b.start(scope="node")
        await anyio.sleep(1)
        assert sorted(world.living) == ["a", "b"]
        assert world.contents.leases == {}

    play(script)


def test_replace_ends_the_run_of_the_other_node_and_takes_its_place() -> None:
    async def script(world: World) -> None:
        world.lasts = 3600
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(15)
        b.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(TTL)
        assert world.living == ["b"]
        assert a.outcomes == ["cancelled"]
        assert a.logged("b wants to run it")

    assert play(script).most == 1


def test_replace_gives_up_on_a_holder_that_does_not_answer() -> None:
    async def script(world: World) -> None:
        world.lasts = 3600
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(1)
        a.slots._cancelled_fences["job"] = 1
        b.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(2 * TTL - 2)
        assert b.outcomes == []
        await anyio.sleep(5)
        assert b.outcomes == ["slot-held"]
        assert world.living == ["a"]

    play(script)


def test_the_slot_of_a_killed_daemon_is_taken_after_its_ttl() -> None:
    async def script(world: World) -> None:
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(5)
        a.kill()
        await anyio.sleep(1)
        b.start()
        await anyio.sleep(1)
        assert b.outcomes == ["slot-held"]
        await anyio.sleep(TTL)
        reported = b.takeovers
        b.start()
        await anyio.sleep(TTL + 5)
        assert world.living == ["b"]
        assert reported == [("job", "a")]

    play(script)


def test_a_run_that_is_cancelled_while_it_waits_for_a_slot_starts_nothing_and_leaves_nothing() -> None:
    async def script(world: World) -> None:
        world.lasts = 3600
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(1)
        a.slots._cancelled_fences["job"] = 1
        b.start(ConcurrencyPolicy.REPLACE)
        await anyio.sleep(5)
        assert b.launcher.cancel("job") == 1
        await anyio.sleep(1)
        assert b.outcomes == ["cancelled"]
        a.launcher.cancel("job")
        await anyio.sleep(1)
        assert world.contents.leases["slots/job"].record is None

    play(script)


def test_a_cancelled_acquire_that_succeeded_releases_the_slot() -> None:
    async def script(world: World) -> None:
        (a,) = world.nodes("a")
        a.client.slow = 5.0
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(2)
        assert world.contents.leases["slots/job"].record is not None
        a.launcher.cancel("job")
        await anyio.sleep(20)
        assert world.contents.leases["slots/job"].record is None

    play(script)


@pytest.mark.parametrize(("fail_closed", "outcomes"), [(False, ["success"]), (True, ["store-unavailable"])])
def test_a_store_outage_falls_back_to_node_scope_or_skips(fail_closed: bool, outcomes: list[str]) -> None:
    async def script(world: World) -> None:
        (a,) = world.nodes("a")
        a.client.hangs, a.client.fail_closed = True, fail_closed
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(5)
        assert isinstance(a.start(), Decision)
        await anyio.sleep(90)
        assert [one for one in a.outcomes if one != "concurrency-forbid"] == outcomes
        assert a.logged("it runs here") is not fail_closed

    play(script)


def test_a_lost_slot_is_logged_and_the_run_continues() -> None:
    async def script(world: World) -> None:
        world.lasts = 200.0
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(5)
        a.client.hangs = True
        await anyio.sleep(2 * TTL)
        b.start()
        await anyio.sleep(TTL + 5)
        assert sorted(world.living) == ["a", "b"]
        assert a.logged("its slot is lost, the holder is unknown")
        assert a.slots.view() == {"job": SlotView(False, None, 1)}
        a.client.hangs = False
        await anyio.sleep(TTL)
        assert a.slots.view() == {"job": SlotView(False, "b", 1)}
        assert a.logged("its slot is lost, b has it")
        await anyio.sleep(300)
        assert a.outcomes == ["success"]
        assert a.slots.view() == {}

    play(script)


def test_a_surviving_run_reacquires_and_releases_its_slot() -> None:
    async def script(world: World) -> None:
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        run_id = a.start()
        assert isinstance(run_id, str)
        await anyio.sleep(5)
        a.kill()
        (again,) = world.nodes("a")
        await anyio.sleep(1)
        key = RunKey(run_id, "job", None)
        adopted_run = again.launcher.adopt(job(ConcurrencyPolicy.FORBID), LiveRun(key, 4711, world.clock.now().wall))
        await anyio.sleep(TTL + 5)
        assert again.slots.view() == {"job": SlotView(True, "a", 1)}
        b.start()
        await anyio.sleep(5 * TTL)
        assert b.outcomes == ["slot-held"]
        again.launcher.release(adopted_run, None)
        await anyio.sleep(1)
        b.start()
        await anyio.sleep(1)
        assert world.living == ["b"]

    play(script)


def test_a_surviving_run_that_ends_before_reacquiring_keeps_no_slot() -> None:
    async def script(world: World) -> None:
        a, b = world.nodes("a", "b")
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(5)
        a.kill()
        (again,) = world.nodes("a")
        await anyio.sleep(1)
        live = LiveRun(RunKey("r", "job", None), 4711, world.clock.now().wall)
        adopted_run = again.launcher.adopt(job(ConcurrencyPolicy.FORBID), live)
        await anyio.sleep(5)
        again.launcher.release(adopted_run, None)
        await anyio.sleep(2 * TTL)
        assert again.slots.view() == {}
        b.start()
        await anyio.sleep(1)
        assert world.living == ["b"]

    play(script)


def test_a_free_slot_is_reacquired_after_an_outage() -> None:
    async def script(world: World) -> None:
        world.lasts = 300.0
        (a,) = world.nodes("a")
        await anyio.sleep(0.1)
        a.start()
        await anyio.sleep(5)
        a.client.hangs = True
        await anyio.sleep(3 * TTL)
        a.client.hangs = False
        await anyio.sleep(TTL)
        assert a.logged("its slot was reacquired")
        assert a.slots.view() == {"job": SlotView(True, "a", 1)}

    play(script)


def test_runs_that_follow_one_another_at_once_each_have_the_slot() -> None:
    async def script(world: World) -> None:
        world.lasts = 2.0
        a, b = world.nodes("a", "b")
        a.client.slow = 0.3
        await anyio.sleep(0.1)
        for n in range(40):
            (a, b)[n % 2].start()
            await anyio.sleep(1.1)
        assert "success" in a.outcomes
        assert "success" in b.outcomes

    assert play(script).most == 1

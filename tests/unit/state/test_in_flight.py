"""Tests recovery of the runs of a killed daemon. A survivor is a run whose process is still alive."""

from __future__ import annotations

import itertools
import os
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC
from pathlib import Path
from types import MappingProxyType
from typing import Any
from unittest.mock import AsyncMock, Mock

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config.model import StateConfig
from cronstable.cron.expression import Schedule
from cronstable.model.decision import Decision, DecisionRing, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job, JobOptions
from cronstable.model.open_run import DaemonId
from cronstable.model.runs import LiveRun, Outcome, RunRecord, Trigger
from cronstable.plugin.contract.state_store import RecordsUnreadable, StoredRecord, StoreInfo, Topology
from cronstable.plugin.descriptors import StateStoreBackend
from cronstable.process.process_table import ProcTable
from cronstable.runs.launcher import Launcher
from cronstable.runs.observer import RunObserver
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.state.client import StateClient
from cronstable.state.history import RunHistory
from cronstable.state.in_flight import InFlight, find_open_runs
from cronstable.state.interruptions import Interruptions
from cronstable.state.rules.records import decode, decode_run
from cronstable.state.run_lists import RunLists
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import FakeHost, SeededIds, SeededRng

BACKEND = StateStoreBackend(name="memory", factory="none:none")
RUN = Decision(Verdict.RUN, Reason.NO_ELECTION)


class Machine:
    """A process table that outlives its daemons."""

    def __init__(self, boot: str = "boot") -> None:
        self.boot = boot
        self.marks: dict[int, str] = {}
        self.signals: list[tuple[int, int]] = []
        self.deaf = False
        self.children: set[int] = set()
        """The leaders of process groups that still have a member that ignores SIGTERM."""
        self._ids = itertools.count(100 if boot == "boot" else 5000)

    def spawn(self) -> int:
        pid = next(self._ids)
        self.marks[pid] = f"{self.boot}:{pid}0"
        return pid

    def identify(self, pid: int) -> str | None:
        return self.marks.get(pid)

    def signal_group(self, pid: int, number: int) -> None:
        self.signals.append((pid, number))
        if number == 9 or not self.deaf:
            self.marks.pop(pid, None)
        if number == 9:
            self.children.discard(pid)

    def is_group_alive(self, pid: int) -> bool:
        return pid in self.marks or pid in self.children


class Store(MemoryStateStore):
    topology = Topology.SINGLE_NODE
    unreadable: frozenset[str] = frozenset()

    async def open(self) -> StoreInfo:
        self.reads: list[str] = []
        return StoreInfo("memory", self.topology, "here")

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        self.reads.append(stream)
        if stream in self.unreadable:
            raise RecordsUnreadable("EIO")
        return await super().read(stream, limit=limit, after=after)


def job(name: str = "a", policy: ConcurrencyPolicy = ConcurrencyPolicy.FORBID, **options: Any) -> Job:
    created = JobOptions(concurrency_policy=policy, kill_timeout=5.0, **options)
    return Job(name, "true", Schedule.parse("* * * * *", job_name=name, zone=UTC), created)


async def is_restored(world, within):
    with anyio.move_on_after(within) as scope:
        await world.inflight.wait_restored()
    return not scope.cancelled_caught


class World:
    """One daemon on a machine."""

    def __init__(self, contents: Contents, machine: Machine, jobs: list[Job], hostname: str) -> None:
        self.clock = VirtualClock.of_loop()
        self.machine = machine
        self.pid = machine.spawn()
        self.host = FakeHost(self.clock)
        self.lasts = 1.0
        self.store = Store(self.clock, contents)
        self.client = StateClient(
            make=lambda policy, host: self.store, host=self.host, clock=self.clock, rng=SeededRng(), log=self.host.log
        )
        self.client.configure(StateConfig(BACKEND, None, {}))
        self.tasks = anyio.create_task_group()
        self.launcher = Launcher(
            tasks=self.tasks,
            execute=self._execute,
            clock=self.clock,
            ids=SeededIds(f"{self.pid}"),
            bus=EventBus(self.host.log),
            hub=RecentOutput(),
            log=self.host.log,
            node=lambda: "node-a",
            decisions=DecisionRing(),
            observers=lambda: self.observers,
        )
        named = MappingProxyType({one.name: one for one in jobs})
        self.history = RunHistory(
            state=self.client, launcher=self.launcher, clock=self.clock, jobs=lambda: named, log=self.host.log
        )
        me = DaemonId(f"proc-{self.pid}", hostname, (self.pid, machine.marks[self.pid]))
        lists = RunLists(
            state=self.client,
            table=machine,
            clock=self.clock,
            me=me,
            node=lambda: "node-a",
            is_claimed=lambda run_id: False,
            read_output=AsyncMock(return_value={}),
        )
        common = {"state": self.client, "launcher": self.launcher, "lists": lists, "clock": self.clock}
        common |= {"jobs": lambda: named, "log": self.host.log}
        self.inflight = InFlight(
            tasks=self.tasks, resolve=lambda run: resolver.resolve(run), table=machine, threads=Mock(), **common
        )
        resolver = Interruptions(follower=self.inflight, on_claim_adopted=Mock(), report=Mock(), **common)
        self.observers = [self.history, lists, self.inflight]

    async def _execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        permit()
        now = self.clock.now().wall
        pid = self.machine.spawn()
        on_started(LiveRun(request.key, pid, now))
        with request.cancellation.scope():
            await self.clock.sleep(self.lasts)
        self.machine.marks.pop(pid, None)
        return RunRecord(request.key, Outcome.SUCCESS, 0, now, self.clock.now().wall, self.lasts)

    def start(self, job: Job, at: int = 60) -> str | Decision:
        return self.launcher.start(job, RUN, scheduled_at=at, trigger=Trigger.SCHEDULE, recheck=lambda: RUN)

    def outcomes(self, name: str = "a") -> list[Outcome]:
        return [row.outcome for row in self.launcher.get_history().get(name, ())]


def live(
    contents: Contents,
    machine: Machine,
    jobs: list[Job],
    scenario: Callable[[World], Awaitable[None]],
    hostname: str = "host",
    topology: Topology = Topology.SINGLE_NODE,
    listen: Callable[[World], None] = lambda world: None,
) -> World:
    """Run a daemon, then kill it without flushing its writes."""

    async def main() -> World:
        world = World(contents, machine, jobs, hostname)
        world.store.topology = topology
        listen(world)
        async with world.tasks as tasks:
            tasks.start_soon(world.client.run)
            tasks.start_soon(world.inflight.run)
            assert await is_restored(world, 5) == (not world.store.unreadable)
            await scenario(world)
            tasks.cancel_scope.cancel()
        machine.marks.pop(world.pid, None)
        return world

    return run_virtual(main)


async def die_during_a_run(world: World) -> None:
    world.lasts = 1e6
    world.start(job())
    await world.clock.sleep(10)


def kinds(contents: Contents, name: str = "inflight/a") -> list[object]:
    return [(decode(raw) or {}).get("kind") for raw in contents.streams.get(name, {}).values()]


def test_a_run_whose_process_is_gone_becomes_one_row_unknown_and_blocks_nothing() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)
    machine.marks.clear()

    async def after(world: World) -> None:
        assert world.outcomes() == [Outcome.UNKNOWN]
        assert not world.inflight.survives("a")
        assert isinstance(world.start(one, 120), str)
        await world.launcher.wait_idle()
        await world.client.flush()

    live(contents, machine, [one], after)
    assert kinds(contents) == ["open", "closed", "open", "closed"]

    async def again(world: World) -> None:
        assert world.outcomes() == []
        rows = [decode_run("a", decode(raw) or {}) for raw in contents.streams["runs/a"].values()]
        assert [row and row.outcome for row in rows] == [Outcome.UNKNOWN, Outcome.SUCCESS]

    live(contents, machine, [one], again)


def test_only_an_unreadable_stream_is_read_again() -> None:
    contents, machine, jobs = Contents(), Machine(), [job("a"), job("b")]

    async def die_during_both(world: World) -> None:
        world.lasts = 1e6
        for one in jobs:
            world.start(one)
        await world.clock.sleep(10)

    live(contents, machine, jobs, die_during_both)
    machine.marks.clear()

    def listen(world: World) -> None:
        world.store.unreadable = frozenset({"inflight/b"})

    async def after(world: World) -> None:
        await world.clock.sleep(30)
        assert world.outcomes() == [Outcome.UNKNOWN]
        assert world.outcomes("b") == []
        assert world.store.reads.count("inflight/a") == 1
        assert world.store.reads.count("inflight/b") > 1
        world.store.unreadable = frozenset()
        await world.clock.sleep(5)
        assert world.outcomes("b") == [Outcome.UNKNOWN]
        assert await is_restored(world, 1)

    live(contents, machine, jobs, after, listen=listen)


def test_a_survivor_counts_for_forbid_until_it_is_gone() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)

    async def after(world: World) -> None:
        assert world.inflight.survives("a")
        assert len(world.launcher.get_live_runs()["a"]) == 1
        refused = world.start(one, 120)
        assert isinstance(refused, Decision)
        assert refused.reason is Reason.CONCURRENCY_FORBID
        machine.marks = {world.pid: machine.marks[world.pid]}
        await until(lambda: not world.launcher.active_count, within=5)
        assert world.outcomes()[-1] is Outcome.UNKNOWN
        assert isinstance(world.start(one, 180), str)
        await world.launcher.wait_idle()
        await world.client.flush()

    live(contents, machine, [one], after)
    assert kinds(contents)[-1] == "closed"


def test_a_survivor_is_found_after_two_restarts_and_does_not_block_shutdown() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)

    async def stopped(world: World) -> None:
        world.inflight.release_adopted()
        assert world.launcher.active_count == 0
        await world.launcher.wait_idle()

    live(contents, machine, [one], stopped)

    async def after(world: World) -> None:
        assert world.inflight.survives("a")

    live(contents, machine, [one], after)


@pytest.mark.parametrize("deaf", [False, True])
def test_replace_ends_a_survivor_and_takes_its_place(deaf: bool) -> None:
    contents, machine, one = Contents(), Machine(), job(policy=ConcurrencyPolicy.REPLACE)
    live(contents, machine, [one], die_during_a_run)
    machine.deaf = deaf

    async def after(world: World) -> None:
        assert isinstance(world.start(one, 120), str)
        await world.launcher.wait_idle()
        assert world.outcomes() == [Outcome.CANCELLED, Outcome.SUCCESS]

    live(contents, machine, [one], after)
    assert [number for _, number in machine.signals] == ([15, 9] if deaf else [15])


def test_ending_a_survivor_ends_its_children_and_respects_the_grace() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)

    async def after(world: World) -> None:
        (run,) = world.launcher.get_live_runs()["a"]
        machine.children.add(run.pid)
        since = world.clock.now().boot
        world.launcher.end("a", run.key.run_id, "the lease is lost", grace=2.0)
        await until(lambda: not world.launcher.active_count, within=10)
        assert not machine.is_group_alive(run.pid)
        assert 2.0 <= world.clock.now().boot - since < 4.0

    live(contents, machine, [one], after)
    assert [number for _, number in machine.signals] == [15, 9]


def test_a_later_request_can_shorten_a_survivors_kill_grace() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)
    machine.deaf = True

    async def after(world: World) -> None:
        (run,) = world.launcher.get_live_runs()["a"]
        since = world.clock.now().boot
        world.launcher.end("a", run.key.run_id, "cancelled")
        await until(lambda: bool(machine.signals), within=10)
        world.launcher.end("a", run.key.run_id, "the lease is lost", grace=0.0)
        await until(lambda: not world.launcher.active_count, within=10)
        assert world.clock.now().boot - since < 4.0

    live(contents, machine, [one], after)
    assert [number for _, number in machine.signals] == [15, 9]


def test_the_lease_guard_is_notified_of_a_survivor_and_its_end() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)
    reported: list[str] = []

    async def after(world: World) -> None:
        (run,) = world.launcher.get_live_runs()["a"]
        assert reported == [f"adopted {run.key.run_id}"]
        world.inflight.release_adopted(lambda run_id: run_id == run.key.run_id)
        assert world.launcher.active_count == 1
        machine.marks = {world.pid: machine.marks[world.pid]}
        await until(lambda: not world.launcher.active_count, within=5)
        assert reported[1:] == [f"gone {run.key.run_id}"]

    def listen(world: World) -> None:
        world.observers.append(
            Mock(
                RunObserver,
                on_adopted=lambda job, run: reported.append(f"adopted {run.key.run_id}"),
                on_released=lambda run_id: reported.append(f"gone {run_id}"),
            )
        )

    live(contents, machine, [one], after, listen=listen)


def test_a_survivor_does_not_outlive_its_execution_timeout() -> None:
    contents, machine, one = Contents(), Machine(), job(execution_timeout=30.0)
    live(contents, machine, [one], die_during_a_run)

    async def after(world: World) -> None:
        assert world.inflight.survives("a")
        await world.clock.sleep(40)
        assert not world.inflight.survives("a")

    live(contents, machine, [one], after)
    assert machine.signals


def test_a_reused_pid_is_not_a_survivor() -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run)
    machine.marks = dict.fromkeys(machine.marks, "boot:another")

    async def after(world: World) -> None:
        assert not world.inflight.survives("a")
        assert world.outcomes() == [Outcome.UNKNOWN]

    live(contents, machine, [one], after)


def test_a_run_of_another_live_daemon_is_not_adopted() -> None:
    contents, machine, one = Contents(), Machine(), job()
    world = live(contents, machine, [one], die_during_a_run)
    machine.marks[world.pid] = f"boot:{world.pid}0"

    async def after(world: World) -> None:
        assert not world.inflight.survives("a")
        assert world.outcomes() == []

    live(contents, machine, [one], after)
    assert kinds(contents) == ["open"]


@pytest.mark.parametrize(("topology", "rows"), [(Topology.SHARED, 0), (Topology.SINGLE_NODE, 1)])
def test_runs_of_another_host_are_closed_only_in_an_unshared_store(topology: Topology, rows: int) -> None:
    contents, machine, one = Contents(), Machine(), job()
    live(contents, machine, [one], die_during_a_run, hostname="before", topology=topology)

    async def after(world: World) -> None:
        assert len(world.outcomes()) == rows

    live(contents, Machine("other"), [one], after, topology=topology)


@pytest.mark.parametrize("hostname", ["before", "host"])
def test_a_slot_takeover_closes_only_the_previous_holders_run(hostname: str) -> None:
    contents, machine, one = Contents(), Machine(), job()

    async def after(world: World) -> None:
        await other()
        await world.clock.sleep(1)
        world.inflight.on_slot_takeover(one, "another")
        await world.clock.sleep(5)
        assert world.outcomes() == []
        world.inflight.on_slot_takeover(one, "node-a")
        await world.clock.sleep(5)
        assert world.outcomes() == ([] if hostname == "host" else [Outcome.UNKNOWN])
        machine.marks = {world.pid: machine.marks[world.pid]}
        world.inflight.on_slot_takeover(one, "node-a")
        await world.clock.sleep(5)
        assert world.outcomes() == [Outcome.UNKNOWN]

    async def other() -> None:
        # This daemon starts its run after the first one's recovery scan. It dies, but its machine stays up.
        other_node = World(contents, machine, [one], hostname)
        other_node.store.topology = Topology.SHARED
        async with other_node.tasks as tasks:
            tasks.start_soon(other_node.client.run)
            tasks.start_soon(other_node.inflight.run)
            assert await is_restored(other_node, 5)
            await die_during_a_run(other_node)
            tasks.cancel_scope.cancel()
        del machine.marks[other_node.pid]

    live(contents, machine, [one], after, topology=Topology.SHARED)
    assert kinds(contents) == ["open", "closed"]


def test_a_crash_before_the_closing_record_adds_no_second_row() -> None:
    contents, machine, one = Contents(), Machine(), job()

    async def before(world: World) -> None:
        world.start(one)
        await world.launcher.wait_idle()
        await world.client.flush()

    live(contents, machine, [one], before)
    last = sorted(contents.streams["inflight/a"])[-1]
    del contents.streams["inflight/a"][last]

    async def after(world: World) -> None:
        assert world.outcomes() == []

    live(contents, machine, [one], after)
    assert kinds(contents)[-1] == "closed"


KEYS = st.sampled_from(["kind", "proc", "pid", "runId", "startedAt", "trigger", "host"])


@given(st.lists(st.dictionaries(KEYS, st.text() | st.integers() | st.just("open"))))
def test_invalid_records_are_not_open_runs(records: list[dict[str, Any]]) -> None:
    assert find_open_runs("a", records) == []


def test_a_process_is_known_by_its_start_and_a_zombie_is_gone() -> None:
    table = ProcTable()
    own = table.identify(os.getpid())
    assert own is not None
    assert own == table.identify(os.getpid())
    child = subprocess.Popen(["sleep", "60"], start_new_session=True)
    mark = table.identify(child.pid)
    assert mark is not None
    assert mark != own
    assert table.is_group_alive(child.pid)
    table.signal_group(child.pid, 9)
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert table.identify(child.pid) is None
    child.wait()
    assert table.identify(child.pid) is None
    assert not table.is_group_alive(child.pid)
    table.signal_group(child.pid, 9)


def test_a_machine_without_proc_knows_no_processes(tmp_path: Path) -> None:
    assert ProcTable(str(tmp_path)).identify(os.getpid()) is None

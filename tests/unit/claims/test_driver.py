"""Tests the lease, claims and scheduler drivers together, on virtual time and an in-memory store."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC
from types import MappingProxyType
from typing import Any, cast
from unittest.mock import Mock

import anyio
import pytest

from cronstable.claims.driver import ClaimsDriver
from cronstable.claims.rules import records as claim_records
from cronstable.claims.rules import unfinished_runs
from cronstable.claims.rules.handover import NOTE_POLL_INTERVAL
from cronstable.claims.rules.pending import PendingClaims
from cronstable.cron.expression import Schedule
from cronstable.election.rules.lease_state import LeaseTiming
from cronstable.leadership import LeaseBackend
from cronstable.model.cluster_view import ClusterView
from cronstable.model.decision import Decision, DecisionRecord, DecisionRing, Reason, Verdict
from cronstable.model.job import ClusterPolicy, ConcurrencyPolicy, Job, JobOptions, Json
from cronstable.model.lease import Appended, Full, Grant, StoreUnavailable
from cronstable.model.open_run import Fate
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.commands import Pause
from cronstable.plugin.contract.lease_store import Claims
from cronstable.plugin.descriptors import Capability
from cronstable.retry.retries import Retries
from cronstable.retry.rules.policy import Resumed, read_retry_policy
from cronstable.runs.launcher import Launcher
from cronstable.runs.observer import RunObserver
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.request import RunRequest
from cronstable.scheduler.scheduler import Scheduler
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import FakeHost
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore, Point

LOG = logging.getLogger("test")
START = 1_800_000_000
TTL = 5.0
LOST = (Verdict.SKIP, Reason.OUTSIDE_WINDOW)
CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.OCCURRENCE_CLAIMS})


def job(
    name: str = "tick",
    text: str = "* * * * * * *",
    *,
    policy: ClusterPolicy = ClusterPolicy.LEADER,
    overlap: ConcurrencyPolicy = ConcurrencyPolicy.ALLOW,
    **raw: Json,
) -> Job:
    options = JobOptions(cluster_policy=policy, concurrency_policy=overlap, raw=MappingProxyType(raw))
    return Job(name, "true", Schedule.parse(text, job_name=name, zone=UTC), options)


class Status:
    def __init__(self) -> None:
        self.spawned = anyio.Event()

    def started(self, value: None = None) -> None:
        self.spawned.set()


class Cluster:
    """A fake cluster manager."""

    elects = True

    def __init__(self, backend: LeaseBackend, catch_up: Mapping[str, Json]) -> None:
        self.backend = backend
        self.catch_up = catch_up

    def view(self) -> ClusterView:
        return self.backend.view()

    @property
    def claims(self) -> Claims | None:
        return self.backend.claims


@dataclass
class Start:
    node: str
    job: str
    at: int
    when: float
    attempt: int
    trigger: Trigger
    fence: str | None
    run_id: str


class Resolver:
    """Finds no trace of any abandoned run."""

    async def find_orphans(self):
        return frozenset()

    async def resolve_claim(self, run):
        return Fate.MAY_HAVE_STARTED if run.started_at is None else Fate.INTERRUPTED


class Node:
    """One daemon without its services."""

    def __init__(self, fleet: Fleet, name: str, catch_up: Mapping[str, Json]) -> None:
        self.fleet, self.name = fleet, name
        self.clock = fleet.clock
        self.host = FakeHost(self.clock, name)
        self.down = False
        self.lose: set[str] = set()
        self.refuses: Callable[[str], bool] = lambda operation: False
        self.writes: Counter[str] = Counter()
        self.backend = self.make_backend()
        members: Any = Cluster(self.backend, catch_up)
        self.members: Cluster = members
        bus = EventBus(LOG)
        self.tasks = anyio.create_task_group()
        self.launcher = Launcher(
            tasks=self.tasks,
            execute=self.execute,
            clock=self.clock,
            ids=self.host.ids,
            bus=bus,
            hub=RecentOutput(),
            log=LOG,
            node=lambda: name,
            decisions=DecisionRing(),
            observers=lambda: self.observers,
        )
        self.scheduler = Scheduler(
            clock=self.clock, cluster=members, launcher=self.launcher, log=LOG, claimer=lambda: self.claims
        )
        self.claims = self.make_claims()
        self.retries = Retries(
            clock=self.clock,
            scheduler=self.scheduler,
            cluster=members,
            launcher=self.launcher,
            log=LOG,
            claimer=self.claims,
        )
        self.observers = [self.claims, self.retries]
        self.scope = anyio.CancelScope()
        self.over = anyio.Event()

    def make_claims(self) -> ClaimsDriver:
        return ClaimsDriver(
            clock=self.clock,
            ids=self.host.ids,
            gate=self.scheduler,
            cluster=cast("Any", self.members),
            launcher=self.launcher,
            log=LOG,
            resolver=lambda: Resolver(),
            on_retry_refused=lambda job: self.retries.on_claim_refused(job),
            on_retry_spent=lambda job: self.retries.on_already_claimed(job),
        )

    def make_backend(self) -> LeaseBackend:
        return LeaseBackend(
            MemoryLeaseStore(self.fleet.lease, clock=self.clock, at=self.inject_fault),
            self.host.context("memory"),
            self.host,
            timing=LeaseTiming.for_ttl(TTL),
            capabilities=CAPABILITIES,
        )

    async def rebuild(self) -> None:
        """Simulate a reload that changes the cluster section."""
        await self.claims.stop()
        self.electing.cancel()
        await until(lambda: not self.leads, within=5)
        self.backend = self.members.backend = self.make_backend()
        self.fleet.tasks.start_soon(self.elect, Status())
        await until(lambda: self.leads, within=5)
        self.claims.load()

    async def elect(self, status: Status) -> None:
        with anyio.CancelScope() as self.electing:
            await self.backend.run(self.host, task_status=status)

    async def inject_fault(self, point: Point, operation: str) -> None:
        await anyio.sleep(0.002)
        if point is Point.BEFORE_COMMIT:
            self.writes[operation] += 1
        if self.down or self.refuses(operation):
            raise StoreUnavailable("the store is away")
        if point is Point.BEFORE_ANSWER and operation in self.lose:
            self.lose.discard(operation)
            raise StoreUnavailable("the answer was lost", ambiguous=True)

    async def execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        await anyio.sleep(self.fleet.prepare)
        permit()
        await anyio.sleep(self.fleet.spawning_of.get(request.key.job, self.fleet.spawning))
        key, now = request.key, self.clock.now().wall
        at = key.scheduled_at or 0
        fence = request.variables.get("CRONSTABLE_FENCE")
        self.fleet.starts.append(Start(self.name, key.job, at, now, key.attempt, key.trigger, fence, key.run_id))
        on_started(LiveRun(key, 1, now))
        outcome = Outcome.CANCELLED
        with request.cancellation.scope():
            await anyio.sleep(self.fleet.lasts)
            outcome = Outcome.FAILURE if key.job in self.fleet.failing else Outcome.SUCCESS
        return RunRecord(key, outcome, 0, now, self.clock.now().wall, 0.0)

    def load(self, *jobs: Job) -> None:
        self.scheduler.load(jobs)
        self.claims.load()

    async def run(self) -> None:
        with self.scope:
            async with self.tasks:
                async with anyio.create_task_group() as election:
                    status = Status()
                    election.start_soon(self.elect, status)
                    await status.spawned.wait()
                    async with anyio.create_task_group() as tasks:
                        self.working = tasks.cancel_scope
                        tasks.start_soon(self.scheduler.run)
                        tasks.start_soon(self.claims.run)
                        tasks.start_soon(self.retries.run)
                    await self.claims.stop()
                    election.cancel_scope.cancel()
                async with anyio.create_task_group() as handover:
                    handover.start_soon(self.claims.drain)
                    await self.launcher.wait_idle()
                    handover.cancel_scope.cancel()
                await self.claims.leave()
        self.over.set()

    def kill(self) -> None:
        """Simulate SIGKILL: end all runs and release nothing."""
        self.down = True
        self.scope.cancel()

    async def stop(self) -> None:
        """Simulate SIGTERM."""
        self.launcher.stopping = True
        self.retries.stop()
        self.scheduler.wake()
        self.working.cancel()
        await self.over.wait()

    @property
    def leads(self) -> bool:
        return self.backend.view().is_leader

    def decision(self, name: str, at: int) -> tuple[Verdict, Reason] | None:
        record = self.launcher.decisions.get(name, at)
        return None if record is None else (record.decision.verdict, record.decision.reason)


@dataclass
class Fleet:
    """Nodes that share one lease."""

    clock: VirtualClock
    tasks: Any
    lease: MemoryLease = field(default_factory=MemoryLease)
    starts: list[Start] = field(default_factory=list)
    nodes: list[Node] = field(default_factory=list)
    prepare: float = 0.001
    lasts: float = 0.0
    spawning: float = 0.0
    spawning_of: Mapping[str, float] = field(default_factory=dict)
    failing: frozenset[str] = frozenset()
    catch_up: Mapping[str, Json] = field(default_factory=dict)
    jobs: tuple[Job, ...] = (job(),)

    async def node(self, name: str = "a", *jobs: Job) -> Node:
        node = Node(self, name, self.catch_up)
        node.load(*(jobs or self.jobs))
        self.nodes.append(node)
        self.tasks.start_soon(node.run)
        await anyio.sleep(0.1)
        return node

    async def until_wall(self, at: float) -> None:
        await anyio.sleep(START + at - self.clock.now().wall)

    def times(self, name: str = "tick") -> list[int]:
        return [start.at - START for start in self.starts if start.job == name]

    def records(self) -> list[Any]:
        return [claim_records.decode(self.lease.records[number]) for number in sorted(self.lease.records)]


@asynccontextmanager
async def fleet(**options: Any) -> AsyncIterator[Fleet]:
    async with anyio.create_task_group() as tasks:
        created = Fleet(VirtualClock.of_loop(wall=START - 20.5), tasks, **options)
        yield created
        for node in created.nodes:
            node.kill()
        tasks.cancel_scope.cancel()


def test_an_occurrence_is_claimed_before_it_starts_and_knows_its_fence() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("minutely", "0 * * * * * *"),)) as f:
            await f.node()
            await f.until_wall(5)
            (start,) = f.starts
            assert (start.at - START, start.attempt, start.trigger) == (0, 0, Trigger.SCHEDULE)
            assert start.when - start.at < 0.05
            opened, claimed, *_ = f.records()
            assert opened.head.is_opening
            assert start.fence == str(opened.head.fence)
            assert claimed.derive_run_id(0) == start.run_id
            assert f.nodes[0].decision("minutely", START) == (Verdict.RUN, Reason.LEADER)

    run_virtual(scenario)


def test_nothing_is_missed_or_doubled_when_leaders_are_killed() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            for number in range(3):
                await f.node(f"n{number}")
            await f.until_wall(0.3)
            for round_ in range(4):
                leader = next(node for node in f.nodes if node.leads)
                leader.kill()
                f.nodes.remove(leader)
                await f.node(f"again-{round_}")
                await anyio.sleep(12)
            await anyio.sleep(1)
            last = int(f.clock.now().wall) - 1 - START
            assert set(range(-14, last + 1)) <= set(f.times())
            assert len(f.times()) == len(set(f.times()))
            late = [start for start in f.starts if start.trigger is Trigger.CATCHUP]
            assert late
            assert all(start.when - start.at < 12 for start in f.starts)
            fences = [int(start.fence or 0) for start in sorted(f.starts, key=lambda start: start.when)]
            assert fences == sorted(fences)

    run_virtual(scenario)


def test_a_stopping_leader_returns_its_claims_and_loses_nothing() -> None:
    async def scenario() -> None:
        async with fleet(prepare=0.3) as f:
            first = await f.node("a")
            second = await f.node("b")
            await f.until_wall(3.15)
            assert first.leads
            await first.stop()
            await until(lambda: second.leads, within=5)
            await anyio.sleep(5)
            assert set(range(-13, 6)) <= set(f.times())
            assert len(f.times()) == len(set(f.times()))
            given_back = [start for start in f.starts if start.at == START + 3]
            assert [(start.node, start.attempt) for start in given_back] == [("b", 0)]
            reasons = {skip.reason for record in f.records() for skip in record.skips}
            assert "claimed-not-started" not in reasons

    run_virtual(scenario)


@pytest.mark.parametrize(("unfinished", "minutes"), [("skip", 8), ("rerun", 1)])
def test_a_thousand_simultaneous_jobs_cost_twenty_writes(unfinished: str, minutes: int) -> None:
    async def scenario() -> None:
        jobs = tuple(job(f"job-{number}", "0 * * * * * *", onUnfinishedClaim=unfinished) for number in range(1000))
        async with fleet(jobs=jobs, spawning=0.01) as f:
            node = await f.node()
            for minute in range(minutes):
                await f.until_wall(60 * minute - 5)
                before, node.writes = len(f.starts), Counter()
                await f.until_wall(60 * minute + 50)
                assert len(f.starts) - before == 1000
                assert max(start.when for start in f.starts) < START + 60 * minute + 2
                # All other calls are reads.
                assert node.writes.keys() <= {"append", "trim", "renew", "entries", "reboot_marks"}
                assert node.writes["append"] + node.writes["trim"] <= 20
            assert minutes == 1 or f.lease.low > 1, "no trim was counted"

    run_virtual(scenario)


def test_at_most_sixteen_claims_are_spawning_at_a_time() -> None:
    async def scenario() -> None:
        jobs = tuple(job(f"job{n}", "0 * * * * * *") for n in range(60))
        async with fleet(jobs=jobs, prepare=0.3) as f:
            await f.node()
            await f.until_wall(10)
            together = Counter(round(start.when, 1) for start in f.starts)
            assert len(f.starts) == 60
            assert max(together.values()) == 16

    run_virtual(scenario)


def test_an_outage_of_the_store_delays_and_loses_nothing() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            node = await f.node()
            await f.until_wall(0.5)
            node.down = True
            await anyio.sleep(10)
            during = [start for start in f.starts if start.when > START + TTL + 0.6]
            assert during == []
            node.down = False
            await anyio.sleep(6)
            assert set(range(-13, 15)) <= set(f.times())
            assert len(f.times()) == len(set(f.times()))

    run_virtual(scenario)


def test_a_silent_store_is_polled_about_twice_a_second() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            node = await f.node("a")
            await f.until_wall(5)
            node.down = True
            for second in range(5, 40):
                before, led = node.writes.total(), node.leads
                await f.until_wall(second + 1)
                # A leader still tries to get its claims through; its term ends within four seconds.
                assert node.writes.total() - before <= (3 if led else 2), f"in second {second}"

    run_virtual(scenario)


def test_a_long_outage_reports_only_occurrences_older_than_the_window() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("tick", "*/10 * * * * * *"),)) as f:
            node = await f.node("a")
            await f.until_wall(5)
            node.down = True
            await f.until_wall(95)
            node.down = False
            await f.until_wall(115)
            assert sorted(f.times()) == [-10, 0, 40, 50, 60, 70, 80, 90, 100, 110]
            lost = [at for at in range(-10, 111, 10) if node.decision("tick", START + at) == LOST]
            assert lost == [10, 20, 30]

    run_virtual(scenario)


def test_a_lost_answer_repeats_the_append_but_not_the_run() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            node = await f.node()
            await f.until_wall(1.5)
            node.lose.add("append")
            await f.until_wall(5.5)
            assert sorted(f.times())[-5:] == [1, 2, 3, 4, 5]
            assert len(f.times()) == len(set(f.times()))

    run_virtual(scenario)


def test_a_skip_is_in_the_log_so_that_no_successor_starts_it() -> None:
    async def scenario() -> None:
        jobs = (job("long", "*/5 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=7.0) as f:
            first = await f.node("a")
            await f.until_wall(1)
            assert f.times("long")[-1] == -5
            assert first.decision("long", START) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
            await f.node("b")
            first.kill()
            await anyio.sleep(12)
            assert 0 not in f.times("long")
            assert f.times("long")[-1] > 0

    run_virtual(scenario)


def test_prefer_leader_starts_unclaimed_while_the_store_does_not_answer() -> None:
    async def scenario() -> None:
        jobs = (job(policy=ClusterPolicy.PREFER_LEADER),)
        async with fleet(jobs=jobs) as f:
            node = await f.node()
            await f.until_wall(1.5)
            assert f.starts[-1].fence is not None
            node.down = True
            await anyio.sleep(12)
            unclaimed = [start for start in f.starts if start.fence is None]
            assert unclaimed
            node.down = False
            await anyio.sleep(5)
            assert set(range(-13, 18)) <= set(f.times())
            assert len(f.times()) == len(set(f.times()))

    run_virtual(scenario)


def test_every_node_jobs_are_never_claimed() -> None:
    async def scenario() -> None:
        jobs = (job(policy=ClusterPolicy.EVERY_NODE),)
        async with fleet(jobs=jobs) as f:
            await f.node("a")
            await f.node("b")
            await f.until_wall(2.5)
            assert Counter(f.times())[2] == 2
            assert all(not record.starts for record in f.records())
            assert {start.fence for start in f.starts} == {None}

    run_virtual(scenario)


def test_a_claim_of_a_dead_node_is_skipped_by_default_and_tried_again_on_request() -> None:
    async def scenario() -> None:
        jobs = (job("once", "0 * * * * * *"), job("again", "0 * * * * * *", onUnfinishedClaim="rerun"))
        async with fleet(jobs=jobs, prepare=0.5) as f:
            first = await f.node("a")
            second = await f.node("b")
            await f.until_wall(0.3)
            assert first.leads
            first.kill()
            await anyio.sleep(12)
            assert [(start.job, start.attempt, start.node) for start in f.starts] == [("again", 1, "b")]
            assert second.decision("once", START) == (Verdict.SKIP, Reason.CLAIMED_NOT_STARTED)

    run_virtual(scenario)


def test_a_paused_job_is_skipped_for_good() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            node = await f.node()
            await f.until_wall(0.5)
            node.scheduler.pauses = {"tick": Pause("tick", START + 3.2)}
            await f.until_wall(6)
            assert set(f.times()) & {1, 2, 3} == set()
            assert node.decision("tick", START + 2) == (Verdict.SKIP, Reason.PAUSED)

    run_virtual(scenario)


def test_a_new_job_does_not_back_fill_and_a_removed_one_stops() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            node = await f.node()
            await f.until_wall(10.5)
            node.load(job("new"))
            await f.until_wall(14.5)
            assert max(f.times("tick")) == 10
            assert f.times("new") == [11, 12, 13, 14]

    run_virtual(scenario)


@pytest.mark.parametrize(("mode", "counts"), [("none", {0}), ("last", {1}), ("all", {2, 3})])
def test_the_catch_up_mode_decides_on_late_occurrences(mode: str, counts: set[int]) -> None:
    async def scenario() -> None:
        jobs = (job("two", "*/2 * * * * * *"),)
        async with fleet(jobs=jobs, catch_up={"mode": mode}) as f:
            first = await f.node("a")
            await f.node("b")
            await f.until_wall(0.5)
            first.kill()
            await f.until_wall(15)
            assert sum(start.trigger is Trigger.CATCHUP for start in f.starts) in counts

    run_virtual(scenario)


def test_a_node_whose_clock_is_far_behind_releases_the_lease() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            first = await f.node("a")
            await f.until_wall(200)
            await first.stop()
            f.clock.step_wall(-600)
            second = await f.node("b")
            await anyio.sleep(4)
            assert not second.leads
            assert all(start.node == "a" for start in f.starts)

    run_virtual(scenario)


def test_old_records_are_trimmed() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            await f.node()
            await f.until_wall(900)
            assert f.lease.low > 100
            assert len(f.lease.records) < 350
            assert len(f.times()) == len(set(f.times())) > 900

    run_virtual(scenario)


def test_a_run_that_waits_for_another_one_does_not_hold_up_the_rest() -> None:
    async def scenario() -> None:
        jobs = (job("queued", "0 * * * * * *", overlap=ConcurrencyPolicy.QUEUE), job())
        async with fleet(jobs=jobs, lasts=90.0) as f:
            await f.node()
            await f.until_wall(70)
            assert f.times("queued") == [0]
            assert 65 in f.times()
            await f.until_wall(100)
            assert f.times("queued") == [0, 60]

    run_virtual(scenario)


def test_follower_decisions_are_provisional() -> None:
    async def scenario() -> None:
        async with fleet() as f:
            await f.node("a")
            follower = await f.node("b")
            await f.until_wall(2.5)
            record = follower.launcher.decisions.get("tick", START + 2)
            assert record is not None
            assert record.provisional
            assert record.decision.reason is Reason.NOT_LEADER

    run_virtual(scenario)


RETRY: Json = {"retry": {"maximumRetries": 2, "initialDelay": 3, "maximumDelay": 3, "backoffMultiplier": 1}}


def test_a_retry_is_claimed_before_it_starts() -> None:
    async def scenario() -> None:
        jobs = (job("bad", "0 * * * * * *", onFailure=RETRY),)
        async with fleet(jobs=jobs, failing=frozenset({"bad"})) as f:
            await f.node()
            await f.until_wall(20)
            assert [(start.at - START, start.attempt, start.trigger) for start in f.starts] == [
                (0, 0, Trigger.SCHEDULE),
                (0, 1, Trigger.RETRY),
                (0, 2, Trigger.RETRY),
            ]
            claims = [(start.job, start.attempt) for record in f.records() for start in record.starts]
            assert claims == [("bad", 0), ("bad", 1), ("bad", 2)]
            assert len({start.run_id for start in f.starts}) == 3
            assert len({start.fence for start in f.starts}) == 1

    run_virtual(scenario)


def test_a_retry_starts_once_the_store_answers() -> None:
    async def scenario() -> None:
        jobs = (job("bad", "0 * * * * * *", onFailure=RETRY),)
        async with fleet(jobs=jobs, failing=frozenset({"bad"})) as f:
            node = await f.node()
            await f.until_wall(2)
            node.down = True
            await f.until_wall(12)
            assert [start.attempt for start in f.starts] == [0]
            node.down = False
            await f.until_wall(40)
            assert [start.attempt for start in f.starts] == [0, 1, 2]

    run_virtual(scenario)


def test_a_retry_is_not_handed_over_when_the_leader_changes() -> None:
    async def scenario() -> None:
        jobs = (job("bad", "0 * * * * * *", onFailure=RETRY, onUnfinishedClaim="rerun"),)
        async with fleet(jobs=jobs, failing=frozenset({"bad"})) as f:
            first = await f.node("a")
            await f.node("b")
            await f.until_wall(4)
            assert [start.attempt for start in f.starts] == [0, 1]
            first.kill()
            await f.until_wall(40)
            attempts = [(start.node, start.attempt) for start in f.starts]
            assert len(attempts) == len({attempt for _, attempt in attempts})

    run_virtual(scenario)


def test_a_resumed_retry_sequence_skips_claimed_attempts() -> None:
    """The retry record names attempt 1, which the dead node had already claimed."""

    async def scenario() -> None:
        jobs = (job("bad", "0 * * * * * *", onFailure=RETRY),)
        async with fleet(jobs=jobs, failing=frozenset({"bad"})) as f:
            first = await f.node("a")
            second = await f.node("b")
            await f.until_wall(4)
            assert [start.attempt for start in f.starts] == [0, 1]
            first.kill()
            await until(lambda: second.leads, within=30)
            policy = read_retry_policy({"onFailure": RETRY})
            key = RunKey(f.starts[0].run_id, "bad", START)
            second.retries.resume(jobs[0], Resumed(key, policy, 1, 0.0))
            await f.until_wall(50)
            assert [(start.node, start.attempt) for start in f.starts] == [("a", 0), ("a", 1), ("b", 2)]

    run_virtual(scenario)


def test_a_cancelled_retry_that_was_claimed_is_not_started() -> None:
    async def scenario() -> None:
        jobs = (job("bad", "0 * * * * * *", onFailure=RETRY),)
        async with fleet(jobs=jobs, failing=frozenset({"bad"}), prepare=0.5) as f:
            node = await f.node()
            await f.until_wall(1)
            assert [start.attempt for start in f.starts] == [0]
            node.retries.cancel("bad")
            await f.until_wall(20)
            assert [start.attempt for start in f.starts] == [0]

    run_virtual(scenario)


def test_a_deferred_success_stops_a_claimed_retry() -> None:
    async def scenario() -> None:
        bad = job("bad", "0 * * * * * *", onFailure=RETRY)
        async with fleet(jobs=(bad,), failing=frozenset({"bad"})) as f:
            node = await f.node()
            await f.until_wall(2.8)
            f.failing, f.lasts = frozenset(), 0.5
            by_hand = Decision(Verdict.RUN, Reason.MANUAL)
            node.launcher.start(bad, by_hand, scheduled_at=None, trigger=Trigger.MANUAL, recheck=lambda: by_hand)
            node.down = True
            await f.until_wall(3.2)
            node.launcher.ends.hold()
            await f.until_wall(3.5)
            node.down = False
            await f.until_wall(6)
            node.launcher.ends.release()
            await f.until_wall(20)
            assert [(start.attempt, start.trigger) for start in f.starts] == [
                (0, Trigger.SCHEDULE),
                (0, Trigger.MANUAL),
            ]
            skips = [(skip.job, skip.reason) for record in f.records() for skip in record.skips]
            assert skips == [("bad", Reason.RETRY_SETTLED)]

    run_virtual(scenario)


async def hand_over(f: Fleet) -> Node:
    """Stop node a while its run of T=0 continues, and let node b lead."""
    first = await f.node("a")
    second = await f.node("b")
    await f.until_wall(5)
    assert [(start.node, start.at - START) for start in f.starts][-1] == ("a", 0)
    f.tasks.start_soon(first.stop)
    await until(lambda: second.leads, within=5)
    return second


def test_forbid_counts_a_run_on_a_draining_node() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=30.0) as f:
            second = await hand_over(f)
            await f.until_wall(25)
            assert second.decision("long", START + 20) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
            await f.until_wall(45)
            assert [(start.node, start.at - START) for start in f.starts][-1] == ("b", 40)
            (note,) = map(unfinished_runs.decode, f.lease.entries.values())
            assert (note.runs, note.active, list(note.results)) == ({}, (), [f.starts[0].run_id])

    run_virtual(scenario)


def test_replace_ends_a_run_on_a_draining_node() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.REPLACE),)
        async with fleet(jobs=jobs, lasts=300.0) as f:
            await hand_over(f)
            await f.until_wall(30)
            (late,) = [start for start in f.starts if start.at == START + 20]
            assert late.node == "b"
            assert late.when - late.at < 6
            assert f.nodes[0].over.is_set()

    run_virtual(scenario)


def test_an_unchanged_handover_note_blocks_for_one_ttl() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=300.0) as f:
            second = await hand_over(f)
            f.nodes[0].kill()
            await f.until_wall(30)
            assert [start.node for start in f.starts][-1] == "b"
            assert second.leads

    run_virtual(scenario)


def test_the_note_of_a_killed_node_is_not_polled_forever() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=300.0) as f:
            second = await hand_over(f)
            f.nodes[0].kill()
            await f.until_wall(30)
            assert f.lease.entries
            read = second.writes["entries"]
            await f.until_wall(90)
            assert second.leads
            assert 0 < second.writes["entries"] - read <= 60 / NOTE_POLL_INTERVAL + 1

    run_virtual(scenario)


def test_runs_of_a_killed_node_block_nothing() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=300.0) as f:
            first = await f.node("a")
            await f.node("b")
            await f.until_wall(5)
            first.kill()
            await f.until_wall(25)
            assert [start.node for start in f.starts][-1] == "b"

    run_virtual(scenario)


async def cut_off(f: Fleet) -> Node:
    """Disconnect node a until b leads, then reconnect it. Its run of T=0 continues."""
    first = await f.node("a")
    second = await f.node("b")
    await f.until_wall(1)
    assert [(start.node, start.at - START) for start in f.starts][-1] == ("a", 0)
    first.down = True
    await until(lambda: second.leads, within=15)
    first.down = False
    return second


def test_a_run_on_a_reconnected_node_counts_for_concurrency() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=30.0) as f:
            second = await cut_off(f)
            await f.until_wall(25)
            assert second.decision("long", START + 20) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
            await f.until_wall(45)
            assert [(start.node, start.at - START) for start in f.starts][-1] == ("b", 40)
            await until(lambda: not f.lease.entries, within=35)

    run_virtual(scenario)


def test_replace_ends_only_the_matching_run_on_a_reconnected_node() -> None:
    async def scenario() -> None:
        jobs = (
            job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.REPLACE),
            job("other", "0 * * * * * *"),
        )
        async with fleet(jobs=jobs, lasts=300.0) as f:
            await cut_off(f)
            await f.until_wall(30)
            assert [start.node for start in f.starts if start.at == START + 20] == ["b"]
            assert [run.name for run in f.nodes[0].launcher.get_active_jobs().values()] == ["other"]

    run_virtual(scenario)


def test_a_reelected_node_counts_its_own_runs_without_a_note() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,20,40 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=30.0) as f:
            node = await f.node("a")
            await f.until_wall(1)
            node.down = True
            await until(lambda: not node.leads, within=15)
            node.down = False
            await until(lambda: node.leads, within=15)
            await f.until_wall(25)
            assert node.decision("long", START + 20) == (Verdict.SKIP, Reason.CONCURRENCY_FORBID)
            assert f.lease.entries == {}

    run_virtual(scenario)


def test_a_node_ignores_its_own_note_after_an_election_rebuild() -> None:
    async def scenario() -> None:
        jobs = (job("long", "0,5 * * * * * *", overlap=ConcurrencyPolicy.FORBID),)
        async with fleet(jobs=jobs, lasts=4.0) as f:
            node = await f.node()
            await f.until_wall(3)
            await node.rebuild()
            assert f.lease.entries
            await f.until_wall(8)
            assert [start.at - START for start in f.starts] == [0, 5]

    run_virtual(scenario)


def test_a_reload_in_an_outage_does_not_mark_started_runs_as_lost() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("again", "0 * * * * * *", onUnfinishedClaim="rerun"),)) as f:
            node = await f.node()
            await f.until_wall(1.5)
            node.down = True
            await node.claims.stop()
            node.down = False
            await node.rebuild()
            await f.until_wall(50)
            assert [start.attempt for start in f.starts] == [0]

    run_virtual(scenario)


@pytest.mark.parametrize(("lasts", "expected"), [(0.01, [(1, 1)]), (0.4, [(1, 0), (0, 1)])])
def test_start_and_end_are_logged_promptly_and_together_if_the_run_is_short(lasts, expected) -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("once", "0 * * * * * *"),), lasts=lasts) as f:
            await f.node()
            await f.until_wall(lasts + 0.05)
            assert [(len(record.spawned), len(record.changes.ended)) for record in f.records()[2:]] == expected

    run_virtual(scenario)


@pytest.mark.parametrize(("slow", "expected"), [(0.1, [2]), (2.5, [1, 1])])
def test_rerun_starts_are_logged_together_unless_a_spawn_is_slow(slow: float, expected: list[int]) -> None:
    async def scenario() -> None:
        jobs = tuple(job(name, "0 * * * * * *", onUnfinishedClaim="rerun") for name in ("quick", "slow"))
        async with fleet(jobs=jobs, spawning_of={"slow": slow}) as f:
            await f.node()
            await f.until_wall(0.5)
            assert [len(record.spawned) for record in f.records() if record.spawned] == expected[:1]
            await f.until_wall(5)
            assert [len(record.spawned) for record in f.records() if record.spawned] == expected

    run_virtual(scenario)


def test_a_node_killed_during_a_spawn_has_started_nothing() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("again", "0 * * * * * *", onUnfinishedClaim="rerun"),), spawning=0.5) as f:
            first = await f.node("a")
            await f.node("b")
            await f.until_wall(0.3)
            first.kill()
            await f.until_wall(50)
            assert [(start.node, start.attempt) for start in f.starts] == [("b", 1)]

    run_virtual(scenario)


def test_a_finished_run_of_a_killed_node_is_not_repeated() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("again", "0 * * * * * *", onUnfinishedClaim="rerun"),)) as f:
            first = await f.node("a")
            await f.node("b")
            await f.until_wall(0.5)
            first.kill()
            await f.until_wall(50)
            assert [(start.node, start.attempt) for start in f.starts] == [("a", 0)]

    run_virtual(scenario)


def test_a_start_known_only_from_a_handover_note_is_not_repeated() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("again", "0 * * * * * *", onUnfinishedClaim="rerun"),), lasts=0.2) as f:
            first = await f.node("a")
            await f.node("b")
            first.refuses = lambda operation: operation == "append" and bool(f.starts)
            await until(lambda: bool(f.starts), within=50)
            await first.backend.stand_down(60)
            await f.until_wall(50)
            assert [record.spawned for record in f.records() if record.spawned] == [(f.starts[0].run_id,)]
            assert [start.attempt for start in f.starts] == [0]

    run_virtual(scenario)


def test_the_driver_recovers_from_an_exception_after_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with fleet() as f:
            await f.node()
            await f.until_wall(1.5)
            with monkeypatch.context() as patch:
                patch.setattr(PendingClaims, "plan_append", lambda *_: 1 / 0)
                await anyio.sleep(3)
            await f.until_wall(9.5)
            assert sorted(f.times())[-9:] == list(range(1, 10))
            assert len(f.times()) == len(set(f.times()))

    run_virtual(scenario)


def test_an_exception_does_not_mark_started_runs_as_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("again", "0 * * * * * *", onUnfinishedClaim="rerun"),)) as f:
            await f.node()
            await f.until_wall(1.5)
            assert [start.attempt for start in f.starts] == [0]
            with monkeypatch.context() as patch:
                patch.setattr(PendingClaims, "plan_append", lambda *_: 1 / 0)
                await anyio.sleep(3)
            await f.until_wall(50)
            assert [start.attempt for start in f.starts] == [0]
            assert [run for record in f.records() for run in record.spawned] == [f.starts[0].run_id]

    run_virtual(scenario)


def test_an_overdue_occurrence_is_claimed_as_attempt_one_and_runs_once_as_attempt_zero() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("minutely", "0 * * * * * *"),)) as f:
            node = await f.node()
            await f.until_wall(5)
            ended: list[Decision | None] = []
            old = START - 36_000
            minutely = node.scheduler.jobs["minutely"]
            assert node.claims.window == 60
            assert node.claims.catch_up(minutely, old, ended.append)
            await anyio.sleep(2)
            late = [start for start in f.starts if start.at == old]
            assert [(start.attempt, start.trigger) for start in late] == [(0, Trigger.CATCHUP)]
            assert late[0].fence is not None
            assert ended == [None]
            claims = [start for record in f.records() for start in record.starts if start.at == old]
            assert [claim.attempt for claim in claims] == [1]
            # A repeated request, on this node or the next leader, finds the occurrence decided.
            assert node.claims.catch_up(minutely, old, ended.append)
            await anyio.sleep(2)
            assert [refusal and refusal.reason for refusal in ended] == [None, Reason.CLAIM_TAKEN]
            assert len([start for start in f.starts if start.at == old]) == 1

    run_virtual(scenario)


def test_a_missed_run_is_deferred_when_the_term_ends_or_the_node_follows() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("minutely", "0 * * * * * *"),)) as f:
            node = await f.node("a")
            other = await f.node("b")
            await f.until_wall(5)
            ended: list[Decision | None] = []
            minutely = node.scheduler.jobs["minutely"]
            assert not other.claims.catch_up(minutely, START - 36_000, ended.append)
            node.down = True
            assert node.claims.catch_up(minutely, START - 36_000, ended.append)
            await until(lambda: other.leads, within=60)
            node.down = False
            await until(lambda: ended, within=60)
            assert [refusal and refusal.reason for refusal in ended] == [Reason.FENCED]
            assert [start for start in f.starts if start.at == START - 36_000] == []
            assert other.claims.catch_up(minutely, START - 36_000, ended.append)
            await anyio.sleep(2)
            assert [start.node for start in f.starts if start.at == START - 36_000] == ["b"]

    run_virtual(scenario)


def test_a_forbidden_missed_run_waits_and_one_of_a_disabled_job_is_refused() -> None:
    async def scenario() -> None:
        forbid = job("minutely", "0 * * * * * *", overlap=ConcurrencyPolicy.FORBID)
        async with fleet(jobs=(forbid,), lasts=20.0) as f:
            node = await f.node()
            await f.until_wall(5)
            ended: list[Decision | None] = []
            assert node.claims.catch_up(forbid, START - 36_000, ended.append)
            await anyio.sleep(10)
            assert ended == []
            await anyio.sleep(30)
            assert ended == [None]
            assert len([start for start in f.starts if start.at == START - 36_000]) == 1

    run_virtual(scenario)


def test_an_occurrence_in_a_pause_that_is_over_is_not_caught_up() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("minutely", "0 * * * * * *"),)) as f:
            node = await f.node()
            node.scheduler.paused_since = lambda name, at: START - 10 if at == START else None
            await f.until_wall(65)
            assert [start.at - START for start in f.starts] == [60]
            assert node.decision("minutely", START) == (Verdict.SKIP, Reason.PAUSED)

    run_virtual(scenario)


def test_a_claimed_run_that_waits_for_a_success_is_skipped_in_the_log() -> None:
    async def scenario() -> None:
        async with fleet(jobs=(job("minutely", "0 * * * * * *"),)) as f:
            node = await f.node()
            refusal = Decision(Verdict.SKIP, Reason.LAST_NOT_SUCCEEDED)
            node.scheduler.after_success = lambda job: refusal
            await f.until_wall(5)
            assert f.starts == []
            assert node.decision("minutely", START) == (Verdict.SKIP, Reason.LAST_NOT_SUCCEEDED)
            await anyio.sleep(3)
            assert [skip.reason for record in f.records() for skip in record.skips] == ["last-not-succeeded"]
            assert f.starts == []

    run_virtual(scenario)


def test_late_starts_of_the_sweep_are_bound_by_the_starting_deadline() -> None:
    async def scenario() -> None:
        late = job("minutely", "0 * * * * * *", startingDeadlineSeconds=20)
        async with fleet(jobs=(late,)) as f:
            first = await f.node("a")
            await f.until_wall(-5)
            first.kill()
            f.nodes.remove(first)
            await f.until_wall(30)
            second = await f.node("b")
            await f.until_wall(65)
            assert [start.at - START for start in f.starts] == [60]
            assert second.decision("minutely", START) == (Verdict.SKIP, Reason.STARTING_DEADLINE)

    run_virtual(scenario)


@pytest.mark.parametrize(("room", "whole"), [(150, True), (30, False)])
def test_a_full_log_advances_its_floor_to_make_room(room: int, whole: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two windows at one claim per second need 120 records.

    A larger log loses nothing. A much smaller log still makes progress, and delayed occurrences are claimed together.
    """
    commit = MemoryLeaseStore.commit_append

    def bounded(self: MemoryLeaseStore, grant: Grant, number: int, record: bytes) -> Appended:
        claims = claim_records.decode(record).starts
        if claims and len(self.lease.records) >= room:
            return Full(None if self.clock is None else self.clock.now().wall)
        return commit(self, grant, number, record)

    monkeypatch.setattr(MemoryLeaseStore, "commit_append", bounded)

    async def scenario() -> None:
        async with fleet() as f:
            await f.node()
            await f.until_wall(300)
            times = f.times()
            assert len(times) == len(set(times))
            assert (set(times) >= set(range(299))) is whole
            assert max(times) > 200

    run_virtual(scenario)


def test_a_full_log_is_retried_every_two_seconds_and_each_occurrence_is_reported_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    commit, asked, reported = MemoryLeaseStore.commit_append, [], Counter[int]()
    has_room = True

    def bounded(self: MemoryLeaseStore, grant: Grant, number: int, record: bytes) -> Appended:
        assert self.clock is not None
        wall = self.clock.now().wall
        if has_room:
            return commit(self, grant, number, record)
        asked.append(wall)
        return Full(wall)

    monkeypatch.setattr(MemoryLeaseStore, "commit_append", bounded)

    async def scenario() -> None:
        nonlocal has_room
        # The job is so infrequent that only the claim needs a record.
        async with fleet(jobs=(job("third", "*/20 * * * * * *"),)) as f:
            node = await f.node()

            def decided(record: DecisionRecord) -> None:
                if record.decision.reason is Reason.LOG_FULL:
                    reported[record.scheduled_at or 0] += 1

            node.observers.append(Mock(RunObserver, on_decided=decided))
            await f.until_wall(10)
            has_room = False
            await f.until_wall(50)
            has_room = True
            await f.until_wall(60)
            assert 10 <= len(asked) <= 30 / 1.6 + 2
            assert reported == {START + 20: 1, START + 40: 1}
            assert [start.at - START for start in f.starts][-2:] == [20, 40]

    run_virtual(scenario)


def test_prefer_leader_does_not_repeat_a_claimed_occurrence() -> None:
    """The sweep may claim and start an occurrence before the scheduler comes to it."""

    async def scenario() -> None:
        jobs = (job(policy=ClusterPolicy.PREFER_LEADER),)
        async with fleet(jobs=jobs) as f:
            node = await f.node()
            await f.until_wall(1.5)
            assert f.times()[-1] == 1
            assert node.claims.submit(jobs[0], START + 1)
            node.down = True
            await anyio.sleep(12)
            assert any(start.fence is None for start in f.starts)
            assert f.times().count(1) == 1

    run_virtual(scenario)

"""Tests the lease driver's logging, shutdown and handling of a faulty store, in virtual time."""

import itertools
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from types import MappingProxyType

import anyio
import pytest

from cronstable.election.rules.lease_state import LeaseTiming
from cronstable.leadership import LeaseBackend
from cronstable.model.lease import Holder, LeaseRecord, Observation, StoreUnavailable
from cronstable.plugin.contract.election import Election, ElectionContext, Observable, RebootLedger
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.plugin.descriptors import Capability
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.faults import FaultyStore, Hang, LoseAnswer, Plan, Raise
from cronstable.testing.host import FakeHost
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore, Point

TTL = 15.0
STRANGER = Holder("stranger", "0123456789ab")


@dataclass
class Harness:
    """A running lease driver with its store, host and clock."""

    lease: MemoryLease
    host: FakeHost
    clock: VirtualClock
    store: LeaseStore
    backend: LeaseBackend
    scope: anyio.CancelScope
    ended: anyio.Event

    @property
    def faults(self) -> FaultyStore:
        assert isinstance(self.store, FaultyStore)
        return self.store

    async def stop(self) -> None:
        self.scope.cancel()
        await self.ended.wait()


class Status:
    def __init__(self, ready: anyio.Event) -> None:
        self.ready = ready

    def started(self, value: None = None) -> None:
        self.ready.set()


@asynccontextmanager
async def start_rig(
    plan: Plan = MappingProxyType({}),
    *,
    lease: MemoryLease | None = None,
    wrap: Callable[[LeaseStore, VirtualClock], LeaseStore] | None = None,
    timing: LeaseTiming | None = None,
    capabilities: frozenset[Capability] = frozenset(),
    job_set_id: Callable[[], str] = lambda: "set-1",
    backend_class: type[LeaseBackend] = LeaseBackend,
) -> AsyncIterator[Harness]:
    clock = VirtualClock.of_loop()
    host = FakeHost(clock, "node-a")
    lease = lease if lease is not None else MemoryLease()
    inner = MemoryLeaseStore(lease, clock=clock)
    store: LeaseStore = wrap(inner, clock) if wrap else FaultyStore(inner, plan, clock)
    context: ElectionContext = replace(host.context("memory"), job_set_id=job_set_id)
    timing = timing if timing is not None else LeaseTiming.for_ttl(TTL)
    backend = backend_class(
        store, context, host, timing=timing, capabilities=capabilities, lease_fields=(("path", "/lease"),)
    )
    harness = Harness(lease, host, clock, store, backend, anyio.CancelScope(), anyio.Event())

    async def run() -> None:
        with harness.scope:
            await backend.run(host, task_status=Status(ready))
        harness.ended.set()

    ready = anyio.Event()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(run)
        with anyio.fail_after(60):
            await ready.wait()
        yield harness
        tasks.cancel_scope.cancel()


def test_the_driver_is_an_election_a_ledger_and_observable() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            assert isinstance(harness.backend, Election)
            assert isinstance(harness.backend, RebootLedger)
            assert isinstance(harness.backend, Observable)

    run_virtual(scenario)


def test_the_first_view_reflects_the_acquired_lease() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            view = harness.backend.view()
            assert (view.is_leader, view.quorate, view.leader, view.available) == (True, True, "node-a", True)
            assert (view.cluster_size, view.quorum, view.peers, view.settled) == (1, 1, (), True)
            assert view.lease is not None
            assert (view.lease.holder, view.lease.fence, view.lease.fields) == ("node-a", 1, (("path", "/lease"),))
            assert view.lease.identity == "node-a", "the token is for the store alone"
            assert harness.host.logged("cluster: memory election ready (identity=node-a,")

    run_virtual(scenario)


def test_a_hung_store_does_not_hold_up_the_start() -> None:
    async def scenario() -> None:
        async with start_rig(lambda operation, number: Hang()) as harness:
            view = harness.backend.view()
            assert (view.is_leader, view.quorate, view.available) == (False, False, True)
            assert harness.clock.now().boot - 1000 <= LeaseTiming.for_ttl(TTL).round_deadline
            assert harness.host.logged("cluster: memory election round failed: no answer within 2.25 s")

    run_virtual(scenario)


def test_expired_leadership_is_announced_while_the_store_hangs() -> None:
    async def scenario() -> None:
        async with start_rig(lambda operation, number: Hang() if operation == "renew" else None) as harness:
            deadline = harness.backend.view().deadline
            assert deadline is not None
            await harness.backend.wait_change()
            assert harness.clock.now().boot == pytest.approx(deadline, abs=0.01)
            assert not harness.backend.view().is_leader
            assert harness.host.logged("leadership lost: the deadline passed")

    run_virtual(scenario)


def test_store_failures_are_logged_once_a_minute_and_so_is_recovery() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            harness.faults.down = True
            await anyio.sleep(40)
            assert len(harness.host.logged("round failed")) == 1
            await anyio.sleep(60)
            assert len(harness.host.logged("round failed")) == 2
            assert "more like it" in harness.host.logged("round failed")[1]
            harness.faults.down = False
            await until(lambda: harness.backend.view().is_leader, within=5)
            assert harness.host.logged("rounds work again")

    run_virtual(scenario)


def test_a_failing_store_is_asked_at_most_twice_a_second() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            harness.faults.down = True
            await anyio.sleep(30)
            failing = [at for at, _ in harness.faults.calls[5:]]
            assert len(failing) > 10
            assert min(b - a for a, b in itertools.pairwise(failing)) >= 0.5

    run_virtual(scenario)


def test_a_store_bug_ends_leadership_but_not_the_driver() -> None:
    async def scenario() -> None:
        async with start_rig(
            lambda operation, number: Raise(KeyError("oops")) if operation == "renew" else None
        ) as harness:
            await anyio.sleep(2 * TTL)
            assert not harness.backend.view().is_leader
            assert not harness.ended.is_set()
            assert len(harness.host.logged("a bug in the memory store")) == 1

    run_virtual(scenario)


def test_an_unanswered_acquisition_is_adopted() -> None:
    async def scenario() -> None:
        async with start_rig({("acquire", 1): LoseAnswer()}) as harness:
            assert not harness.backend.view().is_leader
            await until(lambda: harness.backend.view().is_leader, within=3)
            assert harness.lease.last_fence == 1, "the same term, not a second one"

    run_virtual(scenario)


def test_stopping_releases_the_lease_at_once() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            await anyio.sleep(7)
            await harness.stop()
            assert harness.lease.released
            assert not harness.backend.view().is_leader
            assert harness.faults.calls[-1][1] == "release"

    run_virtual(scenario)


def test_stopping_over_a_hung_store_ends_within_its_deadline() -> None:
    async def scenario() -> None:
        async with start_rig(lambda operation, number: Hang() if operation == "release" else None) as harness:
            before = harness.clock.now().boot
            await harness.stop()
            assert harness.clock.now().boot - before <= 3 * LeaseTiming.for_ttl(TTL).op_timeout
            assert harness.host.logged("was not released and runs out by itself")

    run_virtual(scenario)


@pytest.mark.parametrize("ttl", [15.0, 60.0, 3600.0])
def test_a_release_takes_at_most_five_seconds_with_any_ttl(ttl: float) -> None:
    timing = replace(LeaseTiming.for_ttl(ttl), op_timeout=ttl / 2)

    async def scenario() -> None:
        async with start_rig(
            lambda operation, number: Hang() if operation == "release" else None, timing=timing
        ) as harness:
            before = harness.clock.now().boot
            await harness.stop()
            assert harness.clock.now().boot - before <= 5
            assert harness.host.logged("was not released and runs out by itself: no answer within 5 s")

    run_virtual(scenario)


@pytest.mark.parametrize("early", [True, False])
def test_hurry_limits_the_release_to_one_more_second(early: bool) -> None:
    timing = replace(LeaseTiming.for_ttl(TTL), op_timeout=TTL / 2)

    async def scenario() -> None:
        async with start_rig(
            lambda operation, number: Hang() if operation == "release" else None, timing=timing
        ) as harness:
            before = harness.clock.now().boot
            harness.scope.cancel()
            if not early:
                await harness.clock.sleep(2)
            harness.backend.hurry()
            await harness.ended.wait()
            assert harness.clock.now().boot - before == pytest.approx(1.0 if early else 3.0)
            assert harness.host.logged("was not released and runs out by itself: there was no time left")

    run_virtual(scenario)


def test_hurry_still_releases_on_a_working_store() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            harness.backend.hurry()
            await harness.stop()
            assert harness.lease.released

    run_virtual(scenario)


def test_stopping_releases_an_unanswered_acquisition() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        async with start_rig({("acquire", 1): Hang(committed=True)}, lease=lease) as harness:
            lease.released = True
            await until(lambda: lease.record is not None and lease.record.holder != STRANGER, within=2)
            await harness.stop()
            assert lease.released

    run_virtual(scenario)


def test_an_overwritten_lease_is_lost_in_the_next_round() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            harness.lease.write(LeaseRecord(STRANGER, 9, "x", TTL))
            await until(lambda: not harness.backend.view().is_leader, within=6)
            view = harness.backend.view()
            assert (view.leader, view.available) == ("stranger", False)
            assert harness.host.logged("leadership lost: another node holds the lease")

    run_virtual(scenario)


def test_a_store_that_removes_dead_holders_itself_is_never_taken_over() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        async with start_rig(lease=lease, capabilities=frozenset({Capability.EXPIRES_ITSELF})) as harness:
            await anyio.sleep(10 * TTL)
            assert not harness.backend.view().is_leader
            lease.delete()
            await until(lambda: harness.backend.view().is_leader, within=1)

    run_virtual(scenario)


class WatchingStore:
    """A store whose ``observe`` waits for a change, as a watch does."""

    def __init__(self, inner: LeaseStore, clock: VirtualClock, timeout: float) -> None:
        self.inner = inner
        self.clock = clock
        self.timeout = timeout
        self.observed = 0
        self.last: Observation | None = None
        self.acquire, self.renew, self.release = inner.acquire, inner.renew, inner.release

    async def observe(self) -> Observation:
        self.observed += 1
        end = self.clock.now().boot + self.timeout
        answer = await self.inner.observe()
        while answer == self.last and self.clock.now().boot < end:
            await self.clock.sleep(0.05)
            answer = await self.inner.observe()
        self.last = answer
        return answer


def test_a_watch_needs_few_requests_and_sees_a_release_at_once() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", 60.0))
        timing = replace(LeaseTiming.for_ttl(TTL), watch=5.0)
        async with start_rig(
            lease=lease, wrap=lambda inner, clock: WatchingStore(inner, clock, 5.0), timing=timing
        ) as harness:
            store = harness.store
            assert isinstance(store, WatchingStore)
            await anyio.sleep(30)
            assert store.observed <= 8
            assert harness.backend.view().quorate
            lease.released = True
            await until(lambda: harness.backend.view().is_leader, within=0.2)

    run_virtual(scenario)


def test_a_watch_is_cancelled_when_a_takeover_is_due() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        timing = replace(LeaseTiming.for_ttl(TTL), watch=9.0)
        async with start_rig(
            lease=lease, wrap=lambda inner, clock: WatchingStore(inner, clock, 9.0), timing=timing
        ) as harness:
            await until(lambda: harness.backend.view().is_leader, within=TTL + 0.2)
            assert not harness.host.logged("round failed")

    run_virtual(scenario)


def test_a_watch_that_never_waits_does_not_make_the_driver_spin() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", 60.0))
        timing = replace(LeaseTiming.for_ttl(TTL), watch=5.0)
        async with start_rig(lease=lease, timing=timing) as harness:
            await anyio.sleep(30)
            assert harness.faults.count("observe") <= 30 / timing.poll + 2

    run_virtual(scenario)


def test_a_driver_runs_once() -> None:
    async def scenario() -> None:
        async with start_rig() as harness:
            await harness.stop()
            with pytest.raises(RuntimeError, match="runs once"):
                await harness.backend.run(harness.host, task_status=Status(anyio.Event()))

    run_virtual(scenario)


# -- @reboot marks ----------------------------------------------------------------------------------------------------


def use_unwrapped(inner: LeaseStore, clock: VirtualClock) -> LeaseStore:
    return inner


def test_a_reboot_job_is_marked_once_in_the_store() -> None:
    async def scenario() -> None:
        async with start_rig(wrap=use_unwrapped) as harness:
            assert harness.backend.reboot_ran("job") is False
            assert await harness.backend.mark_reboot_ran("job") is True
            assert harness.backend.reboot_ran("job") is True
            assert await harness.backend.mark_reboot_ran("job") is False
            assert list(harness.lease.marks) == [("set-1", "job")]

    run_virtual(scenario)


def test_marks_of_another_job_set_do_not_count() -> None:
    async def scenario() -> None:
        current = ["set-1"]
        async with start_rig(wrap=use_unwrapped, job_set_id=lambda: current[0]) as harness:
            await harness.backend.mark_reboot_ran("job")
            current[0] = "set-2"
            assert harness.backend.reboot_ran("job") is None, "not known before it was read"
            await until(lambda: harness.backend.reboot_ran("job") is False, within=6)

    run_virtual(scenario)


def test_a_follower_cannot_mark() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        async with start_rig(lease=lease, wrap=use_unwrapped) as harness:
            assert await harness.backend.mark_reboot_ran("job") is False
            assert not lease.marks

    run_virtual(scenario)


def test_a_new_leader_reads_the_marks_of_its_predecessor_before_it_answers() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        async with start_rig(lease=lease, wrap=use_unwrapped) as harness:
            assert harness.backend.reboot_ran("job") is False
            lease.marks[("set-1", "job")] = "theirs"
            lease.released = True
            answers = []
            while not harness.backend.view().is_leader:
                await harness.backend.wait_change()
            answers.append(harness.backend.reboot_ran("job"))
            await until(lambda: harness.backend.reboot_ran("job") is not None, within=1)
            answers.append(harness.backend.reboot_ran("job"))
            assert False not in answers
            assert answers[-1] is True

    run_virtual(scenario)


def test_a_retry_recognises_its_own_unanswered_mark() -> None:
    async def scenario() -> None:
        lost: list[str] = []

        async def lose_first_answer(point: Point, operation: str) -> None:
            if operation == "mark_reboot" and point is Point.BEFORE_ANSWER and not lost:
                lost.append(operation)
                await anyio.sleep_forever()

        def wrap(inner: LeaseStore, clock: VirtualClock) -> LeaseStore:
            assert isinstance(inner, MemoryLeaseStore)
            inner.at = lose_first_answer
            return inner

        async with start_rig(wrap=wrap) as harness:
            assert await harness.backend.mark_reboot_ran("job") is False
            assert ("set-1", "job") in harness.lease.marks
            await anyio.sleep(70)
            assert harness.backend.reboot_ran("job") is False, "the unanswered mark did not start the job"
            assert await harness.backend.mark_reboot_ran("job") is True
            assert harness.backend.reboot_ran("job") is True

    run_virtual(scenario)


def test_marks_are_kept_in_memory_if_the_store_has_none() -> None:
    async def scenario() -> None:
        current = ["set-1"]
        async with start_rig(job_set_id=lambda: current[0]) as harness:
            assert harness.backend.reboot_ran("job") is False
            assert await harness.backend.mark_reboot_ran("job") is True
            assert await harness.backend.mark_reboot_ran("job") is False
            assert harness.backend.reboot_ran("job") is True
            current[0] = "set-2"
            assert harness.backend.reboot_ran("job") is False

    run_virtual(scenario)


@pytest.mark.parametrize("winner", ["node-a", "stranger"])
def test_a_store_that_only_reads_stays_failed_until_a_node_writes(winner: str) -> None:
    async def scenario() -> None:
        faults = {"acquire": Raise(StoreUnavailable("No space left on device"))}
        async with start_rig(lambda operation, number: faults.get(operation)) as harness:
            for _ in range(150):
                assert harness.backend.view().store_error == "No space left on device"
                await harness.clock.sleep(1)
            assert len(harness.host.logged("election round")) == 3
            if winner == "node-a":
                faults.clear()
            else:
                await MemoryLeaseStore(harness.lease, clock=harness.clock).acquire(STRANGER, TTL, nonce="n")
            await until(lambda: harness.backend.view().leader == winner, within=5)
            assert harness.backend.view().store_error is None
            assert len(harness.host.logged("rounds work again")) == 1

    run_virtual(scenario)


def test_is_leader_and_is_quorate_expire_without_an_answer_from_the_store() -> None:
    async def scenario() -> None:
        async with start_rig(wrap=use_unwrapped) as harness:
            backend = harness.backend
            assert (backend.is_leader(), backend.is_quorate()) == (True, True)
            harness.store.renew = harness.store.observe = lambda *_, **__: anyio.sleep_forever()
            await until(lambda: not backend.is_leader(), within=TTL)
            await until(lambda: not backend.is_quorate(), within=TTL)

    run_virtual(scenario)


def test_a_follower_is_quorate_but_not_the_leader() -> None:
    async def scenario() -> None:
        lease = MemoryLease()
        lease.write(LeaseRecord(STRANGER, 1, "x", TTL))
        async with start_rig(lease=lease, wrap=use_unwrapped) as harness:
            assert (harness.backend.is_leader(), harness.backend.is_quorate()) == (False, True)

    run_virtual(scenario)


class OwnNames:
    is_leader = is_quorate = property(lambda self: "own")


class MixinFirst(OwnNames, LeaseBackend):
    pass


class MixinLast(LeaseBackend, OwnNames):
    pass


class OwnAttributes(LeaseBackend):
    def __init__(self, *args, **options):
        self.is_leader = self.is_quorate = "own"
        super().__init__(*args, **options)


@pytest.mark.parametrize("backend_class", [MixinFirst, MixinLast, OwnAttributes])
def test_a_subclass_keeps_its_own_is_leader_and_is_quorate(backend_class: type[LeaseBackend]) -> None:
    async def scenario() -> None:
        async with start_rig(wrap=use_unwrapped, backend_class=backend_class) as harness:
            backend = harness.backend
            assert (backend.is_leader, backend.is_quorate) == ("own", "own")
            assert (backend.view().is_leader, backend.view().quorate, backend.leads) == (True, True, True)
            assert await backend.mark_reboot_ran("job") is True

    run_virtual(scenario)

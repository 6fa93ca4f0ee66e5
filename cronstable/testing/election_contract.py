"""The contract of an election, tested in virtual time.

    class TestMyElection(ElectionContract):
        @pytest.fixture
        def make_world(self):
            lease = MemoryLease()
            return lambda: LeaseWorld(lambda host: MemoryLeaseStore(lease, clock=host.clock))

The factory is called inside the virtual loop. A backend without a lease implements its own ``ElectionWorld``.
A world must not use threads or real sockets, except through ``LeaseWorld(real_io=True)``.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Protocol

import anyio
import anyio.lowlevel
from anyio.abc import TaskGroup

from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.election import Election, Observable
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.plugin.contract.system import Started
from cronstable.plugin.descriptors import Capability
from cronstable.testing._clock_checks import stepped_clocks
from cronstable.testing._entry_point import ELECTION, Subject, check_entry_point
from cronstable.testing.clock import VirtualClock, always, real_time, run_virtual, until
from cronstable.testing.faults import Fault, FaultyStore, Hang
from cronstable.testing.history import record_event
from cronstable.testing.host import FakeHost, RealHttp
from cronstable.testing.kit import ContractKit
from cronstable.testing.lease_contract import expect_no_expiry

_SERVER_SLOWDOWN = 20.0
"""Real seconds per virtual second during a call to a real server, so that a busy machine misses no election bound."""


class ElectionWorld(Protocol):
    """The environment that the nodes of a test cluster share. It creates their elections and disconnects them."""

    @property
    def bound(self) -> Seconds:
        """The longest time from the last fault until exactly one node leads."""

    def election(self, host: FakeHost) -> Election:
        """Create the election of a new node named ``host.name``."""

    def cut(self, name: str, *, silent: bool) -> None:
        """Disconnect a node. Its requests hang if ``silent``, and otherwise fail at once."""

    def heal(self, name: str) -> None:
        """Reconnect a node after ``cut``."""


class _ServerStore(FaultyStore):
    """A store on a real server. Virtual time passes slowly during its calls."""

    async def _apply[T](self, fault: Fault | None, call: Callable[[], Awaitable[T]]) -> T:
        async def call_in_real_time() -> T:
            with real_time(_SERVER_SLOWDOWN):
                return await call()

        return await super()._apply(fault, call_in_real_time)

    async def aclose(self) -> None:
        with real_time(_SERVER_SLOWDOWN):
            await super().aclose()


def _record_node_event(name: str, text: str) -> None:
    record_event(f"{anyio.current_time():.2f} s, node {name}: {text}")


class _HistoryHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        _record_node_event(record.name.removeprefix("cronstable.testing."), record.getMessage())


class LeaseWorld:
    """The ``ElectionWorld`` of a lease backend. ``make_store`` returns a node's handle on the shared lease.

    Set ``real_io`` if an async driver or ``host.http`` talks to a real server. The store must then poll, not watch.
    """

    def __init__(
        self,
        make_store: Callable[[FakeHost], LeaseStore],
        *,
        ttl: Seconds = 15.0,
        capabilities: frozenset[Capability] = frozenset(),
        real_io: bool = False,
    ) -> None:
        self._real_io = real_io
        self.timing = LeaseTiming.for_ttl(ttl)
        self._make_store = make_store
        self._capabilities = capabilities
        self.stores: dict[str, FaultyStore] = {}

    @property
    def bound(self) -> Seconds:
        """The takeover time of the filesystem backend, plus one request timeout."""
        return self.timing.ttl + 1 + max(1.0, self.timing.ttl / 3) + self.timing.op_timeout

    def election(self, host: FakeHost) -> Election:
        """Return the host's lease driver on top of the store under test."""
        if self._real_io:
            host.http = RealHttp()
        store = (_ServerStore if self._real_io else FaultyStore)(self._make_store(host), {}, host.clock)
        self.stores[host.name] = store
        context = host.context("under-test")
        return LeaseBackend(store, context, host, timing=self.timing, capabilities=self._capabilities)

    def cut(self, name: str, *, silent: bool) -> None:
        if silent:
            self.stores[name].plan = lambda operation, number: Hang()
        else:
            self.stores[name].down = True

    def heal(self, name: str) -> None:
        self.stores[name].plan = {}
        self.stores[name].down = False


class Member:
    """One running node."""

    def __init__(self, world: ElectionWorld, name: str) -> None:
        self.clock = VirtualClock.of_loop()
        self.host = FakeHost(self.clock, name)
        self.host.log.addHandler(_HistoryHandler())
        self.election = world.election(self.host)
        self.scope = anyio.CancelScope()
        self.ended = anyio.Event()

    @property
    def leads(self) -> bool:
        """True if this node would act as leader now."""
        return self.election.view().is_leader

    async def run(self, *, task_status: Started) -> None:
        """Run the election until ``scope`` is cancelled."""
        try:
            with self.scope:
                await self.election.run(self.host, task_status=task_status)
        finally:
            self.ended.set()


class Fleet:
    """The running nodes of a test cluster."""

    def __init__(self, world: ElectionWorld, tasks: TaskGroup) -> None:
        self.world = world
        self.members: dict[str, Member] = {}
        self._tasks = tasks

    async def start(self, name: str) -> Member:
        """Start a node and wait for its first election round."""
        member = self.members[name] = Member(self.world, name)
        await self._tasks.start(member.run)
        return member

    async def stop(self, name: str) -> None:
        """Stop a node gracefully and wait for its end."""
        member = self.members[name]
        member.scope.cancel()
        await member.ended.wait()

    def leaders(self) -> list[str]:
        """Return the names of the nodes that lead now."""
        return [name for name, member in self.members.items() if member.leads]

    async def leader(self, within: Seconds | None = None) -> Member:
        """Wait until exactly one node leads, and return it."""
        await until(lambda: len(self.leaders()) == 1, within=within or self.world.bound, what="exactly one leader")
        return self.members[self.leaders()[0]]

    def others(self, member: Member) -> list[Member]:
        """Return all nodes except ``member``."""
        return [other for other in self.members.values() if other is not member]


@asynccontextmanager
async def fleet_of(world: ElectionWorld, *names: str) -> AsyncIterator[Fleet]:
    """Start a node for each name, and stop them all on exit."""
    async with anyio.create_task_group() as tasks:
        fleet = Fleet(world, tasks)
        for name in names:
            await fleet.start(name)
        yield fleet
        tasks.cancel_scope.cancel()


MakeWorld = Callable[[], ElectionWorld]


def in_virtual_time(make_world: MakeWorld, *names: str, story: Callable[[Fleet], Awaitable[None]]) -> None:
    """Start a node for each name and run ``story`` on that cluster in virtual time."""

    async def main() -> None:
        async with fleet_of(make_world(), *names) as fleet:
            await story(fleet)

    run_virtual(main)


class ElectionContract(ContractKit, suite=True):
    """The tests that every single-leader election must pass. They need the fixture ``make_world``."""

    backend_name: str | None = None
    """As in ``LeaseStoreContract``. Only an election without a lease needs it here."""

    def test_the_daemon_can_load_an_election_without_a_lease(self, make_world: MakeWorld) -> None:
        """The plugin loads, its schema accepts its examples and no wrong key, and its factory builds from them."""

        async def find_class() -> type:
            world = make_world()
            return LeaseBackend if isinstance(world, LeaseWorld) else type(Member(world, "a").election)

        cls = run_virtual(find_class)
        if not issubclass(cls, LeaseBackend):  # `LeaseStoreContract` checks the others.
            anyio.run(check_entry_point, Subject(ELECTION, cls, type(self).__module__), self.backend_name)

    def test_one_node_leads_within_the_bound_and_stays(self, make_world: MakeWorld) -> None:
        """One leader is elected in time and keeps leading, and all nodes name it."""

        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            await always(lambda: fleet.leaders() == [first.host.name], during=4 * fleet.world.bound)
            for member in fleet.members.values():
                view = member.election.view()
                assert view.quorate
                assert view.leader == first.host.name
                assert view.available == (member is first)

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_a_view_before_the_start_leads_nothing(self, make_world: MakeWorld) -> None:
        """An election that has not started reports neither leadership nor quorum."""

        async def story(fleet: Fleet) -> None:
            view = Member(fleet.world, "z").election.view()
            assert not view.is_leader
            assert not view.quorate
            assert view.node_name == "z"

        in_virtual_time(make_world, "a", story=story)

    def test_a_stopped_leader_hands_over_at_once_and_leads_no_more(self, make_world: MakeWorld) -> None:
        """Another node leads within 1.5 s of a graceful stop."""

        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            await fleet.stop(first.host.name)
            assert not first.leads
            second = await fleet.leader(within=1.5)
            assert second is not first
            await always(lambda: not first.leads, during=2 * fleet.world.bound)

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_a_leader_that_hears_errors_stops_and_is_replaced(self, make_world: MakeWorld) -> None:
        """A leader whose requests fail steps down before another node takes over."""
        in_virtual_time(make_world, "a", "b", "c", story=lambda fleet: _cut_leader(fleet, silent=False))

    def test_a_leader_that_hears_nothing_stops_and_is_replaced(self, make_world: MakeWorld) -> None:
        """A leader whose requests hang steps down before another node takes over."""
        in_virtual_time(make_world, "a", "b", "c", story=lambda fleet: _cut_leader(fleet, silent=True))

    def test_a_node_that_is_cut_off_knows_it(self, make_world: MakeWorld) -> None:
        """A disconnected follower reports no quorum until it is reconnected."""

        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            follower = fleet.others(first)[0]
            fleet.world.cut(follower.host.name, silent=True)
            await until(lambda: not follower.election.view().quorate, within=fleet.world.bound)
            view = follower.election.view()
            assert not view.is_leader
            assert view.available, "PreferLeader jobs must run on a node without quorum"
            assert first.leads
            fleet.world.heal(follower.host.name)
            await until(lambda: follower.election.view().quorate, within=fleet.world.bound)
            assert fleet.leaders() == [first.host.name]

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_a_node_that_starts_cut_off_starts_closed_and_joins_later(self, make_world: MakeWorld) -> None:
        """A disconnected node still starts, without quorum, and joins once it is reconnected."""

        async def story(fleet: Fleet) -> None:
            late = Member(fleet.world, "z")
            fleet.world.cut("z", silent=True)
            async with anyio.create_task_group() as tasks:
                with anyio.fail_after(fleet.world.bound):
                    await tasks.start(late.run)
                assert not late.election.view().quorate
                assert not late.leads
                fleet.world.heal("z")
                await until(lambda: late.election.view().quorate, within=fleet.world.bound)
                tasks.cancel_scope.cancel()

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_nodes_that_come_and_go_never_lead_together(self, make_world: MakeWorld) -> None:
        """Repeated partitions never produce two leaders."""

        async def story(fleet: Fleet) -> None:
            names = list(fleet.members)
            for turn in range(12):
                name = names[turn % len(names)]
                fleet.world.cut(name, silent=turn % 2 == 0)
                await always(lambda: len(fleet.leaders()) <= 1, during=fleet.world.bound / 2)
                fleet.world.heal(name)
                await always(lambda: len(fleet.leaders()) <= 1, during=fleet.world.bound / 3)
            await fleet.leader(within=2 * fleet.world.bound)

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_stepping_wall_clocks_moves_no_leadership(self, make_world: MakeWorld) -> None:
        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            for step in (3600.0, -7200.0, 30.0, -1e6):
                for member in fleet.members.values():
                    member.clock.step_wall(step)
                    await always(lambda: fleet.leaders() == [first.host.name], during=fleet.world.bound)

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_a_step_of_the_stores_clock_elects_no_second_leader(self, make_world: MakeWorld) -> None:
        """There is at most one leader when the store's wall clock steps."""

        async def story(fleet: Fleet) -> None:
            await fleet.leader()
            async with stepped_clocks(fleet.world, 3600.0):
                await always(lambda: len(fleet.leaders()) <= 1, during=fleet.world.bound, what="'at most one leader'")

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_real_time_ends_no_lease(self, make_world: MakeWorld) -> None:
        """Without EXPIRES_ITSELF, only the host decides that a holder is dead."""

        async def story(fleet: Fleet) -> None:
            world = fleet.world
            if isinstance(world, LeaseWorld) and Capability.EXPIRES_ITSELF not in world._capabilities:
                for name in "ab":
                    Member(world, name)
                async with aclosing(world.stores["a"]) as holder, aclosing(world.stores["b"]) as rival:
                    await expect_no_expiry(holder, rival)

        in_virtual_time(make_world, story=story)

    def test_a_leader_that_was_suspended_does_not_lead_on_waking(self, make_world: MakeWorld) -> None:
        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            first.clock.advance(10 * fleet.world.bound)
            assert not first.leads
            await always(lambda: len(fleet.leaders()) <= 1, during=2 * fleet.world.bound)
            await fleet.leader()

        in_virtual_time(make_world, "a", "b", "c", story=story)

    def test_a_leaders_deadline_lies_ahead(self, make_world: MakeWorld) -> None:
        """A leader never reports a deadline that has passed."""

        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            end = first.clock.now().boot + 3 * fleet.world.bound
            while first.clock.now().boot < end:
                view = first.election.view()
                assert view.is_leader
                assert view.deadline is None or view.deadline > first.clock.now().boot
                await first.clock.sleep(0.7)

        in_virtual_time(make_world, "a", "b", story=story)

    def test_a_change_is_announced_at_once(self, make_world: MakeWorld) -> None:
        """``wait_change`` returns as soon as the node becomes leader."""

        async def story(fleet: Fleet) -> None:
            first = await fleet.leader()
            election = fleet.others(first)[0].election
            assert isinstance(election, Observable)
            seen: list[bool] = []

            async def watch() -> None:
                while True:
                    await election.wait_change()
                    seen.append(election.view().is_leader)

            async with anyio.create_task_group() as tasks:
                tasks.start_soon(watch)
                await anyio.lowlevel.checkpoint()
                await fleet.stop(first.host.name)
                await until(lambda: election.view().is_leader, within=1.5)
                await until(lambda: True in seen, within=0.05, what="the announcement")
                tasks.cancel_scope.cancel()

        in_virtual_time(make_world, "a", "b", story=story)


async def _cut_leader(fleet: Fleet, *, silent: bool) -> None:
    first = await fleet.leader()
    name = first.host.name
    fleet.world.cut(name, silent=silent)
    await always(lambda: len(fleet.leaders()) <= 1, during=fleet.world.bound)
    second = await fleet.leader(within=fleet.world.bound)
    assert second is not first
    fleet.world.heal(name)
    await always(lambda: fleet.leaders() == [second.host.name], during=2 * fleet.world.bound)

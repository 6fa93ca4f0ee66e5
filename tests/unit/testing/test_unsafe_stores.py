"""The kit catches stores that fail only in real threads, after a clock step or on a silent server."""

import asyncio
import json
import socket
import socketserver
import threading
from contextlib import suppress
from itertools import count
from types import SimpleNamespace

import anyio
import pytest

from cronstable.api import Seen, Taken, Vacant
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.leadership import CasStore, LeaseTiming
from cronstable.system.threads import WORKERS_PER_LANE, ThreadLanes
from cronstable.testing import FakeHost, StateStoreContract
from cronstable.testing.cas import CasHarness, CasServerHarness
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.clock import VirtualClock
from cronstable.testing.election_contract import ElectionContract, LeaseWorld, Member, in_virtual_time
from cronstable.testing.kit import violations
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.marks_contract import RebootMarksContract
from cronstable.testing.memory import MemoryHarness, MemoryLease, MemoryLeaseStore
from cronstable.testing.proxy import TcpProxy

TIMING = LeaseTiming.for_ttl(15)


def swap(data, key, old, new, also):
    if data.get(key) != old:
        return False
    data.update({key: new, **also})
    return True


def get(data, keys):
    return {key: data[key] for key in keys if data.get(key) is not None}


class Unlocked(CasStore):
    def __init__(self, host, data):
        super().__init__(host, TIMING)
        self.data = data

    async def get(self, keys):
        return get(self.data, keys)

    async def swap(self, *arguments):
        return await self.run_blocking(lambda: swap(self.data, *arguments))


@pytest.mark.parametrize(
    ("suite", "name"),
    [
        (suite, name)
        for suite in (LeaseStoreContract, ClaimLogContract, RebootMarksContract)
        for name in suite.kit_tests()
        if "thread" in name
    ],
)
def test_each_race_catches_a_store_without_a_lock(suite, name, monkeypatch):
    # No rival waits for a lock here, so a long pause costs nothing and holds on a loaded machine.
    monkeypatch.setattr("cronstable.testing.races.MIN_PAUSE", 30)
    monkeypatch.setattr("cronstable.testing.races.MAX_PAUSE", 30)
    data = {}
    with pytest.raises(AssertionError, match=r"Broken promise: .* one atomic step"):
        anyio.run(getattr(suite(), name), CasHarness(lambda host: Unlocked(host, data)))


class NamesAndThenWrites(MemoryStateStore):
    """Like an SQL table with a counter: a record with a higher name can be committed first."""

    counter = count()

    async def append(self, stream, data):
        def step():
            name = f"{next(self.counter):09d}"
            self.contents.streams.setdefault(stream, {})[name] = data
            self.contents.streams[stream] = dict(sorted(self.contents.streams[stream].items()))
            return name

        return await FakeHost(VirtualClock()).threads.run(step, timeout=60)


def test_the_race_of_appends_catches_a_state_store_without_a_lock(monkeypatch):
    monkeypatch.setattr("cronstable.testing.races.MIN_PAUSE", 30)
    monkeypatch.setattr("cronstable.testing.races.MAX_PAUSE", 30)
    contents = Contents()
    harness = SimpleNamespace(store=lambda: NamesAndThenWrites(VirtualClock(), contents))
    with pytest.raises(AssertionError, match="A record appeared behind one that was read already"):
        anyio.run(StateStoreContract().test_appends_in_two_threads_are_both_stored_in_order, harness)


class ExpiresByItsClock(MemoryLeaseStore):
    async def observe(self):
        current = self.lease.look()
        if isinstance(current, Seen) and current.record.expires_at < self.wall():
            self.lease.released = True
        return await super().observe()


def test_expiry_by_a_simulated_servers_clock_elects_two_leaders():
    def make_world():
        lease, clock = MemoryLease(), VirtualClock.of_loop()
        return LeaseWorld(lambda host: ExpiresByItsClock(lease, clock=clock))

    with pytest.raises(ExceptionGroup, match=r"(?s)at most one leader.*step by \+3600 s.*this node is the leader"):
        ElectionContract().test_a_step_of_the_stores_clock_elects_no_second_leader(make_world)


def test_a_harness_can_step_its_servers_clock():
    class Harness(MemoryHarness):
        wall = 0.0

        def store(self):
            return ExpiresByItsClock(self.lease, clock=self, at=self._fail_if_down)

        def now(self):
            return self

        async def step_clock(self, seconds):
            self.wall += seconds

    assert list(violations(LeaseStoreContract, Harness)) == ["test_a_step_of_the_stores_clock_frees_no_lease"]


def test_taken_before_fenced_is_reported_with_its_promise_and_events():
    class TakenFirst(MemoryLeaseStore):
        def commit_append(self, grant, number, record):
            if number in self.lease.records:
                return Taken(self.lease.records[number])
            return super().commit_append(grant, number, record)

    (report,) = violations(ClaimLogContract, lambda: MemoryHarness(TakenFirst)).values()
    assert "Broken promise: ``Fenced`` is answered before ``Taken``" in report
    assert "store2.acquire(Holder(name='node-b'" in report
    assert "-> Taken(" in report.splitlines()[-1]


def test_entries_that_stay_forever_are_caught():
    class Harness(MemoryHarness):
        async def pass_time(self, seconds):
            """This store has no clock."""

    assert list(violations(ClaimLogContract, Harness)) == ["test_the_entry_of_a_dead_process_is_removed_within_a_week"]


# -- a server on a socket ---------------------------------------------------------------------------------------------


@pytest.fixture
def accepted():
    """A semaphore that counts the connections that have reached the server."""
    return threading.Semaphore(0)


@pytest.fixture
def proxy(accepted):
    """A proxy to a server that answers each byte. The stores below make one round trip per call."""

    class Echo(socketserver.BaseRequestHandler):
        def handle(self):
            accepted.release()
            with suppress(OSError):
                while self.request.recv(1):
                    self.request.sendall(b"!")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with TcpProxy(server.server_address[1]) as proxy:
            yield proxy
        server.shutdown()


class Reconnects(CasStore):
    errors = (anyio.EndOfStream, anyio.BrokenResourceError)

    def __init__(self, host, data, port):
        super().__init__(host, TIMING)
        self.data, self.port, self.stream = data, port, None

    async def get(self, keys):
        await self.call()
        return get(self.data, keys)

    async def swap(self, *arguments):
        await self.call()
        return swap(self.data, *arguments)

    async def call(self):
        try:
            await self.ping()
        except BaseException:
            await self.aclose()
            raise

    async def ping(self):
        self.stream = self.stream or await anyio.connect_tcp("127.0.0.1", self.port)
        await self.stream.send(b"?")
        await self.stream.receive()

    async def aclose(self):
        stream, self.stream = self.stream, None
        if stream is not None:
            with anyio.CancelScope(shield=True):
                await stream.aclose()


class KeepsADeadConnection(Reconnects):
    call = Reconnects.ping


class BlocksWithoutTimeout(Reconnects):
    async def call(self):
        def ping():
            with socket.create_connection(("127.0.0.1", self.port)) as connection:
                connection.sendall(b"?")
                connection.recv(1)

        await self.run_blocking(ping)


class Impatient(LeaseStoreContract):
    ttl = 0.5


def harness_of(kind, proxy):
    data = {}
    return CasServerHarness(lambda host: kind(host, data, proxy.port), proxy)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (Reconnects, "test_a_handle_recovers_from_a_silent_server"),
        (BlocksWithoutTimeout, "test_a_handle_recovers_from_a_silent_server"),
        (Reconnects, "test_after_an_outage_the_same_handle_works_again"),
        (Reconnects, "test_a_closed_handle_leaves_no_connection_open"),
    ],
)
def test_a_store_that_opens_new_connections_passes(proxy, kind, name):
    assert anyio.run(getattr(LeaseStoreContract(), name), harness_of(kind, proxy)) is None


def test_a_dead_connection_is_caught(proxy):
    with pytest.raises(pytest.fail.Exception, match="did not recover"):
        anyio.run(Impatient().test_a_handle_recovers_from_a_silent_server, harness_of(KeepsADeadConnection, proxy))


def test_a_host_that_keeps_hung_threads_is_caught(proxy, accepted, monkeypatch):
    class ConnectsInTime(BlocksWithoutTimeout):
        unanswered = 0

        async def call(self):
            if self.unanswered < WORKERS_PER_LANE:
                # Block the loop, so that the silence cannot end before this call's thread has connected.
                asyncio.get_running_loop().call_soon(lambda: accepted.acquire(timeout=30))
            self.unanswered += 1
            await super().call()
            self.unanswered -= 1

    monkeypatch.setattr("cronstable.system.threads.MAX_REPLACEMENTS", 0)
    with pytest.raises(pytest.fail.Exception, match="did not recover"):
        anyio.run(Impatient().test_a_handle_recovers_from_a_silent_server, harness_of(ConnectsInTime, proxy))


@pytest.mark.anyio
async def test_a_leaked_connection_is_caught(proxy):
    leaked = []

    class Leaks(Reconnects):
        async def aclose(self):
            leaked.append(self)

    with pytest.raises(AssertionError, match="all connections are closed"):
        await Impatient().test_a_closed_handle_leaves_no_connection_open(harness_of(Leaks, proxy))
    await Reconnects.aclose(leaked[0])


def test_an_election_in_virtual_time_waits_for_a_real_server(proxy):
    data = {}
    world = LeaseWorld(lambda host: Reconnects(host, data, proxy.port), real_io=True)
    ElectionContract().test_a_stopped_leader_hands_over_at_once_and_leads_no_more(lambda: world)
    assert json.loads(data["lease"])["holder"] is None


def test_a_stalled_server_uses_little_virtual_time():
    class Stalls(MemoryLeaseStore):
        async def observe(self):
            await ThreadLanes().run(lambda: threading.Event().wait(0.6), timeout=0.5)
            return await super().observe()

    async def story(fleet):
        Member(world, "a")
        assert isinstance(await world.stores["a"].observe(), Vacant)

    world = LeaseWorld(lambda host: Stalls(MemoryLease(), clock=host.clock), real_io=True)
    in_virtual_time(lambda: world, story=story)

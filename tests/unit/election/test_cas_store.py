"""Tests ``CasStore`` on a dictionary, in virtual time."""

from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import Fenced, Full, StoreFull, StoreUnavailable, Taken, Unreadable, Won
from cronstable.leadership import CasBackend, CasStore, LeaseTiming
from cronstable.testing.cas import CasHarness
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.election_contract import ElectionContract, fleet_of
from cronstable.testing.fault_contract import ClaimFaultContract
from cronstable.testing.host import FakeHost
from cronstable.testing.kit import violations
from cronstable.testing.lease_contract import A, B, LeaseStoreContract, expect_held
from cronstable.testing.marks_contract import RebootMarksContract

TIMING = LeaseTiming.for_ttl(15)


class DictStore(CasStore):
    closed = 0

    def __init__(self, host, timing, server):
        super().__init__(host, timing)
        self.server = server

    async def reach(self):
        await anyio.sleep(0.001)
        if self.server.cuts.get(self.host.name):
            await anyio.sleep_forever()
        if self.server.down or self.host.name in self.server.cuts:
            raise ConnectionRefusedError("refused")

    async def get(self, keys):
        await self.reach()
        assert len(keys) <= 50
        self.server.calls += 1
        return {key: self.server.data[key] for key in keys if key in self.server.data}

    async def swap(self, key, old, new, also):
        await self.reach()
        assert len(also) <= 50
        server = self.server
        server.calls += 1
        if server.data.get(key) != old:
            return False
        if any(len(value or b"") > server.max_value for value in also.values()):
            raise StoreFull("the value is too large")
        server.data = {k: v for k, v in {**server.data, key: new, **also}.items() if v is not None}
        server.changed.set()
        server.changed = anyio.Event()
        return True

    async def watch(self, key, known, timeout):
        with anyio.move_on_after(timeout):
            while self.server.data.get(key) == known:
                await self.server.changed.wait()
        return (await self.get([key])).get(key)

    async def aclose(self):
        await anyio.sleep(0.001)
        self.closed += 1


class Server(CasHarness):
    """Both a harness and an election world."""

    bound = 19.0
    max_value = 100_000

    def __init__(self, kind=DictStore):
        super().__init__(lambda host: kind(host, TIMING, self))
        self.kind, self.changed = kind, anyio.Event()
        self.data, self.cuts, self.stores, self.down, self.calls = {}, {}, {}, False, 0

    @asynccontextmanager
    async def outage(self):
        self.down = True
        yield
        self.down = False

    def election(self, host):
        self.stores[host.name] = self.kind(host, TIMING.with_watch(), self)
        return CasBackend(self.stores[host.name], host.context())

    def cut(self, name, *, silent):
        self.cuts[name] = silent

    def heal(self, name):
        del self.cuts[name]


def virtual(test):
    return lambda: run_virtual(lambda: test(Server()))


async def lead(server):
    store = server.store()
    return store, expect_held(await store.acquire(A, 15, nonce="n"))


@pytest.mark.parametrize("suite", [LeaseStoreContract, ClaimLogContract, RebootMarksContract, ClaimFaultContract])
def test_an_async_store_keeps_the_contract(suite):
    assert violations(suite, Server) == {}


class TestWatchingElection(ElectionContract):
    @pytest.fixture
    def make_world(self):
        return Server


@virtual
async def test_idle_nodes_make_one_call_each_per_renewal_and_see_a_release_at_once(server):
    async with fleet_of(server, "a", "b", "c") as fleet:
        before = server.calls
        await anyio.sleep(51)
        assert server.calls - before == 30
        await fleet.stop("a")
        await fleet.leader(within=0.1)
        assert [store.closed for store in server.stores.values()] == [1, 0, 0]


@virtual
async def test_a_dead_leader_is_replaced_after_one_ttl_whatever_its_clock_said(server):
    async with fleet_of(server, "a", "b") as fleet:
        fleet.members["a"].clock.step_wall(86400)
        await anyio.sleep(5.1)
        server.cut("a", silent=True)
        await anyio.sleep(15)
        assert fleet.leaders() == ["b"]


@virtual
async def test_a_store_without_notifications_polls(server):
    server.kind = type("Polling", (DictStore,), {"watch": CasStore.watch})
    async with fleet_of(server, "a", "b") as fleet:
        await anyio.sleep(31)
        await fleet.stop("a")
        assert await fleet.leader(within=0.5) is fleet.members["b"]


@virtual
async def test_a_hanging_close_does_not_hold_up_the_stop(server):
    server.kind = type("Hanging", (DictStore,), {"aclose": lambda self: anyio.sleep_forever()})
    async with fleet_of(server, "a") as fleet:
        await fleet.stop("a")
        assert fleet.members["a"].host.logged("store was not closed")


@virtual
async def test_a_failed_check_closes_the_store(server):
    for silent, message in ((False, "refused"), (True, "no answer within 10 s")):
        server.cut("a", silent=silent)
        with pytest.raises(StoreUnavailable, match=message):
            await server.election(FakeHost(VirtualClock.of_loop(), "a")).rehearse()
        assert server.stores["a"].closed == 1


@virtual
async def test_an_append_is_one_call_and_reads_and_trims_are_batched(server):
    store, grant = await lead(server)
    server.calls = 0
    for number in range(1, 201):
        assert isinstance(await store.append(grant, number, b"%d" % number), Won)
    assert [int(await store.read(number)) for number in range(1, 201)] == list(range(1, 201))
    await store.trim(grant, 200)
    assert server.calls == 201 + 5 + 5
    assert sorted(server.data) == ["counters", "lease", "log/000000000200"]


@virtual
async def test_a_restored_lease_does_not_overwrite_later_records(server):
    store, grant = await lead(server)
    async with server.rollback():
        await store.append(grant, 1, b"kept")
    assert await store.append(grant, 1, b"other") == Taken(b"kept")
    assert isinstance(await store.append(grant, 2, b"next"), Won)


@virtual
async def test_an_append_leaves_no_gap_in_a_store_that_went_back(server):
    store, grant = await lead(server)
    await store.append(grant, 1, b"one")
    backup = dict(server.data)
    await store.append(grant, 2, b"lost")
    server.data = dict(backup)
    assert await store.append(grant, 3, b"three") == Fenced()
    assert server.data == backup
    assert isinstance(await store.append(grant, 2, b"two"), Won)


@virtual
async def test_a_refused_append_is_full_and_shows_the_words_of_the_store(server):
    server.kind = type("CatchAll", (DictStore,), {"errors": (Exception,)})
    async with fleet_of(server, "a") as fleet:
        election = fleet.members["a"].election
        answer = await election.claims.append(1, bytes(100_001))
        assert isinstance(answer, Full)
        assert answer.at is not None
        assert answer.detail == "the value is too large"
        assert election.view().store_error == "claim log: the value is too large"
        assert isinstance(await election.claims.append(1, b"small"), Won)
        assert election.view().store_error is None


@virtual
async def test_a_wiped_store_fences_the_holder_and_continues_with_a_higher_fence(server):
    store, grant = await lead(server)
    await store.append(grant, 1, b"one")
    server.data.clear()
    await server.pass_time(2)
    assert await store.append(grant, 2, b"two") == Fenced()
    assert (await lead(server))[1].fence > grant.fence


@virtual
async def test_a_lease_of_a_later_version_is_left_alone(server):
    await lead(server)
    server.data["lease"] = server.data["lease"].replace(b'"v":1', b'"v":2')
    answer = await server.store().acquire(B, 15, nonce="b")
    assert isinstance(answer, Unreadable)
    assert "update this node" in answer.detail


@virtual
async def test_an_entry_lives_while_it_is_refreshed_even_with_the_same_bytes(server):
    writer, reader = server.store(), server.store()
    for _ in range(3):
        await writer.put_entry(b"same")
        assert await reader.entries() == [b"same"]
        await server.pass_time(16)
    assert await reader.entries() == await server.store().entries() == []


@virtual
async def test_only_the_marks_of_recent_job_sets_are_kept(server):
    store, grant = await lead(server)
    for number in range(9):
        assert await store.mark_reboot(grant, str(number), "job", nonce="m")
    assert [await store.reboot_marks(name) for name in "018"] == [set(), {"job"}, {"job"}]


@virtual
async def test_any_node_swaps_start_keys_without_the_lease(server):
    one, other = server.store(), server.store()
    for before, after in [(b"", b"a"), (b"a", b""), (b"", b"b")]:
        assert await one.swap_start_keys(15, before, after)
        assert not await other.swap_start_keys(15, before, b"late")
        assert await other.read_start_keys(15) == after
    assert await one.read_start_keys(1) == b""
    async with server.outage():
        with pytest.raises(StoreUnavailable):
            await one.swap_start_keys(15, b"b", b"c")


@virtual
async def test_a_store_with_space_for_the_lease_alone_can_be_read_and_trimmed(server):
    store, grant = await lead(server)
    for number in (1, 2, 3):
        await store.append(grant, number, b"record")
    await server.store().put_entry(b"dead")
    await store.entries()
    await server.pass_time(16)
    swap = store.swap

    async def swap_only_the_lease(key, old, new, also):
        if key != "lease" or any(also.values()):
            raise StoreFull("no room")
        return await swap(key, old, new, also)

    store.swap = swap_only_the_lease
    assert await store.entries() == []
    with pytest.raises(StoreFull):
        await store.put_entry(b"note")
    await store.trim(grant, 3)
    assert [await store.read(number) for number in (2, 3)] == [None, b"record"]

"""Tests what lease drivers say and do when their store goes back in time, in virtual time."""

from dataclasses import replace

import anyio
import pytest

from cronstable.api import Holder, LeaseRecord, StoreUnavailable
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.testing.clock import run_virtual
from cronstable.testing.election_contract import fleet_of
from cronstable.testing.memory import MemoryHarness, MemoryLeaseStore

WENT_BACK = "went back in time"


class World(MemoryHarness):
    bound = 21.0

    def __init__(self):
        super().__init__()
        self.cuts, self.stores = set(), {}

    def election(self, host):
        async def reach(point, operation):
            await anyio.sleep(0.001)
            if {host.name, operation} & self.cuts:
                raise StoreUnavailable("cut off")

        store = self.stores[host.name] = MemoryLeaseStore(self.lease, clock=host.clock, at=reach)
        return LeaseBackend(store, host.context(), host, timing=LeaseTiming.for_ttl(15))


def in_fleet(test):
    async def scenario():
        world = World()
        async with fleet_of(world, "a", "b") as fleet:
            assert fleet.leaders() == ["a"]
            await test(world, fleet)
            assert not any(member.host.logged("cloned") for member in fleet.members.values())

    return lambda: run_virtual(scenario)


def list_warned(fleet):
    """Return the nodes that show the warning. The same nodes must have logged it."""
    shown = [name for name, one in fleet.members.items() if WENT_BACK in (one.election.view().store_warning or "")]
    assert shown == [name for name, one in fleet.members.items() if one.host.logged(WENT_BACK)]
    return shown


async def restore_after(world, seconds):
    backup = world.lease.record
    await anyio.sleep(seconds)
    world.lease.record = backup


@pytest.mark.slow
@pytest.mark.parametrize("age", [6, 1001])
def test_a_leader_that_finds_its_own_older_write_warns_and_leads_on_in_a_new_term(age):
    @in_fleet
    async def check(world, fleet):
        fence = world.lease.record.fence
        await restore_after(world, age)
        await anyio.sleep(5)
        assert fleet.leaders() == ["a"]
        assert world.lease.record.fence > fence
        assert list_warned(fleet) == ["a", "b"]
        assert fleet.members["a"].host.logged("occurrences that it forgot may have run")
        await anyio.sleep(600)
        assert [one.election.view().store_warning for one in fleet.members.values()] == [None, None]

    check()


@in_fleet
async def test_a_follower_warns_when_the_older_write_is_replaced_at_once(world, fleet):
    await restore_after(world, 9.3)
    await anyio.sleep(2)
    assert list_warned(fleet) == ["a", "b"]


@in_fleet
async def test_a_leader_past_its_deadline_waits_for_a_successor_that_the_store_forgot(world, fleet):
    backup = world.lease.record
    await anyio.sleep(6)
    world.cuts = {"a"}
    await anyio.sleep(25)
    assert fleet.leaders() == ["b"]
    world.lease.record, world.cuts = backup, {"b"}
    for _ in range(14):
        await anyio.sleep(1)
        assert "a" not in fleet.leaders()
    await anyio.sleep(4)
    assert fleet.leaders() == list_warned(fleet) == ["a"]


@in_fleet
async def test_an_earlier_term_is_a_rollback_for_its_holder_and_for_the_successor(world, fleet):
    backup = world.lease.record
    await fleet.members["a"].election.stand_down(5)
    await anyio.sleep(6)
    assert fleet.leaders() == ["b"]
    world.lease.record = backup
    await anyio.sleep(6)
    assert list_warned(fleet) == ["a", "b"]
    assert fleet.members["b"].host.logged("leadership lost: the store went back in time")
    assert fleet.leaders() == []
    await fleet.leader(within=15)


@in_fleet
async def test_a_release_that_failed_is_neither_a_clone_nor_a_rollback(world, fleet):
    world.cuts = {"release"}
    await fleet.members["a"].election.stand_down(30)
    await anyio.sleep(20)
    assert (fleet.leaders(), list_warned(fleet)) == (["b"], [])


@in_fleet
async def test_a_read_that_lags_is_no_rollback(world, fleet):
    stale = replace(world.lease)
    await anyio.sleep(6)
    world.stores["b"].lease = stale
    await anyio.sleep(2)
    world.stores["b"].lease = world.lease
    await anyio.sleep(10)
    assert list_warned(fleet) == []


@in_fleet
async def test_a_deletion_an_outage_or_a_foreign_holder_is_no_rollback(world, fleet):
    await fleet.members["a"].election.stand_down(5)
    await anyio.sleep(6)
    world.lease.delete()
    world.lease.last_fence = 0
    await anyio.sleep(30)
    world.cuts = {"a", "b"}
    await anyio.sleep(30)
    world.cuts = set()
    await anyio.sleep(30)
    world.lease.write(LeaseRecord(Holder("another program", ""), 0, "", 15))
    await anyio.sleep(30)
    assert len(fleet.leaders()) == 1
    assert list_warned(fleet) == []


@in_fleet
async def test_nonces_without_a_count_are_not_compared(world, fleet):
    await fleet.stop("a")
    for nonce in ("9999999999999999", "1111111111111111"):
        world.lease.write(LeaseRecord(Holder("older version", "token"), 7, nonce, 15))
        await anyio.sleep(5)
    assert list_warned(fleet) == []

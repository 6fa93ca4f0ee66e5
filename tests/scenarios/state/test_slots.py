"""Tests cluster-wide slots with node crashes and store outages, on virtual time."""

import math
from itertools import combinations

import anyio
import pytest

from cronstable.api import CancelRun, Done, RecordsUnreadable, Refused, SlotView, StartRun, StoreUnavailable
from cronstable.testing.clock import run_virtual
from tests.daemons import Fleet, Node

TTL = 30.0
SLOT = "slots/job"
SIGN_OF_LIFE = 3.0
"""The seconds within which a holder's run list is seen to change."""


class SlowLease:
    """A lease whose calls take effect but answer late."""

    def __init__(self, lease, node):
        self._lease, self._node = lease, node

    def __getattr__(self, name):
        async def call(*args, **keys):
            answer = await getattr(self._lease, name)(*args, **keys)
            await anyio.sleep(self._node.slow)
            return answer

        return call


class Holder(Node):
    """``hangs``: leases do not answer. ``slow``: they answer late. ``deaf``: requests to cancel are unreadable."""

    hangs, slow, deaf = False, 0.0, False

    def make_store(self, config, host):
        store = super().make_store(config, host)
        find = store.lease
        store.lease = lambda name: SlowLease(find(name), self)
        return store

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if self.deaf and (operation, *arguments) == ("read", SLOT):
            raise RecordsUnreadable("EIO")
        if self.hangs and operation in ("acquire", "renew"):
            await anyio.sleep(3600)
        if self.hangs and operation in ("observe", "release"):
            raise StoreUnavailable("gone")

    async def start(self, wait):
        outcome = await self.do(StartRun("job"))
        await anyio.sleep(wait)
        return outcome

    @property
    def slots(self):
        return self.snapshot().slots

    @property
    def outcomes(self):
        """The outcomes and skip reasons of this node's own rows."""
        rows = (row for row in self.get_rows() if row.node in (None, self.name))
        return [row.skip_reason or row.outcome.value for row in rows]


class Cluster(Fleet):
    node_class = Holder

    @property
    def living(self):
        return sorted(process.node for process in self.processes.values())

    @property
    def has_overlapped(self):
        return any(second.when < (first.ended_at or math.inf) for first, second in combinations(self.starts, 2))

    @property
    def is_slot_free(self):
        return self.get_contents().leases[SLOT].record is None


def play(scenario, policy="Forbid", *, scope="cluster", lasts=60.0, **state_keys):
    """Run ``scenario`` with the daemons a and b, and return their fleet."""
    job = {"name": "job", "command": "true", "schedule": "@yearly"}
    fleet = Cluster(job | {"concurrencyPolicy": policy, "concurrencyScope": scope}, state="shared", lasts=lasts)
    fleet.state_keys = {"slotTtlSeconds": TTL, **state_keys}

    async def main():
        async with fleet.running():
            await scenario(fleet, await fleet.start("a"), await fleet.start("b"))

    run_virtual(main)
    return fleet


def test_forbid_skips_while_another_node_runs_the_job_and_names_it():
    async def scenario(fleet, a, b):
        await a.start(10)
        await b.start(SIGN_OF_LIFE)
        assert b.outcomes == ["slot-held"]
        assert b.logged("not started, a runs it")
        assert a.slots == {"job": SlotView(True, "a", 1)}
        assert b.slots == {"job": SlotView(False, "a", 0)}
        await anyio.sleep(60)
        await b.start(1)
        assert fleet.living == ["b"]
        assert a.slots == {}

    assert not play(scenario).has_overlapped


def test_a_slot_is_renewed_for_as_long_as_the_run_lives():
    async def scenario(fleet, a, b):
        await a.start(TTL)
        for _ in range(18):
            await b.start(TTL)
        assert b.outcomes == ["slot-held"] * 18

    assert len(play(scenario, lasts=20 * TTL).starts) == 1


def test_a_job_of_node_scope_takes_no_slot():
    async def scenario(fleet, a, b):
        await a.start(0)
        await b.start(1)
        assert fleet.living == ["a", "b"]
        assert fleet.get_contents().leases == {}

    play(scenario, scope="node")


def test_replace_ends_the_run_of_the_other_node_and_takes_its_place():
    async def scenario(fleet, a, b):
        await a.start(15)
        await b.start(TTL)
        assert fleet.living == ["b"]
        assert a.outcomes == ["cancelled"]
        assert a.logged("b wants to run it")

    assert not play(scenario, "Replace", lasts=3600).has_overlapped


def test_replace_gives_up_on_a_holder_that_does_not_answer():
    async def scenario(fleet, a, b):
        a.deaf = True
        await a.start(1)
        await b.start(2 * TTL - 2)
        assert b.outcomes == []
        await anyio.sleep(5)
        assert b.outcomes == ["slot-held"]
        assert fleet.living == ["a"]

    play(scenario, "Replace", lasts=3600)


def test_the_slot_of_a_killed_daemon_is_taken_after_its_ttl():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.kill()
        await anyio.sleep(1)
        await b.start(TTL - 1)
        assert fleet.living == []
        await anyio.sleep(2)
        assert (fleet.living, b.outcomes) == (["b"], [])
        assert [row.node for row in b.get_rows() if row.outcome.value == "unknown"] == ["a"]

    play(scenario)


def test_a_run_that_is_cancelled_while_it_waits_for_a_slot_starts_nothing_and_leaves_nothing():
    async def scenario(fleet, a, b):
        a.deaf = True
        await a.start(1)
        await b.start(5)
        assert await b.do(CancelRun("job")) == Done(1)
        await anyio.sleep(1)
        assert b.outcomes == ["cancelled"]
        await a.do(CancelRun("job"))
        await anyio.sleep(1)
        assert fleet.is_slot_free

    assert len(play(scenario, "Replace", lasts=3600).starts) == 1


def test_a_cancelled_acquire_that_succeeded_releases_the_slot():
    async def scenario(fleet, a, b):
        a.slow = 3.0
        await a.start(4)
        assert not fleet.is_slot_free
        await a.do(CancelRun("job"))
        await anyio.sleep(20)
        assert fleet.is_slot_free

    assert not play(scenario).starts


@pytest.mark.parametrize(("policy", "outcome"), [("degrade", "success"), ("fail-closed", "store-unavailable")])
def test_a_store_outage_falls_back_to_node_scope_or_skips(policy, outcome):
    async def scenario(fleet, a, b):
        a.hangs = True
        await a.start(5)
        assert isinstance(await a.start(90), Refused)
        assert a.outcomes == ["concurrency-forbid", outcome]
        assert bool(a.logged("it runs here")) is (policy == "degrade")

    play(scenario, onStoreUnavailable=policy)


def test_a_holder_that_cannot_renew_still_shows_its_run_in_its_run_list():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.hangs = True
        await anyio.sleep(2 * TTL)
        await b.start(TTL + 5)
        assert (fleet.living, b.outcomes) == (["a"], ["slot-held"])

    play(scenario, lasts=200)


def test_a_lost_slot_is_logged_and_the_run_continues():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.state_down = True
        await anyio.sleep(2 * TTL)
        await b.start(TTL + 5)
        assert fleet.living == ["a", "b"]
        assert a.logged("its slot is lost, the holder is unknown")
        assert a.slots == {"job": SlotView(False, None, 1)}
        a.state_down = False
        await anyio.sleep(TTL)
        assert a.slots == {"job": SlotView(False, "b", 1)}
        assert a.logged("its slot is lost, b has it")
        await anyio.sleep(300)
        assert a.outcomes == ["success"]
        assert a.slots == {}

    play(scenario, lasts=200)


def test_a_surviving_run_reacquires_and_releases_its_slot():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.kill(with_jobs=False)
        again = await fleet.start("a", wait=TTL + 5)
        assert again.slots == {"job": SlotView(True, "a", 1)}
        await b.start(5 * TTL)
        assert b.outcomes == ["slot-held"]
        fleet.starts[0].end()
        await anyio.sleep(2)
        await b.start(1)
        assert fleet.living == ["b"]

    play(scenario, lasts=math.inf)


def test_a_surviving_run_that_ends_before_reacquiring_keeps_no_slot():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.kill(with_jobs=False)
        again = await fleet.start("a", wait=5)
        assert "job" in again.snapshot().live
        fleet.starts[0].end()
        await anyio.sleep(2 * TTL)
        assert again.slots == {}
        await b.start(1)
        assert fleet.living == ["b"]

    play(scenario)


def test_a_free_slot_is_reacquired_after_an_outage():
    async def scenario(fleet, a, b):
        await a.start(5)
        a.hangs = True
        await anyio.sleep(3 * TTL)
        a.hangs = False
        await anyio.sleep(TTL)
        assert a.logged("its slot was reacquired")
        assert a.slots == {"job": SlotView(True, "a", 1)}

    play(scenario, lasts=300)


def test_runs_that_follow_one_another_at_once_each_have_the_slot():
    async def scenario(fleet, a, b):
        a.slow = 0.3
        for node in (a, b) * 20:
            await node.start(1.1)
        assert "success" in a.outcomes
        assert "success" in b.outcomes

    assert not play(scenario, lasts=2).has_overlapped

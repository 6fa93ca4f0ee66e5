"""Whole daemons show each other's waiting attempts and pools. Long queues are in ``rules/test_waits.py``."""

import json
import math

import anyio
import pytest

from cronstable.testing.clock import VirtualClock
from cronstable_daemon.builtin.web.documents.admission import find_waiting
from cronstable_daemon.features.cluster_view.runs.store_feed import KEPT, STREAM
from tests.daemons import DUE, virtual
from tests.scenarios.cluster_view.cluster import SOURCES, Cluster

COUNT = 30


def make_cluster(source="store", count=COUNT, lasts=math.inf):
    """Return a cluster whose jobs are due at ``DUE`` and share a pool of one."""
    jobs = [{"name": f"j{n}", "command": "true", "schedule": "0 8 * * *", "pool": "db"} for n in range(count)]
    state = "shared" if source == "store" else None
    fleet = Cluster(*jobs, election="claims", state=state, at=DUE - 40, pools={"db": {"limit": 1}})
    fleet.behavior = {"lasts": lasts}
    return fleet


async def look(node):
    """Return the node and the words of each job's waiting attempt."""
    await node.runs.refresh()
    return {job: (at, each.reason) for job, ((at, each),) in find_waiting(node.snapshot(), None).items()}


def expect_queue(node, head):
    return {f"j{n}": (node, f"pool db is full: j{head}") for n in range(head + 1, COUNT)}


@pytest.mark.rotate("source")
@SOURCES
@virtual
async def test_a_follower_sees_each_step_of_a_drain_within_two_seconds(source):
    async with make_cluster(source, lasts=10).running() as fleet:
        a, b = await fleet.start("a", wait=2), await fleet.start("b")
        for head in range(3):
            await fleet.wait_until(10 * head + 1.5)
            assert await look(b) == expect_queue("a", head)
            assert a.snapshot().pools["db"].queued_since == pytest.approx(DUE, abs=0.5)
            (pool,) = b.runs.list_members()[0].pools.values()
            assert (pool.limit, pool.active, pool.waiting) == (1, (f"j{head}",), COUNT - head - 1)
        await a.reload({"name": "other", "command": "true", "schedule": "@yearly"})
        await anyio.sleep(6)
        assert await look(b) == {}


@pytest.mark.slow
@virtual
async def test_a_queue_costs_no_store_traffic_while_it_waits():
    async def measure(count):
        async with make_cluster(count=count).running() as fleet:
            # A timer that fires a rounding error before its tick runs twice, which would add calls.
            fleet.clock = VirtualClock(wall=fleet.at, time=lambda: round(anyio.current_time(), 6))
            for name in "ab":
                await fleet.start(name, wait=2)
            await fleet.wait_until(30)
            fleet.state_calls.clear()
            known = len(fleet.read_stream(STREAM))
            await fleet.wait_until(130)
            return len(fleet.state_calls), max(len(json.dumps(each)) for each in fleet.read_stream(STREAM)[known:])

    (calls, size), (calls_alone, size_alone) = await measure(COUNT), await measure(1)
    assert calls == calls_alone
    assert size < size_alone + 10


@virtual
async def test_a_new_node_asks_for_the_waits_that_the_stream_has_lost():
    async with make_cluster().running() as fleet:
        await fleet.start("a")
        await fleet.wait_until(2)
        for _ in range(KEPT):
            fleet.add_record(STREAM, {"from": "a newer version"})
        await fleet.wait_until(11)
        b = await fleet.start("b")
        assert await look(b) == {}
        assert b.runs.get_coverage().note == "the waiting attempts of a have not arrived yet"
        await anyio.sleep(20)
        assert (await look(b), b.runs.get_coverage().note) == (expect_queue("a", 0), None)


@pytest.mark.rotate("source")
@SOURCES
@pytest.mark.parametrize("fault", ["kill", "pause", "request_stop"])
@virtual
async def test_the_waits_of_a_replaced_leader_do_not_linger(source, fault):
    async with make_cluster(source).running() as fleet:
        a, b, c = [await fleet.start(name, wait=2) for name in "abc"]
        await fleet.wait_until(2)
        assert await look(b) == await look(c) == expect_queue("a", 0)
        getattr(a, fault)()
        await anyio.sleep(9)
        leader, follower = (b, c) if b.leads else (c, b)
        assert {node for node, _ in (await look(follower)).values()} == {leader.name}
        assert not follower.runs.list_members()[0].waiting

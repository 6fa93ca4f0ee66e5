"""Nodes with different jobs say so after a grace period, and name the jobs."""

from dataclasses import replace

import anyio
import pytest

from cronstable.api import JobDifference
from tests.daemons import Fleet, make_job, virtual
from tests.scenarios.peers import Peer

OLD = [make_job("same"), make_job("edited"), make_job("removed")]
NEW = [OLD[0], replace(OLD[1], command="false"), make_job("added")]


def list_nodes(node):
    return [each.node for each in node.snapshot().different_jobs]


@pytest.mark.slow
@pytest.mark.rotate("election", "state")
@pytest.mark.parametrize(("election", "state"), [("claims", None), ("lease", "shared"), ("scripted", None)])
@virtual
async def test_every_node_names_the_difference_until_the_rollout_is_complete(election, state):
    async with Fleet(*OLD, election=election, state=state).running() as fleet:
        fleet.node_class = Peer
        a, b, c = nodes = [await fleet.start(name) for name in "abc"]
        await anyio.sleep(60)
        await b.reload(*NEW)
        await anyio.sleep(29)
        assert not any(map(list_nodes, nodes))
        await anyio.sleep(6)
        assert list(map(list_nodes, nodes)) == [["b"], ["a", "c"], ["b"]]
        assert a.snapshot().different_jobs == (JobDifference("b", ("removed",), ("added",), ("edited",), True),)
        await anyio.sleep(20)
        assert a.logged("different jobs") == [
            "cluster: a and b have different jobs: only a has removed; only b has added; they differ in edited"
        ]
        await a.reload()
        await c.reload()
        await anyio.sleep(11)
        assert not any(map(list_nodes, nodes))


@pytest.mark.slow
@virtual
async def test_a_short_rollout_and_a_killed_node_raise_no_alarm():
    async with Fleet(*OLD, election="claims").running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b", wait=60)
        await b.reload(*NEW)
        await anyio.sleep(20)
        await a.reload()
        await anyio.sleep(60)
        await b.reload(*OLD)
        await anyio.sleep(5)
        b.kill()
        await anyio.sleep(100)
        c = await fleet.start("c", wait=0.1)
        await c.reload(*NEW)
        await anyio.sleep(100)
        assert not a.logged("different jobs") + c.logged("different jobs")

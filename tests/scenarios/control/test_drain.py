"""A drained node hands leadership over and stops competing, while its runs finish."""

import asyncio
import signal
from collections import Counter
from dataclasses import replace
from functools import partial

import anyio
import pytest

from cronstable.api import ClusterPolicy, Done, Drain, Refused, StartRun, StoreUnavailable, Undrain
from cronstable.leadership import LeaseTiming
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.testing.clock import until
from tests.daemons import DUE, Fleet, Node, make_job, virtual

TICK = make_job("tick", "* * * * * * *")
PREFER = make_job("prefer", "* * * * * * *", cluster_policy=ClusterPolicy.PREFER_LEADER)


class PartialNode(Node):
    """A daemon whose backend leaves the fleet's ``hidden`` fields out of its view, and may fail to release."""

    can_release = True

    def make_election(self, *arguments):
        election = super().make_election(*arguments)
        get_view = election.view

        def view():
            whole = get_view()
            return replace(whole, lease=replace(whole.lease, **dict.fromkeys(self.fleet.hidden)))

        election.view = view
        return election

    async def reach_election(self, point, operation):
        await super().reach_election(point, operation)
        if operation == "release" and not self.can_release:
            raise StoreUnavailable("the connection was reset")


@pytest.fixture(params=[(), ("expiry",), ("fence", "expiry", "holder")], ids=["whole", "no-expiry", "bare"])
def partial_fleet(request):
    """A fleet with the default ttl, which is longer than a drain's waits."""
    fleet = Fleet(make_job(), election="claims")
    fleet.node_class, fleet.hidden, fleet.timing = PartialNode, request.param, LeaseTiming.for_ttl(15)
    return fleet


def assert_once_each(fleet, first, last):
    counts = Counter(start.at - DUE for start in fleet.starts if start.job == "tick")
    assert [counts[at] for at in range(first, last)] == [1] * (last - first)


@pytest.mark.parametrize("election", ["claims", "lease"])
@virtual
async def test_a_drained_leader_hands_over_and_stays_out_until_it_is_undrained(election):
    async with Fleet(TICK, PREFER, election=election).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b", wait=30)
        assert await a.do(Drain()) == await a.do(Drain()) == Done(message="b leads")
        before = len(fleet.starts)
        fleet.sections["cluster"] = {"connectTimeout": 3}  # This restarts the election.
        await a.reload()
        await anyio.sleep(10)
        await b.stop()
        await anyio.sleep(20)
        assert (a.leads, a.snapshot().drained) == (False, True)
        assert {start.node for start in fleet.starts[before:]} == {"b"}
        assert isinstance(await a.do(StartRun("tick")), Done)
        await a.do(Undrain())
        await fleet.wait_until(90)
        assert (a.leads, a.snapshot().drained, fleet.starts[-1].node) == (True, False, "a")
        if election == "claims":
            fleet.starts = [start for start in fleet.starts if start.at]
            assert_once_each(fleet, 10, 89)


@virtual
async def test_a_run_that_needs_the_lease_is_gone_before_the_successor_leads():
    job = {"name": "job", "command": "true", "schedule": "0 * * * *", "onLeaseLost": "kill"}
    async with Fleet(job, election="claims", lasts=100).running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(1)
        (process,) = fleet.starts
        # It ignores SIGTERM, and is slow to die. Timers for both signals would be due at once, in any order.
        end_later = partial(asyncio.get_running_loop().call_later, 1.5, process.end)
        process.end = lambda killed_by=None: killed_by == signal.SIGKILL and end_later(killed_by)
        fleet.tasks.start_soon(a.do, Drain())
        await until(lambda: b.leads, within=5, every=0.05)
        assert process.killed_by == signal.SIGKILL


@pytest.mark.slow
@virtual
async def test_runs_finish_on_the_drained_node_and_still_block_their_job():
    job = make_job(concurrency_policy=ConcurrencyPolicy.FORBID)
    async with Fleet(job, election="claims", lasts=100).running() as fleet:
        a, _ = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(10)
        assert isinstance(await a.do(Drain()), Done)
        await fleet.wait_until(130)
        assert [(start.node, start.at - DUE, start.signals) for start in fleet.starts] == [("a", 0, []), ("b", 120, [])]
        assert [row.outcome for row in a.get_rows() if row.key.scheduled_at == DUE] == ["success"]


@pytest.mark.slow
@pytest.mark.parametrize("offset", [0.0, 0.4])
@virtual
async def test_claims_that_were_not_started_move_to_the_successor(offset):
    async with Fleet(TICK, election="claims").running() as fleet:
        fleet.prepare = 0.7
        a, b = await fleet.start("a"), await fleet.start("b")
        await fleet.wait_until(20 + offset)
        await a.do(Drain(force=True))
        await a.do(Undrain())
        await fleet.wait_until(40 + offset)
        assert await b.do(Drain()) == Done(message="a leads")
        await fleet.wait_until(90)
        assert_once_each(fleet, 10, 85)


@pytest.mark.parametrize("other", ["none", "killed", "drained"])
@virtual
async def test_the_last_candidate_refuses_without_giving_up_its_term(other):
    async with Fleet(TICK, election="claims").running() as fleet:
        a = await fleet.start("a")
        if other != "none":
            b = await fleet.start("b", wait=3)
            b.kill() if other == "killed" else await b.do(Drain())
        assert "last candidate" in (await a.do(Drain())).reason
        assert (a.leads, a.snapshot().drained, a.snapshot().tally.leader_transitions) == (True, False, 1)
        assert "no node is known to lead" in (await a.do(Drain(force=True))).message
        assert not a.leads


@pytest.mark.rotate("successor")
@pytest.mark.parametrize("successor", ["b", "a"], ids=["another-name", "the-same-name"])
@virtual
async def test_a_drain_needs_no_optional_field_of_the_view(successor, partial_fleet):
    async with partial_fleet.running() as fleet:
        leader, second, third = await fleet.start("a"), await fleet.start(successor), await fleet.start("c", wait=30)
        assert await third.do(Drain()) == Done(message="a leads")
        assert await leader.do(Drain()) == Done(message=f"{successor} leads")
        assert (leader.leads, second.leads) == (False, True)


@virtual
async def test_a_lease_that_was_not_released_is_no_successor(partial_fleet):
    async with partial_fleet.running() as fleet:
        a = await fleet.start("a", wait=30)
        a.can_release = False
        assert "no node is known to lead" in (await a.do(Drain(force=True))).message
        assert (fleet.lease.look().record.holder.name, a.snapshot().cluster.leader) == ("a", None)


@virtual
async def test_the_follower_of_a_dead_leader_is_the_last_candidate(partial_fleet):
    async with partial_fleet.running() as fleet:
        a, b = await fleet.start("a"), await fleet.start("b", wait=30)
        a.kill()
        assert isinstance(await b.do(Drain()), Refused)
        assert not b.snapshot().drained


@virtual
async def test_where_nodes_cannot_be_asked_the_lease_is_taken_back():
    async with Fleet(TICK, election="lease").running() as fleet:
        a = await fleet.start("a", wait=5)
        assert "no other node took over" in (await a.do(Drain())).reason
        await anyio.sleep(1)
        assert (a.leads, a.snapshot().drained) == (True, False)


@virtual
async def test_two_drains_at_once_leave_a_candidate():
    async with Fleet(TICK, election="claims").running() as fleet:
        nodes = await fleet.start("a"), await fleet.start("b", wait=30)
        async with anyio.create_task_group() as tasks:
            for node in nodes:
                tasks.start_soon(node.do, Drain())
        await anyio.sleep(5)
        assert any(node.leads for node in nodes)


@pytest.mark.parametrize(("election", "words"), [(None, "no election"), ("scripted", "backend cannot drain")])
@virtual
async def test_a_node_that_cannot_drain_says_so(election, words):
    async with Fleet(TICK, election=election).running() as fleet:
        node = await fleet.start()
        assert words in (await node.do(Drain(force=True))).reason

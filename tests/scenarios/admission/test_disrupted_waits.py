"""Waiting attempts under the rarer faults, each first found by a seed of ``tests/fates``."""

import copy

import anyio
import pytest

from cronstable.api import Drain, Undrain
from cronstable.testing.clock import until
from tests.daemons import DUE, Node, virtual
from tests.scenarios.flows import Flow, child, job, list_skips

ONE = {"db": {"limit": 1}}


@virtual
async def test_a_node_that_was_drained_takes_on_the_waits_of_its_successor():
    flow = Flow(job("a"), child("b", "a"), election="claims")
    async with flow.running():
        first, second = await flow.start("a"), await flow.start("b")
        await flow.wait_until(-10)
        await first.do(Drain())
        await flow.wait_until(2)
        await first.do(Undrain())
        await second.stop()
        await flow.wait_until(30)
        assert [(start.job, start.node) for start in flow.starts] == [("a", "b"), ("b", "a")]


@pytest.mark.parametrize("saved_at", [-5, 5], ids=["before-the-waits", "before-a-start"])
@virtual
async def test_a_leader_restores_the_waits_that_it_remembers_after_a_rollback(saved_at):
    flow = Flow(*(job(name, pool="db") for name in "abc"), election="claims", pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(saved_at)
        backup = copy.deepcopy(flow.lease)
        await flow.wait_until(13)
        flow.lease.record, flow.lease.records = backup.record, backup.records
        await flow.wait_until(60)
        assert node.logged("went back in time")
        assert flow.timeline == [("a", 0), ("b", 10), ("c", 20)]


@virtual
async def test_a_waiting_prefer_leader_job_starts_when_the_store_is_lost():
    jobs = (job(name, pool="db", clusterPolicy="PreferLeader") for name in "ab")
    flow = Flow(*jobs, election="claims", pools=ONE)
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(1)
        node.election_down = True
        await flow.wait_until(30)
        node.election_down = False
        await flow.wait_until(60)
        assert flow.timeline == [("a", 0), ("b", 10)]


@virtual
async def test_the_wait_of_a_removed_job_gets_one_row():
    flow = Flow(job("a"), child("b", "a"), election="claims", state="shared")
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(5)
        await node.reload(job("a"))
        await flow.wait_until(30)
        assert [row["skipReason"] for row in flow.read_stream("runs/b")] == ["disabled"]


@virtual
async def test_the_own_runs_of_followers_take_no_permit_from_the_leader():
    local = job("local", pool="db", clusterPolicy="EveryNode", concurrencyPolicy="Forbid")
    flow = Flow(local, job("a", "10 0 * * * * *", pool="db"), election="claims", pools={"db": {"limit": 2}})
    flow.lasts = 30
    async with flow.running():
        node, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(20)
        assert (flow.timeline[2:], list_skips(node, "a")) == ([("a", 10)], [])


@virtual
async def test_the_rerun_of_an_interrupted_run_waits_for_the_own_runs_of_the_next_leader():
    local = job("local", "1 0 * * * * *", pool="db", clusterPolicy="EveryNode")
    flow = Flow(job("a", pool="db", onUnfinishedClaim="rerun"), local, election="claims", pools=ONE)
    flow.lasts = 30
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(2)
        first.kill()
        await flow.wait_until(40)
        assert flow.timeline == [("a", 0), ("local", 1), ("a", 32)]  # at the next sweep


@virtual
async def test_expired_waits_past_the_tenth_warning_are_summed_up():
    jobs = (job(f"job-{n}", pool="db") for n in range(14))
    flow = Flow(*jobs, pools={"db": {"limit": 1, "maxWaitSeconds": 5}})
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(8)
        assert (len(node.logged("missed the occurrence")), len(node.logged("3 more occurrences of 3 jobs"))) == (10, 1)


@virtual
async def test_a_parent_whose_success_is_in_the_log_is_not_rerun_although_its_row_was_lost():
    class SlowToStore(Node):
        async def reach_state(self, operation, *arguments):
            await anyio.sleep(0.2)

    jobs = (job(name, pool="db", onUnfinishedClaim="rerun") for name in "ab")
    flow = Flow(*jobs, child("c", "a", "b"), election="claims", state="shared", pools=ONE)
    flow.node_class = SlowToStore
    async with flow.running():
        first, _ = await flow.start("a"), await flow.start("b")
        await flow.wait_until(10.05)
        first.kill()
        await flow.wait_until(60)
        assert [(start.job, start.attempt) for start in flow.starts] == [("a", 0), ("b", 0), ("b", 1), ("c", 0)]


@virtual
async def test_the_log_keeps_the_last_success_of_a_parent_that_is_disabled_afterwards():
    late = job("b", "1 * * * *", after=["a"])
    flow = Flow(job("a"), late, election="claims")
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(20)
        await node.stop()
        flow.jobs = [job("a", enabled=False), late]
        await flow.start()
        await flow.wait_until(70)
        assert flow.timeline == [("a", 0), ("b", 60)]


@virtual
async def test_a_child_starts_as_soon_as_the_state_store_is_back_with_the_result_of_its_parent():
    flow = Flow(job("a"), job("b", "1 * * * *", after=["a"]), state="local")
    async with flow.running():
        node = await flow.start()
        await flow.wait_until(20)
        await node.stop()
        node = await flow.start()
        node.state_down = True
        await flow.wait_until(100)
        node.state_down = False
        await until(lambda: node.snapshot().state.error is None, within=30)
        assert len(flow.starts) == 1
        await anyio.sleep(2)
        assert [start.job for start in flow.starts] == ["a", "b"]


@pytest.mark.slow
@virtual
async def test_a_wait_is_not_overtaken_by_a_newer_one_that_was_logged_while_an_earlier_gap_stayed_open():
    jobs = job("a", "0,40 * * * * * *"), child("b", "a"), job("tick", "*/2 * * * * * *")
    window = {"catchUp": {"window": 10}}
    flow = Flow(*jobs, lengths={"a": 100, "tick": 0}, election="claims", state="shared", cluster=window)
    async with flow.running():
        first, second = await flow.start("a"), await flow.start("b")
        await flow.wait_until(2)
        first.election_down = second.election_down = first.state_down = True
        await flow.wait_until(35)
        first.election_down = False
        await flow.wait_until(45)
        second.election_down = False
        await flow.wait_until(55)
        first.request_stop()
        await flow.wait_until(110)
        assert ("b", DUE) in [(start.job, start.at) for start in flow.starts]

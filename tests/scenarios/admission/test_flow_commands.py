"""Manual starts into pools, reruns and cancellations of waiting attempts, on whole daemons."""

import math
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import CancelRun, Done, Drain, Pause, RerunOccurrence, StartRun
from cronstable.testing.clock import until
from tests.daemons import DUE, REPORT, Fleet, virtual

HOURLY = "0 * * * *"
POOLS = {"db": {"limit": 1}}
SETUPS = {
    "alone": {},
    "cluster": {"election": "claims"},
    "cluster with a store": {"election": "claims", "state": "shared"},
}
everywhere = pytest.mark.parametrize("setup", SETUPS)
in_clusters = pytest.mark.parametrize("setup", list(SETUPS)[1:])


def job(name, schedule=None, **keys):
    return {"name": name, "command": "true", **({"schedule": schedule} if schedule else {}), **keys}


def chain(**orders):
    return [
        job("orders", HOURLY, **orders),
        job("users", HOURLY),
        job("report", after=["orders", "users"]),
        job("mail", after=["report"]),
        job("cleanup", after=[{"job": "report", "when": "always"}]),
    ]


@asynccontextmanager
async def running(setup, *jobs, failing=(), **keys):
    """Yield the fleet, and the node that takes the commands. In a cluster, that is ``c``, and ``a`` leads."""
    async with Fleet(*jobs, at=DUE - 22, pools=POOLS, **SETUPS[setup], **keys).running() as fleet:
        fleet.failing = set(failing)
        for name in "abc" if fleet.election else "a":
            node = await fleet.start(name, wait=1)
        await fleet.wait_until(-15)
        yield fleet, node


async def fail_over(fleet, how):
    """Replace the leader ``a`` by ``b``."""
    a, b, c = fleet.nodes
    await c.do(Drain(force=True))
    a.kill() if how == "kill" else a.request_stop()
    await until(lambda: b.leads, within=30)


def list_starts(fleet, since=0):
    return [(start.job, start.attempt) for start in fleet.starts[since:]]


def list_rows(node, name):
    return [(row.key.attempt, row.skip_detail or row.outcome.value) for row in node.get_rows(name)]


# -- manual starts


@everywhere
@virtual
async def test_a_start_into_a_full_pool_is_refused_unless_it_is_forced(setup):
    async with running(setup, job("x", HOURLY, pool="db"), job("y", "@manual", pool="db"), lasts=60) as (fleet, node):
        await fleet.wait_until(1)
        refusal = await node.do(StartRun("y", "key"))
        assert (refusal.admission, refusal.temporary) == ("wait", False)
        assert refusal.reason == "not started: pool db is full: x; try again later, or force the start to run it anyway"
        assert not any(each.get_rows("y") for each in fleet.nodes)

        done = await node.do(StartRun("y", "key", force=True))
        assert (await node.do(StartRun("y", "key"))).detail == done.detail
        assert [(start.job, start.node) for start in fleet.starts] == [("x", "a"), ("y", node.name)]


@pytest.mark.rotate("setup")
@everywhere
@pytest.mark.parametrize("force", [False, True])
@virtual
async def test_a_manual_run_takes_a_permit_until_it_ends(setup, force):
    y = job("y", "@manual", pool="db", params={"P": {"default": ""}})
    async with running(setup, job("x", HOURLY, pool="db"), y, lasts=30) as (fleet, node):
        assert isinstance(await node.do(StartRun("y", params=(("P", "value"),), force=force)), Done)
        await fleet.wait_until(25)
        manual, scheduled = fleet.starts
        assert (manual.node, manual.env["P"]) == (node.name, "value")
        assert manual.ended_at <= scheduled.when < manual.ended_at + 3


@pytest.mark.parametrize("policy", ["Allow", "Replace"])
@virtual
async def test_three_nodes_that_start_at_once_get_one_permit(policy):
    async with running("cluster", job("y", "@manual", pool="db", concurrencyPolicy=policy), lasts=8) as (fleet, _):
        for nodes in (fleet.nodes[1:], fleet.nodes):
            before = len(fleet.starts)
            async with anyio.create_task_group() as tasks:
                for node in nodes:
                    tasks.start_soon(node.do, StartRun("y"))
            await anyio.sleep(12)
            assert len(fleet.starts) == before + 1


@pytest.mark.parametrize("how", ["kill", "stop"])
@virtual
async def test_the_next_leader_counts_the_manual_run_of_a_follower(how):
    async with running("cluster", job("x", HOURLY, pool="db"), job("y", "@manual", pool="db"), lasts=60) as (
        fleet,
        node,
    ):
        await node.do(StartRun("y"))
        await fail_over(fleet, how)
        await fleet.wait_until(70)
        manual, scheduled = fleet.starts
        assert scheduled.when >= manual.ended_at


@virtual
async def test_a_stopping_follower_keeps_its_permit():
    async with running("cluster", job("x", HOURLY, pool="db"), job("y", "@manual", pool="db"), lasts=40) as (
        fleet,
        node,
    ):
        await node.do(StartRun("y"))
        await anyio.sleep(0.01)
        node.request_stop()
        await fleet.wait_until(35)
        manual, scheduled = fleet.starts
        assert scheduled.when >= manual.ended_at


@pytest.mark.slow
@virtual
async def test_the_retry_of_a_followers_manual_run_waits_for_a_permit():
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 14, "maximumDelay": 14, "backoffMultiplier": 1}}
    jobs = job("x", HOURLY, pool="db"), job("y", "@manual", pool="db", onFailure=retry)
    async with running("cluster with a store", *jobs, failing={"y"}, lasts=3) as (fleet, node):
        await node.do(StartRun("y"))
        await anyio.sleep(0.1)
        fleet.lasts = 30
        await fleet.wait_until(40)
        assert list_starts(fleet) == [("y", 0), ("x", 0), ("y", 1)]
        assert fleet.starts[2].when >= fleet.starts[1].ended_at


@virtual
async def test_a_killed_follower_loses_its_permit():
    async with running("cluster", job("x", HOURLY, pool="db"), job("y", "@manual", pool="db"), lasts=600) as (
        fleet,
        node,
    ):
        await node.do(StartRun("y"))
        await anyio.sleep(1)
        node.kill()
        await fleet.wait_until(20)
        assert list_starts(fleet) == [("y", 0), ("x", 0)]


@virtual
async def test_without_a_leader_only_a_forced_start_runs():
    async with running("cluster", job("y", "@manual", pool="db")) as (fleet, node):
        node.cut_off = True
        refusal = await node.do(StartRun("y"))
        assert refusal.temporary
        assert "no leader has answered within 9 s; force the start" in refusal.reason
        node.heal()
        await anyio.sleep(20)
        assert not fleet.starts
        node.cut_off = True
        await node.do(StartRun("y", force=True))
        await until(lambda: fleet.starts, within=1)


# -- reruns


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_a_rerun_repeats_the_descendants_in_order(setup):
    async with running(setup, *chain(), failing={"orders"}, lasts=8) as (fleet, node):
        await fleet.wait_until(130 if fleet.state else 20)
        fleet.failing, before = set(), len(fleet.starts)
        plan = await node.do(RerunOccurrence("orders", dry_run=True))
        expected = [("orders", "failure"), ("report", "skipped"), ("mail", "skipped"), ("cleanup", "success")]
        assert [(each.job, each.status) for each in plan.reruns] == expected
        assert plan.message is None

        assert (await node.do(RerunOccurrence("orders"))).reruns == plan.reruns
        assert "still waits, runs or will be retried" in (await node.do(RerunOccurrence("orders"))).reason
        await anyio.sleep(30)
        assert list_starts(fleet, before) == [("orders", 1), ("report", 1), ("mail", 1), ("cleanup", 1)]
        orders, report, mail, _ = starts = fleet.starts[before:]
        assert orders.ended_at <= report.when < report.ended_at <= mail.when
        assert {(start.node, start.at) for start in starts} == {("a", DUE)}
        assert orders.env["CRONSTABLE_OCCURRENCE_ID"] == fleet.starts[0].env["CRONSTABLE_OCCURRENCE_ID"]

        assert {each.status for each in (await node.do(RerunOccurrence("orders", dry_run=True))).reruns} == {"success"}
        assert "has succeeded" in (await node.do(RerunOccurrence("orders"))).reason


@everywhere
@virtual
async def test_a_rerun_that_fails_skips_the_descendants_that_had_succeeded(setup):
    async with running(setup, *chain(onPermanentFailure=REPORT), lasts=1) as (fleet, node):
        await fleet.wait_until(5)
        fleet.failing, before = {"orders"}, len(fleet.starts)
        for _ in range(2):
            assert isinstance(await node.do(RerunOccurrence("orders", force=True)), Done)
            await anyio.sleep(5)
        assert list_starts(fleet, before) == [("orders", 1), ("cleanup", 1), ("orders", 2), ("cleanup", 2)]
        leader = fleet.nodes[0]
        assert list_rows(leader, "report") == [(0, "success"), (1, "orders failed"), (2, "orders failed")]
        assert list_rows(leader, "mail") == [(0, "success"), (1, "report has no result"), (2, "report has no result")]
        assert len(await leader.read_rows("mail")) == 3
        assert len(fleet.messages) == 2


@pytest.mark.parametrize(("setup", "how"), [("alone", None), ("cluster with a store", "stop")])
@virtual
async def test_the_rerun_of_an_older_occurrence_has_all_its_retries(setup, how):
    retry = {"retry": {"maximumRetries": 2, "initialDelay": 10, "maximumDelay": 600, "backoffMultiplier": 2}}
    jobs = job("orders", "* * * * *", onFailure=retry), job("report", after=["orders"])
    async with running(setup, *jobs, failing={"orders"}) as (fleet, node):
        await fleet.wait_until(55)
        fleet.failing = set()
        await fleet.wait_until(61)
        before = len(fleet.starts)
        fleet.script = lambda process: setattr(process, "exit_code", int(process.attempt in (4, 5)))
        await node.do(RerunOccurrence("orders", DUE))
        if how:
            await anyio.sleep(3)
            await fail_over(fleet, how)
        await fleet.wait_until(110)
        assert list_starts(fleet, before) == [("orders", 4), ("orders", 5), ("orders", 6), ("report", 1)]
        first, second, third, report = fleet.starts[before:]
        assert [second.when - first.when, third.when - second.when] == pytest.approx([10, 20], abs=2)
        assert report.at == DUE


@pytest.mark.parametrize(("setup", "how"), [("cluster", "kill"), ("cluster with a store", "stop")])
@virtual
async def test_a_rerun_survives_a_failover(setup, how):
    jobs = *chain(pool="db"), job("y", "@manual", pool="db")
    async with running(setup, *jobs, failing={"orders"}, lasts=1) as (fleet, node):
        await fleet.wait_until(5)
        fleet.failing, fleet.lasts, before = set(), 40, len(fleet.starts)
        await node.do(StartRun("y"))
        await anyio.sleep(0.1)
        fleet.lasts = 1
        await node.do(RerunOccurrence("orders"))
        await fail_over(fleet, how)
        await fleet.wait_until(60)
        assert list_starts(fleet, before) == [("y", 0), ("orders", 1), ("report", 1), ("mail", 1), ("cleanup", 1)]
        assert fleet.starts[before + 1].when >= fleet.starts[before].ended_at


@pytest.mark.rotate("setup")
@everywhere
@virtual
async def test_two_reruns_at_once_repeat_each_occurrence_once(setup):
    async with running(setup, *chain(), failing={"orders"}) as (fleet, node):
        await fleet.wait_until(5)
        before = len(fleet.starts)
        async with anyio.create_task_group() as tasks:
            for each in (node, fleet.nodes[len(fleet.nodes) // 2]):
                tasks.start_soon(each.do, RerunOccurrence("orders"))
        await anyio.sleep(30)
        assert list_starts(fleet, before) == [("orders", 1), ("cleanup", 1)]


@virtual
async def test_a_rerun_covers_the_past_occurrences_of_a_child_with_its_own_schedule():
    jobs = job("orders", HOURLY), job("poll", "*/20 * * * * * *", after=["orders"])
    async with running("cluster with a store", *jobs, failing={"orders"}) as (fleet, node):
        await fleet.wait_until(45)
        fleet.failing = set()
        await node.do(RerunOccurrence("orders"))
        await fleet.wait_until(61)
        polls = [(start.at - DUE, start.attempt) for start in fleet.starts if start.job == "poll"]
        assert polls == [(0, 1), (20, 1), (40, 1), (60, 0)]


@virtual
async def test_a_rerun_is_refused_with_a_remedy():
    jobs = *chain(), job("boot", "@reboot")
    async with running("alone", *jobs, failing={"orders"}) as (fleet, node):
        await fleet.wait_until(5)
        await node.do(Pause("orders", math.inf))
        for command, text in [
            (RerunOccurrence("orders"), "the job is paused"),
            (RerunOccurrence("orders", DUE + 1), "before it, use --scheduled-at 2027-01-15T08:00:00+00:00"),
            (RerunOccurrence("orders", DUE + 3600), "is in the future"),
            (RerunOccurrence("users", DUE - 3600), "may have run"),
            (RerunOccurrence("boot"), "`cronstable run` starts it now"),
        ]:
            assert text in (await node.do(command)).reason


# -- cancellations


@everywhere
@virtual
async def test_cancel_skips_the_waiting_attempts_and_their_children(setup):
    jobs = job("x", HOURLY, pool="db"), job("y", HOURLY, pool="db"), job("z", after=["y"])
    async with running(setup, *jobs, lasts=20) as (fleet, node):
        await fleet.wait_until(1)
        done = await node.do(CancelRun("y"))
        assert [(each.node, each.runs, each.waiting) for each in done.cancelled.nodes] == [("a", 0, 1)]
        assert (await node.do(CancelRun("y"))).reason.startswith("the job is not running")
        await anyio.sleep(0.01)
        assert list_rows(fleet.nodes[0], "y") == [(0, "cancelled by operator")]
        assert list_rows(fleet.nodes[0], "z") == [(0, "y has no result")]
        if fleet.election:
            await fail_over(fleet, "kill")
        await fleet.wait_until(40)
        assert list_starts(fleet) == [("x", 0)]


@pytest.mark.slow
@pytest.mark.rotate("setup")
@in_clusters
@virtual
async def test_cancel_reaches_an_idle_leader(setup):
    async with running(setup, job("x", HOURLY, pool="db"), job("y", "@manual", pool="db"), lasts=90) as (fleet, node):
        await fleet.nodes[1].do(StartRun("y"))
        await fleet.wait_until(30)
        assert [each.waiting for each in (await node.do(CancelRun("x"))).cancelled.nodes] == [1]
        await fleet.wait_until(100)
        assert list_starts(fleet) == [("y", 0)]


@everywhere
@virtual
async def test_cancel_does_not_let_the_next_occurrence_into_the_freed_permit(setup):
    async with running(setup, job("x", "0,5,10 0 * * * * *", pool="db"), lasts=600) as (fleet, node):
        await fleet.wait_until(12)
        done = await node.do(CancelRun("x"))
        assert [(each.runs, each.waiting) for each in done.cancelled.nodes] == [(1, 2)]
        await fleet.wait_until(25)
        assert len(fleet.starts) == 1


@virtual
async def test_cancel_says_so_if_no_leader_answers():
    async with running("cluster", job("x", HOURLY, pool="db")) as (_, node):
        node.cut_off = True
        refusal = await node.do(CancelRun("x"))
        assert refusal.temporary
        assert "attempts of the job may still wait" in refusal.reason

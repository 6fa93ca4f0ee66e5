"""A durable run that was started by hand outlives its daemon, also without a shared state store."""

import pytest

from cronstable.api import StartRun
from tests.daemons import virtual
from tests.scenarios.runners import list_reports, make_job


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log local"])
@pytest.mark.parametrize("starter", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("fault", ["request_stop", "kill"])
@virtual
async def test_the_leader_follows_it_and_starts_nothing_beside_it(fleet, engine, starter, fault):
    async with fleet.running(**make_job("job", "3-20", concurrencyPolicy="Forbid")) as nodes:
        node = nodes[starter]
        await node.do(StartRun("job"))
        await fleet.wait_until(2)
        getattr(node, fault)()
        await fleet.wait_until(4)
        assert not node.is_running
        await fleet.start(node.name)
        await fleet.wait_until(30)
        assert (list_reports(fleet), engine.has_overlap()) == ([(None, 0, 0)], False)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("idempotent", [True, False])
@virtual
async def test_it_is_reported_and_retried_once_through_rolling_restarts(fleet, engine, idempotent):
    engine.declare(idempotent=idempotent)
    job = make_job("job", schedule="@manual", lasts=[30, 1, 1], exit_code=3, retry=True)
    async with fleet.running(**job, params={"A": {"default": "x"}}) as nodes:
        await nodes[1].do(StartRun("job", params=(("A", "y"),)))
        for second in (0, 3, 12, 15, 35, 38):
            await fleet.wait_until(second)
            await (node := nodes.pop()).stop()
            nodes.insert(0, await fleet.start(node.name))
        await fleet.wait_until(60)
        assert list_reports(fleet) == [(None, attempt, 3) for attempt in range(3)]
        assert [run.params for run in engine.list_runs()] == [{"A": "y"}] * 3


@pytest.mark.parametrize("setup", ["log"])
@virtual
async def test_a_run_whose_retry_could_start_twice_stays_with_a_node_that_is_cut_off(fleet, engine):
    engine.declare(idempotent=False)
    async with fleet.running(schedule="@manual") as (_, follower):
        await follower.do(StartRun("job"))
        await fleet.wait_until(0)
        follower.cut_off = True
        await fleet.wait_until(30)
        assert list_reports(fleet) == [(None, 0, 0)]


@pytest.mark.parametrize(("setup", "count"), [("single", 1), ("log", 20)], ids=["no store", "too many"])
@virtual
async def test_a_run_that_no_daemon_can_follow_goes_on_and_is_reported(fleet, engine, count):
    async with fleet.running(schedule="@manual") as (a, *_):
        for _ in range(count):
            await a.do(StartRun("job"))
        await fleet.wait_until(0)
        a.request_stop()
        await fleet.wait_until(5)
        assert a.is_running
        await a.stop()
        await fleet.wait_until(30)
        reason = f"interrupted: its daemon has stopped, and no other can follow it; it goes on as {[*engine.runs][-1]}"
        assert (None, 0, reason) in list_reports(fleet)
        assert len(fleet.reports) == count
        assert not any(run.cancelled.is_set() for run in engine.list_runs())

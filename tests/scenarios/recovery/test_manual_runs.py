"""A durable run that was started by hand outlives its daemon, also without a shared state store."""

from functools import partial
from unittest.mock import patch

import anyio
import pytest

from cronstable.api import Outcome, StartRun
from cronstable_daemon.cli.remote import overlap
from tests.daemons import Node, virtual
from tests.gossip import Gossip
from tests.scenarios.runners import Engine, list_reports, make_job
from tests.terminal import type_in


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


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "lease shared"])
@pytest.mark.parametrize("name", ["b", "c"])
@virtual
async def test_no_manual_start_takes_the_slot_of_a_run_whose_daemon_has_died(fleet, engine, name):
    job = make_job("job", "0", lasts=100, concurrencyPolicy="Forbid", concurrencyScope="cluster")
    async with fleet.running(**job) as (a, b):
        node = {"b": b, "c": await fleet.start("c")}[name]
        await fleet.wait_until(3)
        a.kill()
        for second in range(4, 60, 4):
            await fleet.wait_until(second)
            await node.do(StartRun("job"))
        await fleet.wait_until(110)
        assert len(engine.runs) == 1
        await node.do(StartRun("job"))
        await fleet.wait_until(112)
        assert len(engine.runs) == 2
        assert [each.record.outcome for each in fleet.messages] == [Outcome.SUCCESS]


@pytest.mark.parametrize("setup", ["single local"])
@virtual
async def test_a_manual_start_waits_until_a_starting_daemon_has_found_its_runs(fleet, engine):
    async with fleet.running(**make_job("job", "0", lasts=100, concurrencyPolicy="Forbid")) as (node,):
        await fleet.wait_until(3)
        await node.stop()
        with patch.object(Node, "reach_state", lambda *_: anyio.sleep(0.1)):
            node = await fleet.start("a", wait=0.05)
            assert not node.snapshot().ready
            assert "Forbid" in (await node.do(StartRun("job"))).reason
        assert len(engine.runs) == 1


@virtual
async def test_a_manual_start_warns_of_a_run_whose_gossip_peer_was_lost():
    fleet = Gossip(state="local", interval=5, timeout=2)
    engine, fleet.jobs = Engine(fleet), [make_job("job", "0", lasts=100, concurrencyPolicy="Forbid")]
    async with fleet.running():
        a, b, _ = [await fleet.start(name) for name in "abc"]
        await fleet.wait_until(10)
        a.kill()
        said = set()
        for second in range(11, 45):
            await fleet.wait_until(second)
            with (
                # The command's module comes first. If it were imported under the next patch, it would keep that.
                patch("cronstable_daemon.cli.remote.run.can_ask", lambda: True),
                patch.object(overlap, "can_ask", lambda: True),
                patch("click.confirm", partial(_decline, said)),
            ):
                assert (await type_in(b, "run job")).code == 1
        assert any("a was lost during run " in text for text in said)
        assert len(engine.runs) == 1


def _decline(said, question, **_):
    said.add(question)
    return False

"""With gossip and no shared store, a job's next owner follows its remote run."""

import anyio
import pytest

from cronstable.api import CancelRun, Outcome, StartRun
from tests.daemons import DUE, REPORT, virtual
from tests.gossip import Gossip, GossipNode
from tests.scenarios.runners import RETRY, Engine

pytestmark = pytest.mark.slow


def make_world(seconds="0", *, state="local", lasts=90, exit_code=0, **keys):
    job = {"name": "job", "schedule": f"{seconds} 0 8 * * * *", "engine": {"lasts": lasts, "exit": exit_code}}
    job |= {"timezone": "UTC", "onSuccess": REPORT, "onFailure": REPORT | RETRY, "onUnfinishedClaim": "rerun"}
    world = Gossip(job | keys, state=state, interval=5, timeout=2)
    return world, Engine(world)


def list_results(world):
    rows = (each.record for each in world.messages if each.event in ("onSuccess", "onFailure") and not each.alert)
    return [(row.key.scheduled_at - DUE, row.key.attempt, row.exit_code) for row in rows]


async def lose_leader(world, event):
    a, _, _ = await world.start_all()
    await world.wait_until(3)
    assert a.snapshot().live
    if event == "stop":
        with anyio.fail_after(5):
            await a.stop()
    else:
        getattr(a, event)()
    return a


@pytest.mark.rotate("event")
@pytest.mark.parametrize("event", ["kill", "stop", "freeze"])
@pytest.mark.parametrize(("state", "back_at"), [("local", 6), ("local", 55), ("local", 120), (None, 120)])
@virtual
async def test_each_attempt_is_reported_once_whenever_the_first_node_returns(state, event, back_at):
    world, engine = make_world(state=state, lasts=[90, 1, 1], exit_code=3)
    async with world.running():
        a = await lose_leader(world, event)
        await world.wait_until(back_at)
        a.heal() if event == "freeze" else await world.start("a")
        await world.wait_until(160)
        assert (list_results(world), engine.has_overlap()) == ([(0, attempt, 3) for attempt in range(3)], False)


@virtual
async def test_a_node_without_quorum_leaves_the_end_to_the_majority():
    world, _ = make_world(lasts=60)
    async with world.running():
        a, _, _ = await world.start_all()
        await world.wait_until(3)
        world.network.cut("a", "bc", silent=True)
        await world.wait_until(80)
        assert not a.get_runs("job").history
        world.network.heal()
        await world.wait_until(110)
        assert [row.node for row in a.get_runs("job").history] == ["b"]
        assert (list_results(world), a.get_runs("job").running) == ([(0, 0, 0)], ())


@virtual
async def test_the_end_of_an_adopted_manual_run_waits_for_a_quorum():
    world, _ = make_world(lasts=40, schedule="@manual")
    async with world.running():
        a, b, _ = await world.start_all()
        await world.wait_until(0)
        await a.do(StartRun("job"))
        await world.wait_until(3)
        await a.stop()
        await world.wait_until(15)
        assert b.snapshot().live
        world.network.cut("b", "c", silent=True)
        await world.wait_until(60)
        assert not b.get_runs("job").history
        world.network.heal()
        await world.wait_until(90)
        assert [row.outcome for row in b.get_runs("job").history] == [Outcome.SUCCESS]


@virtual
async def test_a_follower_whose_job_has_moved_on_reports_the_failure_as_permanent():
    world, _ = make_world(state=None, exit_code=3, onPermanentFailure=REPORT)
    async with world.running():
        await lose_leader(world, "kill")
        await world.wait_until(55)
        await world.start("a")
        await world.wait_until(160)
        assert [each.event for each in world.messages if not each.alert] == ["onFailure", "onPermanentFailure"]


@pytest.mark.parametrize("event", ["kill", "stop"])
@virtual
async def test_forbid_and_the_timeout_hold_during_and_after_the_takeover(event):
    world, engine = make_world("*/4", lasts=[900, 1], concurrencyPolicy="Forbid", executionTimeout=70)
    async with world.running():
        await lose_leader(world, event)
        await world.wait_until(90)
        assert (list_results(world), engine.has_overlap()) == ([(0, 0, -100), (0, 1, 0)], False)


@pytest.mark.parametrize("event", ["kill", "stop"])
@virtual
async def test_a_run_that_has_ended_unseen_does_not_cost_the_next_occurrence(event):
    second = 16 if event == "kill" else 5
    world, _ = make_world(f"0,{second}", lasts=4, concurrencyPolicy="Forbid")
    async with world.running():
        await lose_leader(world, event)
        await world.wait_until(60)
        assert list_results(world) == [(0, 0, 0), (second, 0, 0)]


@virtual
async def test_a_stop_waits_for_the_run_if_no_peer_answers():
    class DeafNode(GossipNode):
        async def answer(self, body):
            if b'"fates"' in body:
                raise ValueError("the message is malformed")
            return await super().answer(body)

    world, _ = make_world(lasts=20)
    world.node_class = DeafNode
    async with world.running():
        a, _, _ = await world.start_all()
        await world.wait_until(3)
        await a.stop()
        assert list_results(world) == [(0, 0, 0)]


@virtual
async def test_a_cancel_outlasts_the_leader():
    world, engine = make_world(exit_code=3)
    async with world.running():
        a, b, _ = await world.start_all()
        await world.wait_until(3)
        engine.delay = None
        await a.do(CancelRun("job"))
        await anyio.sleep(2)
        a.kill()
        engine.delay = 0.01
        await world.wait_until(120)
        assert [row.outcome for row in b.get_runs("job").history] == [Outcome.CANCELLED]
        assert [run.exit_code for run in engine.list_runs()] == [143]

"""A new gossip cluster tells what a fault in its first seconds has cost, and is silent without a fault."""

import anyio
import pytest

from cronstable.testing.clock import until
from tests.daemons import DUE, virtual
from tests.gossip import Gossip, every, once

pytestmark = pytest.mark.slow

EACH_SECOND = "* * * * * * *"


def list_alerts(world):
    return [each.record.skip_reason for each in world.list_told() if each.alert is not None]


@pytest.mark.rotate("state", "distribution")
@pytest.mark.parametrize("distribution", ["single-leader", "spread"])
@pytest.mark.parametrize("state", [None, "local", "shared"])
@virtual
async def test_a_time_that_the_frozen_first_leader_may_have_started_is_told_and_not_started(state, distribution):
    jobs = [once(f"rare{n}", 0, onMissed="run-once") for n in range(9)]
    async with Gossip(*jobs, at=DUE - 5, state=state, distribution=distribution).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-1)
        a.freeze()
        await world.wait_until(90)
        a.heal()
        await world.wait_until(150)
        lost = [job["name"] for job in jobs if not world.list_starts(job["name"])]
        assert lost
        assert len(world.starts) == len(jobs) - len(lost)
        assert [world.list_missed(name) for name in lost] == [[(0, 0, "fate-unknown")]] * len(lost)
        assert sorted(each.job.name for each in world.list_told()) == lost


@pytest.mark.parametrize("second", [0, 15])
@virtual
async def test_a_leader_that_freezes_before_its_first_update_is_watched_too(second):
    async with Gossip(once("job", second), at=DUE - 3).running() as world:
        nodes = [await world.start(name, wait=0.003) for name in "abc"]
        await until(lambda: nodes[0].leads, within=2, every=0.001)
        nodes[0].freeze()
        await world.wait_until(90)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@virtual
async def test_a_leader_that_freezes_before_its_peer_sees_the_quorum_is_watched_too():
    async with Gossip(once("job", 0), at=DUE - 3.6).running() as world:
        c, b = await world.start("c", wait=3), await world.start("b", wait=0.001)
        await until(lambda: c.leads, within=0.5, every=0.001)
        c.freeze()
        await world.wait_until(0.1)
        assert not b.snapshot().cluster.quorate
        await world.start("a")
        await world.wait_until(120)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@virtual
async def test_a_first_leader_that_is_back_from_a_power_cut_before_the_next_poll_is_in_doubt():
    async with Gossip(once("job", 0), at=DUE - 5, interval=120).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-1)
        world.network.cut("a", "bc", silent=True)
        a.kill()
        await world.wait_until(1)
        world.network.heal()
        await world.start("a")
        await world.wait_until(200)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@virtual
async def test_a_first_leader_that_thaws_before_the_next_poll_catches_up():
    async with Gossip(once("job", 0, onMissed="run-once"), at=DUE - 5, interval=120).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(-1)
        a.freeze()
        await world.wait_until(14)
        a.heal()
        await world.wait_until(60)
        assert (world.list_starts("job"), world.list_told()) == ([("a", 0)], [])


@virtual
async def test_a_short_freeze_is_told_while_the_third_node_has_not_started():
    async with Gossip(once("job", 0), at=DUE - 9.8).running() as world:
        a, _ = await world.start("a"), await world.start("b")
        await world.wait_until(-0.5)
        a.freeze()
        await world.wait_until(7)
        a.heal()
        await world.wait_until(60)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@virtual
async def test_a_node_that_never_met_the_first_leader_tells_its_loss():
    async with Gossip(once("job", 0), at=DUE - 5).running() as world:
        b, _ = await world.start("b"), await world.start("c")
        await world.wait_until(-1)
        b.freeze()
        await world.wait_until(100)
        await world.start("a")
        await world.wait_until(200)
        assert (world.starts, list_alerts(world)) == ([], ["fate-unknown"])


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@virtual
async def test_a_later_freeze_casts_no_doubt_on_the_first_runs(state):
    async with Gossip(every("job", EACH_SECOND), at=DUE, state=state, interval=120).running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(90.5)
        a.freeze()
        await world.wait_until(280)
        assert min(first for first, _, _ in world.list_missed("job")) > 60


@pytest.mark.parametrize(("order", "gap"), [("abc", 0.1), ("cba", 3), ("cba", 20), ("bca", 200)])
@virtual
async def test_a_healthy_start_is_silent_also_after_a_later_fault(order, gap):
    # The second node starts just before a time is due, so that time can fall into a change of the leader.
    async with Gossip(every("job", EACH_SECOND), at=DUE - gap - 0.005).running() as world:
        for name in order:
            await world.start(name, wait=gap)
        await anyio.sleep(50)
        world.up["c"].kill()
        await anyio.sleep(30)
        assert world.starts
        assert (world.list_missed("job"), world.list_told()) == ([], [])

"""A gossip cluster with a store on each node tells of the nights that passed while all nodes were down."""

import anyio
import pytest

from cronstable.api import Pause, Resume
from tests.daemons import DUE, virtual
from tests.gossip import NAMES, Gossip, every

pytestmark = pytest.mark.slow

DAY = 86_400


def make_world(**keys):
    return Gossip(every("job", "0 8 * * *", onMissed="run-once"), state="local", interval=10, **keys)


async def cut_power(world, until):
    """Kill all nodes, and let the time pass."""
    for node in world.up.values():
        node.kill()
    await world.wait_until(until)


def list_alerts(world):
    return [(each.record.key.scheduled_at - DUE, each.record.occurrences) for each in world.list_told() if each.alert]


@pytest.mark.parametrize(
    ("ran", "nights", "distribution"), [(1, 1, "single-leader"), (0, 1, "single-leader"), (1, 3, "spread")]
)
@virtual
async def test_lost_nights_alert_once_and_are_not_started(ran, nights, distribution):
    async with make_world(distribution=distribution).running() as world:
        await world.start_all()
        await world.wait_until(5 if ran else -5)
        await cut_power(world, (ran + nights - 1) * DAY + 3600)
        await world.start_all()
        await anyio.sleep(40)
        assert list_alerts(world) == [(ran * DAY, nights)]
        assert [node.get_runs("job").missed.skip_reason for node in world.up.values()] == ["fate-unknown"] * 3
        await cut_power(world, 0)
        await world.start_all()
        await anyio.sleep(40)
        assert (len(world.starts), len(world.list_missed("job")), len(list_alerts(world))) == (ran, 1, 1)


@virtual
async def test_a_night_that_only_one_node_saw_is_told():
    async with make_world().running() as world:
        await world.start_all()
        await world.wait_until(5)
        await cut_power(world, DAY - 40)
        c = await world.start("c")
        await world.wait_until(DAY + 30)
        assert c.get_rows()[-1].skip_reason == "no-quorum"
        await world.start("a")
        await world.start("b")
        await world.wait_until(DAY + 80)
        assert list_alerts(world) == [(DAY, 1)]


@virtual
async def test_nothing_is_told_until_every_node_can_be_asked():
    """Only the absent node has the row of the first night."""
    async with make_world().running() as world:
        await world.start_all()
        await world.wait_until(5)
        await cut_power(world, DAY + 3600)
        await world.start("b")
        await world.start("c")
        await anyio.sleep(60)
        assert world.list_told() == []
        await world.start("a")
        await anyio.sleep(40)
        assert list_alerts(world) == [(DAY, 1)]


@virtual
async def test_a_paused_night_is_not_missed():
    async with make_world().running() as world:
        a, _, _ = await world.start_all()
        await world.wait_until(5)
        await a.do(Pause("job", DUE + DAY + 60))
        await anyio.sleep(5)
        await cut_power(world, DAY + 3600)
        a, _, _ = await world.start_all()
        await anyio.sleep(40)
        assert (world.list_told(), a.get_rows()[-1].skip_reason) == ([], "paused")


@pytest.mark.parametrize("back", ["abc", "ac"])
@virtual
async def test_a_pause_that_a_follower_received_outlasts_a_restart(back):
    async with make_world(at=DUE - 120).running() as world:
        _, b, _ = await world.start_all()
        await world.wait_until(-90)
        await b.do(Pause("job", DUE + DAY))
        await anyio.sleep(5)
        await cut_power(world, -60)
        nodes = [await world.start(name) for name in back]
        await world.wait_until(30)
        assert world.starts == []
        assert all("job" in node.snapshot().paused for node in nodes)


@pytest.mark.parametrize("is_heard", [True, False])
@virtual
async def test_a_pause_that_another_node_ended_stays_over_after_a_restart(is_heard):
    async with make_world(at=DUE - 120).running() as world:
        a, _, c = await world.start_all()
        await world.wait_until(-90)
        await a.do(Pause("job", DUE + DAY))
        if not is_heard:
            await a.stop()
        await c.do(Resume("job"))
        await anyio.sleep(5)
        await cut_power(world, -60)
        nodes = await world.start_all()
        await world.wait_until(30)
        assert world.list_starts("job") == [("a", 0)]
        assert not any(node.snapshot().paused for node in nodes)


@virtual
async def test_a_restart_does_not_report_the_time_before_the_cluster_was_complete():
    async with Gossip(every("job", "*/10 * * * * * *"), state="local", interval=10).running() as world:
        for name in NAMES:
            await world.start(name, wait=25 if name == "a" else 0)
        await world.wait_until(34)
        await world.up["a"].stop()
        await world.start("a")
        await world.wait_until(90)
        assert world.up["a"].leads
        assert world.list_told() == []

"""In a cluster, ``state.catchUpWindow`` covers the restart or the freeze of a node for its jobs with ``onNodes``."""

import pytest

from cronstable.api import Pause, StartRun
from tests.daemons import DUE, REPORT, virtual
from tests.setups import Etcd, GossipCluster, Guide, Split

EVERYWHERE = {"name": "everywhere", "command": "true", "schedule": "2 8 * * *", "clusterPolicy": "EveryNode"}
PINNED = {**EVERYWHERE, "name": "pinned", "onNodes": ["b"], "alert": {"onMissed": True, **REPORT}}
LONG = {**PINNED, "name": "long", "schedule": "@manual"}


def list_starts(site, job):
    return [(start.node, start.at - DUE) for start in site.starts if start.job == job]


@pytest.mark.parametrize("setup", [Guide, Etcd, Split, GossipCluster])
@virtual
async def test_a_reboot_loses_no_time_and_repeats_none_and_sends_no_alert(setup):
    async with setup(PINNED, EVERYWHERE).running() as site:
        _, node, _ = await site.start_all()
        await site.wait_until(100)
        await node.stop()
        await site.wait_until(160)
        site.boot_id = "b0070002"
        node = await site.start("b", wait=20)
        assert list_starts(site, "pinned") == [("b", 120)]
        await site.restart(node)
        await site.wait_until(200)
        assert list_starts(site, "pinned") == [("b", 120)]
        assert sorted(list_starts(site, "everywhere")) == [("a", 120), ("c", 120)]
        assert site.messages == []


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("end", ["exits", "is killed"])
@virtual
async def test_a_stop_that_waits_for_a_long_run_loses_no_time(end, order):
    frequent = {"name": "frequent", "command": "true", "schedule": "*/10 * * * * * *"}
    async with Guide(PINNED, LONG, frequent).running() as site:
        node = {name: await site.start(name, wait=10) for name in order}["b"]
        await site.wait_until(102)
        site.lasts = 80 if end == "exits" else 999
        await node.do(StartRun("long"))
        await site.wait_until(103)
        site.lasts = 0
        node.request_stop()
        await site.wait_until(190)
        if end == "is killed":
            node.kill()
        assert [each for each in site.messages if each.job.name == "pinned"] == []
        await site.start("b", wait=20)
        assert list_starts(site, "pinned") == [("b", 120)]


@pytest.mark.parametrize(("setup", "is_paused"), [(Guide, False), (Guide, True), (GossipCluster, True)])
@virtual
async def test_a_frozen_node_starts_its_time_late_unless_another_node_has_paused_the_job(setup, is_paused):
    async with setup(PINNED).running() as site:
        other, node, _ = await site.start_all()
        await site.wait_until(110)
        node.pause()
        if is_paused:
            site.tasks.start_soon(other.do, Pause("pinned", DUE + 130))
        await site.wait_until(135)
        node.heal()
        await site.wait_until(150)
        assert list_starts(site, "pinned") == ([] if is_paused else [("b", 120)])


@pytest.mark.parametrize(
    ("end", "keys", "told_by"), [("crash", {}, 240), ("stop", {}, 360), ("stop", {"startingDeadlineSeconds": 30}, 170)]
)
@virtual
async def test_a_crash_or_a_long_stop_is_told_and_nothing_starts_late(end, keys, told_by):
    async with Guide(PINNED | keys).running() as site:
        site.state_keys = {"catchUpWindow": "4m"}
        await site.start("a")
        node = await site.start("b")
        await site.wait_until(100)
        if end == "crash":
            node.kill()
        else:
            await node.stop()
        await site.wait_until(told_by)
        assert len(site.messages) == 1
        await site.start("b", wait=20)
        assert site.starts == []

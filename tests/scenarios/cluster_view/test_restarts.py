"""Gossip nodes that each have a store of their own learn the runs of their peers again after a restart."""

import anyio

from tests.daemons import DUE, make_job, virtual
from tests.setups import GossipCluster
from tests.terminal import fetch, type_in

NIGHTLY = "0 8 * * *"


@virtual
async def test_a_run_that_ends_while_its_node_stops_outlasts_a_rolling_restart():
    async with GossipCluster(make_job("good", NIGHTLY), make_job("bad", NIGHTLY), lasts=10).running() as site:
        site.failing.add("bad")
        await site.start_all()
        await site.wait_until(3)
        for name in "abc":
            await site.restart(site.up[name])
            await anyio.sleep(5)
        for node in site.up.values():
            assert "1 to repair" in (await type_in(node, "audit --to-repair")).text
            assert [row.key.scheduled_at for row in node.get_runs("good").history] == [DUE]


@virtual
async def test_a_restarted_follower_shows_the_log_of_a_failure_under_a_former_name():
    job = {"command": "true", "schedule": NIGHTLY, "onMissed": "run-all", "concurrencyPolicy": "Queue"}
    async with GossipCluster(job | {"name": "old"}).running() as site:
        site.failing.add("old")
        site.script = lambda process: setattr(process, "stderr", b"disk full\n")
        nodes = await site.start_all()
        await site.wait_until(5)
        for node in nodes:
            await node.reload(job | {"name": "new"})
        await site.wait_until(10)
        follower = await site.restart(site.up["c"])
        await site.wait_until(25)
        assert "disk full" in await fetch(follower, "/jobs/new/logs/page")
        assert "disk full" in await fetch(follower, "/jobs/new/logs/search?text=disk")

"""The gauges of a job's last run cover the cluster, and outlast new node names."""

import re

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.setups import SETUPS, Containers, Guide, OneMachine
from tests.terminal import fetch, type_in

NIGHTLY = {"name": "backup", "command": "dump", "schedule": "0 8 * * *"}
FREQUENT = {**NIGHTLY, "schedule": "*/2 * * * * * *"}


class OneContainer(OneMachine):
    """Each start has a new host name, and the same volume."""

    def get_contents(self, node="a"):
        return super().get_contents("a")

    async def restart(self, node):
        await node.stop()
        return await self.start(f"a-{len(self.nodes) + 1}")


async def read_gauges(node, job="backup"):
    """Return the gauges by the words after ``last``. Times count from DUE."""
    await anyio.sleep(0.6)  # A page is reused for half a second.
    found = re.findall(rf'^cronstable_job_last_(\w+){{job_name="{job}"}} (.+)', await fetch(node, "/metrics"), re.M)
    return {
        name.removesuffix("_timestamp_seconds"): round(float(value) - (DUE if "timestamp" in name else 0))
        for name, value in found
    }


async def read_all(site, job="backup"):
    return [await read_gauges(node, job) for node in site.running_nodes]


async def replace_all(site):
    for node in site.running_nodes:
        await site.restart(node)
        await anyio.sleep(3)
    await site.wait_for_leader()


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [*SETUPS, OneContainer])
@virtual
async def test_each_node_has_the_last_run_after_a_deployment_and_a_rename(setup):
    async with setup(NIGHTLY, lasts=4).running() as site:
        await site.start_all()
        await site.wait_until(10)
        site.failing.add("backup")
        await type_in(await site.wait_for_leader(), "run backup")
        await site.wait_until(20)
        gauges = {"success": 4, "failure": 14, "run": 14, "run_duration_seconds": 4, "run_exit_code": 1}
        expected = [gauges | {"run_success": 0}] * len(site.machines)
        assert await read_all(site) == expected
        await replace_all(site)
        assert await read_all(site) == expected
        site.jobs = [{**NIGHTLY, "name": "dump"}]
        await replace_all(site)
        assert await read_all(site, "dump") == expected


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [Containers, OneContainer])
@pytest.mark.parametrize("later", ["failures", "skips", "successes"])
@virtual
async def test_many_later_rows_hide_neither_the_last_success_nor_the_last_failure(setup, later):
    async with setup(FREQUENT, at=DUE - 9).running() as site:
        await site.start_all()
        leader = await site.wait_for_leader()
        await site.wait_until(1)
        site.failing.add("backup")
        await site.wait_until(3)
        if later == "skips":
            await type_in(leader, "pause backup")
        elif later == "successes":
            site.failing.clear()
        await site.wait_until(60)
        await replace_all(site)
        site.jobs = [{**FREQUENT, "name": "dump", "enabled": False}]
        await replace_all(site)
        expected = {"failures": {"success": 0}, "skips": {"success": 0, "failure": 2}, "successes": {"failure": 2}}
        for gauges in await read_all(site, "dump"):
            assert expected[later].items() <= gauges.items()


@virtual
async def test_an_every_node_job_has_the_values_of_its_node():
    async with Guide({**NIGHTLY, "clusterPolicy": "EveryNode"}).running() as site:
        first, second = await site.start("a"), await site.start("b")
        await site.wait_until(10)
        site.failing.add("backup")
        await type_in(first, "run backup")
        await site.wait_until(30)
        await site.restart(second)
        await site.start("c")
        await site.wait_until(40)
        found = [(gauges.get("run_success"), gauges.get("failure")) for gauges in await read_all(site)]
        assert found == [(0, 10), (1, None), (None, None)]

"""A gossip leader stops while a retry waits in its store. Somebody repairs the occurrence before that node returns."""

import anyio
import pytest

from tests.daemons import REPORT, virtual
from tests.gossip import every
from tests.setups import GossipCluster
from tests.terminal import type_in

pytestmark = pytest.mark.slow

RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 60}}
CHARGE = every("charge", "0 8 * * *", onMissed="run-all", onFailure=RETRY)
NIGHT = "--scheduled-at 2027-01-15T08:00:00Z"


async def fail_and_stop_leader(site, at=5):
    """Return the node that has the retry, and another."""
    site.failing.add("charge")
    leader, other, _ = await site.start_all()
    await site.wait_until(at)
    site.failing.clear()
    await leader.stop()
    await site.wait_until(15)
    return leader, other


def list_nodes(site):
    return [start.node for start in site.starts]


@pytest.mark.parametrize("command", ["rerun", "run"])
@pytest.mark.parametrize(("back_at", "restarts_others"), [(45, False), (100, True)])
@virtual
async def test_the_retry_does_not_follow_a_repair(command, back_at, restarts_others):
    async with GossipCluster(CHARGE).running() as site:
        leader, other = await fail_and_stop_leader(site)
        said = await type_in(other, f"{command} charge {NIGHT}")
        assert said.code == 0, said.text
        await anyio.sleep(2)
        if restarts_others:
            for node in site.running_nodes:
                await site.restart(node)
        await site.wait_until(back_at)
        leader = await site.restart(leader)
        await anyio.sleep(10)
        assert not leader.snapshot().retries
        await site.wait_until(250)
        assert list_nodes(site) == ["a", "b"]
        assert (await type_in(leader, "audit --to-repair")).code == 0


@pytest.mark.parametrize(("fate", "back_at"), [("fails", 45), ("runs on", 100)])
@virtual
async def test_a_rerun_takes_the_place_of_the_retry(fate, back_at):
    async with GossipCluster(CHARGE).running() as site:
        leader, other = await fail_and_stop_leader(site)
        if fate == "fails":
            site.failing.add("charge")
        else:
            site.lasts = 150
        assert (await type_in(other, f"rerun charge {NIGHT}")).code == 0
        await anyio.sleep(2)
        site.failing.clear()
        await site.wait_until(back_at)
        leader = await site.restart(leader)
        await site.wait_until(250)
        assert list_nodes(site) == ["a", "b"]


@pytest.mark.parametrize("fate", ["succeeds", "fails"])
@virtual
async def test_a_retry_that_a_rerun_has_replaced_is_not_lost_at_a_later_restart(fate):
    async with GossipCluster(CHARGE | {"onlyIfLastSucceeded": True}).running() as site:
        leader, other = await fail_and_stop_leader(site)
        if fate == "fails":
            site.failing.add("charge")
        await type_in(other, f"rerun charge {NIGHT}")
        for _ in range(2):
            await anyio.sleep(30)
            leader = await site.restart(leader)
        await anyio.sleep(30)
        assert not any(node.logged("retry 1 is abandoned") for node in site.nodes)
        said = await type_in(leader, "status")
        assert ("held by onlyIfLastSucceeded" in said.text) == (fate == "fails"), said.text


@pytest.mark.parametrize("edit", [{"name": "bill"}, {"onFailure": {"retry": {"maximumRetries": 0}}}], ids=str)
@pytest.mark.parametrize("command", ["rerun", "run", None])
@virtual
async def test_an_edit_after_the_repair_does_not_make_the_failure_permanent(command, edit):
    job = CHARGE | {"onlyIfLastSucceeded": True, "onPermanentFailure": REPORT}
    async with GossipCluster(job).running() as site:
        leader, other = await fail_and_stop_leader(site)
        if command:
            assert (await type_in(other, f"{command} charge {NIGHT}")).code == 0
        await anyio.sleep(5)
        for node in site.running_nodes:
            await node.reload(job | edit)
        for _ in range(2):
            await anyio.sleep(30)
            leader = await site.restart(leader)
        await anyio.sleep(30)
        said = await type_in(leader, "status")
        assert ("held by onlyIfLastSucceeded" in said.text) == (command is None), said.text
        events = [each.event for each in site.list_told()]
        assert ("onPermanentFailure" in events) == (command is None), events


@pytest.mark.parametrize("command", ["rerun", "run", None])
@virtual
async def test_a_node_that_gets_a_rename_last_counts_a_repair_under_the_new_name(command):
    job = CHARGE | {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 600}}, "onPermanentFailure": REPORT}
    renamed = job | {"name": "bill"}
    async with GossipCluster(job).running() as site:
        leader, other = await fail_and_stop_leader(site)
        for node in site.running_nodes:
            await node.reload(renamed)
        await anyio.sleep(20)
        if command:
            said = await type_in(other, f"{command} bill {NIGHT}")
            assert said.code == 0, said.text
        site.jobs = [job]
        leader = await site.restart(leader)
        await anyio.sleep(20)
        await leader.reload(renamed)
        await site.wait_until(700)
        events = [each.event for each in site.list_told()]
        assert ("onPermanentFailure" in events) == (command is None), events
        assert list_nodes(site) == (["a", "b"] if command else ["a"])


@virtual
async def test_the_failure_of_a_job_that_needs_only_its_last_run_is_not_called_a_miss():
    async with GossipCluster(CHARGE | {"onMissed": "skip"}).running() as site:
        _, other = await fail_and_stop_leader(site)
        said = await type_in(other, f"rerun charge {NIGHT}")
        assert (said.code, "has failed, but a later attempt may have succeeded" in said.text) == (1, True), said.text
        (repair,) = (await type_in(other, "audit --to-repair")).commands
        assert (await type_in(other, repair)).code == 0
        assert list_nodes(site) == ["a", "b"]


@pytest.mark.parametrize("is_repaired", [False, True])
@virtual
async def test_an_overdue_retry_with_a_short_delay_starts_only_if_nobody_has_repaired_the_work(is_repaired):
    job = CHARGE | {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 1}}}
    async with GossipCluster(job).running() as site:
        leader, other = await fail_and_stop_leader(site, at=0.5)
        if is_repaired:
            await type_in(other, f"rerun charge {NIGHT}")
        await site.wait_until(30)
        await site.restart(leader)
        await site.wait_until(100)
        assert list_nodes(site) == ["a", "b" if is_repaired else "a"]


@virtual
async def test_the_retry_of_a_killed_node_is_not_reported_as_lost_after_a_manual_repair():
    async with GossipCluster(CHARGE).running() as site:
        site.failing.add("charge")
        leader, other, _ = await site.start_all()
        await site.wait_until(5)
        site.failing.clear()
        leader.kill()
        await anyio.sleep(3)
        assert (await type_in(other, f"run charge {NIGHT}")).code == 0
        await site.wait_until(250)
        assert list_nodes(site) == ["a", "b"]
        assert not any(node.logged("is abandoned") for node in site.nodes)

"""What the audit of each node says when a deployment misses a node."""

import anyio
import pytest

from tests.audits import ask, to_seconds
from tests.daemons import DUE, virtual
from tests.gossip import Gossip
from tests.scenarios.audit.cluster import deploy, job, running
from tests.terminal import type_in

OTHER = job("other", "0 0 1 1 *", command="other")
BILL = job("bill", "2 8 * * *", onMissed="run-all")
NIGHT = 120
edits = pytest.mark.parametrize(
    "old",
    [[OTHER], [OTHER, {**BILL, "schedule": "0 20 * * *"}], [OTHER, {**BILL, "enabled": False}]],
    ids=["added", "moved", "enabled"],
)


async def list_owed(node):
    return [(each["job"], to_seconds(each["first"]) - DUE) for each in (await ask(node, "/audit"))["undone"]]


async def restart(fleet, node, jobs):
    await node.stop()
    await anyio.sleep(10)
    fleet.jobs = jobs
    return await fleet.start(node.name, wait=10)


@pytest.mark.rotate("story")
@edits
@pytest.mark.parametrize("story", ["it takes over", "it was down", "it has always led"])
@virtual
async def test_a_night_that_the_leader_did_not_know_of_is_owed_on_each_node(old, story):
    async with running("shared store", *old) as (fleet, _):
        await fleet.wait_until(0)
        fresh, stale = fleet.nodes[:: -1 if story == "it has always led" else 1]
        await fresh.reload(OTHER, BILL)
        await anyio.sleep(5)
        if story == "it was down":
            stale = await restart(fleet, stale, old)
        fresh = await restart(fleet, fresh, [OTHER, BILL])
        await fleet.wait_until(NIGHT + 70)
        assert (stale.snapshot().cluster.is_leader, fleet.starts) == (True, [])
        assert [await list_owed(node) for node in (fresh, stale)] == [[("bill", NIGHT)]] * 2
        said = (await type_in(stale, "audit")).text
        assert ("have different jobs" in said, "lacks the job" in said) == (True, old == [OTHER])
        assert (await type_in(stale, "audit other")).code == 0
        await stale.reload()
        await anyio.sleep(15)
        fresh = await restart(fleet, fresh, [OTHER, BILL])
        assert [await list_owed(node) for node in (fresh, stale)] == [[("bill", NIGHT)]] * 2
        assert (await type_in(stale, "audit --to-repair")).text.endswith("to repair: bill (1)\n1 to repair\n")
        await type_in(stale, (await type_in(stale, "audit")).commands[-1])
        await anyio.sleep(15)
        assert [(await type_in(node, "audit")).code for node in (fresh, stale)] == [0, 0]
        assert [(each.job, each.at - DUE) for each in fleet.starts] == [("bill", NIGHT)]


@edits
@virtual
async def test_no_gossip_node_passes_the_audit_of_a_night_that_only_one_knew_of(old):
    async with Gossip(*old, state="local", interval=10, timeout=5).running() as fleet:
        nodes = await fleet.start_all()
        await fleet.wait_until(20)
        await nodes[2].reload(OTHER, BILL)
        await fleet.wait_until(NIGHT + 70)
        assert (fleet.starts, all([(await type_in(node, "audit")).code for node in nodes])) == ([], True)
        await deploy(fleet, [OTHER, BILL])
        await anyio.sleep(40)
        assert [await list_owed(node) for node in nodes] == [[("bill", NIGHT)]] * 3
        assert (await type_in(nodes[0], "audit --to-repair")).text.endswith("to repair: bill (1)\n1 to repair\n")


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["shared store", "peers"])
@pytest.mark.parametrize("how", ["reload", "restart", "only on the leader"])
@virtual
async def test_a_job_that_was_removed_and_returns_owes_nothing_for_the_gap(setup, how):
    async with running(setup, OTHER, BILL) as (fleet, _):
        for second, jobs in ((0, [OTHER]), (NIGHT + 70, [OTHER, BILL])):
            await fleet.wait_until(second)
            await (fleet.nodes[0].reload(*jobs) if how == "only on the leader" else deploy(fleet, jobs, how))
        await anyio.sleep(15)
        assert [await list_owed(node) for node in fleet.nodes if node.is_running] == [[], []]


@virtual
async def test_the_second_lost_night_of_a_new_job_is_still_owed_after_the_repair_of_the_first():
    async with running("shared store", OTHER) as (fleet, follower):
        await fleet.wait_until(0)
        await follower.reload(OTHER, {**BILL, "schedule": "1,2 8 * * *"})
        await fleet.wait_until(NIGHT + 70)
        await follower.stop()  # So the leader cannot learn of the two nights, and they get no row.
        await anyio.sleep(10)
        await (leader := fleet.nodes[0]).reload()
        follower = await fleet.start(follower.name, wait=10)
        await type_in(follower, (await type_in(follower, "audit")).commands[-1])
        await anyio.sleep(15)
        assert [await list_owed(node) for node in (leader, follower)] == [[("bill", NIGHT)]] * 2


@virtual
async def test_a_slow_rollout_costs_a_frequent_job_nothing():
    async with running("shared store", job("sync", onMissed="run-all")) as (fleet, follower):
        await fleet.wait_until(5)
        await follower.reload(job("sync", "30 * * * * * *", onMissed="run-all"), job("new", command="new"))
        await fleet.wait_until(130)
        await fleet.nodes[0].reload()
        await fleet.wait_until(200)
        assert [await list_owed(node) for node in fleet.nodes] == [[], []]


@virtual
async def test_a_reload_of_the_leader_puts_its_old_jobs_back_into_force():
    async with running("shared store", OTHER) as (fleet, stale):
        await fleet.wait_until(0)
        await fleet.nodes[0].reload(OTHER, BILL)
        await anyio.sleep(5)
        await fleet.nodes[0].stop()
        await anyio.sleep(20)
        await stale.reload(OTHER)
        await fleet.wait_until(NIGHT + 70)
        assert await list_owed(stale) == []


@virtual
async def test_a_night_that_an_old_leader_has_run_under_the_former_name_is_done():
    async with running("shared store", BILL) as (fleet, stale):
        await fleet.wait_until(0)
        await fleet.nodes[0].reload({**BILL, "name": "charge"})
        await anyio.sleep(5)
        fresh = await restart(fleet, fleet.nodes[0], fleet.jobs)
        await fleet.wait_until(NIGHT + 70)
        accounts = [await ask(node, "/audit") for node in (fresh, stale)]
        assert [(each["due"], each["done"]) for each in accounts] == [(1, 1)] * 2

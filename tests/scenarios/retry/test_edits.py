"""A retry of a nightly job goes on after an edit, with the new definition."""

import pytest

from cronstable.api import RerunOccurrence, StartRun
from tests.daemons import DUE, virtual
from tests.scenarios.crontabs import Crontabs
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, World, job, reported_job
from tests.setups import Containers, GossipCluster, Guide, OneMachine

NEW = {"environment": [{"key": "EDITED", "value": "1"}]}
EDITS = {
    "command": {"command": "other", "executionTimeout": 7200},
    "schedule": {"schedule": "30 3 * * *", "timezone": "Asia/Tokyo"},
    "manual": {"schedule": "@manual"},
    "prefer-leader": {"clusterPolicy": "PreferLeader"},
}


async def edit(world, node, how, **keys):
    """Load an edited job, by a reload or a restart. Return the daemon."""
    world.jobs = [reported_job(**keys)]
    if how == "reload":
        await node.reload()
        return node
    await node.stop()
    return await world.start(node.name)


@pytest.mark.rotate("setup", "keys", "how")
@pytest.mark.parametrize("setup", [OneMachine, Guide, Containers, GossipCluster])
@pytest.mark.parametrize("keys", EDITS.values(), ids=EDITS)
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_the_retry_goes_on_when_the_nodes_get_an_edit_one_after_the_other(setup, keys, how):
    if setup is GossipCluster:
        how = "reload"  # Without a shared store, a retry does not outlast a change of leader.
    async with setup(reported_job(delay=120)).running() as site:
        site.failing.add("job")
        await site.start_all()
        await site.wait_until(10)
        site.failing.clear()
        site.jobs = [reported_job(delay=120, **NEW, **keys)]
        for node in sorted(site.running_nodes, key=lambda node: not node.leads):
            await (node.reload() if how == "reload" else site.restart(node))
            await site.wait_until(site.clock.now().wall - DUE + 10)
        await site.wait_until(200)
        assert [(start.at, start.attempt, "EDITED" in start.env) for start in site.starts] == [
            (DUE, 0, False),
            (DUE, 1, True),
        ]
        assert {start.env["CRONSTABLE_SCHEDULED_DATE"] for start in site.starts} == {"2027-01-15"}
        assert not site.messages


@virtual
async def test_an_edit_during_the_failing_run_gives_its_retries_the_new_delay_and_limit():
    class Slow(World):
        def script(self, process):
            process.lasts = 10

    async with Slow(reported_job(), **ALONE).running() as world:
        (node,) = await world.start_until(5)
        await edit(world, node, "reload", retries=2, delay=20, **NEW)
        await world.wait_until(200)
    assert (world.attempts, world.given_up) == ([("a", 0, 0), ("a", 30, 1), ("a", 60, 2)], [2])
    assert "EDITED" in world.starts[1].env


@pytest.mark.rotate("how")
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize("is_rerun", [False, True])
@pytest.mark.parametrize(("limit", "retries"), [(1, 3), (2, 3), (4, 4), (8, 8)])
@virtual
async def test_a_new_limit_counts_the_retries_of_the_same_round(how, is_rerun, limit, retries):
    async with World(reported_job(retries=5, delay=10), **ALONE).running() as world:
        (node,) = await world.start_until(100 if is_rerun else -1)
        before, reported = len(world.starts), len(world.reports)
        if is_rerun:
            await node.do(RerunOccurrence("job", DUE))
        await world.wait_until(135 if is_rerun else 35)  # The fourth retry waits.
        node = await edit(world, node, how, retries=limit, delay=10)
        await world.wait_until(300)
    assert len(world.starts) - before == 1 + retries
    assert world.given_up[reported:] == [len(world.starts) - 1]


@pytest.mark.parametrize("setup", [ELECTED, FENCED], ids=["elected", "fenced"])
@virtual
async def test_a_leader_that_lacks_the_edit_to_every_node_does_not_double_the_retry(setup):
    async with World(reported_job(), **setup).running() as world:
        first, _ = await world.start_until(10, "ab")
        await first.stop()
        world.leader = "b"
        await world.wait_until(20)
        world.jobs = [reported_job(clusterPolicy="EveryNode")]
        await world.start_until(200)
    assert ([attempt for _, _, attempt in world.attempts], world.given_up) == ([0, 1], [1])


@pytest.mark.parametrize(
    ("how", "has_edit", "retried_on"), [("reload", False, ["b"]), ("reload", True, []), ("restart", True, ["b"])]
)
@virtual
async def test_the_leader_never_makes_the_retry_that_another_node_has_planned_for_itself(how, has_edit, retried_on):
    class FailsOnB(World):
        def script(self, process):
            process.exit_code = int(process.node == "b")

    async with FailsOnB(reported_job(clusterPolicy="EveryNode"), **FENCED).running() as world:
        leader, follower = await world.start_until(10, "ab")
        await edit(world, leader, how)  # After a restart, the other node leads.
        if has_edit:
            await follower.reload()
        await world.wait_until(300)
    retries = [node for node, _, attempt in world.attempts if attempt]
    assert (retries, len(world.reports)) == (retried_on, 1)


@pytest.mark.rotate("how")
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(
    ("old", "new", "is_retried"),
    [
        ({}, {"region": {"default": "asia"}, "limit": {"default": "5"}}, True),
        ({}, {"limit": {"default": "5"}}, False),
        ({}, {"region": {"default": "eu", "choices": ["eu"]}}, False),
        ({}, {"region": {"secret": True}}, True),
        ({"secret": True}, {"region": {"default": "eu"}}, False),
    ],
)
@virtual
async def test_a_retry_ends_and_is_told_if_the_job_refuses_its_parameters(how, old, new, is_retried):
    async with World(reported_job("@manual", params={"region": old or {"default": "eu"}}), **ALONE).running() as world:
        (node,) = await world.start_until(0)
        await node.do(StartRun("job", params=(("region", "us-east"),)))
        await world.wait_until(10)
        await edit(world, node, how, schedule="@manual", params=new)
        await world.wait_until(200)
    assert [start.env["region"] for start in world.starts] == ["us-east"] * (1 + is_retried)
    assert world.given_up == [int(is_retried)]


PURGE, COPY = "0 8 * * * echo purge", "0 8 * * * echo copy"


@pytest.mark.rotate("how")
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(
    ("lines", "retried"),
    [
        (["0 8 * * * echo mended", COPY], ["mended"]),
        (["0 5 * * * echo purge", COPY], ["purge"]),
        ([COPY], []),
        ([COPY, PURGE], []),
        (["0 5 * * * echo other", COPY], []),
    ],
    ids=["command", "schedule", "deleted", "moved", "replaced"],
)
@virtual
async def test_the_retry_of_a_crontabs_line_never_runs_another_line(how, lines, retried):
    async with Crontabs([PURGE, COPY], **ALONE).running() as fleet:
        fleet.shared = {"onFailure": job(retries=1)["onFailure"]}
        node = await fleet.start()
        await fleet.wait_until(10)
        await fleet.edit(node, lines, how)
        await fleet.wait_until(200)
    assert fleet.ran[2:] == retried

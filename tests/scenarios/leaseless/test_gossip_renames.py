"""An occurrence that is due while a rename reaches the nodes of a gossip cluster runs once, under either name."""

from collections import Counter

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.gossip import Gossip, every

pytestmark = pytest.mark.slow

KINDS = {"plain": {}, "each": {"onMissed": "run-all"}, "prefer": {"clusterPolicy": "PreferLeader"}}


def make_jobs(prefix):
    """Return daily jobs, some of which are due at each step of a rollout."""
    return [
        every(f"{prefix}-{kind}{second}", f"{second} 0 8 * * * *", command=f"work {kind}{second}", **keys)
        for second in range(12)
        for kind, keys in KINDS.items()
    ]


async def apply_edit(world, name, how):
    if how == "reload":
        await world.up[name].reload()
    else:
        await world.up[name].stop()
        await anyio.sleep(1)
        await world.start(name, wait=0)


@pytest.mark.rotate("state")
@pytest.mark.parametrize("distribution", ["single-leader", "spread"])
@pytest.mark.parametrize("order", ["abc", "cba", "bac"])
@pytest.mark.parametrize(
    ("how", "state"),
    [("reload", None), ("reload", "local"), ("reload", "shared"), ("restart", "local"), ("restart", "shared")],
)
@virtual
async def test_a_rolling_rename_runs_each_occurrence_once(distribution, order, how, state):
    async with Gossip(*make_jobs("old"), distribution=distribution, state=state).running() as world:
        await world.start_all()
        await world.wait_until(1.5)
        world.jobs = make_jobs("new")
        for name in order:
            await apply_edit(world, name, how)
            await anyio.sleep(2)
        await world.wait_until(150)
        starts = Counter(start.job.partition("-")[2] for start in world.starts)
        works = (job["name"].partition("-")[2] for job in world.jobs)
        assert {work: starts[work] for work in works if starts[work] != 1} == {}
        assert [(each.job.name, each.record.skip_reason) for each in world.list_told()] == []


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize("how", ["reload", "restart"])
@virtual
async def test_a_night_that_a_slow_rename_has_cost_is_told(how, state):
    async with Gossip(every("old", "10 0 8 * * * *"), state=state).running() as world:
        await world.start_all()
        await world.wait_until(0)
        world.jobs = [every("new", "10 0 8 * * * *")]
        await apply_edit(world, "c", how)
        await world.up["a"].stop()  # The other two have different jobs, so there is no quorum.
        await world.wait_until(90)
        await apply_edit(world, "b", how)
        await world.start("a")
        await world.wait_until(200)
        assert (world.starts, [each.job.name for each in world.list_told()]) == ([], ["new"])


@pytest.mark.rotate("distribution")
@pytest.mark.parametrize("distribution", ["single-leader", "spread"])
@virtual
async def test_a_catch_up_leaves_out_what_has_run_under_the_former_name(distribution):
    def make_frequent(prefix):
        return [every(f"{prefix}-{n}", "* * * * * * *", command=f"work {n}", onMissed="run-all") for n in range(4)]

    async with Gossip(*make_frequent("old"), distribution=distribution, state="shared").running() as world:
        await world.start_all()
        await world.wait_until(1.5)
        world.jobs = make_frequent("new")
        for name in "abc":
            await apply_edit(world, name, "restart")
            await anyio.sleep(2)
        await world.wait_until(60)
        starts = Counter((start.job[-1], start.at - DUE) for start in world.starts)
        assert [(n, second) for n in "0123" for second in range(50) if starts[n, second] != 1] == []


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize("name", ["old", "new"])
@virtual
async def test_a_night_that_still_waits_on_the_last_old_node_at_its_stop_is_told(name, state):
    async with Gossip(every("old", "10 0 8 * * * *"), state=state).running() as world:
        a, b, _ = await world.start_all()
        await world.wait_until(0)
        world.jobs = [every(name, "10 0 8 * * * *"), every("added", "0 3 1 1 *", command="other")]
        await apply_edit(world, "c", "restart")
        await anyio.sleep(2)
        await b.stop()
        await world.wait_until(20)
        await a.stop()
        await world.wait_until(60)
        for node in "ba":
            await world.start(node)
        await world.wait_until(200)
        assert (world.starts, [each.job.name for each in world.list_told()]) == ([], [name])

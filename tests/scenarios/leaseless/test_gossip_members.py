"""A gossip member leaves with its store. Its finished work is not done again, and its failures stay listed."""

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.gossip import Gossip, every
from tests.terminal import type_in

pytestmark = pytest.mark.slow

NIGHTS = 26
"""More than the peers keep in memory. Each second stands for one night."""
FINISHED, FAILED = "2027-01-15T08:00:01+00:00", "2027-01-15T08:00:02+00:00"


async def set_members(world, names):
    world.members = names
    for name in sorted(set(names) - world.up.keys()):
        await world.start(name)
    for node in world.up.values():
        if node.is_running:
            await node.reload()
    await anyio.sleep(8)


async def restart_together(world):
    """Nothing stays in any node's memory."""
    running = [node for node in world.up.values() if node.is_running]
    for node in running:
        await node.stop()
    for node in running:
        await world.start(node.name)
    await anyio.sleep(20)


async def remove(world, owner):
    await set_members(world, world.members.replace(owner.name, ""))
    await owner.stop()


async def remove_dead(world, owner):
    owner.kill()
    await restart_together(world)
    assert "cannot be asked" in (await type_in(world.up["c"], "audit --to-repair")).text
    await set_members(world, world.members.replace(owner.name, ""))


async def reinstall(world, owner):
    owner.kill()
    del world.stores[owner.name]
    await anyio.sleep(1)
    await world.start(owner.name)
    await anyio.sleep(8)


async def replace(world, owner, name="d"):
    await owner.stop()
    await set_members(world, world.members.replace(owner.name, name))


async def replace_all(world, owner):
    for old, new in zip("abc", "def", strict=True):
        await replace(world, world.up[old], new)


async def reinstall_all(world, owner):
    for name in "abc":
        await reinstall(world, world.up[name])


async def rename(world):
    for name in world.members:
        await world.up[name].reload(world.jobs[0] | {"name": "charge"})
    await anyio.sleep(2)


async def list_commands(world):
    results = [await type_in(world.up[name], "audit --to-repair") for name in world.members]
    assert not any("cannot be asked" in each.text for each in results), results
    assert all(each.commands == results[0].commands for each in results), results
    return results[0].commands


def again(*values):
    return pytest.param(*values, marks=pytest.mark.release)


@pytest.mark.parametrize(
    ("change", "variant"),
    [
        (remove, "spread"),
        (reinstall, "renamed before"),
        again(replace_all, "plain"),
        again(remove_dead, "plain"),
        again(replace, "renamed after"),
        again(replace, "spread"),
        again(reinstall_all, "plain"),
    ],
)
@virtual
async def test_only_the_failure_of_a_member_that_has_left_is_to_repair(change, variant):
    name = "old" if "renamed" in variant else "charge"
    job = every(name, f"0-{NIGHTS - 1} 0 8 * * * *", onMissed="run-all", concurrencyPolicy="Queue")
    distribution = "spread" if variant == "spread" else "single-leader"
    world = Gossip(job, state="local", interval=5, timeout=2, lasts=0.1, at=DUE - 15, distribution=distribution)
    world.members = "abcd" if change in (remove, remove_dead) else "abc"
    async with world.running():
        await world.start_all()
        await world.wait_until(1.5)
        world.failing = {name}
        await world.wait_until(2.5)
        world.failing = set()
        await world.wait_until(NIGHTS + 5)
        if variant == "renamed before":
            await rename(world)
        await change(world, world.up[world.starts[0].node])
        if variant == "renamed after":
            await rename(world)
        repair = f"rerun charge --scheduled-at {FAILED}"
        assert await list_commands(world) == [repair]
        await restart_together(world)
        assert await list_commands(world) == [repair]

        node = world.up[world.members[-1]]
        for line, refusal in {
            f"rerun charge --scheduled-at {FINISHED}": "may have run",
            f"run charge --scheduled-at {FINISHED} --repair": "removed or reinstalled",
            f"backfill charge --from {FINISHED} --to {FAILED}": "--force",
        }.items():
            assert refusal in (await type_in(node, line)).text
        # The range begins before the job did. Only the member that has left could rule those times out.
        backfill = f"backfill charge --from 2027-01-14 --to {FINISHED} --force"
        for line, code in (backfill, 1), (f"{backfill} --dry-run", 0):
            result = await type_in(node, line)
            assert (result.code, "would run" in result.text) == (code, False), result.text
            assert "rerun --force" in result.text
        await type_in(node, "rerun --to-repair")
        await anyio.sleep(2)
        await reinstall(world, world.up[world.starts[-1].node])  # The repair leaves too.
        await restart_together(world)
        result = await type_in(world.up[node.name], "audit --to-repair")
        assert result.code == 0, result.text
        assert [each.at - DUE for each in world.starts] == [*range(NIGHTS), 2]
        assert not world.list_missed("charge")


@pytest.mark.parametrize("fails_as", ["old", "charge"])
@virtual
async def test_a_new_job_with_a_former_name_does_not_hide_the_failure_of_a_member_that_has_left(fails_as):
    job = every("old", "0 8 * * *", onMissed="run-all")
    world = Gossip(job, state="local", interval=5, timeout=2, lasts=0.1, at=DUE - 30)
    world.members = "abcd"
    async with world.running():
        await world.start_all()
        await world.wait_until(-15)
        if fails_as == "charge":
            await rename(world)
        world.failing = {"old", "charge"}
        await world.wait_until(5)
        await rename(world)
        await remove(world, world.up[world.starts[0].node])
        await restart_together(world)

        jobs = world.jobs[0], every("old", "5 8 * * *", onMissed="run-all", command="export")
        for name in world.members:
            await world.up[name].reload(*jobs)
        await world.wait_until(310)
        # In an orderly restart, a node could write the copies again from its memory.
        for name in world.members:
            world.up[name].kill()
        for name in world.members:
            await world.start(name)
        await anyio.sleep(20)
        assert sorted(await list_commands(world)) == [
            "rerun charge --scheduled-at 2027-01-15T08:00:00+00:00",
            "rerun old --scheduled-at 2027-01-15T08:05:00+00:00",
        ]

        world.failing = set()
        await type_in(world.up[world.members[0]], "rerun --to-repair")
        await anyio.sleep(10)
        for name in world.members:
            records = [*world.read_stream("undone/old", name)[-1:], *world.read_stream("undone/charge", name)[-1:]]
            assert [each["rows"] for each in records] == [[], []]


@pytest.mark.parametrize("members", ["bcd", again("bc")])
@virtual
async def test_the_removal_of_a_running_leader_does_not_repeat_its_last_start(members):
    world = Gossip(every("charge", "0 8 * * *", onMissed="run-all"), state="local", interval=5, timeout=2, lasts=0.1)
    world.members = "a" + members
    async with world.running():
        await world.start_all()
        await world.wait_until(2)
        await set_members(world, members)
        await world.wait_until(30)
        assert world.list_starts("charge") == [("a", 0)]


@pytest.mark.release
@virtual
async def test_new_members_and_restarts_lose_no_history():
    async with (world := Gossip(every("charge", "0 9 * * *"), state="local", interval=5, timeout=2)).running():
        await world.start_all()
        await anyio.sleep(5)
        await set_members(world, "abcd")
        await restart_together(world)
        rosters = [world.read_stream("roster/members", name)[-1] for name in world.members]
        assert {(len(each["seen"]), each["lost_until"]) for each in rosters} == {(3, 0)}


@pytest.mark.parametrize("change", [replace, again(reinstall)])
@virtual
async def test_a_failure_without_a_copy_stays_unknown_over_restarts(change):
    async with (
        world := Gossip(every("charge", "0 8 * * *"), state="local", interval=5, timeout=2, lasts=0.1)
    ).running():
        world.failing = {"charge"}
        await world.start_all()
        await world.wait_until(5)
        await change(world, world.up["a"])
        for _ in range(2):
            await restart_together(world)
            result = await type_in(world.up["b"], "audit")
            assert "1 due, 0 ok, 1 may have run" in result.text
        assert "charge: the history begins at 2027-01-15 08:00" in result.text
        assert (result.code, len(world.starts), world.list_missed("charge")) == (3, 1, [])
        for day in 15, 14:
            result = await type_in(world.up["b"], f"rerun --force charge --scheduled-at 2027-01-{day}T08:00:00Z")
            assert result.code == 0, result.text

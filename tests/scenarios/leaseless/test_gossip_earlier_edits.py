"""A new or reinstalled gossip member judges the past by the edits that its peers saw before it came."""

import re

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.gossip import Gossip, every
from tests.scenarios.leaseless.test_gossip_members import (
    again,
    reinstall,
    reinstall_all,
    replace,
    replace_all,
    restart_together,
    set_members,
)
from tests.terminal import type_in

pytestmark = pytest.mark.slow

CHARGE = every("charge", "0-3 0 8 * * * *", command="charge", onMissed="run-all")
OTHER = every("other", "0 9 * * *", command="export")
EDITS = {
    "removed": [OTHER],
    "disabled": [OTHER, CHARGE | {"enabled": False}],
    "no longer run-all": [OTHER, CHARGE | {"onMissed": "skip"}],
    "renamed": [OTHER, CHARGE | {"name": "bill"}],
    "moved": [OTHER, CHARGE | {"schedule": "30 8 * * *"}],
}
FAILED = "2027-01-15T08:00:01+00:00"
INCOMPLETE = "1 not done, and the audit is incomplete: 4 due, 0 ok, 3 may have run"


def make_world(*jobs):
    return Gossip(*jobs, state="local", interval=5, timeout=2, lasts=0.1, at=DUE - 15)


async def fail_once(world, job="charge"):
    """Run the four occurrences. The second fails."""
    await world.start_all()
    await world.wait_until(0.5)
    world.failing = {job}
    await world.wait_until(1.5)
    world.failing = set()
    await world.wait_until(10)


async def edit(world, jobs):
    for name in world.members:
        await world.up[name].reload(*jobs)
    await anyio.sleep(5)


async def ask_each(world, line):
    """Return the exit code and the text of a command, which must be the same on each node."""
    results = [await type_in(world.up[name], line) for name in world.members]
    assert [each.code for each in results] == [results[0].code] * len(results), results
    return results


async def check_listed_until_dismissed(world, job):
    for result in await ask_each(world, "status"):
        assert "1 to repair" in result.text, result.text
    for result in await ask_each(world, "audit --to-repair"):
        assert (result.code, job in result.text, FAILED[:19] in result.text) == (1, True, True), result.text
    newest = world.up[world.nodes[-1].name]
    result = await type_in(newest, f"dismiss {job} --scheduled-at {FAILED} --reason paid")
    assert result.code == 0, result.text
    await anyio.sleep(5)
    await restart_together(world)
    for result in await ask_each(world, "audit --to-repair"):
        assert result.code == 0, result.text
    assert [each.at - DUE for each in world.starts] == [0, 1, 2, 3]


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        ("removed", reinstall_all),
        ("disabled", replace_all),
        again("removed", reinstall),
        again("removed", replace_all),
        again("no longer run-all", reinstall_all),
        again("renamed", reinstall_all),
        again("moved", replace_all),
    ],
)
@virtual
async def test_work_that_was_undone_at_an_edit_stays_listed_when_the_members_change(kind, change):
    async with (world := make_world(CHARGE, OTHER)).running():
        await fail_once(world)
        await edit(world, EDITS[kind])
        await change(world, world.up["a"])
        await restart_together(world)
        await check_listed_until_dismissed(world, "bill" if kind == "renamed" else "charge")


@pytest.mark.parametrize("kind", ["removed", again("disabled"), again("renamed")])
@virtual
async def test_an_edit_that_arrives_with_new_machines_keeps_the_undone_work(kind):
    """No daemon is reloaded, so none sees the edit."""
    async with (world := make_world(CHARGE, OTHER)).running():
        await fail_once(world)
        world.jobs = EDITS[kind]
        await reinstall_all(world, None)
        await check_listed_until_dismissed(world, "bill" if kind == "renamed" else "charge")


@pytest.mark.parametrize(
    ("kind", "is_edited_first"),
    [("renamed", True), ("moved", False), again("removed", True), again("renamed", False), again("moved", True)],
)
@virtual
async def test_a_new_member_counts_the_times_before_an_edit_as_the_others_do(kind, is_edited_first):
    async with (world := make_world(CHARGE, OTHER)).running():
        await fail_once(world)
        if is_edited_first:
            await edit(world, EDITS[kind])
        await replace(world, world.up[world.starts[0].node])
        await edit(world, EDITS[kind])
        await restart_together(world)
        for result in await ask_each(world, f"audit {'bill' if kind == 'renamed' else 'charge'}"):
            assert INCOMPLETE in result.text, result.text


@pytest.mark.parametrize(("kind", "change"), [("none", reinstall_all), ("moved", replace_all)])
@virtual
async def test_the_old_times_stay_unknown_when_no_first_member_is_left(kind, change):
    async with (world := make_world(CHARGE, OTHER)).running():
        await fail_once(world)
        await edit(world, EDITS.get(kind, world.jobs))
        await change(world, None)
        await restart_together(world)
        for result in await ask_each(world, "audit charge"):
            assert INCOMPLETE in result.text, result.text
        result = await type_in(world.nodes[-1], "rerun charge --scheduled-at 2027-01-15T08:00:02Z --dry-run")
        assert "may have run" in result.text, result.text


@virtual
async def test_a_new_member_with_old_files_ends_no_job_for_the_others():
    async with (world := make_world(CHARGE, OTHER)).running():
        await fail_once(world)
        world.jobs = [OTHER]
        await reinstall(world, world.up["c"])
        await edit(world, [CHARGE, OTHER])
        for result in await ask_each(world, "audit charge"):
            assert "1 not done: 4 due, 3 ok" in result.text, result.text
            assert "removed" not in result.text
        await check_listed_until_dismissed(world, "charge")


@pytest.mark.release
@virtual
async def test_a_new_member_lists_a_removed_chain_of_each_node_and_owes_none_of_it():
    parent = CHARGE | {"clusterPolicy": "EveryNode"}
    child = every("receipts", CHARGE["schedule"], command="mail", clusterPolicy="EveryNode", after=["charge"])
    async with (world := make_world(parent, child, OTHER)).running():
        await fail_once(world)
        await edit(world, [OTHER])
        before = await type_in(world.up["a"], "audit --to-repair")
        assert "receipts" in before.text
        await set_members(world, "abcd")
        results = await ask_each(world, "audit --to-repair")
        assert [re.sub(r" --url \S+", "", each.text) for each in results] == [
            re.sub(r" --url \S+", "", before.text)
        ] * 4


@pytest.mark.release
@virtual
async def test_a_new_member_gets_versions_that_fill_several_messages():
    many = [every(f"{'long-name-' * 10}{number}", "0 9 1 1 *", command=f"run {number}") for number in range(1500)]
    async with (world := make_world(CHARGE, *many)).running():
        await fail_once(world)
        await edit(world, [OTHER])
        await set_members(world, "abcd")
        versions = world.read_stream("roster/versions", "d")[-1]["versions"]
        assert {each[0] for each in versions} == {each["name"] for each in (CHARGE, OTHER, *many)}

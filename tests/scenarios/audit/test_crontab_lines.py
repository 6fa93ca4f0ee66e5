"""The audit, the repairs and ``diff`` follow a line of a crontab by its command."""

from contextlib import asynccontextmanager

import anyio
import pytest

from tests.audits import ask, count
from tests.daemons import DUE, virtual
from tests.scenarios.crontabs import Crontabs, GossipCrontabs
from tests.terminal import type_in

COPY, PURGE, OTHER = (f"0 8 * * * echo {word}" for word in ("copy", "purge", "other"))
NAME = "# cronstable: name=tidy"
NIGHT = "2027-01-15T08:00:00Z"
SETUPS = {"alone": {"state": "local"}, "shared store": {"state": "shared", "election": "claims"}}
setups = pytest.mark.parametrize("setup", SETUPS)


@asynccontextmanager
async def after_the_night(setup="alone", lines=(PURGE, COPY)):
    """Yield the fleet and its node after ``purge`` has failed, and ``copy`` has succeeded."""
    async with Crontabs(lines, at=DUE - 30, **SETUPS[setup]).running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(20)
        fleet.ran.clear()
        yield fleet, node


@pytest.mark.rotate("setup")
@setups
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize(
    "edits", [[[OTHER, COPY]], [[COPY]], [["", COPY]], [[COPY, PURGE], [COPY, OTHER], [OTHER, COPY]]], ids=str
)
@virtual
async def test_the_failed_night_of_a_command_that_is_gone_stays_until_it_is_dismissed(setup, how, edits):
    async with after_the_night(setup) as (fleet, node):
        for lines in edits:
            node = await fleet.edit(node, lines, how)
            await anyio.sleep(10)
        account = await ask(node, "/audit")
        assert (count(account), account["undone"][0]["cause"]) == ({"done": 1, "not_done": 1}, "failure")
        (dismissal,) = (await type_in(node, "audit")).commands
        assert [(await type_in(node, each)).code for each in (dismissal, "audit")] == [0, 0]
        assert (count(await ask(node, "/audit")), fleet.ran) == ({"done": 1, "left_out": 1}, [])


@pytest.mark.parametrize("lines", [[COPY], [OTHER, COPY], ["", COPY]], ids=str)
@virtual
async def test_each_gossip_node_lists_the_failed_night_of_a_command_that_is_gone(lines):
    async with GossipCrontabs((PURGE, COPY), at=DUE - 30, state="local").running() as fleet:
        nodes = await fleet.start_all()
        await fleet.wait_until(20)
        for node in nodes:
            await fleet.edit(node, lines, "reload")
        await anyio.sleep(30)
        for node in nodes:
            assert count(await ask(node, "/audit")) == {"done": 1, "not_done": 1}, node.name
        (dismissal,) = (await type_in(nodes[1], "audit")).commands
        assert (await type_in(nodes[1], dismissal)).code == 0
        await anyio.sleep(10)
        for node in nodes:
            assert count(await ask(node, "/audit")) == {"done": 1, "left_out": 1}, node.name


@virtual
async def test_a_restored_command_gets_its_failed_night_back():
    async with after_the_night() as (fleet, node):
        for lines in ([COPY], [COPY, PURGE]):
            await fleet.edit(node, lines, "reload")
            await anyio.sleep(10)
        assert [each["job"] for each in (await ask(node, "/audit"))["undone"]] == ["crontab:2"]


@pytest.mark.parametrize(
    ("before", "after"),
    [([NAME, COPY], [NAME, "0 20 * * * echo other"]), ([COPY], ["", COPY]), ([COPY], ["0 20 * * * echo copy"])],
)
@virtual
async def test_a_night_of_an_outage_is_owed_after_an_edit(before, after):
    async with after_the_night(lines=before) as (fleet, node):
        await node.stop()
        await fleet.wait_until(86_400 + 600)
        fleet.lines = after
        account = await ask(await fleet.start(wait=10), "/audit", {"from": DUE})
        assert [count(each) for each in account["jobs"]] == [{"done": 1, "not_done": 1}]


@pytest.mark.rotate("setup")
@setups
@pytest.mark.parametrize(
    ("command", "ran", "counts"),
    [
        (f"dismiss JOB --scheduled-at {NIGHT} --reason late", [], {"done": 1, "left_out": 1}),
        (f"backfill JOB --from {NIGHT} --to {NIGHT}", ["purge"], {"done": 2}),
        (f"rerun JOB --scheduled-at {NIGHT}", ["purge"], {"done": 2}),
        ("rerun JOB", ["purge"], {"done": 2}),
    ],
)
@virtual
async def test_a_repair_follows_two_lines_that_have_changed_places(setup, command, ran, counts):
    async with after_the_night(setup) as (fleet, node):
        await fleet.edit(node, [COPY, PURGE], "reload")
        fleet.script = lambda process: fleet.ran.append(fleet.commands["a"][process.job])
        said = []
        for name in ("crontab:1", "crontab:2", "crontab:2"):
            await anyio.sleep(10)
            said.append(await type_in(node, command.replace("JOB", name)))
        await anyio.sleep(10)
        assert (fleet.ran, count(await ask(node, "/audit"))) == (ran, counts), said


@virtual
async def test_diff_names_the_moved_line_and_the_failure_of_the_edited_one(tmp_path):
    async with after_the_night() as (_, node):
        (tmp_path / "crontab").write_text(f"{OTHER}\n\n{COPY}\n")
        said = (await type_in(node, f"diff {tmp_path}/crontab")).text
        assert "\n> crontab:2 -> crontab:3: counts as a rename" in said
        assert "warning: crontab:1: the edit leaves 1 occurrence behind" in said
        assert "warning: crontab:2" not in said

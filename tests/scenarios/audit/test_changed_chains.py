"""Repairs after an edit has changed the steps of a chain, and the warnings before an edit or a pause."""

import json
import re

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import deploy, job, running
from tests.terminal import type_in

NIGHT = "2027-01-15T08:00:00+00:00"
RANGE = f"--from {NIGHT} --to {NIGHT}"


def step(name, **keys):
    return job(name, **{"schedule": "0 8 * * *", "command": f"do-{name}", "onMissed": "run-all", **keys})


def chain(*middle):
    return [step("invoice"), *(step(name, after="invoice") for name in middle), step("receipts", after=[*middle])]


async def list_started(fleet, node, *commands):
    """Type the commands, and return the jobs that they start."""
    before = len(fleet.starts)
    for command in commands:
        await type_in(node, command)
    await anyio.sleep(15)
    return [each.job for each in fleet.starts[before:]]


async def paste(fleet, node, audit="audit"):
    return await list_started(fleet, node, *(await type_in(node, audit)).commands)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@pytest.mark.parametrize(
    ("failing", "command", "started"),
    [
        (None, f"backfill invoice {RANGE} --with-children", []),
        (None, f"backfill invoice {RANGE} --with-children --force", ["eu", "us"]),
        (None, f"backfill eu {RANGE} --with-children", ["eu"]),
        ("invoice", f"backfill invoice {RANGE} --with-children", ["invoice"]),
        ("invoice", "rerun invoice", ["invoice"]),
        ("invoice", "rerun invoice --force", ["eu", "invoice", "receipts", "us"]),
    ],
)
@virtual
async def test_a_step_that_joined_later_runs_for_an_earlier_night_only_by_name_or_force(
    setup, failing, command, started
):
    async with running(setup, *chain("charge"), failures={(failing, 0)}) as (fleet, _):
        await fleet.wait_until(20)
        node, fleet.failures = await deploy(fleet, chain("eu", "us")), ()
        assert sorted(await list_started(fleet, node, command)) == started


@virtual
async def test_a_chain_that_was_added_whole_is_backfilled_whole_also_in_two_commands():
    async with running("alone", step("other")) as (fleet, node):
        await fleet.wait_until(20)
        await deploy(fleet, chain("charge"))
        commands = f"backfill invoice {RANGE}", f"backfill invoice {RANGE} --with-children"
        assert await list_started(fleet, node, *commands) == ["invoice", "charge", "receipts"]


@virtual
async def test_a_child_whose_failed_parent_was_replaced_waits_for_a_person_to_start_the_new_one():
    async with running("alone", *chain("south"), failures={("south", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        await deploy(fleet, chain("west"))
        audit = await type_in(node, "audit")
        assert [each.split()[:2] for each in audit.commands] == [["dismiss", "south"], ["dismiss", "receipts"]]
        assert "a parent was added later: start west for that time" in audit.text
        assert await list_started(fleet, node, f"run west --scheduled-at {NIGHT}") == ["west"]
        assert (await paste(fleet, node), (await type_in(node, "audit")).code) == (["receipts"], 0)


@pytest.mark.parametrize(
    ("pause", "audit", "started"),
    [
        (None, "audit", ["invoice", "charge", "receipts"]),
        ("charge", "audit", ["invoice"]),
        ("charge", "audit charge", []),
    ],
)
@virtual
async def test_no_repair_of_a_missed_night_starts_a_child_before_its_parent(pause, audit, started):
    async with running("alone", *({**each, "onMissed": "skip"} for each in chain("charge")[::-1])) as (fleet, node):
        fleet.state_keys = {"catchUpWindow": "1m"}
        await node.stop()
        await fleet.wait_until(100)
        node = await fleet.start("a", wait=10)
        if pause:
            await type_in(node, f"pause {pause}")
        assert re.findall(r"^(\w+)  ", (await type_in(node, "audit")).text, re.M) == ["invoice", "charge", "receipts"]
        assert await paste(fleet, node, audit) == started


@pytest.mark.parametrize(("asked", "pasted"), [(0, 1), (1, 1)])
@virtual
async def test_the_repair_of_one_machine_can_be_pasted_on_another(asked, pasted):
    async with running("shared store", step("backup", clusterPolicy="EveryNode")) as (fleet, _):
        fleet.script = lambda each: setattr(each, "exit_code", int(each.node == "a" and not each.attempt))
        await fleet.wait_until(20)
        commands = (await type_in(fleet.nodes[asked], "audit")).commands
        assert commands == [f"rerun backup --scheduled-at {NIGHT} --node a"]
        assert (await list_started(fleet, fleet.nodes[pasted], *commands), fleet.starts[-1].node) == (["backup"], "a")


@pytest.mark.parametrize(
    ("edit", "warned"),
    [
        ({"schedule": "0 9 * * *"}, ["invoice"]),
        ({"schedule": "0 9 * * *", "name": "bills"}, ["bills"]),
        ({"timezone": "America/New_York"}, ["invoice"]),
        ({"schedule": "0 7 * * *"}, []),
        ({"schedule": "0 9 * * *", "onMissed": "skip"}, ["invoice"]),
        ({"schedule": "0 9 * * *", "enabled": False}, []),
    ],
)
@virtual
async def test_diff_warns_of_a_second_run(tmp_path, edit, warned):
    async with running("alone", step("invoice")) as (fleet, node):
        await fleet.wait_until(20)
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [step("invoice", workingDirectory="/") | edit]}))
        code, said = await type_in(node, f"diff {tmp_path}/new.yaml")
        assert (code, re.findall(r"warning: (\w+): .* runs a second time on 2027-01-15", said)) == (3, warned)
        answer = json.loads((await type_in(node, f"diff {tmp_path}/new.yaml --json")).text)
        assert answer.get("renamed") == ({"invoice": "bills"} if "name" in edit else None)


@pytest.mark.parametrize(
    ("arguments", "warned"),
    [
        ("invoice --for 25h", [("invoice", "2027-01-15 08:00 UTC, 2027-01-16 08:00 UTC")]),
        ("invoice --for 20d", [("invoice", "all from 2027-01-15 08:00 UTC until it ends")]),
        ("--all", [("invoice", "2027-01-15 08:00 UTC")]),
        ("'ch*' sync", [("charge", "2027-01-15 08:00 UTC")]),
        ("invoice --for 10s", []),
        ("sync", []),
    ],
)
@virtual
async def test_a_pause_names_the_needed_times_that_it_skips_and_their_repair(arguments, warned):
    steps = [each | {"onPaused": "skip"} for each in chain("charge")]
    async with running("alone", *steps, step("sync", onMissed="skip")) as (fleet, node):
        said = (await type_in(node, f"pause {arguments}")).text
        assert re.findall(r"warning: (\w+) needs .* skips (.*);", said) == warned
        await fleet.wait_until(20)
        await list_started(fleet, node, "resume --all", *re.findall(r"`cronstable (.*)`", said))
        ran = [(each.job, each.at) for each in fleet.starts if each.job != "sync"]
        assert ran == [("invoice", DUE), ("charge", DUE), ("receipts", DUE)]

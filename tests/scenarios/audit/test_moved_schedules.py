"""`diff` and the daemon warn of the second run or the lost run of a moved schedule, and their commands settle it."""

import json
import re

import pytest

from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import deploy, job, running
from tests.terminal import type_in


def make_chain(minute, **keys):
    return [job("export", f"{minute} 8 * * *", **keys), job("upload", after=["export"], command="upload")]


def list_commands(lines):
    """Return the command at the end of each warning, without repeats."""
    found = (re.search(r"(?:second time|no run) .*: cronstable (.*)", line) for line in lines)
    return [*dict.fromkeys(each[1] for each in found if each)]


async def move(fleet, node, jobs, how, caplog, tmp_path):
    """Deploy the jobs. Return the node to ask, and the commands on which `diff` and the log agree."""
    (tmp_path / "new.yaml").write_text(json.dumps({"jobs": jobs}))
    said = await type_in(node, f"diff {tmp_path}/new.yaml")
    assert said.code in (0, 3), said.text
    announced = list_commands(said.text.splitlines())
    caplog.clear()
    node = await deploy(fleet, jobs, how)
    assert list_commands(each.getMessage() for each in caplog.records if each.levelname == "WARNING") == announced
    return node, announced


@pytest.mark.parametrize(("old", "new", "verb"), [(0, 3, "pause"), (3, 0, "run")])
@pytest.mark.parametrize(
    ("setup", "how"),
    [("alone", "restart"), ("alone without a store", "reload"), ("shared store", "restart"), ("peers", "reload")],
)
@virtual
async def test_the_command_of_the_warning_gives_the_day_one_run(setup, how, old, new, verb, caplog, tmp_path):
    async with running(setup, *make_chain(old)) as (fleet, node):
        await fleet.wait_until(20)
        node, commands = await move(fleet, node, make_chain(new), how, caplog, tmp_path)
        assert [each.split()[:2] for each in commands] == [[verb, "export"], [verb, "upload"]]
        for command in commands:
            said = await type_in(node, command)
            assert said.code == 0, said.text
        await fleet.wait_until(300)
        assert [(each.job, each.at) for each in fleet.starts] == [("export", DUE), ("upload", DUE)]
        assert json.loads((await type_in(node, "audit --json")).text)["not_done"] == 0


@virtual
async def test_the_audit_offers_the_run_again_if_it_fails(caplog, tmp_path):
    async with running("alone", job("export", "3 8 * * *")) as (fleet, node):
        await fleet.wait_until(20)
        node, (command,) = await move(fleet, node, [job("export", "0 8 * * *")], "reload", caplog, tmp_path)
        fleet.failures = {("export", 0)}
        assert (await type_in(node, command)).code == 1
        assert f"`cronstable {command}`" in (await type_in(node, "audit --to-repair")).text
        fleet.failures = ()
        assert [(await type_in(node, each)).code for each in (command, "audit --to-repair")] == [0, 0]


def list_warnings(caplog):
    return [each.getMessage() for each in caplog.records if "with its new schedule" in each.getMessage()]


@pytest.mark.parametrize(
    ("parent", "schedule", "lost"),
    [
        ("export", "5 8 * * *", "2027-01-15T08:05:00Z"),
        ("export", "0 6 * * sat", "2027-01-16T06:00:00Z"),
        ("upload", "0 6 * * sat", "2027-01-16T06:00:00Z"),
        ("export", "3 8 * * sat", None),  # By then, its parent has run again.
        ("export", "2 8 * * fri", None),  # It takes the parent's run of 08:00.
    ],
)
@virtual
async def test_no_pause_is_advised_that_costs_a_descendant_its_run(parent, schedule, lost, caplog, tmp_path):
    report = {**job("report", after=[parent], command="report"), "schedule": schedule}
    async with running("alone", *make_chain(0), report) as (fleet, node):
        await fleet.wait_until(20)
        node, commands = await move(fleet, node, [*make_chain(3), report], "reload", caplog, tmp_path)
        assert any(each.startswith("pause export") for each in commands) == (lost is None)
        if lost:
            assert list_warnings(caplog)[0].endswith(f"do not pause it, because report would lose its run of {lost}")


@pytest.mark.parametrize(("old", "new"), [(0, 3), (3, 0)])
@pytest.mark.parametrize(("paused", "warned"), [("export --for 7d", []), ("upload --for 7d", ["export"])])
@pytest.mark.parametrize(("setup", "how"), [("alone", "restart"), ("shared store", "restart"), ("peers", "reload")])
@virtual
async def test_a_paused_time_is_no_second_run_and_no_lost_one(setup, how, paused, warned, old, new, caplog, tmp_path):
    async with running(setup, *make_chain(old)) as (fleet, node):
        await fleet.wait_until(20)
        await type_in(node, f"pause {paused}")
        node, commands = await move(fleet, node, make_chain(new), how, caplog, tmp_path)
        assert [each.split()[1] for each in commands] == warned


@pytest.mark.parametrize(
    ("before", "after", "pause", "verbs"),
    [
        (make_chain(0), make_chain(3), "1m", ["pause", "pause"]),
        (make_chain(3), make_chain(0), "1m", ["run", "run"]),
        (make_chain(0)[:1], [job("renamed", "3 8 * * *")], "7d", []),
        (make_chain(0, onPaused="repair")[:1], make_chain(3, onPaused="repair")[:1], "7d", ["dismiss"]),
        # The child's new time still has the parent's run from before the pause.
        (
            *(
                [job("export", "0 8 * * *"), job("mail", after=["export"]) | {"schedule": f"{at} 8 * * *"}]
                for at in "03"
            ),
            "7d",
            ["pause"],
        ),
    ],
)
@virtual
async def test_a_pause_counts_only_for_the_runs_that_it_prevents(before, after, pause, verbs, caplog, tmp_path):
    before, after = ([each | {"workingDirectory": "/"} for each in jobs] for jobs in (before, after))
    async with running("alone", *before) as (fleet, node):
        await fleet.wait_until(20)
        await type_in(node, f"pause export --for {pause}")
        node, commands = await move(fleet, node, after, "reload", caplog, tmp_path)
        assert [each.split()[0] for each in commands] == verbs


@virtual
async def test_an_edit_that_keeps_one_run_is_silent(caplog, tmp_path):
    async with running("alone", *make_chain(0)) as (fleet, node):
        await fleet.wait_until(20)
        added = job("added", "0 7 * * *", command="new")
        for jobs, how, warnings in [
            (make_chain(9), "reload", 2),
            (make_chain(9), "restart", 0),
            ([*make_chain(0), added], "reload", 0),  # The move is undone.
            ([*make_chain(0), {**added, "schedule": "0 9 * * *"}], "reload", 0),  # The new job has not run today.
        ]:
            node, commands = await move(fleet, node, jobs, how, caplog, tmp_path)
            assert len(commands) == warnings, jobs


@virtual
async def test_a_long_diff_ends_with_its_totals(tmp_path):
    async with running("alone", *make_chain(0)) as (fleet, node):
        await fleet.wait_until(20)
        added = [job(f"new-{number}") for number in range(6)]
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [*make_chain(3), *added]}))
        said = await type_in(node, f"diff {tmp_path}/new.yaml")
        assert said.text.endswith("\nin all: 6 jobs added, 2 jobs changed; 2 warnings\n")


@virtual
async def test_a_rename_that_moves_the_time_of_h_is_a_move(caplog, tmp_path):
    keys = {"onMissed": "run-all", "onPaused": "repair", "workingDirectory": "/"}
    before, after = (job(name, "H(0-9) 8 * * *", **keys) for name in ("digest", "totals"))  # 08:00 and 08:02
    async with running("alone", before) as (fleet, node):
        await fleet.wait_until(20)
        node, (pause,) = await move(fleet, node, [after], "restart", caplog, tmp_path)
        (dismiss,) = re.findall(r"`cronstable (dismiss .*)`", caplog.text)
        await type_in(node, pause)
        await fleet.wait_until(200)
        assert [(await type_in(node, each)).code for each in (dismiss, "audit")] == [0, 0]
        assert len(fleet.starts) == 1

"""The draws and the command line of the checker."""

import os
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.fates import excused
from tests.fates.flow import plan as flow
from tests.fates.judge import Finding
from tests.fates.plan import EDITS, KINDS, SETUPS, draw_plan
from tests.fates.plan_text import format_plan, parse_plans


@pytest.mark.parametrize("setup", SETUPS)
def test_every_kind_of_fault_and_edit_is_drawn(setup):
    faults = [fault for seed in range(100) for fault in draw_plan(setup, seed).faults]
    assert {fault.kind for fault in faults} == set(KINDS[setup])
    assert {fault.edit for fault in faults} == {"", *EDITS}


@pytest.mark.parametrize("draw", [draw_plan, flow.draw_plan], ids=["basic", "flow"])
@pytest.mark.parametrize("kinds", [None, ["none"]], ids=["faults", "no faults"])
def test_a_printed_plan_is_read_back_unchanged(draw, kinds):
    plan = draw("both", 3, kinds)
    # Pools are equal if their names are, so the texts are compared.
    assert repr(parse_plans(format_plan("name", plan))) == repr({"name": plan})


def test_the_file_of_excused_findings_has_the_seeds_of_ci():
    names = [excused.name_seed(setup, seed, flow=is_flow) for setup, seed, is_flow in excused.list_seeds_in_ci()]
    assert list(excused.read_counts()) == names, "run make snapshot-excused"
    assert excused.FILE.read_text() == excused.format_counts(excused.read_counts())


@pytest.mark.parametrize(
    ("number", "excuses", "message"),
    [
        (4, ["frozen", "frozen"], None),
        (4, ["frozen"], None),
        (4, ["frozen"] * 3, "frozen grew from 2 to 3"),
        (4, ["killed"], "killed grew from 0 to 1"),
        (5, ["frozen"], "frozen grew from 0 to 1"),
        (900, ["frozen"] * 3, None),
        (900, [None], "both seed 900: no-fate"),
    ],
)
def test_a_seed_of_ci_fails_if_an_excuse_is_used_more_often(number, excuses, message, monkeypatch):
    monkeypatch.setattr(excused, "read_counts", lambda: {"both 4": {"frozen": 2}, "both 5": {}})
    findings = [Finding(1, "no-fate", "both", number, "", each) for each in excuses]
    with pytest.raises(AssertionError, match=message) if message else nullcontext():
        excused.check_findings("both", number, findings, flow=False)


@pytest.mark.integration
@pytest.mark.parametrize(
    "plan", [["--setup", "both", "--seed", "5"], ["--case", "a frozen leader returns"]], ids=["seed", "late results"]
)
def test_a_plan_replays_identically_under_another_hash_seed(plan):
    def replay(hash_seed):
        command = [sys.executable, "-m", "tests.fates", *plan, "--verbose"]
        environ = os.environ | {"PYTHONHASHSEED": hash_seed}
        done = subprocess.run(command, cwd=Path(__file__).parents[2], env=environ, capture_output=True, check=False)
        assert done.stderr == b""
        # The last line has the CPU time.
        return done.stdout.decode().splitlines()[:-1]

    timeline = replay("1")
    assert {"FAULT", "start", "row", "log"} <= {word for line in timeline for word in line.split()[2:3]}
    assert timeline == replay("2")

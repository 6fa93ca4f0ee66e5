"""The draws and the command line of the checker."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fates.flow import plan as flow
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


@pytest.mark.integration
def test_a_seed_replays_identically_in_another_process():
    def replay(hash_seed):
        command = [sys.executable, "-m", "tests.fates", "--setup", "both", "--seed", "5", "--verbose"]
        environ = os.environ | {"PYTHONHASHSEED": hash_seed}
        done = subprocess.run(command, cwd=Path(__file__).parents[2], env=environ, capture_output=True, check=False)
        assert done.stderr == b""
        # The last line has the CPU time.
        return done.stdout.decode().splitlines()[:-1]

    timeline = replay("1")
    assert {"FAULT", "start", "row", "log"} <= {word for line in timeline for word in line.split()[2:3]}
    assert timeline == replay("2")

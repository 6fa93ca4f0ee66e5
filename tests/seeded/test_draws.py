"""What the seeds draw, and that a plan can be written down and replayed."""

import os
import subprocess
import sys
from functools import cache

import pytest

from tests.expiry import EXPIRIES
from tests.seeded import excused
from tests.seeded.actor import REPAIRS
from tests.seeded.draw import MIXES, draw_plan, draw_window
from tests.seeded.draw.faults import KINDS, MANUAL
from tests.seeded.edits import CALENDAR_EDITS, FLOW_EDITS, PLAIN_EDITS
from tests.seeded.judges import JUDGES, Finding
from tests.seeded.plan import SETUPS
from tests.seeded.plan_text import format_plan, parse_plans


@cache
def draw_many():
    return [draw_plan(seed) for seed in range(600)]


def test_every_setup_event_and_edit_is_drawn():
    events = [event for plan in draw_many() for event in plan.events]
    assert {plan.setup for plan in draw_many()} == set(SETUPS)
    assert {plan.expiry for plan in draw_many()} == set(EXPIRIES)
    assert {each.kind for each in events} == {*KINDS["both"], *MANUAL, "pause-jobs", "repair"}
    assert {each.edit for each in events} == {"", *PLAIN_EDITS, *FLOW_EDITS, *CALENDAR_EDITS, *REPAIRS}


def test_every_plan_has_a_judge_of_its_own_and_every_judge_has_a_seed_in_ci():
    holding = [{judge.name for judge in JUDGES if judge.holds(plan)} for plan in draw_many()]
    assert all(names - {"daemons", "audit"} for names in holding)
    with_window = [draw_window(draw_plan(seed)) for seed in excused.WINDOWS_IN_CI]
    in_ci = {judge.name for judge in JUDGES if all(map(judge.holds, with_window))}
    in_ci.update(*(holding[seed] for seed in excused.SEEDS_IN_CI))
    assert in_ci == {judge.name for judge in JUDGES}


def test_a_printed_plan_is_read_back_unchanged():
    for plan in draw_many()[: len(MIXES)]:
        read = parse_plans(text := format_plan("name", plan))["name"]
        # Pools are equal if their names are, so the texts are compared too.
        assert (read, format_plan("name", read)) == (plan, text)


@pytest.mark.parametrize(
    ("seed", "excuses", "message"),
    [(4, ["frozen"] * 3, "frozen grew from 2 to 3"), (5, ["frozen"], "grew from 0 to 1"), (900, [None], "no-fate")],
)
def test_a_seed_fails_without_an_excuse_or_with_more_than_before(seed, excuses, message, monkeypatch):
    monkeypatch.setattr(excused, "read_counts", lambda: {4: {"frozen": 2}})
    with pytest.raises(AssertionError, match=message):
        excused.check_findings(seed, [Finding("promises", "no-fate", "", each) for each in excuses])


@pytest.mark.integration
@pytest.mark.parametrize(
    "plan", [["--seeds", "9"], ["--case", "a frozen leader returns"]], ids=["seed", "late results"]
)
def test_a_plan_replays_identically_under_another_hash_seed(plan, repo):
    def replay(hash_seed):
        command = [sys.executable, "-m", "tests.seeded", *plan, "--verbose"]
        environ = os.environ | {"PYTHONHASHSEED": hash_seed}
        done = subprocess.run(command, cwd=repo, env=environ, capture_output=True, check=False)
        assert done.stderr == b""
        # The last line has the CPU time.
        return done.stdout.decode().splitlines()[:-1]

    timeline = replay("1")
    assert {"BEGIN", "start", "row", "log"} <= {word for line in timeline for word in line.split()[2:3]}
    assert timeline == replay("2")

"""Runs the written plans: those that once broke a rule, and the faults that leave most behind for a rare job."""

from dataclasses import replace

import pytest

from tests.expiry import EXPIRIES
from tests.seeded.draw.jobs import add_rare_jobs
from tests.seeded.plan import Event, Plan
from tests.seeded.plan_text import read_rare_cases
from tests.seeded.run import run_plan

pytestmark = pytest.mark.slow

PLANS = read_rare_cases()
NIGHT = add_rare_jobs(Plan("both", 0, "ab", (), ()), first=30)
NIGHT_FAULTS = {
    "the leader dies": (Event("kill", 32, 25),),
    "all nodes die": (Event("all-down", 32, 25, variant=True),),
    "the leader dies, and the others restart": (Event("kill", 32, 25), Event("all-down", 122, 3)),
    "the store is away as the runs end, and the leader changes": (
        Event("cut-off", 35, 10, "all"),
        Event("stop", 122, 3),
    ),
    "the store is away as the runs fall due": (Event("state-outage", 10, 45, "all"),),
    "the store hangs as the runs fall due": (Event("state-outage", 29, 25, "all", variant=True),),
    "the leader freezes": (Event("freeze", 32, 40),),
}


def list_unexcused(plan):
    return [str(each) for each in run_plan(plan)[1] if not each.excuse]


@pytest.mark.parametrize("name", PLANS)
def test_no_judge_finds_anything(name):
    assert list_unexcused(PLANS[name]) == [], f"python -m tests.seeded --case {name!r} --verbose"


@pytest.mark.parametrize(
    ("name", "expiry"),
    [(name, expiry) for name in NIGHT_FAULTS for expiry in (EXPIRIES if "leader dies" in name else ("undated",))],
)
def test_a_fault_during_the_runs_of_one_night_costs_the_next_nothing(name, expiry):
    assert list_unexcused(replace(NIGHT, events=NIGHT_FAULTS[name], expiry=expiry)) == []

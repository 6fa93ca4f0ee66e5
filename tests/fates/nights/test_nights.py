"""Whatever strikes the first night, the second is whole."""

import os

import pytest

from tests.expiry import EXPIRIES
from tests.fates.nights.plan import DRAWN_SETUPS, NIGHTS, Plan, draw_plan, list_jobs
from tests.fates.nights.run import run_plan
from tests.fates.plan import Fault

SEEDS = range(int(os.environ.get("CRONSTABLE_NIGHT_SEEDS", "12")))
DURING = NIGHTS[0] + 2
FAULTS = {
    "the leader dies": (Fault("kill", DURING, 25),),
    "all nodes die": (Fault("all-down", DURING, 25, variant=True),),
    "the leader dies, and the others restart": (Fault("kill", DURING, 25), Fault("all-down", DURING + 90, 3)),
    "the store is away as the runs end, and the leader changes": (
        Fault("cut-off", DURING + 3, 10, "all"),
        Fault("stop", DURING + 90, 3),
    ),
    "the leader freezes": (Fault("freeze", DURING, 40),),
}
QUICK = ("the leader dies", "undated")
CASES = [(name, expiry) for name in FAULTS for expiry in (EXPIRIES if "leader dies" in name else ("undated",))]


@pytest.mark.parametrize(
    ("name", "expiry"), [pytest.param(*case, marks=() if case == QUICK else pytest.mark.slow) for case in CASES]
)
def test_a_fault_during_the_runs_of_one_night_costs_the_next_nothing(name, expiry):
    assert run_plan(Plan("both", 0, expiry, "ab", list_jobs("both"), FAULTS[name]))[1] == []


@pytest.mark.slow
@pytest.mark.parametrize("number", SEEDS)
def test_drawn_faults_cost_the_next_night_nothing(number):
    assert run_plan(draw_plan(number))[1] == [], f"python -m tests.fates.nights --seed {number} --verbose"


def test_every_setup_is_drawn_with_every_kind_of_lease_record():
    drawn = {(plan.setup, plan.expiry) for plan in map(draw_plan, range(300))}
    assert drawn == {(setup, expiry) for setup in DRAWN_SETUPS for expiry in EXPIRIES}

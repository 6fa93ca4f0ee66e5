"""Pools and parents under seeded faults."""

import os

import pytest

from tests.fates import plan as basic
from tests.fates.excused import FLOW_SEEDS_IN_CI
from tests.fates.flow.plan import COMMANDS, EDITS, SETUPS, WHEN, draw_plan, get_parents
from tests.fates.flow.run import check_seed

CASES = [(s, n) for s in SETUPS for n in range(int(os.environ.get("CRONSTABLE_FLOW_SEEDS", FLOW_SEEDS_IN_CI[s])))]


@pytest.mark.parametrize(
    ("setup", "number"), [pytest.param(s, n, marks=pytest.mark.slow if n else ()) for s, n in CASES]
)
def test_limits_order_and_promises_hold(setup, number):
    check_seed(setup, number)


@pytest.mark.parametrize("setup", SETUPS)
def test_every_kind_of_fault_edit_and_condition_is_drawn(setup):
    plans = [draw_plan(setup, seed) for seed in range(400)]
    faults = [fault for plan in plans for fault in plan.faults]
    assert {fault.kind for fault in faults} == {*basic.KINDS[setup], *COMMANDS}
    assert {fault.edit for fault in faults if fault.kind in ("reload", "rolling", "redeploy")} == {*basic.EDITS, *EDITS}
    assert {when for plan in plans for job in plan.jobs for _, when in get_parents(job)} == set(WHEN)

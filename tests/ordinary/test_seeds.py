"""One orderly event costs no work."""

import os

import pytest

from tests.ordinary.plan import EDITS, EVENTS, SETUPS, draw_plan, draw_rare_plan
from tests.ordinary.run import run_pair

QUICK = range(3)
RARE = (31, 132, 173, 286, 1093, 1291, 2872, 2999, 3038, 3780, 4528, 5518, 6037)
"""Each has a rare case: a wait through a long restart, two waits of a Replace job, a late Queue run, a blocked
catch-up, a Forbid job that loses its pool, a Queue run that ends just after a handover, a gated job that fails just
before one, a Forbid run that ends on the old leader just before its next occurrence, a Queue job that is due just
before a term opens, a catch-up and a late child under Replace beside a newer run, a Queue run that ends at the
moment of the next occurrence, and a late run-once start that a Replace job overtakes."""
COUNT = int(os.environ.get("CRONSTABLE_ORDINARY_SEEDS", "20"))
FOR_AUDIT = (51, 74, 93, 160)
"""A replaced rerun, a child whose parent's row a restart has lost, a child that one parent rules out while another
still runs, and a new job that reaches the follower first."""
SEEDS = sorted({*range(COUNT), *RARE, *FOR_AUDIT})


@pytest.mark.parametrize("seed", [pytest.param(n, marks=() if n in QUICK else pytest.mark.slow) for n in SEEDS])
def test_the_same_work_succeeds_or_a_message_names_it(seed):
    *_, findings = run_pair(draw_plan(seed))
    assert [str(each) for each in findings] == [], f"python -m tests.ordinary --seed {seed} --verbose"


@pytest.mark.parametrize("seed", [pytest.param(n, marks=pytest.mark.slow if n else ()) for n in range(COUNT // 2)])
def test_a_job_that_is_due_only_twice_has_a_whole_second_night(seed):
    *_, findings = run_pair(draw_rare_plan(seed))
    assert [str(each) for each in findings] == [], f"python -m tests.ordinary --rare --seed {seed} --verbose"


def test_every_event_and_edit_is_drawn_in_each_setup():
    plans = [draw_plan(seed) for seed in range(600)]
    drawn = {(plan.setup, plan.event.kind) for plan in plans}
    assert drawn == {(setup, kind) for setup in SETUPS for kind in EVENTS} - {("single", "drain")}
    assert {plan.event.edit for plan in plans} == {"", *EDITS}

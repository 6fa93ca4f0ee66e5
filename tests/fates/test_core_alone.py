"""The promises hold under seeded faults on daemons that have no features."""

import os
from dataclasses import replace

import pytest

from tests.fates.faults import Saboteur
from tests.fates.judge import judge
from tests.fates.plan import KINDS, SETUPS, draw_plan
from tests.fates.run import run_plan
from tests.fates.world import World

SEEDS = range(int(os.environ.get("CRONSTABLE_CORE_SEEDS", 2)))
COMMANDS = ("pause", "drain", "cancel")


class CoreWorld(World):
    features = ()


@pytest.mark.slow
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("number", SEEDS)
def test_the_promises_hold(setup, number):
    plan = draw_plan(setup, number, [kind for kind in KINDS[setup] if kind not in COMMANDS])
    # Only a manual run would let a job with ``onlyIfLastSucceeded`` go on after a failure.
    plan = replace(plan, jobs=tuple(replace(job, gated=False) for job in plan.jobs))
    evidence, findings = run_plan(plan, (CoreWorld, Saboteur, judge))
    assert evidence.runs
    assert [str(each) for each in findings if not each.excuse] == []

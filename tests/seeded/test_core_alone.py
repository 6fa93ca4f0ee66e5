"""The promises hold under seeded faults on daemons that have no features."""

from dataclasses import replace

import pytest

from tests.seeded.draw import Mix, draw_plan
from tests.seeded.draw.faults import KINDS
from tests.seeded.excused import choose_seeds
from tests.seeded.run import run_plan

COMMANDS = ("pause", "drain", "cancel")


@pytest.mark.slow
@pytest.mark.parametrize("seed", choose_seeds(range(7)))
def test_the_promises_hold(seed):
    setup = [*KINDS][seed % len(KINDS)]
    plan = draw_plan(seed, [kind for kind in KINDS[setup] if kind not in COMMANDS], Mix("frequent", "faults", setup))
    # Only a manual run would let a job with ``onlyIfLastSucceeded`` go on after a failure.
    plan = replace(plan, has_features=False, jobs=tuple(replace(job, gated=False) for job in plan.jobs))
    evidence, findings = run_plan(plan)
    assert evidence.runs
    assert [str(each) for each in findings if not each.excuse] == []

"""Runs the plans that once broke a promise."""

import pytest

from tests.fates.flow.run import run_plan
from tests.fates.plan_text import read_rare_cases

PLANS = read_rare_cases()


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANS)
def test_the_promises_hold(name):
    findings = [str(each) for each in run_plan(PLANS[name])[1] if not each.excuse]
    assert findings == [], f"python -m tests.fates --case {name!r} --verbose"

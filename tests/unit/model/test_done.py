"""Which row says how an occurrence has ended."""

from itertools import permutations

import pytest

from cronstable.model.results import find_result
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger

AT = 600
US = (("REGION", "us"),)
EU = (("REGION", "eu"),)


def row(name, outcome, attempt=0, trigger="schedule", params=(), values=(), at=AT, **fields):
    """Return a row that has ended at the time ``ord(name)``."""
    is_manual = trigger == "manual"
    times = (None, attempt, Trigger(trigger), at) if is_manual else (at, attempt, Trigger(trigger), None)
    key = RunKey("" if outcome == "skipped" else name, "job", *times, params)
    return RunRecord(key, Outcome(outcome), None, None, ord(name), None, param_values=values, **fields)


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([row("a", "failure"), row("b", "success", 1, "retry")], "b"),
        ([row("a", "failure"), row("b", "success", trigger="manual")], "b"),
        ([row("a", "success", trigger="manual"), row("b", "failure", 1, "retry")], "a"),
        ([row("a", "success"), row("b", "failure", trigger="manual")], "a"),
        ([row("a", "failure", trigger="manual")], None),
        ([row("a", "failure"), row("b", "success", trigger="manual", params=US)], "a"),
        ([row("a", "failure"), row("b", "success", trigger="manual", at=None)], "a"),
        ([row("a", "failure"), row("b", "success", at=AT + 1)], "a"),
        ([row("a", "success", trigger="manual"), row("b", "failure", 4, "catchup")], "b"),
        ([row("a", "failure", 4, "catchup"), row("b", "success", trigger="manual")], "b"),
        ([row("a", "skipped", at=AT - 60, skipped_until=AT + 60)], "a"),
    ],
)
def test_the_result_does_not_depend_on_the_order_of_the_rows(rows, expected):
    found = {find_result(order, AT) for order in permutations(rows)}
    assert [each and chr(int(each.finished_at)) for each in found] == [expected]


@pytest.mark.parametrize(
    ("params", "values", "given", "counts"),
    [
        ((), EU, (), True),
        ((), EU, EU, True),
        ((), EU, US, False),
        ((), (), US, True),
        (US, US, (), True),
        (EU, EU, (), False),
    ],
)
def test_a_named_parameter_is_compared_with_the_value_that_the_run_had(params, values, given, counts):
    success = row("a", "success", trigger="manual", params=params, values=values)
    assert (find_result([success], AT, given, defaults=US) is success) == counts

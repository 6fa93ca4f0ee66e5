"""The rows for a period are chosen by their scheduled times."""

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.model.results import select_period


def make_row(at, last=None, **key):
    return RunRecord(RunKey("", "a", at, **key), Outcome.SKIPPED, None, None, 999, None, skipped_until=last)


def test_each_row_that_touches_the_period_or_the_time_before_it_is_kept():
    gaps = [make_row(10, 90), make_row(10, 50), make_row(60, 90), make_row(10, 40)]
    wanted = [make_row(40), make_row(50), make_row(60, attempt=2), make_row(None, requested_for=50), *gaps]
    rows = [make_row(61), make_row(30), make_row(10, 30), make_row(None), *wanted]
    assert select_period(rows, 50, 60) == wanted
    assert select_period(rows, 50, None) == rows

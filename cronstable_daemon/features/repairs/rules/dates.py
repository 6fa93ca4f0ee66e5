"""Finds the date that an occurrence had, in its rows or in the versions of its job."""

from collections.abc import Iterable

from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds
from cronstable.model.run_date import RunDate, compute_date, get_date
from cronstable.model.runs import RunRecord


def find_recorded_date(rows: Iterable[RunRecord], at: EpochSeconds) -> RunDate | None:
    """Return the date of the first run for a time. A manual run counts only if no attempt has a date."""
    dated = [row for row in rows if row.key.nominal_time == at and get_date(row.key) is not None]
    if not dated:
        return None
    first = min(dated, key=lambda row: (row.key.scheduled_at is None, row.finished_at))
    return get_date(first.key)


def infer_date(schedules: Iterable[Schedule], at: EpochSeconds) -> RunDate | None:
    """Return the date from the first schedule that has the time. Return None if none has it, or if they disagree."""
    dates = [compute_date(each, at) for each in schedules if each.without_calendars.next_after(at - 1) == at]
    days = {each.day for each in dates}
    return dates[0] if len(days) == 1 else None

"""Finds the day, week or month to which a moved schedule gives a run too many or too few, or another date."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from typing import NamedTuple

from cronstable.cli.terminal import format_time
from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds
from cronstable.model.printable import format_count
from cronstable.model.run_date import compute_date


class _UnevenPeriod(NamedTuple):
    """A period that gets ``runs`` instead of ``expected``. ``last`` is its last time under either schedule."""

    name: str
    runs: int
    expected: int
    last: EpochSeconds


def explain_move(old: Schedule, new: Schedule, now: EpochSeconds) -> str | None:
    """Return a warning if a change ``now`` gives a period more runs than either schedule has in it, or fewer."""
    if not (old.timed and new.timed):
        return None
    if (period := _find_uneven(old, new, now)) is None:
        return None
    if _find_uneven(old, new, period.last) is None:
        remedy = f"deploy it just after {format_time(period.last, new.zone)}, or settle that by hand"
    else:
        remedy = "waiting for the end of that period does not help, so settle that by hand"
    count = format_count(period.runs, "run") if period.runs else "no run"
    return f"if deployed now, the new schedule gives {period.name} {count} instead of {period.expected}; {remedy}"


def _find_uneven(old: Schedule, new: Schedule, now: EpochSeconds) -> _UnevenPeriod | None:
    """Each schedule has the dates of its own zone. A week or a month counts only for a job that runs once in it."""
    for today in sorted({datetime.fromtimestamp(now, each.zone).date() for each in (old, new)}):
        for name, first, end in _list_periods(today):
            past, dropped = _count_around(old, first, end, now)
            passed, coming = _count_around(new, first, end, now)
            fewest, most = sorted((past + dropped, passed + coming))
            if fewest <= past + coming <= most:
                continue
            if most == 1 or (end - first).days == 1:
                last = max(each.prev_before(_find_midnight(each, end)) or now for each in (old, new))
                return _UnevenPeriod(name, runs=past + coming, expected=past + dropped, last=last)
    return None


def explain_new_date(old: Schedule, new: Schedule, now: EpochSeconds) -> str | None:
    """Return a warning if a new time zone gives the next run another date."""
    before, after = (compute_date(each, each.next_after(now)) for each in (old, new))
    if not (before.day and after.day):
        return None
    if before.zone == after.zone or before.day == after.day:
        return None
    change = f"from {before.day} ({before.zone}) to {after.day} ({after.zone})"
    return f"if deployed now, the new time zone changes the date of the next run {change}; past runs keep their dates"


def _list_periods(today: date) -> Iterator[tuple[str, date, date]]:
    """Yield the name of each period that has this date, its first date, and the first after it."""
    monday, first = today - timedelta(today.weekday()), today.replace(day=1)
    yield str(today), today, today + timedelta(1)
    yield f"the month {first:%Y-%m}", first, (first + timedelta(31)).replace(day=1)
    yield f"the week from {monday}", monday, monday + timedelta(7)


def _count_around(schedule: Schedule, first: date, end: date, now: EpochSeconds) -> tuple[int, int]:
    """Return the numbers of a period's occurrences up to ``now``, and after it."""
    after, until = _find_midnight(schedule, first) - 1, _find_midnight(schedule, end) - 1
    middle = min(max(now, after), until)
    return count_occurrences(schedule, after, middle), count_occurrences(schedule, middle, until)


def _find_midnight(schedule: Schedule, day: date) -> EpochSeconds:
    return int(datetime.combine(day, time(), schedule.zone).timestamp())

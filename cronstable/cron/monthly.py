"""Warns of a monthly job to which a calendar leaves a month without a run."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

from cronstable.cron.clock_changes import find_reached_wall, to_instant
from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.cron.lint import Remark, format_line

_CHECKED: Final = 730 * DAY
_SHORTEST_MONTH: Final = 21 * DAY
"""Holidays can bring the working days of two months much closer than 28 days."""
_LATE_IN_MONTH: Final = 20
"""From this day on, a job is taken to need the working day before its day, as a payday does."""


def iter_days(schedule: Schedule, after: int, until: int) -> Iterator[int]:
    """Yield the first occurrence of each local day in (after, until]."""
    while (at := schedule.next_after(after)) is not None and at <= until:
        yield at
        next_day = (find_reached_wall(at, schedule.zone) // DAY + 1) * DAY
        after = max(at, to_instant(next_day, schedule.zone) - 1)


def list_monthly(schedule: Schedule, after: int, until: int) -> list[int]:
    """Return the result of ``iter_days`` if the schedule is due on at most one day a month, and else nothing."""
    found: list[int] = []
    for at in iter_days(schedule, after, until):
        if found and at - found[-1] < _SHORTEST_MONTH:
            return []
        found.append(at)
    return found


def review_months(schedule: Schedule, now: int) -> Iterator[Remark]:
    """Yield a remark if a calendar costs a job that is due at most monthly a time of the next two years."""
    if not schedule.calendars:
        return
    limits = [each for each in schedule.calendars if each.only_on]
    days = schedule.calendar.days
    if not limits and days and days[0].bit_count() > 1:
        return  # Most lines have several days in a month, and need no search.
    plain = schedule.without_calendars
    if not limits:
        yield from _review(plain, schedule, now, "except", _suggest_calendar(schedule))
        return
    limited = plain.with_calendars(limits)
    hint = "let `schedule` name every day, because `onlyOn` moves no time"
    if plain.columns:
        hint += f": {_format_daily(plain.columns)}"
    yield from _review(plain, limited, now, "onlyOn", hint)
    if limited.calendars != schedule.calendars:
        hint = "move `except` from the job into the calendar with `workingDay`, which then takes another day"
        yield from _review(limited, schedule, now, "except", hint)


def _review(before: Schedule, after: Schedule, now: int, key: str, hint: str) -> Iterator[Remark]:
    lost = [at for at in list_monthly(before, now, now + _CHECKED) if after.find_exclusions(at)]
    if lost:
        day = datetime.fromtimestamp(lost[0], before.zone).date()
        more = f" and {len(lost) - 1} more in two years" if len(lost) > 1 else ""
        yield Remark(f"`{key}` drops the run of {day}{more}, and no other day makes up for it", hint)


def _suggest_calendar(schedule: Schedule) -> str:
    columns = schedule.columns or ("0", "0", "9", "1", "*", "*", "*")
    names = ", ".join(each.name for each in schedule.calendars)
    calendar = f"`monthly: {{{_suggest_rule(columns[3])}, except: [{names}]}}`"
    keys = f"{_format_daily(columns)} and `onlyOn: [monthly]`"
    return f"for a working day in each month, define the calendar {calendar}, and write {keys} in place of `except`"


def _suggest_rule(day_of_month: str) -> str:
    """Return the keys of the calendar that comes closest to a column."""
    day = day_of_month.upper().removesuffix("W")
    if day.startswith("L"):
        return "workingDay: -1"
    if not day.isdigit() or int(day) == 1:
        return "workingDay: 1"
    if int(day) < _LATE_IN_MONTH:
        return f"workingDay: 1, within: {int(day)}..31"
    return f"workingDay: -1, within: 1..{int(day)}"


def _format_daily(columns: Sequence[str]) -> str:
    return format_line((*columns[:3], "*", columns[4], "*", columns[6]))

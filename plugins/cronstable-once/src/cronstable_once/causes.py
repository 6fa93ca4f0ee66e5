"""Guesses why a call does not match its schedule, and says what to write instead."""

import re
from collections.abc import Callable
from datetime import UTC
from typing import Final

from cronstable.api import Schedule, ScheduleError

HOUR: Final = 3600
DAY: Final = 86_400
ZONE_SHIFTS: Final = range(-14 * HOUR, 14 * HOUR + 1, HOUR)

_INTERVAL_TRIGGER: Final = (
    "an interval trigger counts from the start of its process, so give the scheduler a cron trigger with these times"
)


def guess_cause(schedule: Schedule, is_on_time: Callable[[int], bool]) -> str:
    """Return the likely cause of a call at the wrong time, with its remedy.

    ``is_on_time(shift)`` tells whether the call would be on time if it came ``shift`` seconds later.
    """
    if (suggestion := suggest_seven_columns(schedule.text)) is not None:
        return suggestion
    if schedule.text.startswith("every "):
        return f"{_INTERVAL_TRIGGER}; for a late call, raise the tolerance"
    has_numbered_days = bool(schedule.columns) and re.search(r"\d", schedule.columns[5]) is not None
    if has_numbered_days and (is_on_time(-DAY) or is_on_time(DAY)):
        return (
            "the call is off by a day, and APScheduler and Quartz number the weekdays differently from cron; "
            "write names such as mon-fri, here and in the scheduler"
        )
    if any(map(is_on_time, ZONE_SHIFTS)):
        return "the scheduler probably uses another time zone, so name that zone; for a late call, raise the tolerance"
    return f"check the schedule and its time zone; for a late call, raise the tolerance; {_INTERVAL_TRIGGER}"


def suggest_seven_columns(text: str) -> str | None:
    """Return what to write if ``text`` can be read as six columns that begin with the second."""
    words = text.split()
    if len(words) != 6 or re.search(r"\d{4}", words[-1]):
        return None
    line = " ".join([*words, "*"])
    try:
        Schedule.parse(line, job_name="", zone=UTC)
    except ScheduleError:
        return None
    return f"Spring and Quartz begin six columns with the second, but here the sixth is the year; write {line!r}"

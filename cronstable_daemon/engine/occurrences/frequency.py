"""Tells the jobs whose next run soon makes up for a miss."""

from typing import Final

from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds

WEEK: Final = 7 * 86_400
HOURS_OF_A_WEEK: Final = 7 * 24


def is_more_than_hourly(schedule: Schedule, at: EpochSeconds) -> bool:
    """Return True if the schedule is that of a *frequent* job around ``at``, as the audit judges it."""
    # Either week may lie outside the schedule's `from` and `until`.
    weeks = (schedule.without_calendars.fires(start, start + WEEK, HOURS_OF_A_WEEK + 1) for start in (at - WEEK, at))
    return any(len(week) > HOURS_OF_A_WEEK for week in weeks)

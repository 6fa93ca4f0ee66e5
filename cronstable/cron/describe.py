"""Describes a schedule in English."""

from __future__ import annotations

from cronstable.cron.expression import Schedule
from cronstable.cron.phrases import describe_columns, join_words


def describe(schedule: Schedule) -> str:
    """Describe a schedule in one line, without its time zone: ``at 02:30 on Monday to Friday``."""
    if schedule.manual:
        return "only when started by hand"
    parts = [term.words for term in schedule.terms]
    if not parts and schedule.columns:
        parts.append(describe_columns(schedule.columns, schedule.day_match))
    words = "; and ".join(parts)
    if names := [calendar.name for calendar in schedule.calendars]:
        words += f", except in the calendar{'s' * (len(names) > 1)} {join_words(names)}"
    return "; and ".join(filter(None, ("once when the daemon starts" * schedule.reboot, words))) or "never"

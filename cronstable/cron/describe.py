"""Describes a schedule in English."""

from __future__ import annotations

from cronstable.cron.expression import Schedule
from cronstable.cron.phrases import describe_columns


def describe(schedule: Schedule) -> str:
    """Describe a schedule in one line, without its time zone: ``at 02:30 on Monday to Friday``."""
    if schedule.reboot:
        return "once when the daemon starts"
    return describe_columns(schedule.columns, schedule.day_match) if schedule.columns else "never"

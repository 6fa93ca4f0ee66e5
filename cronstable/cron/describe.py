"""Describes a schedule in English."""

from typing import Final, Literal

from cronstable.cron.expression import Schedule
from cronstable.cron.phrases import describe_columns, join_words

_REBOOT_WORDS: Final = {
    "start": "once when the daemon starts",
    "boot": "once per boot of the machine or container",
    "job set": "once in the cluster for each job set",
}


def describe(schedule: Schedule, *, once_per: Literal["start", "boot", "job set"] = "start") -> str:
    """Describe a schedule in one line, without its time zone: ``at 02:30 on Monday to Friday``.

    ``once_per`` says how often ``@reboot`` runs.
    """
    if schedule.manual:
        return "only when started by hand"
    parts = [term.words for term in schedule.terms]
    if not parts and schedule.columns:
        parts.append(describe_columns(schedule.columns, schedule.day_match))
    words = "; and ".join(parts)
    for calendar in schedule.calendars:
        if calendar.only_on:
            words += f", only in the calendar {' or '.join(calendar.only_on)}"
    if names := [calendar.name for calendar in schedule.calendars if not calendar.only_on]:
        words += f", except in the calendar{'s' * (len(names) > 1)} {join_words(names)}"
    return "; and ".join(filter(None, (_REBOOT_WORDS[once_per] * schedule.reboot, words))) or "never"

"""Translates the cron dialect of Kubernetes into a schedule with the same times."""

import re
from datetime import UTC
from decimal import Decimal
from typing import Final

from cronstable.api import Json, Schedule, ScheduleError, parse_schedule

_MACROS: Final = ("@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly")
_UNITS: Final = {"h": 3600, "m": 60, "s": 1}
_NANOSECONDS: Final = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "ms": 10**6,
    **{unit: n * 10**9 for unit, n in _UNITS.items()},
}
_AMOUNT: Final = r"(\d{1,20}(?:\.\d{0,20})?|\.\d{1,20})(ns|us|µs|ms|h|m|s)"
_INTERVALS: Final = (
    (86400, 1, "0 0 * * *"),
    (3600, 24, "0 */{} * * *"),
    (60, 60, "*/{} * * * *"),
    (1, 60, "*/{} * * * * * *"),
)
"""The seconds of a unit, the number of units after which its column starts again, and the schedule."""


def split_zone(text: str) -> tuple[str | None, str]:
    """Separate a leading ``TZ=`` or ``CRON_TZ=``, which older clusters accept."""
    found = re.match(r"\s*(?:CRON_)?TZ=(\S+)", text)
    return (found[1], text[found.end() :].strip()) if found else (None, text.strip())


def translate_schedule(text: str, since: str | None) -> Json:
    """Return the schedule for an expression, or raise ``ValueError``. An interval counts from ``since``."""
    if text in _MACROS:
        return text
    if text.startswith("@every "):
        return _translate_interval(text.removeprefix("@every ").strip(), since)
    columns = text.replace("?", "*").split()
    if len(columns) != 5:
        raise ValueError("expected five columns or a macro such as @daily")
    minute, hour, day, month, weekday = ("*" if {"*", "*/1"} & set(one.split(",")) else one for one in columns)
    # In Kubernetes the week ends with 6, so `1/2` does not reach Sunday.
    weekday = re.sub(r"(^|,)(\w+)/", r"\1\2-6/", weekday)
    if "*" not in (day, weekday):
        # Kubernetes needs only one of the days to match, even if a column begins with `*`.
        day, weekday = day.replace("*", "1-31"), weekday.replace("*", "0-6")
    schedule = f"{minute} {hour} {day} {month} {weekday}"
    try:
        Schedule.parse(schedule, job_name="", zone=UTC)
    except ScheduleError as error:
        raise ValueError(str(error)) from None
    return schedule


def _translate_interval(text: str, since: str | None) -> Json:
    """Return a cron expression if one has that interval, because nodes of every version understand it."""
    if not re.fullmatch(f"(?:{_AMOUNT}){{1,10}}", text):
        raise ValueError(f"@every needs a duration in h, m and s, such as 1h30m, not {text[:40]!r}")
    # Kubernetes drops the fraction of a second, and waits at least a second.
    seconds = max(
        1, int(sum(Decimal(number) * _NANOSECONDS[unit] for number, unit in re.findall(_AMOUNT, text))) // 10**9
    )
    for size, cycle, schedule in _INTERVALS:
        count, rest = divmod(seconds, size)
        if count and not rest and not cycle % count:
            return schedule.format(count)
    every = next(f"{seconds // size}{unit}" for unit, size in _UNITS.items() if not seconds % size)
    interval: dict[str, Json] = {"every": every, **({"from": since} if since else {})}
    parse_schedule(interval, job_name="", zone=UTC)
    return interval

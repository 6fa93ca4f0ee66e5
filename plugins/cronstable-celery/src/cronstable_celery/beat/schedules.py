"""Converts Celery's schedules to cron expressions."""

from __future__ import annotations

from datetime import timedelta
from itertools import groupby
from typing import Any, Final

from celery.schedules import crontab, schedule

_INTERVALS: Final = {
    **{n: f"*/{n} * * * * * *" for n in range(2, 60) if 60 % n == 0},
    **{n * 60: f"*/{n} * * * *" for n in range(2, 60) if 60 % n == 0},
    **{n * 3600: f"0 */{n} * * *" for n in range(2, 24) if 24 % n == 0},
    1: "* * * * * * *",
    60: "* * * * *",
    3600: "0 * * * *",
    86_400: "0 0 * * *",
    604_800: "0 0 * * 0",
}


class Inexpressible(Exception):
    """An entry has no equivalent. The text says why."""


def convert_schedule(when: Any, zone: str | None) -> dict[str, Any]:
    """Return the job keys for a schedule. ``zone`` is the app's time zone, or None for local time."""
    # Subclasses can be due at any time, so only the exact types are converted.
    if type(when) is crontab:
        if when.nowfun is not None:
            raise Inexpressible("its crontab has a `nowfun`; write the job by hand with a `timezone`")
        return {"schedule": _convert_crontab(when), **({"timezone": zone} if zone else {"utc": False})}
    interval = when.run_every if type(when) is schedule else when
    seconds: Any = interval.total_seconds() if isinstance(interval, timedelta) else interval
    if type(seconds) not in (int, float):
        raise Inexpressible(f"a schedule of the type {type(when).__name__} has no cron expression")
    if seconds not in _INTERVALS:
        nearest = min(_INTERVALS, key=lambda known: abs(known - seconds))
        raise Inexpressible(
            f"no cron expression repeats every {seconds:.10g} s; the nearest is `{_INTERVALS[nearest]}` ({nearest} s)"
        )
    # In UTC, a change of the clocks cannot stretch an interval.
    return {"schedule": _INTERVALS[seconds], "timezone": "UTC"}


def _convert_crontab(when: crontab) -> str | dict[str, str]:
    columns = {
        "minute": _format_column(when.minute, range(60)),
        "hour": _format_column(when.hour, range(24)),
        "dayOfMonth": _format_column(when.day_of_month, range(1, 32)),
        "month": _format_column(when.month_of_year, range(1, 13)),
        "dayOfWeek": _format_column(when.day_of_week, range(7)),
    }
    # Celery needs both day columns to match. For cron, one is enough.
    if "*" not in (columns["dayOfMonth"], columns["dayOfWeek"]):
        return {**columns, "dayMatch": "all"}
    return " ".join(columns.values())


def _format_column(chosen: set[int], possible: range) -> str:
    values = sorted(chosen)
    if not values:
        raise Inexpressible("its crontab is never due")
    if len(values) > 2 and values == list(possible[:: (step := values[1] - values[0])]):
        return "*" if step == 1 else f"*/{step}"
    runs = [[value for _, value in run] for _, run in groupby(enumerate(values), lambda pair: pair[1] - pair[0])]
    return ",".join(f"{run[0]:d}-{run[-1]:d}" if len(run) > 1 else f"{run[0]:d}" for run in runs)

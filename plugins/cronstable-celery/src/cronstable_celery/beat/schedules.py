"""Converts Celery's schedules to the keys `schedule` and `timezone`."""

from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Any, Final
from zoneinfo import ZoneInfo

from celery.schedules import crontab, schedule
from msgspec import Struct

from cronstable.api import Schedule, ScheduleError, parse_schedule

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
"""The intervals that a cron expression can repeat. Nodes of every version understand these."""
_UNITS: Final = {"w": 604_800, "d": 86_400, "h": 3600, "m": 60, "s": 1}


class Inexpressible(Exception):
    """An entry has no equivalent. The text says why."""


class Lifetime(Struct, frozen=True):
    """The keys with which django-celery-beat limits an entry, as the user wrote them."""

    start_time: object = None
    expires: object = None
    one_off: bool = False


_UNLIMITED: Final = Lifetime()


def convert_schedule(when: Any, zone: str | None, lifetime: Lifetime = _UNLIMITED) -> dict[str, Any]:
    """Return the job keys for a schedule. ``zone`` is the app's time zone, or None for local time."""
    local = ZoneInfo(zone) if zone else None
    keys: dict[str, Any] = {"timezone": zone} if zone else {"utc": False}
    start = _read_time("start_time", lifetime.start_time, local)
    end = _read_time("expires", lifetime.expires, local)
    bounds = {"from": start, "until": None if end is None else end - 1}
    limits = {key: _format_time(t, local) for key, t in bounds.items() if t is not None}
    once = lifetime.one_off
    value: Any
    # Subclasses can be due at any time, so only the exact types are converted.
    if type(when) is crontab:
        value = _convert_crontab(when)
        if limits:
            value = {**(value if isinstance(value, dict) else {"cron": value}), **limits}
    elif type(when).__name__ == "clocked" and (at := _read_time("clocked", getattr(when, "clocked_time", None), local)):
        start, once = max(at, start or at), True
        value = {"at": _format_time(start, local)}
    else:
        seconds = _read_interval(when)
        value = (
            _INTERVALS[seconds]
            if seconds in _INTERVALS and not limits
            else {"every": _format_interval(seconds), **limits}
        )
        # In UTC, a change of the clocks cannot stretch an interval.
        keys = {"timezone": "UTC"}
    parsed = _parse(value, local or datetime.fromtimestamp(start or 0, UTC).astimezone().tzinfo or UTC)
    if once:
        if start is None:
            raise Inexpressible("`one_off` counts from the start of beat; add a `start_time`, or use `clocked`")
        first = parsed.next_after(start - 1)
        if first is None or (end is not None and first >= end):
            raise Inexpressible("it expires before it is due")
        value = {"at": _format_time(first, local)}
    return {"schedule": value, **keys}


def _parse(value: Any, zone: tzinfo) -> Schedule:
    try:
        return parse_schedule(value, job_name="", zone=zone)
    except ScheduleError as error:
        raise Inexpressible(str(error)) from None


def _read_interval(when: Any) -> int:
    interval = when.run_every if type(when) is schedule else when
    seconds: Any = interval.total_seconds() if isinstance(interval, timedelta) else interval
    if type(seconds) not in (int, float):
        raise Inexpressible(f"a schedule of the type {type(when).__name__} has no equivalent")
    if seconds < 1 or seconds % 1:
        raise Inexpressible(f"no schedule repeats every {seconds:.10g} s; use a whole number of seconds, at least 1")
    return int(seconds)


def _format_interval(seconds: int) -> str:
    return next(f"{seconds // size}{unit}" for unit, size in _UNITS.items() if not seconds % size)


def _read_time(key: str, value: object, zone: tzinfo | None) -> int | None:
    """Return a time in epoch seconds, rounded up. Like Django, read one without an offset in the app's zone."""
    if not value:
        return None
    with suppress(ValueError, OverflowError):
        value = datetime.fromisoformat(value) if isinstance(value, str) else value
        if isinstance(value, date):
            moment = value if isinstance(value, datetime) else datetime.combine(value, time())
            if 1970 < moment.year < 2100:
                return -int(-(moment if moment.tzinfo else moment.replace(tzinfo=zone)).timestamp() // 1)
            # Such years stand for "always" and "never".
            if key == ("start_time" if moment.year <= 1970 else "expires"):
                return None
    remark = "; here it is the date on which the entry ends, and a task's expiry belongs in `options`"
    raise Inexpressible(f"`{key}` must be a datetime from 1971 to 2099{remark if key == 'expires' else ''}")


def _format_time(t: int, zone: tzinfo | None) -> str:
    return datetime.fromtimestamp(t, UTC).astimezone(zone).isoformat().replace("+00:00", "Z")


def _convert_crontab(when: crontab) -> str | dict[str, str]:
    if when.nowfun is not None:
        raise Inexpressible("its crontab has a `nowfun`; write the job by hand with a `timezone`")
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
    if len(values) > 2:
        step = values[1] - values[0]
        if values == list(possible[::step]):
            return "*" if step == 1 else f"*/{step}"
    runs: list[list[int]] = []
    for value in values:
        if runs and value == runs[-1][-1] + 1:
            runs[-1].append(value)
        else:
            runs.append([value])
    return ",".join(f"{run[0]:d}-{run[-1]:d}" if len(run) > 1 else f"{run[0]:d}" for run in runs)

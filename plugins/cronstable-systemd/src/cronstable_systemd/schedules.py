"""Converts the triggers of a timer to a schedule."""

import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from oncalendar import BaseIterator, OnCalendarError

from cronstable.api import Json
from cronstable_systemd.delays import spread_column
from cronstable_systemd.units import NotConvertible, Setting, Unit
from cronstable_systemd.values import expand, is_true, parse_span

_AT_START: Final = ("OnBootSec", "OnStartupSec", "OnActiveSec")
_INTERVALS: Final = {"OnUnitActiveSec": "start", "OnUnitInactiveSec": "end"}
_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_LAST_YEAR: Final = 2099
_DAY: Final = 86_400
_MAX_ITEMS: Final = 100


def convert_timer(timer: Unit) -> dict[str, Json]:
    """Return the keys of a job that say when it runs."""
    items: list[Json] = []
    zones: dict[str | None, Setting] = {}
    delay = timer.get("Timer", "RandomizedDelaySec")
    seconds = (parse_span(delay) or 0) if delay else 0
    for setting in timer.list_values("Timer", "OnCalendar", *_AT_START, *_INTERVALS):
        if setting.key == "OnCalendar":
            item, zone = convert_calendar(replace(setting, value=expand(timer, setting, setting.value)), seconds)
            zones.setdefault(zone, setting)
        else:
            item = _convert_span(timer, setting)
        items += [] if item in items else [item]
        if len(items) > _MAX_ITEMS:
            break
    if not 0 < len(items) <= _MAX_ITEMS:
        raise NotConvertible(timer.path, f"[Timer] needs 1 to {_MAX_ITEMS} triggers, such as OnCalendar")
    if len(zones) > 1:
        place = list(zones.values())[1].place
        raise NotConvertible(place, "a job has one time zone, and this is a second one; split the timer")
    keys: dict[str, Json] = {"schedule": items[0] if len(items) == 1 else items}
    if (only_zone := next(iter(zones), None)) is not None:
        keys["timezone"] = only_zone
    if is_true(timer.get("Timer", "Persistent")) and zones:
        keys["onMissed"] = "run-once"
    if delay and seconds:
        timer.remark(delay, _explain_delay(items))
    return keys


def _explain_delay(items: Sequence[Json]) -> str:
    spread = [item for item in items if "H" in str(item)]
    if not spread:
        return "the random delay is lost, because H does not fit into this schedule"
    remark = "the random delay becomes H, a fixed time within the delay that depends on the job's name"
    return remark if len(spread) == len(items) else f"{remark}; the triggers without H lose the delay"


def _convert_span(timer: Unit, setting: Setting) -> Json:
    seconds = parse_span(setting)
    if setting.key in _AT_START:
        timer.remark(setting, f"{setting.key} becomes @reboot, which starts with the daemon and without the delay")
        return "@reboot"
    if seconds is None or seconds < 1:
        raise NotConvertible(setting.place, f"{setting.key} must be finite and at least a second")
    timer.remark(setting, f"the interval counts from a fixed time, not from the last {_INTERVALS[setting.key]}")
    size, unit = next(each for each in ((3600, "h"), (60, "m"), (1, "s")) if round(seconds) % each[0] == 0)
    return {"every": f"{round(seconds) // size}{unit}"}


def convert_calendar(setting: Setting, delay: float = 0) -> tuple[Json, str | None]:
    """Return the schedule of an ``OnCalendar`` expression, and its time zone if it names one.

    ``delay`` has the seconds of the random delay.
    """
    text, zone = _split_zone(setting.value)
    if re.fullmatch(r"@[0-9]{1,10}", text):
        return {"at": f"{datetime.fromtimestamp(int(text[1:]), UTC):%Y-%m-%dT%H:%M:%SZ}"}, zone
    try:
        times = BaseIterator(re.sub(r"(?<=[0-9])\.0+$", "", text), datetime(2000, 1, 1, tzinfo=UTC))
    except (OnCalendarError, ValueError) as error:
        hint = "check it with `systemd-analyze calendar`; fractions of a second are not supported"
        raise NotConvertible(setting.place, f"OnCalendar cannot be read ({str(error).lower()}); {hint}") from None
    years = [year for year in times.years if year <= _LAST_YEAR]
    if not years:
        raise NotConvertible(setting.place, f"a schedule ends with the year {_LAST_YEAR}")
    # Day -1 is the last of the month, which cron writes as L. Day -2 is L-1.
    negative_days = sorted(day for day in times.days if day < 0)
    from_end = ["L" if day == -1 else f"L{day + 1}" for day in negative_days]
    days = ",".join(from_end) or _format_column(times.days, 1, 31)
    weekdays = "*" if len(times.weekdays) == len(_WEEKDAYS) else _format_weekdays(times.weekdays)
    second, *clock = _format_clock(times, int(min(delay, _DAY)))
    columns = [*clock, days, _format_column(times.months, 1, 12), weekdays]
    year = _format_column(years, 1970, _LAST_YEAR)
    if second != "0":
        columns = [second, *columns, year]
    elif year != "*":
        columns.append(year)
    line = " ".join(columns)
    if "*" in (days, weekdays):
        return line, zone
    # Cron would take either day column, and systemd needs both.
    return {"cron": line, "dayMatch": "all"}, zone


def _format_clock(times: BaseIterator, delay: int) -> tuple[str, str, str]:
    """Return the columns for second, minute and hour, with ``H`` where ``delay`` leaves room for it."""
    hour = spread_column(times.hours, delay // 3600, 24) or _format_column(times.hours, 0, 23)
    second = _format_column(times.seconds, 0, 59)
    if minute := spread_column(times.minutes, delay // 60, 60):
        return second, minute, hour
    # Only now are the seconds worth their two extra columns.
    return spread_column(times.seconds, delay, 60) or second, _format_column(times.minutes, 0, 59), hour


def _split_zone(text: str) -> tuple[str, str | None]:
    *rest, last = text.split() or [""]
    if rest and re.fullmatch(r"[A-Za-z][\w/+-]*", last):
        try:
            return " ".join(rest), "UTC" if last.upper() == "UTC" else ZoneInfo(last).key
        except ZoneInfoNotFoundError, ValueError, OSError:
            pass  # The word is no zone, so the caller parses it as part of the expression.
    return text, None


def _format_column(values: Collection[int], first: int, last: int) -> str:
    found = sorted(values)
    if len(found) == last - first + 1:
        return "*"
    if len(found) > 2 and (step := found[1] - found[0]) > 1 and found == list(range(found[0], found[-1] + 1, step)):
        is_whole = found[0] == first == 0 and (last + 1) % step == 0 and found[-1] + step > last
        return f"*/{step}" if is_whole else f"{found[0]}-{found[-1]}/{step}"
    return ",".join(_format_runs([*map(str, run)]) for run in _list_runs(found))


def _format_weekdays(days: Collection[int]) -> str:
    # Sunday is 0 in cron, so no range ends with it.
    sunday = 6  # ``days`` counts from Monday.
    runs = _list_runs(sorted(day for day in days if day < sunday))
    if sunday in days:
        runs.append([sunday])
    return ",".join(_format_runs([_WEEKDAYS[day] for day in run]) for run in runs)


def _list_runs(values: Sequence[int]) -> list[list[int]]:
    """Group consecutive numbers: 1, 2, 4 gives [1, 2] and [4]."""
    runs: list[list[int]] = []
    for value in values:
        if runs and value == runs[-1][-1] + 1:
            runs[-1].append(value)
        else:
            runs.append([value])
    return runs


def _format_runs(run: Sequence[str]) -> str:
    return f"{run[0]}-{run[-1]}" if len(run) > 2 else ",".join(run)

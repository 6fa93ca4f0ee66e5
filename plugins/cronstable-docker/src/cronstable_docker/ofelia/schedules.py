"""Converts ofelia's schedules."""

import re
from datetime import UTC
from fractions import Fraction
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronstable.api import Json, ScheduleError, parse_schedule

_UNITS: Final[dict[str, int | Fraction]] = {"h": 3600, "m": 60, "s": 1, "ms": Fraction(1, 1000)}
_DURATION: Final = r"([0-9]+\.?[0-9]*|\.[0-9]+)(ms|h|m|s)"
_COLUMNS: Final = ("second", "minute", "hour", "dayOfMonth", "month", "dayOfWeek")


def convert_schedule(text: str, five_columns: str | None) -> tuple[dict[str, Json], str | None]:
    """Return a job's keys ``schedule`` and ``timezone``, and a remark if the times differ. Raise ``ValueError``.

    ``five_columns`` says whether a schedule with five columns begins with the ``seconds`` or the ``minutes``.
    """
    words, keys, remark = text.split(), dict[str, Json](), None
    if words and (zone := re.fullmatch("(?:CRON_)?TZ=(.*)", words[0])):
        keys["timezone"], words = _check_zone(zone[1]), words[1:]
    schedule: Json
    if words[:1] == ["@every"]:
        schedule = {"every": _format_interval(parse_duration("".join(words[1:])))}
        remark = "ofelia counts @every from its own start; here the times are fixed, and `from` moves them"
    elif len(words) == 1 and words[0].startswith("@"):
        schedule = "@manual" if words[0] in ("@triggered", "@none") else words[0]
    else:
        columns = [column.replace("?", "*") for column in _fill_columns(words, five_columns)]
        schedule = " ".join(columns[1:]) if columns[0] in ("0", "00") else dict(zip(_COLUMNS, columns, strict=True))
        days = columns[3], columns[5]
        if "*" not in days and any(day.startswith("*/") for day in days):
            remark = "both day columns must match, as in ofelia 0.3; since 0.4, one of them is enough there"
    try:
        parse_schedule(schedule, job_name="job", zone=UTC)
    except ScheduleError as error:
        raise ValueError(str(error)) from None
    return {"schedule": schedule, **keys}, remark


def parse_duration(text: str) -> int:
    """Return a duration such as ``1h30m`` in whole seconds, and at least one."""
    if not re.fullmatch(f"({_DURATION})+", text):
        raise ValueError("expected a duration such as 90s or 1h30m")
    return max(1, int(sum(Fraction(number) * _UNITS[unit] for number, unit in re.findall(_DURATION, text))))


def _format_interval(seconds: int) -> str:
    parts = (seconds // 3600, "h"), (seconds // 60 % 60, "m"), (seconds % 60, "s")
    return "".join(f"{number}{unit}" for number, unit in parts if number)


def _check_zone(name: str) -> str:
    try:
        ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise ValueError(f"{name} is not a time zone") from None
    return name


def _fill_columns(words: list[str], five_columns: str | None) -> list[str]:
    if len(words) == 6:
        return words
    if len(words) != 5:
        raise ValueError("expected five or six columns, @every, or a name such as @daily")
    if five_columns is None:
        raise ValueError(
            "five columns begin with the seconds in ofelia 0.3, and with the minutes since 0.4; "
            "pass --five-columns seconds or --five-columns minutes"
        )
    return [*words, "*"] if five_columns == "seconds" else ["0", *words]

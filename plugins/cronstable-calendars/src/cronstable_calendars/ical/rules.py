"""Checks recurrence rules, so that expanding them later can neither fail nor take long."""

import calendar
import math
import re
from datetime import date, datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from dateutil.rrule import rrulestr
from msgspec import Struct

from cronstable_calendars.ical.components import Damaged, Line
from cronstable_calendars.ical.values import parse_time, split_line

MAX_REPEATS_PER_YEAR: Final = 10_000
"""Maximum repetitions of one event in its first year. An hourly event has 8,784."""
_MAX_TIMES_OF_DAY: Final = 288
_ONE_EVENT: Final = "write one longer event instead"
_STEPS: Final = {"YEARLY": 1, "MONTHLY": 12, "WEEKLY": 52, "DAILY": 365, "HOURLY": 365, "MINUTELY": 0, "SECONDLY": 0}
_RANGES: Final = {
    "INTERVAL": (1, 100_000),
    "COUNT": (1, 10**9),
    "BYSECOND": (0, 59),
    "BYMINUTE": (0, 59),
    "BYHOUR": (0, 23),
    "BYMONTH": (1, 12),
    "BYMONTHDAY": (-31, 31),
    "BYYEARDAY": (-366, 366),
    "BYWEEKNO": (-53, 53),
    "BYSETPOS": (-366, 366),
}
_WEEKDAY: Final = re.compile(r"([+-]?[1-9]\d?)?(MO|TU|WE|TH|FR|SA|SU)", re.ASCII)
_YEAR: Final = timedelta(days=366)
_LAST_YEARS: Final = {(calendar.isleap(y), date(y, 1, 1).weekday()): y for y in range(9940, 9988)}
"""For each of the 14 kinds of year, one that is 12 to 40 years before the end of ``datetime``."""


class Rule(Struct, frozen=True):
    """A recurrence rule. ``text`` lacks the UNTIL part, whose meaning depends on the event's zone.

    ``steps_per_year``: the periods that dateutil examines in a year, even if they have no repetition.
    """

    line: int
    text: str
    until: date | None
    count: int | None
    steps_per_year: float


def parse_rule(line: Line) -> Rule:
    """Parse an RRULE, or raise ``Damaged``."""
    parts: dict[str, str] = {}
    for part in filter(None, split_line(line)[1].upper().replace(" ", "").split(";")):
        key, _, value = part.partition("=")
        if key in parts or not _is_valid(key, value):
            raise Damaged(line.number, f"RRULE has the invalid part {part[:40]!r}")
        parts[key] = value
    if "FREQ" not in parts:
        raise Damaged(line.number, "RRULE has no FREQ", "add one, such as FREQ=WEEKLY")
    frequency = parts["FREQ"]
    if frequency in ("MINUTELY", "SECONDLY") and any(key.startswith("BY") for key in parts):
        raise Damaged(line.number, f"FREQ={frequency} cannot have BY parts here", _ONE_EVENT)
    if math.prod(parts.get(key, "").count(",") + 1 for key in ("BYHOUR", "BYMINUTE", "BYSECOND")) > _MAX_TIMES_OF_DAY:
        raise Damaged(line.number, f"RRULE names more than {_MAX_TIMES_OF_DAY} times of day", _ONE_EVENT)
    until = parse_time(parts.pop("UNTIL"), line) if "UNTIL" in parts else None
    if until and "COUNT" in parts:
        raise Damaged(line.number, "RRULE has both COUNT and UNTIL", "remove one of them")
    text = ";".join(f"{key}={value}" for key, value in parts.items() if key != "RSCALE")
    count = int(parts["COUNT"]) if "COUNT" in parts else None
    return Rule(line.number, text, until, count, _STEPS[frequency] / int(parts.get("INTERVAL", 1)))


def _is_valid(key: str, value: str) -> bool:
    items = value.split(",")
    if key in _RANGES:
        low, high = _RANGES[key]
        numbers = [int(item) for item in items if re.fullmatch(r"[+-]?\d{1,10}", item, re.ASCII)]
        if low != 0 and 0 in numbers:
            return False
        max_items = 732 if key.startswith("BY") else 1
        are_in_range = all(low <= number <= high for number in numbers)
        return are_in_range and len(numbers) == len(items) <= max_items
    if key == "BYDAY":
        return len(items) <= 732 and all(_WEEKDAY.fullmatch(item) for item in items)
    allowed = {"FREQ": tuple(_STEPS), "WKST": ("MO", "TU", "WE", "TH", "FR", "SA", "SU"), "RSCALE": ("GREGORIAN",)}
    return key == "UNTIL" or value in allowed.get(key, ())


def sample_rule(rule: Rule, start: datetime, until: datetime | None) -> list[timedelta]:
    """Return a year of repetitions, counted from ``start``. Raise ``Damaged`` if there are none or too many.

    dateutil searches up to the year 9999 for a rule that never matches, such as 30 February. So the rule is tried in a
    late year that has the same weekdays.
    """
    late = start.replace(year=_LAST_YEARS[calendar.isleap(start.year), date(start.year, 1, 1).weekday()])
    try:
        times = iter(rrulestr(rule.text, dtstart=late))
        first = next(times)
    except StopIteration, ValueError, IndexError:
        raise Damaged(rule.line, "RRULE matches no date") from None
    span = first - late + _YEAR if until is None else min(first - late + _YEAR, until - start)
    found = [first - late]
    try:
        found += islice(takewhile(lambda at: at <= span, (time - late for time in times)), MAX_REPEATS_PER_YEAR)
    except ValueError:  # A week reached into the year 10000.
        pass
    except IndexError:
        raise Damaged(rule.line, "RRULE names a weekday that does not exist") from None
    if len(found) > MAX_REPEATS_PER_YEAR:
        message = f"the event repeats more than {MAX_REPEATS_PER_YEAR:,} times in a year"
        raise Damaged(rule.line, message, f"{_ONE_EVENT}, or end the rule with UNTIL or COUNT")
    return found

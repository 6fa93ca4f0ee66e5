"""The keys with which a calendar names the nth working day of each month."""

import re
from collections.abc import Iterator, Mapping
from datetime import date, timedelta
from typing import Any, Final

from cronstable.cron.exclusions import NamedCalendar
from cronstable.cron.fields import FieldError, parse_field, shorten
from cronstable.cron.working_days import WorkingDay, iter_months
from cronstable.model.finding import Problem, Severity
from cronstable.plugin.errors import InvalidSettings

KEYS: Final = ("workingDay", "within", "weekdays", "except")
_WITHIN: Final = re.compile(r"\s*(\d\d?)\s*\.\.\s*(\d\d?)\s*", re.ASCII)
_CHECKED: Final = timedelta(730)


def read_working_day(keys: Mapping[str, Any]) -> WorkingDay:
    """Return the rule of a calendar that has one of the ``KEYS``, or raise ``InvalidSettings``."""
    if "workingDay" not in keys:
        hint = "add a number such as `workingDay: 1`; to leave out days, give the job `except`"
        raise InvalidSettings([Problem((key,), "needs `workingDay`", hint=hint) for key in keys if key in KEYS])
    if others := [key for key in keys if key not in KEYS]:
        # The keys of a calendar add up, so `holidays` here would make the job run on each holiday.
        hint = "move it to a calendar of its own; to leave out its days, name that calendar in `except` here"
        raise InvalidSettings([Problem((key,), "cannot stand beside `workingDay`", hint=hint) for key in others])
    if keys["workingDay"] == 0:
        hint = "write `workingDay: 1` for the first one, or `workingDay: -1` for the last one"
        raise InvalidSettings([Problem(("workingDay",), "there is no working day 0", hint=hint)])
    first, last = _read_within(keys.get("within", "1..31"))
    return WorkingDay(keys["workingDay"], _read_weekdays(keys.get("weekdays", "mon-fri")), first, last)


def _read_within(text: str) -> tuple[int, int]:
    found = _WITHIN.fullmatch(text)
    if found is None or not 1 <= int(found[1]) <= int(found[2]) <= 31:
        hint = "write the first and the last day, from 1 to 31, such as `within: 1..25`"
        raise InvalidSettings([Problem(("within",), f"{shorten(text)!r} is not a range of days", hint=hint)])
    return int(found[1]), int(found[2])


def _read_weekdays(value: str | list[str]) -> int:
    text = value if isinstance(value, str) else ",".join(value)
    column = ",".join(item.strip() for item in text.replace("..", "-").split(","))
    hint = "write names or ranges, such as `weekdays: [sun-thu]` or `weekdays: [sat, sun, mon-wed]`"
    problem = Problem(("weekdays",), f"{shorten(text)!r} is not a list of weekdays", hint=hint)
    try:
        values = parse_field("day of week", column)
    except FieldError:
        raise InvalidSettings([problem]) from None
    if values.nth:
        raise InvalidSettings([problem])
    return values.mask


def check_months(calendar: NamedCalendar, today: date) -> Iterator[Problem]:
    """Yield an advisory if a month of the next two years has too few working days."""
    end = min(today + _CHECKED, calendar.horizon or date.max)
    filled = {entry.start.replace(day=1) for entry in calendar.exclusions}
    if empty := [month for month in iter_months(today, end) if month not in filled]:
        message = f"calendar {calendar.name!r} has no day in {empty[0]:%Y-%m}, which has too few working days"
        hint = "count from the end, as in `workingDay: -1`, or change `within` or `except`"
        yield Problem(("workingDay",), message, Severity.ADVISORY, hint=hint)

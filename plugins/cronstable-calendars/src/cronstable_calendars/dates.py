"""The source ``dates``: days and ranges of days."""

import calendar
import re
from collections.abc import Sequence
from datetime import date, timedelta
from typing import Final

from cronstable.api import CalendarContext, CalendarDates, Exclusion, InvalidSettings, Problem
from cronstable_calendars.expiry import check_expiry, find_last_day

MAX_DATES: Final = 20_000
_YEARS: Final = range(1970, 2100)
_DAY: Final = r"(\d{4})-(\d\d?)-(\d\d?)"
_ENTRY: Final = re.compile(rf"\s*{_DAY}(?:\s*\.\.\s*{_DAY})?\s*", re.ASCII)
_FORMS: Final = "write a day as YEAR-MONTH-DAY, such as 2027-01-04, or a range such as 2027-12-24..2027-12-26"


class _BadEntry(Exception):
    """The arguments are the message and the hint."""


def read_dates(entries: Sequence[str], context: CalendarContext) -> CalendarDates:
    """Return the days of a list, or raise ``InvalidSettings`` with every bad entry."""
    if len(entries) > MAX_DATES:
        message = f"the list has {len(entries):,} entries, and the limit is {MAX_DATES:,}"
        raise InvalidSettings([Problem((), message, hint="join days into ranges, and remove past ones")])
    exclusions, problems = [], []
    for index, entry in enumerate(entries):
        try:
            exclusions.append(_parse_entry(entry))
        except _BadEntry as error:
            problems.append(Problem((index,), error.args[0], hint=error.args[1]))
    if problems:
        raise InvalidSettings(problems)
    return CalendarDates(exclusions, advisories=check_expiry(find_last_day(exclusions), context, "add the next dates"))


def _parse_entry(entry: str) -> Exclusion:
    if (found := _ENTRY.fullmatch(entry)) is None:
        raise _BadEntry(f"{entry[:60]!r} is not a day or a range of days", _suggest_form(entry[:60]))
    first = _build_day(*map(int, found.groups()[:3]))
    last = _build_day(*map(int, found.groups()[3:])) if found[4] else first
    if last < first:
        raise _BadEntry(
            f"the range {first}..{last} ends before it starts", f"check the years, or write {last}..{first}"
        )
    return Exclusion(first, last + timedelta(days=1))


def _build_day(year: int, month: int, day: int) -> date:
    message = f"there is no day {year:04}-{month:02}-{day:02}"
    if year not in _YEARS:
        raise _BadEntry(f"the year {year} is out of range", f"use a year from {_YEARS[0]} to {_YEARS[-1]}")
    if not 1 <= month <= 12:
        raise _BadEntry(message, "write YEAR-MONTH-DAY, with a month from 01 to 12")
    if not 1 <= day <= (length := calendar.monthrange(year, month)[1]):
        raise _BadEntry(message, f"that month has the days 01 to {length}")
    return date(year, month, day)


def _suggest_form(entry: str) -> str:
    if re.search(r"\d[T ]\d\d?:\d\d", entry):
        return "`dates` takes whole days; for a part of a day, use an event in an `ical` file"
    days = re.findall(r"\d{4}-\d\d-\d\d", entry)
    if len(days) > 1 and not re.search("[,;]", entry):
        return f"for a range, write {days[0]}..{days[-1]}"
    return "give each day its own entry in the list" if len(days) > 1 else _FORMS

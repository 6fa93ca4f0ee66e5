"""Parses the values of content lines."""

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from typing import Final

from icalendar import vDuration
from icalendar.parser import Contentline

from cronstable_calendars.ical.components import Component, Damaged, Line

_TIME: Final = re.compile(r"\d{8}(T\d{6}Z?)?", re.ASCII)
_PLAIN: Final = re.compile(r"(?:;VALUE=DATE|;TZID=([\w/+-]+))?:([^\\]*+)", re.ASCII)
_MAX_LINE: Final = 1 << 20
_MAX_DURATION: Final = timedelta(days=365_000)


def find_line(component: Component, name: str) -> Line | None:
    """Return the property that a component may have only once."""
    if not (lines := component.lines.get(name)):
        return None
    for other in lines[1:]:
        if other.text != lines[0].text:
            raise Damaged(other.number, f"{name} is already set in line {lines[0].number}")
    return lines[0]


def split_line(line: Line) -> tuple[Mapping[str, object], str]:
    """Return the parameters and the unescaped value."""
    rest = line.text[len(line.name) :]
    # The library reads character by character, and most lines need none of its work.
    if found := _PLAIN.fullmatch(rest):
        return {"TZID": found[1]} if found[1] else {}, found[2].strip()
    if len(rest) > _MAX_LINE:
        raise Damaged(line.number, f"{line.name} is longer than {_MAX_LINE:,} characters")
    try:
        _, parameters, value = Contentline(line.text).parts()
    except ValueError:
        raise Damaged(line.number, f"the parameters of {line.name} cannot be read") from None
    return parameters, value.strip()


def get_text(component: Component, name: str) -> str:
    """Return the first value of a property, or the empty string."""
    lines = component.lines.get(name)
    return split_line(lines[0])[1] if lines else ""


def parse_time(text: str, line: Line) -> date:
    """Return a date, a time in UTC, or a time without a zone."""
    text = text.strip().upper()
    try:
        if _TIME.fullmatch(text):
            moment = datetime.fromisoformat(text.removesuffix("Z"))
            # Some programs write the years 1 and 9999 for "always". An offset would overflow them.
            moment = min(max(moment, datetime(1000, 1, 1)), datetime(8000, 1, 1))
            return moment.date() if len(text) == 8 else moment.replace(tzinfo=UTC if text.endswith("Z") else None)
    except ValueError:
        pass
    hint = "write a date such as 20270104, or a time such as 20270104T090000"
    raise Damaged(line.number, f"{line.name} has the invalid date {text[:40]!r}", hint)


def parse_duration(text: str, line: Line) -> timedelta:
    """Return a duration that is not negative."""
    try:
        duration: timedelta | None = vDuration.from_ical(text.strip().upper())
    except ValueError, OverflowError:
        duration = None
    if duration is None or not timedelta() <= duration <= _MAX_DURATION:
        raise Damaged(
            line.number, f"{line.name} has the invalid duration {text[:40]!r}", "write one such as PT2H or P1D"
        )
    return duration

"""Splits an iCalendar file into events and time zones.

The parser of ``icalendar`` is used only for single lines. For whole files it gives no line numbers, skips damaged
lines, and keeps the first definition of each time zone for the life of the process.
"""

import re
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

MAX_EVENTS: Final = 20_000
MAX_LINES: Final = 500_000
EXPORT_AGAIN: Final = "correct the line, or export the calendar again"
_NAME: Final = re.compile(r"[A-Za-z0-9_.-]+(?=[;:])")
_PARENTS: Final = {
    "VCALENDAR": (None,),
    "VEVENT": ("VCALENDAR",),
    "VTIMEZONE": ("VCALENDAR",),
    "STANDARD": ("VTIMEZONE",),
    "DAYLIGHT": ("VTIMEZONE",),
}
_MAX_DEPTH: Final = 8


class Damaged(Exception):
    """The file cannot be used because of ``line``, which counts from 1."""

    def __init__(self, line: int, message: str, hint: str = EXPORT_AGAIN) -> None:
        super().__init__(message)
        self.line = line
        self.hint = hint


class Line(Struct, frozen=True):
    """An unfolded content line."""

    number: int
    name: str
    text: str


class Component(Struct, frozen=True):
    """The lines from BEGIN to END. ``lines`` holds the component's own properties by name."""

    number: int
    name: str
    lines: dict[str, list[Line]]
    children: list[Component]


def split_calendars(text: str) -> list[Component]:
    """Return the VCALENDAR components of a file, or raise ``Damaged``."""
    calendars: list[Component] = []
    stack: list[Component] = []
    events = 0
    for number, content in _unfold(text):
        if not stack and content.rstrip().upper() != "BEGIN:VCALENDAR":
            if calendars and content.upper().startswith("X-"):
                continue
            raise Damaged(number, "expected BEGIN:VCALENDAR", "export the calendar as an iCalendar (.ics) file")
        if (found := _NAME.match(content)) is None:
            hint = "if it continues the line before it, start it with a space; or export the calendar again"
            raise Damaged(number, "the line does not have the form NAME:VALUE", hint)
        name = found[0].upper()
        if name == "BEGIN":
            component = _begin(number, content[6:].strip().upper(), stack)
            (stack[-1].children if stack else calendars).append(component)
            stack.append(component)
            events += component.name == "VEVENT"
            if events > MAX_EVENTS:
                raise Damaged(number, f"the file has more than {MAX_EVENTS:,} events", "export a shorter period")
        elif name == "END":
            if content[4:].strip().upper() != (ended := stack.pop()).name:
                raise Damaged(number, f"expected END:{ended.name} for the BEGIN in line {ended.number}")
        else:
            stack[-1].lines.setdefault(name, []).append(Line(number, name, content))
    if stack:
        raise Damaged(stack[-1].number, f"the file ends before END:{stack[-1].name}", "copy or export it again")
    if not calendars:
        raise Damaged(1, "the file is empty", "copy or export it again")
    return calendars


def _begin(number: int, name: str, stack: list[Component]) -> Component:
    parent = stack[-1] if stack else None
    if not re.fullmatch(r"[A-Z0-9-]{1,64}", name):
        raise Damaged(number, "BEGIN needs the name of a component, such as VEVENT")
    if parent and (len(stack) >= _MAX_DEPTH or parent.name not in _PARENTS.get(name, (parent.name,))):
        raise Damaged(number, f"{name} cannot be inside the {parent.name} of line {parent.number}")
    return Component(number, name, {}, [])


def _unfold(text: str) -> Iterator[tuple[int, str]]:
    """Yield each content line with the number of its first line. Blank lines are skipped."""
    first, pieces, end = 0, list[str](), "\n" if "\n" in text else "\r"
    if text.count(end) > MAX_LINES:
        raise Damaged(MAX_LINES + 1, f"the file has more than {MAX_LINES:,} lines", "export a shorter period")
    for number, raw in enumerate(text.split(end), 1):
        # Joining files with cat leaves byte order marks at the start of lines. DOS tools end a file with Ctrl-Z.
        line = raw.rstrip("\r\x1a").lstrip("\ufeff")
        if pieces and line.startswith((" ", "\t")):
            pieces.append(line[1:])
        elif line.strip():
            if pieces:
                yield first, _join(pieces)
            first, pieces = number, [line.lstrip()]
    if pieces:
        yield first, _join(pieces)


def _join(pieces: list[str]) -> str:
    """Join the pieces of a line. A fold may split a character, whose bytes arrive as lone surrogates."""
    return "".join(pieces).encode("utf-8", "surrogateescape").decode("utf-8", "replace")

"""Finds the time zones that the events of one calendar name."""

from datetime import UTC, datetime, tzinfo
from io import StringIO
from typing import Final
from zoneinfo import ZoneInfo

from dateutil.tz import tzical
from icalendar.timezone.windows_to_olson import WINDOWS_TO_OLSON

from cronstable_calendars.ical.components import Component, Damaged, Line
from cronstable_calendars.ical.rules import parse_rule, sample_rule
from cronstable_calendars.ical.values import find_line, get_text, parse_time, split_line

_MAX_OBSERVANCES: Final = 500
"""Maximum STANDARD and DAYLIGHT blocks in the zones that only the file defines."""
_OUTLOOK_YEAR: Final = 1601


class Zones:
    """The time zones of one VCALENDAR.

    The zone database comes first for IANA and Windows names, because a file holds only the rules of the day of its
    export. Other names need a VTIMEZONE.
    """

    def __init__(self, calendar: Component) -> None:
        self._defined = {get_text(one, "TZID"): one for one in calendar.children if one.name == "VTIMEZONE"}
        self._found: dict[str, tzinfo] = {"tzone://Microsoft/Utc": UTC}
        self._observances = 0

    def find(self, name: str, line: Line) -> tzinfo:
        """Return the zone that ``line`` names, or raise ``Damaged``."""
        if name not in self._found:
            self._found[name] = self._build(name, line)
        return self._found[name]

    def _build(self, name: str, line: Line) -> tzinfo:
        key = WINDOWS_TO_OLSON.get(name, name)
        # A name such as EST often stands for a zone with summer time, unlike in the database.
        prefers_database = "/" in key or name not in self._defined
        if prefers_database and (known := _look_up(key)):
            return known
        if name in self._defined:
            return self._convert(self._defined[name])
        hint = "use a name such as Europe/Berlin, or export the calendar again with its VTIMEZONE"
        raise Damaged(line.number, f"unknown time zone {name[:80]!r}", hint)

    def _convert(self, zone: Component) -> tzinfo:
        self._observances += len(zone.children)
        if self._observances > _MAX_OBSERVANCES:
            message = f"the time zones have more than {_MAX_OBSERVANCES} rules"
            raise Damaged(zone.number, message, "use names such as Europe/Berlin")
        lines = [line for observance in zone.children for line in _format_observance(observance)]
        try:
            built = tzical(StringIO("\n".join(["BEGIN:VTIMEZONE", "TZID:zone", *lines, "END:VTIMEZONE"]))).get()
        except ValueError, IndexError:
            built = None
        if not isinstance(built, tzinfo):
            raise Damaged(zone.number, "the VTIMEZONE cannot be read")
        return built


def _look_up(name: str) -> tzinfo | None:
    """Find a zone in the database. A name with a leading slash has a vendor's prefix."""
    parts = name.split("/")[-4:]
    for key in ("/".join(parts[skip:]) for skip in range(len(parts))) if name.startswith("/") else (name,):
        if key.removeprefix("Etc/") == "UTC":
            return UTC  # In a container, a mount of /etc/localtime covers the file of UTC.
        try:
            # The cache would keep the old rules after an update of the database.
            return ZoneInfo.no_cache(key)
        except KeyError, ValueError, OSError:
            continue
    return None


def _format_observance(observance: Component) -> list[str]:
    """Return a STANDARD or DAYLIGHT block with only the checked lines that dateutil understands."""
    lines = [f"BEGIN:{observance.name}"]
    for name in ("TZOFFSETFROM", "TZOFFSETTO"):
        offset = get_text(observance, name)
        if not (len(offset) in (5, 7) and offset[0] in "+-" and offset[1:].isdecimal() and offset[1:3] < "24"):
            raise Damaged(observance.number, f"{observance.name} needs a {name} such as +0100")
        lines.append(f"{name}:{offset}")
    if (line := find_line(observance, "DTSTART")) is None:
        raise Damaged(observance.number, f"{observance.name} has no DTSTART")
    start = _parse_wall_time(split_line(line)[1], line)
    # dateutil walks through every year since DTSTART for each lookup.
    start = start.replace(year=1969) if start.year == _OUTLOOK_YEAR else start
    lines.append(f"DTSTART:{start:%Y%m%dT%H%M%S}")
    if line := find_line(observance, "RRULE"):
        rule = parse_rule(line)
        if "FREQ=YEARLY" not in rule.text or len(sample_rule(rule, start, None)) > 2:
            raise Damaged(line.number, "the rule of a time zone must repeat once a year")
        # UNTIL is in UTC, and the rule is in local time. The end of that day is late enough for every offset.
        lines.append(f"RRULE:{rule.text}" + (f";UNTIL={rule.until:%Y%m%d}T235959" if rule.until else ""))
    for line in observance.lines.get("RDATE", ()):
        lines += (f"RDATE:{_parse_wall_time(text, line):%Y%m%dT%H%M%S}" for text in split_line(line)[1].split(","))
    return [*lines, f"END:{observance.name}"]


def _parse_wall_time(text: str, line: Line) -> datetime:
    return datetime(*parse_time(text, line).timetuple()[:6])

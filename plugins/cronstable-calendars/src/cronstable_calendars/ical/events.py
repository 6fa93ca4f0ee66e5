"""Reads the VEVENT components of a calendar."""

from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

from msgspec import Struct

from cronstable_calendars.ical.components import Component, Damaged, Line
from cronstable_calendars.ical.rules import Rule, parse_rule
from cronstable_calendars.ical.values import find_line, get_text, parse_duration, parse_time, split_line
from cronstable_calendars.ical.zones import Zones

MAX_LISTED_DATES: Final = 100_000
"""Maximum values of all RDATE and EXDATE lines."""
_MAX_TITLE: Final = 200
_DAY: Final = timedelta(days=1)
_TO_NEAREST_DAY: Final = timedelta(hours=13, minutes=30)
"""Moves a local midnight that is written in UTC into its own day, for the offsets from -10 to +13 hours."""


class Event(Struct, frozen=True, kw_only=True):
    """A VEVENT. ``start`` and ``end`` are wall-clock times in ``zone``, or in the job's zone if that is None.

    ``replaces`` is the repetition of another event that this one changes. With ``replaces_later``, the change also
    applies to the repetitions after it.
    """

    line: int
    uid: str
    sequence: int
    title: str
    cancelled: bool
    all_day: bool
    zone: tzinfo | None
    start: datetime
    end: datetime
    rules: tuple[Rule, ...]
    added: tuple[tuple[date, timedelta | None], ...]
    removed: tuple[date, ...]
    replaces: date | None
    replaces_later: bool


def read_events(calendars: list[Component]) -> Iterator[Event]:
    """Yield the events, or raise ``Damaged``."""
    listed = 0
    for calendar in calendars:
        zones, withdrawn = Zones(calendar), get_text(calendar, "METHOD").upper() == "CANCEL"
        for component in calendar.children:
            if component.name != "VEVENT":
                continue
            for line in (*component.lines.get("RDATE", ()), *component.lines.get("EXDATE", ())):
                listed += 1 + line.text.count(",")
                if listed > MAX_LISTED_DATES:
                    message = f"the file has more than {MAX_LISTED_DATES:,} values of RDATE and EXDATE"
                    raise Damaged(line.number, message, "export a shorter period")
            yield _read_event(component, zones, withdrawn)


def to_wall_time(moment: date, zone: tzinfo | None) -> datetime:
    """Return what a clock in ``zone`` shows at ``moment``. Without a zone, return the time as it is written."""
    if not isinstance(moment, datetime):
        return datetime.combine(moment, time())
    return (moment.astimezone(zone) if zone and moment.tzinfo else moment).replace(tzinfo=None)


def to_series_time(moment: date, event: Event) -> datetime:
    """Return the wall-clock start of the repetition of ``event`` that an RDATE, EXDATE or RECURRENCE-ID names."""
    if not isinstance(moment, datetime):
        return datetime.combine(moment, event.start.time())
    if not event.all_day:
        return to_wall_time(moment, event.zone)
    return datetime.combine(moment + _TO_NEAREST_DAY if moment.tzinfo is UTC else moment, time())


def to_series_limit(until: date, event: Event) -> datetime:
    """Return the last wall-clock time that an UNTIL includes."""
    if not isinstance(until, datetime):
        return datetime.combine(until, time(23, 59, 59))
    # For whole days, Outlook writes the start of the last day, and others write its last second.
    return to_series_time(until - _DAY if event.all_day and until.tzinfo and until.second == 59 else until, event)


def _read_event(component: Component, zones: Zones, withdrawn: bool) -> Event:
    if refused := component.lines.get("EXRULE"):
        raise Damaged(refused[0].number, "EXRULE is not supported", "list the exceptions in EXDATE")
    cancelled = withdrawn or get_text(component, "STATUS").upper() in ("CANCELLED", "CANCELED")
    replaced = find_line(component, "RECURRENCE-ID")
    first = find_line(component, "DTSTART") or (replaced if cancelled else None)
    if first is None and not cancelled:
        raise Damaged(component.number, "the event has no DTSTART")
    start = _read_time(first, zones) if first else date(1970, 1, 1)
    zone = start.tzinfo if isinstance(start, datetime) else None
    wall_start, wall_end = to_wall_time(start, zone), _read_end(component, start, zone, zones)
    # Outlook can write a whole day as midnight to midnight in the author's zone.
    flagged = get_text(component, "X-MICROSOFT-CDO-ALLDAYEVENT").upper() == "TRUE"
    all_day = not isinstance(start, datetime) or (flagged and wall_start.time() == wall_end.time() == time())
    sequence_text = get_text(component, "SEQUENCE")
    sequence = int(sequence_text) if sequence_text.isdecimal() and len(sequence_text) < 20 else 0
    return Event(
        line=component.number,
        uid=get_text(component, "UID"),
        sequence=sequence,
        title=_clean_title(get_text(component, "SUMMARY")),
        cancelled=cancelled,
        all_day=all_day,
        zone=None if all_day else zone,
        start=wall_start,
        end=wall_end + _DAY if all_day and wall_end == wall_start else wall_end,
        rules=tuple(parse_rule(line) for line in component.lines.get("RRULE", ()) if split_line(line)[1]),
        added=tuple(_read_list(component, "RDATE", zones)),
        removed=tuple(moment for moment, _ in _read_list(component, "EXDATE", zones)),
        replaces=_read_time(replaced, zones) if replaced else None,
        replaces_later=replaced is not None and str(split_line(replaced)[0].get("RANGE")).upper() == "THISANDFUTURE",
    )


def _read_end(component: Component, start: date, zone: tzinfo | None, zones: Zones) -> datetime:
    wall_start = to_wall_time(start, zone)
    if line := find_line(component, "DTEND"):
        end = to_wall_time(_read_time(line, zones), zone)
        if end < wall_start and not end.fold:
            raise Damaged(line.number, "the event ends before it starts")
        return end
    if line := find_line(component, "DURATION"):
        text = split_line(line)[1]
        duration = parse_duration(text, line)
        # Days follow the clock, and hours are elapsed time (RFC 5545 3.3.6).
        days = timedelta(days=0 if text.upper().lstrip("+").startswith("PT") else duration.days)
        if zone is None:
            return wall_start + duration
        return to_wall_time((wall_start + days).replace(tzinfo=zone).astimezone(UTC) + (duration - days), zone)
    return wall_start


def _read_time(line: Line, zones: Zones) -> date:
    parameters, text = split_line(line)
    return _place(parse_time(text, line), parameters.get("TZID"), line, zones)


def _read_list(component: Component, name: str, zones: Zones) -> Iterator[tuple[date, timedelta | None]]:
    """Yield the values of RDATE or EXDATE, each with its length if it is a period."""
    for line in component.lines.get(name, ()):
        parameters, value = split_line(line)
        for item in filter(str.strip, value.split(",")):
            text, _, rest = item.partition("/")
            start, length = parse_time(text, line), None
            if "P" in rest.upper():
                length = parse_duration(rest, line)
            elif rest and (length := to_wall_time(parse_time(rest, line), None) - to_wall_time(start, None)).days < 0:
                raise Damaged(line.number, "the period ends before it starts")
            yield _place(start, parameters.get("TZID"), line, zones), length


def _place(moment: date, zone: object, line: Line, zones: Zones) -> date:
    if zone and isinstance(moment, datetime) and moment.tzinfo is None:
        # A comma in a name without quotes makes it a list.
        return moment.replace(tzinfo=zones.find(",".join(zone) if isinstance(zone, list) else str(zone), line))
    return moment


def _clean_title(title: str) -> str:
    """Return one line without control characters, because titles reach logs and terminals."""
    line = " ".join(title[: 4 * _MAX_TITLE].split())[:_MAX_TITLE]
    return line if line.isprintable() else "".join(filter(str.isprintable, line))

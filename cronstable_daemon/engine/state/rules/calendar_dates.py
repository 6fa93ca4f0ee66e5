"""Remembers which times each calendar has excluded, so that an edit of its dates does not change the past."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, tzinfo
from itertools import islice
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.cron.clock_changes import LATEST
from cronstable.cron.exclusions import UNREAD_HORIZON, Exclusion, NamedCalendar
from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.cron.lint import get_zone_name
from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.occurrences.ranges import TimeRange

RECORDED_BACK: Final = 3 * 366 * DAY
"""How far back a calendar's first record reaches."""
RECORDED_AHEAD: Final = 400 * DAY
"""How far ahead a record reaches. The next daemon needs those dates if it starts with an edited calendar."""
END_STEP: Final = 30 * DAY
"""The end of a record moves in such steps, so that a load without an edit rarely causes a write."""
MAX_RANGES_AHEAD: Final = 500
MAX_RANGES: Final = 1500
"""The most ranges of one record. It loses the oldest ones."""
MAX_STORED_RANGES: Final = 3000
"""The most ranges of all records. They take about 75 KB beside the versions of the jobs."""
RECORD_COST: Final = 8
"""The rest of a record takes as much room as so many ranges."""

type _Key = tuple[str, str]
"""The names of a calendar and of a time zone."""
type _Range = tuple[EpochSeconds, EpochSeconds]
"""A start and an end, which is not part of the range."""


class CalendarRecord(Struct, frozen=True, rename="camel"):
    """The ``ranges`` that a calendar excludes in a time zone, from ``start`` to just before ``end``.

    From ``known_from`` on, each time has the dates that were in force at that time. For earlier times, the record has
    the dates with which the calendar was first seen.
    """

    name: str
    zone: str
    start: EpochSeconds
    known_from: EpochSeconds
    end: EpochSeconds
    ranges: tuple[_Range, ...]

    def make_calendar(self) -> NamedCalendar:
        """Return a calendar that excludes the recorded ranges."""
        times = ((datetime.fromtimestamp(start, UTC), datetime.fromtimestamp(end, UTC)) for start, end in self.ranges)
        return NamedCalendar(self.name, tuple(Exclusion(start, end) for start, end in times))

    def make_closed_calendar(self) -> NamedCalendar:
        """Return a calendar that also excludes all times outside the record."""
        return replace(self, ranges=((0, self.start), *self.ranges, (self.end, LATEST))).make_calendar()


class CalendarUse(Struct, frozen=True):
    """A loaded calendar, and the time zone of a job that has it."""

    calendar: NamedCalendar
    zone: tzinfo

    def iter_ranges(self, start: EpochSeconds, end: EpochSeconds) -> Iterator[_Range]:
        """Yield the excluded parts of a range."""
        while (first := self.calendar.find_free_end(start, self.zone)) is not None and first < end:
            found = self.calendar.find_range(first, self.zone)
            # A range that lies in a skipped hour has no length.
            start = first + 1 if found is None else max(first + 1, found[1])
            if found is not None:
                yield first, min(start, end)

    def agrees_with(self, record: CalendarRecord) -> bool:
        """Return True if the calendar has the recorded dates, so that no edit has changed its past."""
        return _join(self.iter_ranges(record.start, record.end)) == record.ranges


def list_uses(schedules: Iterable[Schedule]) -> dict[_Key, CalendarUse]:
    """Return the calendars of the schedules. One whose file could not be read says nothing about its dates."""
    uses = {}
    for schedule in schedules:
        for calendar in schedule.calendars:
            if calendar.horizon != UNREAD_HORIZON:
                uses[calendar.name, get_zone_name(schedule)] = CalendarUse(calendar, schedule.zone)
    return uses


def record_dates(
    known: Sequence[CalendarRecord], uses: dict[_Key, CalendarUse], since: EpochSeconds
) -> tuple[CalendarRecord, ...]:
    """Return the records with the dates that are in force from ``since`` on, as many as fit into the store."""
    by_key = {(each.name, each.zone): each for each in known}
    records = [_continue(by_key.pop(key, None), key, use, since) for key, use in sorted(uses.items())]
    # The former versions of a job may need a calendar that is no longer in use.
    records += (each for each in by_key.values() if each.end > since - RECORDED_AHEAD)
    kept = []
    room = MAX_STORED_RANGES
    for each in records:
        cost = len(each.ranges) + RECORD_COST
        if cost <= room:
            kept.append(each)
            room -= cost
    return tuple(kept)


def _continue(old: CalendarRecord | None, key: _Key, use: CalendarUse, since: EpochSeconds) -> CalendarRecord:
    """Return a record with the ``old`` dates before ``since``, and the loaded ones from then on."""
    if old is None or not old.start <= since <= old.end:
        start = max(0, since - RECORDED_BACK)
        known_from = since
        past = [*use.iter_ranges(start, since)]
    else:
        start = old.start
        known_from = min(old.known_from, since)  # A clock may have been ahead.
        past = [(first, min(end, since)) for first, end in old.ranges if first < since]
    end = (since + RECORDED_AHEAD) // END_STEP * END_STEP
    ahead = [*islice(use.iter_ranges(since, end), MAX_RANGES_AHEAD)]
    if len(ahead) == MAX_RANGES_AHEAD:
        end = ahead[-1][1]
    ranges = _join([*past, *ahead])
    if len(ranges) > MAX_RANGES:
        ranges = ranges[-MAX_RANGES:]
        start = ranges[0][0]
    return CalendarRecord(*key, start, max(start, known_from), end, ranges)


def _join(ranges: Iterable[_Range]) -> tuple[_Range, ...]:
    """Join the ordered ranges that touch."""
    joined: list[_Range] = []
    for start, end in ranges:
        if joined and joined[-1][1] >= start:
            joined[-1] = joined[-1][0], end
        else:
            joined.append((start, end))
    return tuple(joined)


def _choose_dates(record: CalendarRecord, use: CalendarUse | None) -> NamedCalendar:
    if use is None:
        return record.make_calendar()
    if use.agrees_with(record):
        return use.calendar  # It also has the labels, and the times outside the record.
    # Beyond the record, a job with `onlyOn` must not be due on each day.
    return record.make_closed_calendar() if use.calendar.only_on else record.make_calendar()


class ReplacedDates(Struct, frozen=True):
    """The ``calendars`` as they were until an edit changed their coming dates, from ``since`` on."""

    calendars: dict[_Key, NamedCalendar]
    since: EpochSeconds

    @classmethod
    def find(cls, known: Iterable[CalendarRecord], uses: dict[_Key, CalendarUse], since: EpochSeconds) -> ReplacedDates:
        """Compare the ``known`` records with the loaded calendars."""
        calendars = {}
        for record in known:
            key = record.name, record.zone
            if key not in uses or not record.start <= since < record.end:
                continue
            coming = tuple((max(start, since), end) for start, end in record.ranges if end > since)
            if not uses[key].agrees_with(replace(record, start=since, ranges=coming)):
                calendars[key] = record.make_closed_calendar()
        return cls(calendars, since)

    def restore(self, schedule: Schedule) -> Schedule | None:
        """Return the schedule with the dates that it had, or None if the edit has not changed them."""
        zone = get_zone_name(schedule)
        calendars = tuple(self.calendars.get((each.name, zone), each) for each in schedule.calendars)
        return None if calendars == schedule.calendars else schedule.with_calendars(calendars)


class PastCalendars:
    """The calendars that judge the past. Without a record, a calendar's dates are known only from ``loaded_at`` on."""

    def __init__(
        self, records: Sequence[CalendarRecord], uses: dict[_Key, CalendarUse], loaded_at: EpochSeconds
    ) -> None:
        self.records = records
        self._by_key = {(each.name, each.zone): each for each in records}
        self._uses = uses
        self._loaded_at = loaded_at
        self._found: dict[_Key, NamedCalendar] = {}

    def find(self, name: str, zone: str) -> NamedCalendar | None:
        """Return a calendar with the dates that were in force at each time, or None if it has no record."""
        key = name, zone
        if (record := self._by_key.get(key)) is None:
            return None
        if key not in self._found:
            self._found[key] = _choose_dates(record, self._uses.get(key))
        return self._found[key]

    def list_loaded(self) -> list[NamedCalendar]:
        """Return the calendars of the loaded jobs. Those that stand for an ``onlyOn`` are in no section."""
        return [use.calendar for use in self._uses.values()]

    def apply(self, schedule: Schedule) -> Schedule:
        """Return the schedule with the dates that were in force at each time."""
        if not schedule.calendars:
            return schedule
        zone = get_zone_name(schedule)
        calendars = tuple(self.find(each.name, zone) or each for each in schedule.calendars)
        return schedule if calendars == schedule.calendars else schedule.with_calendars(calendars)

    def list_excluded(self, schedule: Schedule) -> list[TimeRange]:
        """Return the recorded ranges of those of the schedule's calendars whose past an edit has changed."""
        zone = get_zone_name(schedule)
        found: list[TimeRange] = []
        for calendar in schedule.calendars:
            if self.find(calendar.name, zone) not in (None, calendar):
                found += (TimeRange(start - 1, end - 1) for start, end in self._by_key[calendar.name, zone].ranges)
        return found

    def find_known_from(self, schedule: Schedule) -> EpochSeconds:
        """Return since when it is known what the schedule's calendars have excluded. That is 0 without calendars."""
        records = (self._by_key.get((each.name, get_zone_name(schedule))) for each in schedule.calendars)
        return max((self._loaded_at if each is None else each.known_from for each in records), default=0)

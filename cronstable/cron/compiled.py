"""Finds the local times that match a cron line, ignoring time zones.

A wall time is an integer here: the seconds from 1970-01-01 00:00:00 to a local date and time. The search uses bit masks
and takes one step per month, then picks the day, hour, minute and second.
"""

from calendar import isleap
from datetime import date
from functools import lru_cache
from typing import Literal

from msgspec import Struct

from cronstable.cron.fields import FIRST_YEAR, FieldValues, parse_field

type DayMatch = Literal["any", "all"]
"""How the day columns combine. ``any``: one match is enough, unless a column starts with ``*``. ``all``: both."""

_EPOCH_ORDINAL = date(1970, 1, 1).toordinal()
_DAY = 86_400
_CYCLE_YEARS = 400
_LAST_SEARCHED_YEAR = 9_990
MONTH_LENGTHS = (31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


class CompiledLine(Struct, frozen=True):
    """A cron line compiled to bit masks, in which bit v allows the value v.

    In ``years``, bit 0 is 1970, and None allows every year. ``days`` has one mask for each combination of month length
    (28 to 31) and weekday of the 1st (Sunday is 0).
    """

    seconds: int
    minutes: int
    hours: int
    months: int
    years: int | None
    days: tuple[int, ...]

    def next_wall(self, wall: int) -> int | None:
        """Return the first matching wall time strictly after ``wall``, or None."""
        today, second = divmod(max(wall + 1, 0), _DAY)
        day = self._find_next_day(today)
        if day == today:
            if (time := self._find_next_time(second)) is not None:
                return today * _DAY + time
            day = self._find_next_day(today + 1)
        if day is None:
            return None
        return day * _DAY + _lowest(self.hours) * 3600 + _lowest(self.minutes) * 60 + _lowest(self.seconds)

    def prev_wall(self, wall: int) -> int | None:
        """Return the last matching wall time strictly before ``wall``, or None. The search stops at 1970."""
        today, second = divmod(wall - 1, _DAY)
        day = self._find_prev_day(today)
        if day == today:
            if (time := self._find_prev_time(second)) is not None:
                return today * _DAY + time
            day = self._find_prev_day(today - 1)
        if day is None:
            return None
        return day * _DAY + _highest(self.hours) * 3600 + _highest(self.minutes) * 60 + _highest(self.seconds)

    def count_walls(self, after: int, until: int) -> int:
        """Return the number of matching wall times in (after, until]."""
        first, skipped = divmod(max(after + 1, 0), _DAY)
        last, taken = divmod(max(until + 1, 0), _DAY)
        if (last, taken) <= (first, skipped):
            return 0
        whole = self._count_days(first, last) * self._count_times(_DAY)
        head = self._count_days(first, first + 1) * self._count_times(skipped)
        return whole - head + self._count_days(last, last + 1) * self._count_times(taken)

    def _count_days(self, day: int, end: int) -> int:
        """Return the number of matching days from ``day`` to the one before ``end``."""
        count = 0
        while day < end:
            start = date.fromordinal(day + _EPOCH_ORDINAL)
            length = min(end - day, _get_month_length(start.year, start.month) - start.day + 1)
            if self._has_year(start.year) and self.months >> start.month & 1:
                mask = self._get_day_mask(start.year, start.month, day + _EPOCH_ORDINAL - start.day + 1)
                count += _count_below(mask >> start.day, length)
            day += length
        return count

    def _count_times(self, end: int) -> int:
        """Return the number of matching seconds of a day before its second ``end``."""
        hour, rest = divmod(end, 3600)
        minute, second = divmod(rest, 60)
        minutes = _count_below(self.hours, hour) * self.minutes.bit_count()
        if not self.hours >> hour & 1:
            return minutes * self.seconds.bit_count()
        seconds = _count_below(self.seconds, second) if self.minutes >> minute & 1 else 0
        return (minutes + _count_below(self.minutes, minute)) * self.seconds.bit_count() + seconds

    def has_any_day(self) -> bool:
        """Return True if any date matches. Searching 400 years is enough, because the calendar then repeats."""
        return self._find_next_day(0) is not None

    def _find_next_day(self, day: int) -> int | None:
        start = date.fromordinal(min(day + _EPOCH_ORDINAL, date.max.toordinal()))
        year, month, floor = start.year, start.month, start.day
        last_year = min(year + _CYCLE_YEARS, _LAST_SEARCHED_YEAR)
        if self.years is not None:
            last_year = FIRST_YEAR + _highest(self.years)
        while year <= last_year:
            rest = self.months >> month if self._has_year(year) else 0
            if not rest:
                year, month, floor = year + 1, 1, 0
                continue
            if not rest & 1:
                month, floor = month + _lowest(rest), 0
            first = date(year, month, 1).toordinal()
            matching = self._get_day_mask(year, month, first) >> floor << floor
            if matching:
                return first + _lowest(matching) - 1 - _EPOCH_ORDINAL
            month, floor = month + 1, 0
        return None

    def _find_prev_day(self, day: int) -> int | None:
        if day < 0:
            return None
        start = date.fromordinal(min(day + _EPOCH_ORDINAL, date.max.toordinal()))
        year, month, ceiling = start.year, start.month, start.day
        last_year = max(FIRST_YEAR, year - _CYCLE_YEARS)
        while year >= last_year:
            rest = self.months & ((2 << month) - 1) if self._has_year(year) else 0
            if not rest:
                year, month, ceiling = year - 1, 12, 31
                continue
            if not rest >> month & 1:
                month, ceiling = _highest(rest), 31
            first = date(year, month, 1).toordinal()
            matching = self._get_day_mask(year, month, first) & ((2 << ceiling) - 1)
            if matching:
                return first + _highest(matching) - 1 - _EPOCH_ORDINAL
            month, ceiling = month - 1, 31
        return None

    def _get_day_mask(self, year: int, month: int, first: int) -> int:
        return self.days[(_get_month_length(year, month) - 28) * 7 + first % 7]

    def _has_year(self, year: int) -> bool:
        return self.years is None or (year >= FIRST_YEAR and bool(self.years >> (year - FIRST_YEAR) & 1))

    def _find_next_time(self, second: int) -> int | None:
        """Return the first matching second of the day at or after ``second``."""
        hour, rest = divmod(second, 3600)
        minute, second = divmod(rest, 60)
        if self.hours >> hour & 1:
            if self.minutes >> minute & 1 and (seconds := self.seconds >> second):
                return hour * 3600 + minute * 60 + second + _lowest(seconds)
            if minutes := self.minutes >> (minute + 1):
                return hour * 3600 + (minute + 1 + _lowest(minutes)) * 60 + _lowest(self.seconds)
        if hours := self.hours >> (hour + 1):
            return (hour + 1 + _lowest(hours)) * 3600 + _lowest(self.minutes) * 60 + _lowest(self.seconds)
        return None

    def _find_prev_time(self, second: int) -> int | None:
        """Return the last matching second of the day at or before ``second``."""
        hour, rest = divmod(second, 3600)
        minute, second = divmod(rest, 60)
        if self.hours >> hour & 1:
            if self.minutes >> minute & 1 and (seconds := self.seconds & ((2 << second) - 1)):
                return hour * 3600 + minute * 60 + _highest(seconds)
            if minutes := self.minutes & ((1 << minute) - 1):
                return hour * 3600 + _highest(minutes) * 60 + _highest(self.seconds)
        if hours := self.hours & ((1 << hour) - 1):
            return _highest(hours) * 3600 + _highest(self.minutes) * 60 + _highest(self.seconds)
        return None


NO_LINE = CompiledLine(0, 0, 0, 0, 0, ())
"""A calendar that matches nothing, used for ``@reboot``."""


@lru_cache(maxsize=512)
def compile_line(columns: tuple[str, ...], day_match: DayMatch) -> CompiledLine:
    """Compile seven column texts in which ``H`` is already resolved. Raise FieldError for a bad column.

    The cache lets equal lines share a calendar. It is small, because many distinct lines would only waste memory.
    """
    second, minute, hour, dom, month, dow, year = columns
    return CompiledLine(
        parse_field("second", second).mask,
        parse_field("minute", minute).mask,
        parse_field("hour", hour).mask,
        parse_field("month", month).mask,
        None if year == "*" else parse_field("year", year).mask,
        _compile_days(dom, dow, day_match),
    )


@lru_cache(maxsize=4096)
def _compile_days(dom_text: str, dow_text: str, day_match: DayMatch) -> tuple[int, ...]:
    dom, dow = parse_field("day of month", dom_text), parse_field("day of week", dow_text)
    by_date, by_weekday = _compile_dates(dom), _compile_weekdays(dow)
    if day_match == "all" or dom.star or dow.star:
        return tuple(map(int.__and__, by_date, by_weekday, strict=True))
    return tuple(map(int.__or__, by_date, by_weekday, strict=True))


@lru_cache(maxsize=1024)
def _compile_dates(dom: FieldValues) -> tuple[int, ...]:
    return tuple(_match_dates(dom, length, first) for length in (28, 29, 30, 31) for first in range(7))


@lru_cache(maxsize=1024)
def _compile_weekdays(dow: FieldValues) -> tuple[int, ...]:
    return tuple(_match_weekdays(dow, length, first) for length in (28, 29, 30, 31) for first in range(7))


def _match_dates(dom: FieldValues, length: int, first: int) -> int:
    mask = dom.mask & ((2 << length) - 2)
    for offset in dom.last:
        if offset < length:
            mask |= 1 << (length - offset)
    for day in dom.nearest:
        if day <= length:
            mask |= 1 << _find_nearest_weekday(day or length, length, first)
    return mask


def _find_nearest_weekday(day: int, length: int, first: int) -> int:
    """Return the Monday to Friday nearest to ``day`` within the same month."""
    weekday = (first + day - 1) % 7
    if weekday == 6:
        return day - 1 if day > 1 else day + 2
    if weekday == 0:
        return day + 1 if day < length else day - 2
    return day


def _match_weekdays(dow: FieldValues, length: int, first: int) -> int:
    mask = 0
    for day in range(1, length + 1):
        weekday = (first + day - 1) % 7
        last = 0 if day + 7 > length else -1
        if dow.mask >> weekday & 1 or any((weekday, number) in dow.nth for number in ((day + 6) // 7, last)):
            mask |= 1 << day
    return mask


def _get_month_length(year: int, month: int) -> int:
    return 29 if month == 2 and isleap(year) else MONTH_LENGTHS[month - 1]


def _count_below(bits: int, end: int) -> int:
    return (bits & ((1 << end) - 1)).bit_count()


def _lowest(bits: int) -> int:
    return (bits & -bits).bit_length() - 1


def _highest(bits: int) -> int:
    return bits.bit_length() - 1

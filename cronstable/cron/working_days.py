"""Finds the nth working day of each month."""

from calendar import monthrange
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from typing import Final

from msgspec import Struct

from cronstable.cron.clock_changes import to_wall
from cronstable.cron.exclusions import Exclusion, NamedCalendar, find_horizon
from cronstable.cron.fields import FIRST_YEAR, LAST_YEAR
from cronstable.cron.lengths import DAY

_FIRST_DAY: Final = date(FIRST_YEAR, 1, 1)
_END: Final = date(LAST_YEAR + 1, 1, 1)


class WorkingDay(Struct, frozen=True):
    """The ``nth`` working day among the days ``first`` to ``last`` of each month. -1 is the last working day.

    ``weekdays`` has one bit for each weekday with work, and Sunday is bit 0.
    """

    nth: int
    weekdays: int
    first: int
    last: int

    def make_calendar(self, name: str, holidays: Sequence[NamedCalendar]) -> NamedCalendar:
        """Return the calendar of these days. It ends with the last month that all ``holidays`` know in full."""
        horizon = min(find_horizon(holidays) or _END, _END).replace(day=1)
        is_off = _mark_whole_days(entry for each in holidays for entry in each.exclusions)
        days = (self._find_day(month, is_off) for month in iter_months(_FIRST_DAY, horizon))
        label = f"working day {self.nth}"
        return NamedCalendar(name, tuple(Exclusion(day, day + timedelta(1), label) for day in days if day), horizon)

    def _find_day(self, month: date, is_off: bytearray) -> date | None:
        before = (month - _FIRST_DAY).days - 1
        last = min(self.last, monthrange(month.year, month.month)[1])
        numbers = range(before + self.first, before + last + 1)
        # Day 0, which is 1970-01-01, was a Thursday.
        working = [number for number in numbers if self.weekdays >> (number + 4) % 7 & 1 and not is_off[number]]
        if len(working) < abs(self.nth):
            return None
        return _FIRST_DAY + timedelta(working[self.nth - 1 if self.nth > 0 else self.nth])


def iter_months(start: date, end: date) -> Iterator[date]:
    """Yield the first day of each month from that of ``start`` on, and before ``end``."""
    month = start.replace(day=1)
    while month < end:
        yield month
        month = (month + timedelta(31)).replace(day=1)


def _mark_whole_days(entries: Iterable[Exclusion]) -> bytearray:
    """Return a flag for each day since 1970. No zone is known here, so an entry must cover it by its own clock."""
    is_off = bytearray((_END - _FIRST_DAY).days)
    for entry in entries:
        first = max(0, (to_wall(entry.start) + DAY - 1) // DAY)
        end = min(len(is_off), to_wall(entry.end) // DAY)
        if first < end:
            is_off[first:end] = b"\1" * (end - first)
    return is_off

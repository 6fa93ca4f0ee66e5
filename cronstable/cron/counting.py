"""Counts the occurrences of a schedule in a range of time, without listing them."""

from collections.abc import Iterator
from datetime import timezone, tzinfo
from functools import lru_cache

from cronstable.cron.clock_changes import EARLIEST, LATEST, ClockChange, find_changes, get_offset
from cronstable.cron.compiled import CompiledLine
from cronstable.cron.expression import Schedule, SchedulePart

_DAY = 86_400
_BLOCK = 256 * _DAY
"""Clock changes are searched in blocks of this length, so that different ranges share the result."""


def count_occurrences(schedule: Schedule, after: int, until: int) -> int:
    """Return the number of occurrences in (after, until].

    The time needed grows with the months and the exclusions in the range. For a list, it grows with the days.
    """
    after, until = max(after, EARLIEST), min(until, LATEST)
    if not schedule.calendars:
        return _count(schedule, after, until)
    count, plain = 0, schedule.without_calendars
    while (at := schedule.next_after(after)) is not None and at <= until:
        starts = (calendar.find_free_end(at, schedule.zone) for calendar in schedule.calendars)
        after = min([until, *(start - 1 for start in starts if start is not None)])
        count += _count(plain, at - 1, after)
    return count


def _count(schedule: Schedule, after: int, until: int) -> int:
    if not schedule.terms:
        stretches = _split(schedule, after, until) if schedule.timed else ()
        return sum(1 if by is None else schedule.calendar.count_walls(a + by, b + by) for a, b, by in stretches)
    if len(schedule.terms) == 1:
        term = schedule.terms[0]
        after, until = max(after, term.first - 1), min(until, term.last)
        if isinstance(term.times, Schedule):
            return _count(term.times, after, until)
        return max(0, term.times.count_through(until) - term.times.count_through(after))
    # Equal times count once, so the terms mark their seconds in one bit mask, a day at a time.
    count = 0
    while (at := schedule.next_after(after)) is not None and at <= until:
        after, seconds = min(until, at - 1 + _DAY), 0
        for term in schedule.terms:
            seconds |= _mark_term(term, at, after)
        count += seconds.bit_count()
    return count


def _split(line: Schedule, after: int, until: int) -> Iterator[tuple[int, int, int | None]]:
    """Divide (after, until] into ranges, each with its UTC offset. The offset None marks one moved occurrence."""
    if until <= after:
        return
    for change in _list_changes(line.zone, after - 2 * _DAY, until):
        if after < change.at - 1:
            yield after, change.at - 1, change.before
            after = change.at - 1
        if line.fixed and not change.is_gap:
            # The second pass of a fold has no occurrence.
            after = max(after, min(until, change.at - 1 + change.before - change.after))
        elif line.fixed and after < change.at:
            # All skipped times, and the first time after them, are one occurrence.
            if line.next_after(after) == change.at:
                yield after, change.at, None
            after = change.at
    yield after, until, get_offset(until, line.zone)


def _mark_term(term: SchedulePart, start: int, until: int) -> int:
    """Return a mask with bit n set if ``start + n`` is an occurrence. It ends at ``until``, at most a day later."""
    times = term.times
    until = min(until, term.last)
    mask = 0
    if (first := term.next_after(start - 1)) is None or first > until:
        return 0
    if isinstance(times, Schedule):
        for after, last, offset in _split(times, first - 1, until):
            marks = 1 if offset is None else _mark_walls(times.calendar, after + 1 + offset, last - after)
            mask |= marks << (after + 1 - start)
    elif times.wall is None:
        mask, width = 1, times.step
        while width <= until - first:
            mask |= mask << width  # Each pass doubles the number of marks.
            width *= 2
        mask <<= first - start
    else:
        while first <= until:
            mask |= 1 << (first - start)
            first = times.next_after(first)
    return mask & ((2 << (until - start)) - 1)


def _mark_walls(line: CompiledLine, wall: int, length: int) -> int:
    """Return a mask of the matches among ``length`` wall times from ``wall``. They lie on at most two days."""
    midnight, mask = wall - wall % _DAY, 0
    for shift in (0, _DAY):
        if line.count_walls(midnight + shift - 1, midnight + shift + _DAY - 1):
            mask |= _mark_day(line.hours, line.minutes, line.seconds) << shift
    return mask >> (wall - midnight) & ((1 << length) - 1)


@lru_cache(maxsize=128)
def _mark_day(hours: int, minutes: int, seconds: int) -> int:
    hour = sum(seconds << 60 * minute for minute in range(60) if minutes >> minute & 1)
    return sum(hour << 3600 * each for each in range(24) if hours >> each & 1)


def _list_changes(zone: tzinfo, after: int, until: int) -> list[ClockChange]:
    if isinstance(zone, timezone):
        return []  # Its offset is constant.
    blocks = range(after // _BLOCK, until // _BLOCK + 1)
    changes = (change for block in blocks for change in _find_in_block(zone, block))
    return [change for change in changes if after < change.at <= until]


@lru_cache(maxsize=4096)
def _find_in_block(zone: tzinfo, block: int) -> tuple[ClockChange, ...]:
    return find_changes(zone, block * _BLOCK, (block + 1) * _BLOCK)

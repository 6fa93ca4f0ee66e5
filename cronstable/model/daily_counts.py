"""Counts a job's outcomes per quarter of an hour over the last 24 hours.

The run history is too short for this. Each non-empty quarter takes 14 bytes. The start of counting is kept too, to
distinguish an empty quarter from an unobserved one.

If the wall clock jumps forward, the skipped quarters are empty. If it jumps back, counts that are now in the future are
added to the current quarter.
"""

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from cronstable.model.clock import Instant, Seconds
from cronstable.model.runs import Outcome, RunRecord

QUARTER: Final = 900
"""Seconds in a quarter of an hour."""
QUARTERS: Final = 96
"""The number of quarter hours kept, including the current one."""
COUNTED: Final = (Outcome.SUCCESS, Outcome.FAILURE, Outcome.CANCELLED, Outcome.UNKNOWN, Outcome.SKIPPED)
"""The order of the counts within a quarter hour."""

_OUTCOME_INDEX: Final = {outcome: index for index, outcome in enumerate(COUNTED)}
_ROW: Final = struct.Struct("<i5H")
_AT: Final = struct.Struct("<i")
_COUNT: Final = struct.Struct("<H")
_MAX_COUNT: Final = 0xFFFF
_NEVER: Final = -(1 << 31)
_JUMP_THRESHOLD: Final[Seconds] = 1.0
"""The drift between wall and boot clock that counts as a jump. The two are never read at exactly the same time."""

Counts = tuple[int, int, int, int, int]


@dataclass(frozen=True, slots=True)
class Day:
    """One job's outcome counts for the last 24 hours.

    ``begun``: when live counting started. ``recalled``: wall time of the oldest record added from history, if any.
    ``dropped``: counts before this quarter hour may be missing. ``packed``: the non-empty quarters, oldest first.
    """

    QUARTER: ClassVar[int] = QUARTER
    COUNTED: ClassVar[tuple[Outcome, ...]] = COUNTED

    begun: Instant
    recalled: float | None = None
    dropped: int = _NEVER
    packed: bytes = b""

    def counting(self, record: RunRecord, now: Instant) -> Day:
        """Return a copy that also counts ``record``, in the quarter hour in which it finished.

        A gap row counts once for each of its occurrences.
        """
        current = to_quarter(now.wall)
        at = min(to_quarter(record.finished_at), current)
        last_offset = len(self.packed) - _ROW.size
        last_quarter = _AT.unpack_from(self.packed, last_offset)[0] if self.packed else _NEVER
        # The two usual cases need no unpacking: the record begins a new quarter, or belongs to the newest.
        if last_quarter < at or not self.packed:
            return self._trim(self.packed + _ROW.pack(at, *_count_row(record)), self.dropped)
        if last_quarter == at:
            index = last_offset + _AT.size + _COUNT.size * _OUTCOME_INDEX[record.outcome]
            count = _COUNT.pack(min(_MAX_COUNT, _COUNT.unpack_from(self.packed, index)[0] + record.occurrences))
            packed = self.packed[:index] + count + self.packed[index + _COUNT.size :]
            return Day(self.begun, self.recalled, self.dropped, packed)
        by_quarter = dict(self._unpack(current))
        by_quarter[at] = _sum(by_quarter.get(at, _ZERO_COUNTS), _count_row(record))
        return self._trim(_pack(by_quarter), min(self.dropped, current + 1))

    def recalling(self, rows: Iterable[RunRecord], now: Instant) -> Day:
        """Return a copy that also counts history records from before ``begun``. Pass only records not counted yet."""
        current = to_quarter(now.wall)
        begins = self.since(now)
        before = [row for row in rows if row.finished_at < begins]
        if self.recalled is not None or not before:
            return self
        by_quarter = dict(self._unpack(current))
        for row in before:
            at = to_quarter(row.finished_at)
            if at > current - QUARTERS:
                by_quarter[at] = _sum(by_quarter.get(at, _ZERO_COUNTS), _count_row(row))
        day = replace(self, recalled=max(0.0, min(row.finished_at for row in before)))
        return day._trim(_pack(by_quarter), min(day.dropped, current + 1))

    def quarters(self, wall: float) -> Iterator[tuple[int, Counts]]:
        """Yield (start time, counts) for each non-empty quarter hour in the 24 hours up to ``wall``, oldest first.

        The counts are in the order of ``COUNTED``.
        """
        current = to_quarter(wall)
        for at, counts in self._unpack(current):
            if at > current - QUARTERS:
                yield at * QUARTER, counts

    def since(self, now: Instant) -> float:
        """Return the wall time since which the counts are complete, adjusted for clock jumps and at most ``now``."""
        begun_by_present_clock = now.wall - (now.boot - self.begun.boot)
        was_set_back = begun_by_present_clock < self.begun.wall - _JUMP_THRESHOLD
        begins = begun_by_present_clock if was_set_back else self.begun.wall
        if self.recalled is not None:
            begins = min(begins, self.recalled)
        return min(now.wall, max(begins, float(self.dropped * QUARTER)))

    def _unpack(self, current: int) -> Iterator[tuple[int, Counts]]:
        """Yield each quarter with its counts. Quarters after the ``current`` one are added to the current one."""
        ahead: Counts | None = None
        for at, a, b, c, d, e in _ROW.iter_unpack(self.packed):
            if at < current:
                yield at, (a, b, c, d, e)
            else:
                ahead = _sum(ahead or _ZERO_COUNTS, (a, b, c, d, e))
        if ahead is not None:
            yield current, ahead

    def _trim(self, packed: bytes, dropped: int) -> Day:
        surplus = len(packed) - QUARTERS * _ROW.size
        if surplus > 0:
            # 96 newer quarters exist, so the dropped one is more than 24 hours old.
            (last_dropped,) = _AT.unpack_from(packed, surplus - _ROW.size)
            packed = packed[surplus:]
            dropped = max(dropped, last_dropped + 1)
        return replace(self, packed=packed, dropped=dropped)


_ZERO_COUNTS: Final[Counts] = (0, 0, 0, 0, 0)


def sum_days(days: Iterable[Day], begun: Instant, recalled: float | None) -> Day:
    """Return the sum of the counts of several nodes. See ``Day`` for ``begun`` and ``recalled``."""
    by_quarter: dict[int, Counts] = {}
    for day in days:
        for at, a, b, c, d, e in _ROW.iter_unpack(day.packed):
            counts = (a, b, c, d, e)
            by_quarter[at] = _sum(by_quarter[at], counts) if at in by_quarter else counts
    return Day(begun, recalled, packed=_pack(by_quarter))


def to_quarter(wall: float) -> int:
    """Return the number of the quarter hour that contains ``wall``, counted from the epoch and clamped to 32 bits."""
    return int(max(_NEVER, min(wall // QUARTER, -_NEVER - 1)))


def _count_row(record: RunRecord) -> list[int]:
    """Return the counts of one record. Only a skip can stand for several occurrences."""
    count = min(_MAX_COUNT, record.occurrences) if record.outcome is Outcome.SKIPPED else 1
    counts = list(_ZERO_COUNTS)
    counts[_OUTCOME_INDEX[record.outcome]] = count
    return counts


def _sum(left: Iterable[int], right: Iterable[int]) -> Counts:
    a, b, c, d, e = (min(_MAX_COUNT, x + y) for x, y in zip(left, right, strict=True))
    return a, b, c, d, e


def _pack(by_quarter: dict[int, Counts]) -> bytes:
    return b"".join(_ROW.pack(at, *by_quarter[at]) for at in sorted(by_quarter))

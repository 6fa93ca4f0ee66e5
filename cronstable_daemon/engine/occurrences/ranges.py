"""Ranges of a job's occurrences, and what the history says about them."""

import math
from bisect import bisect_right
from collections.abc import Iterable, Sequence

from msgspec import Struct

from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.runs import RunKey, RunRecord, Trigger, is_skipped_start


class TimeRange(Struct, frozen=True, order=True, gc=False):
    """The times later than ``after`` and not later than ``until``."""

    after: EpochSeconds
    until: EpochSeconds

    @classmethod
    def of(cls, at: EpochSeconds) -> TimeRange:
        """Return the range that holds only ``at``."""
        return cls(at - 1, at)


class Stretch(Struct, frozen=True):
    """Consecutive occurrences of a job."""

    first: EpochSeconds
    last: EpochSeconds
    count: int


def subtract(gaps: Iterable[TimeRange], others: Iterable[TimeRange]) -> list[TimeRange]:
    """Return the parts of ``gaps`` that none of ``others`` covers, in order and without overlaps."""
    cuts = sorted(others)
    left = []
    reached = None
    for gap in sorted(gaps):
        after = gap.after if reached is None else max(gap.after, reached)
        for cut in cuts:
            if cut.after >= gap.until:
                break
            if cut.after > after:
                left.append(TimeRange(after, cut.after))
            after = max(after, cut.until)
        if after < gap.until:
            left.append(TimeRange(after, gap.until))
        reached = max(after, gap.until)
    return left


def intersect(gaps: Sequence[TimeRange], others: Iterable[TimeRange]) -> list[TimeRange]:
    """Return the parts of ``gaps`` that any of ``others`` covers, in order and without overlaps."""
    return subtract(gaps, subtract(gaps, others))


def clip(gaps: Iterable[TimeRange], after: EpochSeconds) -> list[TimeRange]:
    """Return the parts of ``gaps`` that are later than ``after``."""
    return [TimeRange(max(gap.after, after), gap.until) for gap in gaps if gap.until > max(gap.after, after)]


def span(gaps: Sequence[TimeRange]) -> TimeRange:
    """Return the shortest range that holds all ``gaps``."""
    return TimeRange(min(gap.after for gap in gaps), max(gap.until for gap in gaps))


def has_occurrence(schedule: Schedule, gap: TimeRange) -> bool:
    """Return True if an occurrence falls into ``gap``."""
    first = schedule.next_after(gap.after) if gap.after < gap.until else None
    return first is not None and first <= gap.until


def list_stretches(schedule: Schedule, gaps: Iterable[TimeRange]) -> list[Stretch]:
    """Return the occurrences in the ordered ``gaps``. Ranges that no occurrence separates become one stretch."""
    found: list[Stretch] = []
    for gap in gaps:
        first = schedule.next_after(gap.after)
        if first is None or first > gap.until:
            continue
        last = schedule.prev_before(gap.until + 1) or first
        count = 1 if first == last else count_occurrences(schedule, gap.after, gap.until)
        if found and schedule.next_after(found[-1].last) == first:
            before = found.pop()
            first = before.first
            count = before.count + count
        found.append(Stretch(first, last, count))
    return found


class KnownOccurrences(Struct, frozen=True):
    """What is known of a job's occurrences.

    ``known`` have a run or a row. ``on_time`` are those among them that a daemon handled when they were due.
    The history may have lost the rows of times up to ``complete_after``.
    """

    known: tuple[TimeRange, ...] = ()
    on_time: tuple[TimeRange, ...] = ()
    complete_after: float = -math.inf

    def find_frontier(self, gap: TimeRange) -> EpochSeconds:
        """Return the latest time in ``gap`` at which a daemon is known to have scheduled the job, or its beginning."""
        ends = [min(each.until, gap.until) for each in self.on_time if each.after < gap.until]
        return max([gap.after, *ends])

    def find_open(self, gap: TimeRange, *, is_proven: bool) -> list[TimeRange]:
        """Return the parts of ``gap`` without a run or a row. Times whose rows may have been trimmed are left out.

        ``is_proven``: something else shows that the range was not handled. Only a row inside it can then raise doubt.
        """
        after = gap.after
        if self.complete_after > after:
            inside = [each.until for each in self.known if each.after < gap.until and each.until > after]
            if inside or not is_proven:
                after = int(min(self.complete_after, max(inside, default=gap.until)))
        return subtract([TimeRange(after, gap.until)], self.known)

    def split(
        self, gap: TimeRange, checkpoint: EpochSeconds | None, *, is_proven: bool
    ) -> tuple[list[TimeRange], list[TimeRange]]:
        """Return the parts of ``gap`` without a run or a row: before the job was last scheduled, and after."""
        frontier = self.find_frontier(gap)
        is_proven = is_proven or frontier > gap.after
        frontier = min(max(frontier, checkpoint or frontier), gap.until)
        holes = self.find_open(TimeRange(gap.after, frontier), is_proven=False)
        return holes, self.find_open(TimeRange(frontier, gap.until), is_proven=is_proven)


def read_past(
    rows: Sequence[RunRecord],
    running: Iterable[RunKey],
    handled: Sequence[TimeRange],
    complete_after: float,
    now: float,
) -> KnownOccurrences:
    """Combine a job's history rows, its runs without a row, and the times that this daemon has handled."""
    known = list(handled)
    on_time = list(handled)
    for key in (*running, *(row.key for row in rows if not is_skipped_start(row))):
        if key.scheduled_at is not None:
            known.append(TimeRange.of(key.scheduled_at))
            if key.trigger is Trigger.SCHEDULE:
                on_time.append(known[-1])
    starts = sorted(each.after + 1 for each in on_time)
    for row in rows:
        at, until = row.key.scheduled_at, row.skipped_until
        if not is_skipped_start(row) or at is None:
            continue
        # A fast clock writes gap rows about times to come. Each ends at the first start inside it, or is ignored.
        if until and row.skip_reason != Reason.FATE_UNKNOWN:
            next_start = bisect_right(starts, at)
            if next_start < len(starts):
                until = min(until, starts[next_start] - 1)
        if until is None or until <= now + 1:
            known.append(TimeRange(at - 1, until or at))
    return KnownOccurrences(tuple(known), tuple(on_time), complete_after)


def list_early(rows: Iterable[RunRecord], now: float) -> list[EpochSeconds]:
    """Return the future times that already have a row of their own, in order. A clock that was ahead wrote them."""
    times = (row.key.scheduled_at for row in rows if row.skipped_until is None)
    return sorted({at for at in times if at is not None and at > now})

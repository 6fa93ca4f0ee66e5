"""Finds the rows of a job by their scheduled times."""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.runs import Outcome, Params, RowKind, RunRecord


class Span(NamedTuple):
    """So many ``times`` of a schedule, from ``first`` to ``last``."""

    first: EpochSeconds
    last: EpochSeconds
    times: int


def find_span(schedule: Schedule, first: EpochSeconds, last: EpochSeconds) -> Span:
    """Return the schedule's times in a range."""
    at = schedule.next_after(first - 1)
    if at is None or at > last:
        return Span(first, last, 0)
    until = schedule.prev_before(last + 1) or at
    return Span(at, until, 1 if at == until else count_occurrences(schedule, at - 1, until))


@dataclass(frozen=True, slots=True)
class Gap:
    """A row that stands for several times."""

    row: RunRecord
    first: EpochSeconds
    last: EpochSeconds

    def spread(self, first: EpochSeconds, last: EpochSeconds) -> Span:
        """Return the row's times in a range, as if they were evenly spaced."""
        steps = max(1, self.row.occurrences - 1)
        length = self.last - self.first

        def count_before(at: EpochSeconds) -> int:
            return -((self.first - at) * steps // length)  # The two negations round up.

        low = count_before(first)
        high = min(count_before(last + 1), steps + 1)
        return Span(self.first + low * length // steps, self.first + (high - 1) * length // steps, high - low)


class RowIndex:
    """The rows of one version of a job. An ``active`` occurrence is indexed even without a row.

    ``singles``: the rows for one time, by occurrence. ``times``: its keys in order.
    ``gaps``: the rows for several times, ordered by their first. ``defaults``: those of the job's parameters.
    """

    def __init__(self, job: Job, rows: Sequence[RunRecord], active: Iterable[EpochSeconds]) -> None:
        self._rows = rows
        self._schedule = job.schedule
        self._spans: dict[tuple[EpochSeconds, EpochSeconds], Span] = {}
        self.defaults: Params = tuple(sorted(job.options.fill_params(()).items()))
        self.gaps: list[Gap] = []
        by_time: dict[EpochSeconds, list[RunRecord]] = {at: [] for at in active}
        for row in rows:
            if (first := row.key.nominal_time) is None:
                continue
            last = row.skipped_until or first
            if last <= first:
                by_time.setdefault(first, []).append(row)
            elif row.key.scheduled_at is not None:  # Only a damaged row has a range without a scheduled time.
                self.gaps.append(Gap(row, first, last))
        self.gaps.sort(key=lambda gap: gap.first)
        self.singles = {at: own for at, own in by_time.items() if _is_occurrence(job, at, own)}
        self.times = sorted(self.singles)

    def iter_times(self, first: EpochSeconds, last: EpochSeconds) -> Iterator[EpochSeconds]:
        """Yield the ``times`` from ``first`` to ``last``."""
        for index in range(bisect_left(self.times, first), bisect_right(self.times, last)):
            yield self.times[index]

    def has_only_success(self, at: EpochSeconds) -> bool:
        """Return True if one of the ``times`` has a single row: the success of a run that the schedule has started."""
        rows = self.singles[at]
        if len(rows) != 1 or rows[0].outcome is not Outcome.SUCCESS:
            return False
        key = rows[0].key
        is_by_hand = key.scheduled_at is None or key.started_by is not None
        return bool(key.run_id) and not is_by_hand and not key.params

    def list_covering(self, at: EpochSeconds) -> list[Gap]:
        """Return the gaps that include a time."""
        return [gap for gap in self.gaps if gap.first <= at <= gap.last]

    def find_gap_span(self, gap: Gap) -> Span:
        """Return the schedule's times in a gap. They are counted once, however many rows divide the gap."""
        ends = gap.first, gap.last
        if ends not in self._spans:
            self._spans[ends] = find_span(self._schedule, *ends)
        return self._spans[ends]

    def find_newest(self, until: EpochSeconds) -> EpochSeconds:
        """Return the newest of the ``times`` up to ``until``, or 0."""
        index = bisect_right(self.times, until)
        return self.times[index - 1] if index else 0

    @cached_property
    def first_result(self) -> float:
        """The first time that has a row, other than one with an unknown fate."""
        known = (row for row in self._rows if row.skip_reason != Reason.FATE_UNKNOWN)
        times = (row.key.scheduled_at for row in known if row.kind is not RowKind.NOT_HERE)
        return min((at for at in times if at is not None), default=math.inf)


def _is_occurrence(job: Job, at: EpochSeconds, rows: Sequence[RunRecord]) -> bool:
    """The time of a manual run is no occurrence, unless the schedule has it."""
    is_scheduled = any(row.key.scheduled_at is not None for row in rows)
    return is_scheduled or job.schedule.next_after(at - 1) == at

"""Chooses the rows of undone work that every node keeps, in case the node that has stored them leaves."""

from collections.abc import Iterable, Sequence
from typing import Final

from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import RowKind, RunRecord, merge_rows
from cronstable_daemon.engine.occurrences.ranges import TimeRange

MAX_COPIES: Final = 100
"""Only a job's newest rows are kept. A failure is therefore dropped before its repair."""


def choose_copies(
    before: Sequence[RunRecord], history: JobHistory, undone: Sequence[Series], since: EpochSeconds
) -> Sequence[RunRecord]:
    """Return the copies after a read of ``history`` back to ``since``, which has found the ``undone`` occurrences."""
    unjudged = list(before)
    if not history.problems:  # Only a complete read can show that a copy is no longer needed.
        unjudged = [row for row in before if _get_times(row).after + 1 < since]
    times = [TimeRange(each.first - 1, each.last) for each in undone if each.row is not None]
    rows = [*before, *(row for row in history.rows if row.kind is not RowKind.NOT_HERE)]
    needed = merge_rows(MAX_COPIES, unjudged, _select(rows, times[-MAX_COPIES:]))
    # One row can stand for several times, and some of those may have been repaired.
    return merge_rows(MAX_COPIES, _select(rows, [*map(_get_times, needed)]))


def _get_times(row: RunRecord) -> TimeRange:
    first = row.key.nominal_time or 0
    return TimeRange(first - 1, row.skipped_until or first)


def _select(rows: Iterable[RunRecord], times: Sequence[TimeRange]) -> list[RunRecord]:
    """Return the rows whose scheduled times overlap one of the ranges."""

    def is_wanted(row: RunRecord) -> bool:
        own = _get_times(row)
        return any(each.after < own.until and own.after < each.until for each in times)

    return [*filter(is_wanted, rows)] if times else []

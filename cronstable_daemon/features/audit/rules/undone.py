"""Decides for which jobs each occurrence counts, and updates what is undone from a part of a job's history.

``JobHistory`` judges the occurrences.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from cronstable.model.account import NO_HISTORY, RULED_OUT, JobHistory, Series, Standing, judge_row
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.job_state import CLOSING
from cronstable.model.results import ends_work
from cronstable.model.runs import RowKind, RunRecord
from cronstable_daemon.engine.memory.rules.row_order import TOLERANCE

_UNSETTLED: Final = (Standing.NOT_DONE, Standing.UNKNOWN)
_HARMLESS: Final = CLOSING | {RowKind.LEFT_OUT, RowKind.NOT_HERE, RowKind.NOTHING_TO_DO}


def may_leave_undone(row: RunRecord) -> bool:
    """Return False for a row that cannot make an occurrence undone, such as a success or the skip of a pause."""
    return row.kind not in _HARMLESS or row.skip_reason == Reason.NOT_ADMITTED


def is_blocked_from_outside(series: Series, jobs: Container[str]) -> bool:
    """Return True if a rule has skipped the series, and not for a result of one of the ``jobs``."""
    root = series.blocked_by
    return series.cause in RULED_OUT and (root is None or root.job not in jobs or root.cause in RULED_OUT)


def list_rowless(known: Iterable[Series]) -> list[Series]:
    """Return the series of due times that have no row."""
    return [each for each in known if each.row is None]


def list_touched(job: Job, known: Iterable[Series], since: EpochSeconds) -> list[Series]:
    """Return the known series that rows for the times from ``since`` on can change or continue."""
    before = job.schedule.prev_before(since) or since
    return [each for each in known if each.last >= before]


def find_reach(job: Job, known: Sequence[Series], since: EpochSeconds) -> EpochSeconds:
    """Return how far back to read. Some series cannot be recalled, so they are read whole.

    Those are the times without a row, and the skips of a child, which its parents' rows decide.
    """
    since = min([since, *(each.first for each in list_rowless(known))])
    return min([since, *(each.first for each in list_touched(job, known, since) if _needs_parents(each))])


def update_undone(history: JobHistory, known: Sequence[Series], since: EpochSeconds, now: EpochSeconds) -> list[Series]:
    """Return the undone occurrences. ``history`` reaches back to ``since``, and ``known`` is the result before it."""
    cuts = _list_changes_of_need(history)
    recorded = _update_recorded(history, [each for each in known if each.row is not None], since, now, cuts)
    # A time whose row the store has lost is listed once, by the row that is known.
    cuts += (edge for each in recorded for edge in (each.first, each.last + 1))
    rowless = list_rowless(history.list_needed(since, now, now, cuts))
    others = [each for each in rowless if not _overlaps(each, recorded)]
    return sorted([*recorded, *others], key=lambda each: each.first)


def _list_changes_of_need(history: JobHistory) -> list[EpochSeconds]:
    """Return the times from which a job began or ceased to need each occurrence, unless it needs them all now."""
    times = []
    version = history
    while version.former is not None and not history.needs_each:
        if version.former.needs_each != version.needs_each:
            times.append(int(version.former.in_force_until) + 1)
        version = version.former
    return times


def _update_recorded(
    history: JobHistory, known: Sequence[Series], since: EpochSeconds, now: EpochSeconds, cuts: Sequence[EpochSeconds]
) -> list[Series]:
    """Return the occurrences that a row has made undone. Only another row ends that.

    A failure that is not ``known`` is ignored if rows after it are lacking, because its repair may be among them.
    """
    touched = list_touched(history.job, known, since)
    if not touched and not any(map(_may_be_owed, history.rows)):
        return list(known)
    first = min([since, *(each.first for each in touched)])
    found = replace_all(recall(history, touched), active={}).judge(first, now, cuts)
    settled = min([history.settled_until, *history.active])
    holes = (each for each in found if each.cause == NO_HISTORY)
    whole_after = max((each.last for each in holes if each.first < settled), default=0)
    undone = list(known[: len(known) - len(touched)])  # The touched series are the last ones, and are judged anew.
    for each in found:
        if each.row is None or each.standing not in _UNSETTLED:
            continue
        if each.cause == Reason.SLOT_HELD and each.first in history.active:
            continue  # The node that holds the slot runs this occurrence.
        is_new = history.is_needed(each) and each.row.finished_at > whole_after
        if is_new or _overlaps(each, touched):
            undone.append(replace(each, standing=Standing.NOT_DONE))
    return undone


def _overlaps(series: Series, others: Iterable[Series]) -> bool:
    return any(each.first <= series.last and series.first <= each.last for each in others)


def _may_be_owed(row: RunRecord) -> bool:
    return may_leave_undone(row) or row.skip_reason == Reason.PAUSED


def is_repair(row: RunRecord) -> bool:
    """Return True if a row dismisses occurrences, or ends their work and can follow another row for its time."""
    is_further_try = row.key.attempt > 0 or row.key.requested_for is not None
    if row.key.nominal_time is None:
        return False
    return row.kind is RowKind.DISMISSAL or (ends_work(row) and is_further_try)


def select_settling(repairs: Iterable[RunRecord], stored: Sequence[RunRecord]) -> Iterator[RunRecord]:
    """Yield the repairs of the times that a ``stored`` row leaves undone.

    Those from before the newest stored row are left out, because a store's rows must stay in order.
    """
    undone = [judge_row(row) for row in stored if _may_be_owed(row)]
    since = max((row.order for row in stored), default=0) - TOLERANCE
    for row in repairs:
        if row.order >= since and _overlaps(judge_row(row), undone):
            yield row


def is_trimmed(history: JobHistory, series: Series) -> bool:
    """Return True if a history that was read whole has lost the beginning of a series."""
    if history.problems or series.first > history.complete_after:
        return False
    # The table of recent runs keeps the latest failure for longer than the rows after it.
    following = history.job.schedule.next_after(series.last) or series.last
    found = history.judge(series.first, following)
    return any(each.cause == NO_HISTORY for each in found)


def recall(history: JobHistory, known: Iterable[Series]) -> JobHistory:
    """Add one row for each known series to a history, which may lack the rows that the series came from."""
    times = {row.key.scheduled_at for row in history.rows}
    rows = list(history.rows)
    for series in known:
        if (row := series.row) is None:
            continue
        key = replace(row.key, scheduled_at=series.first, attempt=0)
        # Without its own row, a child's parents are not read. Its skip would then count as asked for.
        reason = Reason.MISSED_BY_RULE if _needs_parents(series) and series.last not in times else row.skip_reason
        rows.append(replace(row, key=key, skip_reason=reason, skipped_until=series.last, skipped_count=series.count))
    return replace_all(history, rows=rows)


def replace_all(history: JobHistory, **changes: Any) -> JobHistory:
    """Change a history and its former versions."""
    return replace(history, former=history.former and replace_all(history.former, **changes), **changes)


def _needs_parents(series: Series) -> bool:
    return series.cause == Reason.NOT_ADMITTED or series.blocked_by is not None

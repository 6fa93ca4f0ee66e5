"""Judges the occurrences of one version of a job by its own rows, without a look at its parents."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from cronstable.model.account.past import Past
from cronstable.model.account.row_index import Gap, Span, find_span
from cronstable.model.account.series import (
    DISMISSED,
    DUE,
    MEMBER_LEFT,
    NO_HISTORY,
    NO_RECORD,
    RULED_OUT,
    UNKNOWN_DATES,
    Series,
    Standing,
    is_dropped,
    is_forgotten,
    name_cause,
)
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.model.results import find_interrupted, find_result, is_done
from cronstable.model.runs import Outcome, Params, RowKind, RunRecord

FIRST_MINUTE: Final = 60
"""The seconds after its first start in which a new cluster may not be able to start a job yet."""


def iter_pieces(
    history: Past, first: EpochSeconds, last: EpochSeconds, cuts: Sequence[EpochSeconds]
) -> Iterator[Series]:
    """Divide the period into parts in which the same gaps and limits apply, and judge each."""
    edges = {first, last + 1, *cuts, *_iter_edges(history)}
    ahead = history._index.gaps[::-1]  # the gaps that have not begun, with the next one at the end
    covering: list[Gap] = []
    for start, end in pairwise(sorted(edge for edge in edges if first <= edge <= last + 1)):
        while ahead and ahead[-1].first <= start:
            covering.append(ahead.pop())
        covering = [gap for gap in covering if gap.last >= start]
        yield from filter(None, _iter_part(history, start, end - 1, covering))


def _iter_part(
    history: Past, first: EpochSeconds, last: EpochSeconds, covering: Sequence[Gap]
) -> Iterator[Series | None]:
    """Judge each time that has rows of its own, and each range between two such times."""
    unjudged = first
    for at in history._index.iter_times(first, last):
        if at < unjudged:
            continue  # It is among the successes that were just counted.
        if unjudged < at:
            yield _judge_range(history, unjudged, at - 1, covering)
        successes = None if covering else _count_successes(history, at, last)
        yield successes or judge_time(history, at, covering)
        unjudged = (at if successes is None else successes.last) + 1
    if unjudged <= last:
        yield _judge_range(history, unjudged, last, covering)


def _count_successes(history: Past, first: EpochSeconds, last: EpochSeconds) -> Series | None:
    """Return the consecutive occurrences from ``first`` on whose only row is an ordinary success, if there are any.

    ``judge_time`` would say the same of each. Most rows of a history are like that, so this saves most of the work.
    """
    schedule = history.job.schedule
    index = history._index
    count = 0
    until = first - 1
    for at in index.iter_times(first, last):
        if not index.has_only_success(at) or schedule.next_after(until) != at:
            break
        count += 1
        until = at
    if not count:
        return None
    (row,) = index.singles[until]
    return Series(history.job.name, Standing.DONE, Outcome.SUCCESS.value, first, until, count, row)


def _iter_edges(history: Past) -> Iterator[EpochSeconds]:
    """Yield each time at which other gaps or limits begin to apply."""
    limits = history.due_after, history.due_until, history.complete_after, history.settled_until
    for limit in (*limits, history.repairs_paused_after, history.paused_after, history.lost_until):
        if math.isfinite(limit):
            yield math.floor(limit) + 1
    yield history.dates_known_from
    for gap in history._index.gaps:
        yield from (gap.first, gap.last + 1)


def judge_time(history: Past, at: EpochSeconds, covering: Sequence[Gap]) -> Series | None:
    """Judge one occurrence. Return None if it has no row and was not due."""
    found = _decide(history, [*history._index.singles.get(at, ()), *(gap.row for gap in covering)], at)
    has_succeeded = found is not None and found.standing is Standing.DONE
    if at in history.active and not has_succeeded:
        return Series(history.job.name, Standing.OPEN, history.active[at], at, at)
    return found


def _judge_range(history: Past, first: EpochSeconds, last: EpochSeconds, covering: Sequence[Gap]) -> Series | None:
    """Judge a range in which no time has a row of its own. Return None if nothing was due in it."""
    skips = [gap for gap in covering if gap.row.kind is not RowKind.DISMISSAL]
    if not (skips or _was_due(history, first)):
        return None
    if skips and not _fits_schedule(history, skips[0]):
        span = skips[0].spread(first, last)
    else:
        span = find_span(history.job.schedule, first, last)
    if not span.times:
        return None
    found = _decide(history, [gap.row for gap in covering], span.first)
    return None if found is None else replace(found, last=span.last, count=span.times)


def _was_due(history: Past, at: EpochSeconds) -> bool:
    return history.due_after < at <= history.due_until


def _fits_schedule(history: Past, gap: Gap) -> bool:
    """Return False for a row that was written under another schedule."""
    if gap.first > history.due_after:
        return True
    return history._index.find_gap_span(gap) == Span(gap.first, gap.last, gap.row.occurrences)


def _decide(history: Past, rows: Sequence[RunRecord], at: EpochSeconds) -> Series | None:
    """Judge an occurrence by the rows that cover it."""
    name = history.job.name
    defaults = history._index.defaults
    own = [row for row in rows if row.kind not in (RowKind.NOT_HERE, RowKind.DISMISSAL)]
    result = find_result(own, at, defaults=defaults)
    if is_done(result):
        return Series(name, Standing.DONE, Outcome.SUCCESS.value, at, at, row=result)
    if result is not None and result.kind is RowKind.NOTHING_TO_DO:
        return Series(name, Standing.LEFT_OUT, name_cause(result), at, at, row=result)
    if dismissal := _find_dismissal(rows, result):
        return Series(name, Standing.LEFT_OUT, DISMISSED, at, at, row=dismissal)
    if result is None:
        return _judge_without_result(history, rows, at)
    result = _find_cause(own, result, at, defaults)
    if _is_before_first_start(history, result):
        standing = Standing.UNKNOWN
    elif _is_asked_for(result) and not owes(history, result, at, skipped=history):
        standing = Standing.LEFT_OUT
    else:
        standing = Standing.NOT_DONE
    return Series(name, standing, name_cause(result), at, at, row=result)


def _find_dismissal(rows: Sequence[RunRecord], result: RunRecord | None) -> RunRecord | None:
    """Return the latest dismissal, unless the result is newer."""
    dismissals = [row for row in rows if row.kind is RowKind.DISMISSAL]
    if result is not None:
        dismissals = [row for row in dismissals if row.order >= result.order]
    return max(dismissals, key=lambda row: row.order, default=None)


def owes(history: Past, row: RunRecord | None, at: EpochSeconds, *, skipped: Past) -> bool:
    """Return True if the job needs a time that a row has left out. ``skipped`` is the job or an ancestor."""
    if row is None:
        return False
    if row.skip_reason == Reason.PAUSED:
        return history.repairs_paused_after < at <= skipped.paused_after
    if not is_dropped(row):
        return False
    if history.node is not None and row.skip_reason == Reason.SLOT_HELD:
        return False  # The node that holds the slot does the work for all nodes.
    if history.needs_each or history.job.options.on_missed is OnMissed.RUN_ALL:
        return True
    if skipped is history or row.skip_reason == Reason.DISABLED:
        return False
    # The parent's next run makes up for the dropped time only if it starts the child.
    return not _is_due_next(history.job, skipped, at)


def _is_due_next(child: Job, parent: Past, at: EpochSeconds) -> bool:
    """Return True if the child is due at the parent's first time after ``at``."""
    following = parent.get_version(at).job.schedule.next_after(at)
    return following is None or child.schedule.next_after(following - 1) == following


def _is_before_first_start(history: Past, row: RunRecord) -> bool:
    """Return True for the skip with which releases up to 2.7 began the history of a new cluster."""
    first = row.key.scheduled_at
    if first is None or row.skip_reason != Reason.FATE_UNKNOWN or history.origin != "new":
        return False
    if row.skip_detail is None and (history.former is not None or not history.may_begin_unknown):
        return False  # Only the job or its schedule may have been new.
    is_early = (row.skipped_until or first) <= history.due_after + FIRST_MINUTE < math.inf
    return is_early and first <= history._index.first_result and not is_forgotten(row)


def _find_cause(rows: Sequence[RunRecord], result: RunRecord, at: EpochSeconds, defaults: Params) -> RunRecord:
    """Return ``result``, the failure before it, or a manual run after it that may have done the work."""
    if result.skip_reason not in RULED_OUT and not _is_asked_for(result):
        last = find_interrupted(rows, at, defaults=defaults)
        if last is not None and last.key.requested_for is not None:
            return last
    elif result.key.attempt and result.skip_reason is not None and _is_passed_over(result):
        # A pause that skips a retry does not settle the occurrence.
        before = find_result((row for row in rows if not _is_passed_over(row)), at, defaults=defaults)
        if before is not None and not is_done(before):
            return before
    return result


def _judge_without_result(history: Past, rows: Sequence[RunRecord], at: EpochSeconds) -> Series | None:
    """Judge a time that has neither a run nor a final skip. Return None if it was not due."""
    name = history.job.name
    # The row of a node that was not allowed to start the occurrence proves that it was due.
    was_refused = any(row.kind is RowKind.NOT_HERE for row in rows)
    if not (was_refused or _was_due(history, at)):
        return None
    if at <= history.lost_until:
        return Series(name, Standing.UNKNOWN, MEMBER_LEFT, at, at)
    if at <= history.complete_after:
        return Series(name, Standing.UNKNOWN, NO_HISTORY, at, at)
    if at > history.settled_until:
        return Series(name, Standing.OPEN, DUE, at, at)
    if at < history.dates_known_from and not was_refused:
        return Series(name, Standing.UNKNOWN, UNKNOWN_DATES, at, at)
    return Series(name, Standing.NOT_DONE, NO_RECORD, at, at)


def _is_passed_over(row: RunRecord) -> bool:
    """Return True if the configuration or an operator has left an attempt out, whatever its parents did."""
    return _is_asked_for(row) and row.skip_reason != Reason.NOT_ADMITTED


def _is_asked_for(row: RunRecord) -> bool:
    return row.kind in (RowKind.LEFT_OUT, RowKind.DISMISSAL) or is_dropped(row)

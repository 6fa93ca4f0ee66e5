"""Says what has become of each occurrence of a job in a period. See docs/design/audit.md."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from itertools import pairwise
from typing import Final, Literal

from cronstable.cron.counting import count_occurrences
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import REASON_KINDS, Reason, ReasonKind, because
from cronstable.model.job import Job
from cronstable.model.results import find_interrupted, find_result, is_done
from cronstable.model.runs import INTERRUPTED, Outcome, Params, RunRecord

DISMISSED: Final = Reason.DISMISSED.value
"""The reason in the row with which an operator gives occurrences up."""
NO_RECORD: Final = "no-record"
NO_HISTORY: Final = "no-history"
DUE: Final = "due"
_TEXTS: Final = {
    NO_RECORD: "it was due, and no run or skip is recorded",
    NO_HISTORY: "the history does not cover it",
    DUE: "it may still start",
    Outcome.SUCCESS: "succeeded",
}
_DOUBTFUL: Final = frozenset({INTERRUPTED, NO_RECORD, NO_HISTORY, Reason.FATE_UNKNOWN, Reason.CLAIMED_NOT_STARTED})
RULED_OUT: Final = (Reason.NOT_ADMITTED, Reason.MISSED_BY_RULE)
"""The skips that a parent may have caused."""
FIRST_MINUTE: Final = 60
"""The seconds after its first start in which a new cluster may not be able to start a job yet."""


class Standing(StrEnum):
    """What has become of an occurrence. The members are in order, from the best to the worst."""

    DONE = "done"
    LEFT_OUT = "left_out"
    """The configuration or an operator has left it out."""
    OPEN = "open"
    """It runs, waits or will be retried."""
    UNKNOWN = "unknown"
    """Its rows may have been trimmed, or cannot be read. Or it was due before a new cluster could start it."""
    NOT_DONE = "not_done"


@dataclass(frozen=True, slots=True)
class Series:
    """``count`` consecutive occurrences of ``job``, from ``first`` to ``last``, with one standing and cause.

    ``cause``: an outcome, ``interrupted``, a skip's reason, a value of ``JobHistory.active``, or one of ``due``,
    ``no-record`` and ``no-history``. ``row``: the row that decides the last of them, if any.
    ``blocked_by``: the occurrences of an ancestor for which they were skipped, if those need a repair first.
    """

    job: str
    standing: Standing
    cause: str
    first: EpochSeconds
    last: EpochSeconds
    count: int = 1
    row: RunRecord | None = None
    blocked_by: Series | None = None

    @property
    def may_have_run(self) -> bool:
        """True if the work may have been done although no row says so. A rerun then needs ``--force``."""
        return self.cause in _DOUBTFUL

    @property
    def text(self) -> str:
        """The cause in plain words. It is meant for people, and its wording may change."""
        if (row := self.row) is None or row.outcome is Outcome.SUCCESS:
            return _TEXTS.get(self.cause, self.cause)
        if row.outcome is Outcome.SKIPPED:
            if self.cause == DISMISSED:
                return f"dismissed by {row.key.started_by}: {row.skip_detail}"
            verb = "missed" if row.missed else "skipped"
            return f"{verb}: {because(self.cause, row.skip_detail)}"
        if row.outcome is Outcome.FAILURE:
            return f"failed: {row.fail_text}" if row.fail_text else "failed"
        if row.outcome is Outcome.CANCELLED:
            return f"cancelled by {row.cancelled_by}" if row.cancelled_by else row.fail_text or "cancelled"
        return "interrupted: its result is unknown"


@dataclass(frozen=True)
class JobHistory:
    """What is known of a job's past: on all nodes, or on ``node`` if each node runs the job for itself.

    ``rows``: its runs and skips, in any order. ``parents``: the histories of the parents that must succeed.
    ``active``: ``running``, ``waiting`` or ``retrying``, for each occurrence that has not ended.

    A row always counts. The other fields judge a time of the schedule that has no row. It was due if it is later than
    ``due_after`` and not later than ``due_until``. It is unknown up to ``complete_after``, and may still start if it is
    later than ``settled_until``. Otherwise it is not done.

    ``origin``: why nothing is known of the schedule up to ``due_after``. ``problems``: what could not be read.
    """

    job: Job
    rows: Sequence[RunRecord]
    node: str | None = None
    active: Mapping[EpochSeconds, str] = field(default_factory=dict)
    parents: Sequence[JobHistory] = field(default=(), repr=False)
    due_after: float = math.inf
    due_until: float = math.inf
    complete_after: float = -math.inf
    settled_until: float = math.inf
    origin: Literal["new", "restart", "disabled"] = "new"
    problems: Sequence[str] = ()

    def judge(self, first: EpochSeconds, last: EpochSeconds, cuts: Iterable[EpochSeconds] = ()) -> list[Series]:
        """Return the occurrences from ``first`` to ``last``, oldest first. Each of the ``cuts`` begins a new series.

        The work grows with the rows and the cuts, and not with the occurrences.
        """
        found: list[Series] = []
        starts = sorted(cuts)
        for piece in self._iter_pieces(first, last, starts):
            each = self._add_ancestors(piece) if piece.cause in RULED_OUT else piece
            is_cut = found and bisect_right(starts, found[-1].last) != bisect_right(starts, each.first)
            if found and not is_cut and _is_alike(found[-1], each):
                found[-1] = _join(found[-1], each)
            else:
                found.append(each)
        return found

    def is_dismissed(self, row: RunRecord) -> bool:
        """Return True if a dismissal, also of an ancestor, has left none of a row's occurrences undone."""
        seen = {self.job.name}
        for history in (family := [self]):
            family += (each for each in history.parents if each.job.name not in seen)
            seen.update(each.job.name for each in history.parents)
        at = row.key.scheduled_at
        if at is None or not any(each.skip_reason == DISMISSED for history in family for each in history.rows):
            return False
        found = {each.standing for each in replace(self, rows=[row, *self.rows]).judge(at, row.skipped_until or at)}
        return found - {Standing.DONE} == {Standing.LEFT_OUT}

    # -- the rows by time ---------------------------------------------------------------------------------------------

    @cached_property
    def _defaults(self) -> Params:
        return tuple(sorted(self.job.options.fill_params(()).items()))

    @cached_property
    def _singles(self) -> dict[EpochSeconds, list[RunRecord]]:
        """The rows for one time, by occurrence. The time of a manual run is none, unless the schedule has it."""
        found: dict[EpochSeconds, list[RunRecord]] = {}
        for row in self.rows:
            if (at := row.key.nominal_time) is not None and (row.skipped_until or at) <= at:
                found.setdefault(at, []).append(row)
        for at in self.active:
            found.setdefault(at, [])
        return {at: rows for at, rows in found.items() if self._is_occurrence(at, rows)}

    def _is_occurrence(self, at: EpochSeconds, rows: Sequence[RunRecord]) -> bool:
        is_scheduled = any(row.key.scheduled_at is not None for row in rows)
        return is_scheduled or self.job.schedule.next_after(at - 1) == at

    @cached_property
    def _times(self) -> list[EpochSeconds]:
        return sorted(self._singles)

    @cached_property
    def _gaps(self) -> list[_Gap]:
        """The rows for several times, ordered by their first."""
        spans = ((row, row.key.scheduled_at, row.skipped_until) for row in self.rows)
        found = (_Gap(row, first, last) for row, first, last in spans if first is not None and last and last > first)
        return sorted(found, key=lambda gap: gap.first)

    def _iter_pieces(self, first: EpochSeconds, last: EpochSeconds, cuts: Sequence[EpochSeconds]) -> Iterator[Series]:
        """Divide the period into ranges in which the same rows and limits apply, and judge each."""
        limits = (self.due_after, self.due_until, self.complete_after, self.settled_until)
        edges = {first, last + 1, *cuts, *(math.floor(each) + 1 for each in limits if math.isfinite(each))}
        edges.update(self._times, (at + 1 for at in self._times))
        edges.update(edge for gap in self._gaps for edge in (gap.first, gap.last + 1))
        ahead, covering = self._gaps[::-1], list[_Gap]()
        for start, end in pairwise(sorted(edge for edge in edges if first <= edge <= last + 1)):
            while ahead and ahead[-1].first <= start:
                covering.append(ahead.pop())
            covering = [gap for gap in covering if gap.last >= start]
            if start in self._singles:
                piece = self._judge_time(start, covering)
            else:
                piece = self._judge_range(start, end - 1, covering)
            if piece is not None:
                yield piece

    # -- the standing of an occurrence --------------------------------------------------------------------------------

    def _judge_time(self, at: EpochSeconds, covering: Sequence[_Gap]) -> Series | None:
        found = self._decide([*self._singles.get(at, ()), *(gap.row for gap in covering)], at)
        if at in self.active and (found is None or found.standing is not Standing.DONE):
            return Series(self.job.name, Standing.OPEN, self.active[at], at, at)
        return found

    def _judge_range(self, first: EpochSeconds, last: EpochSeconds, covering: Sequence[_Gap]) -> Series | None:
        skips = [gap for gap in covering if gap.row.skip_reason != DISMISSED]
        if not (skips or self.due_after < first <= self.due_until):
            return None
        if skips and not self._fits_schedule(skips[0]):
            first, last, count = skips[0].spread(first, last)
        else:
            first, last, count = self._find_occurrences(first, last)
        found = self._decide([gap.row for gap in covering], first) if count else None
        return None if found is None else replace(found, last=last, count=count)

    def _fits_schedule(self, gap: _Gap) -> bool:
        """Return False for a row that was written under another schedule."""
        if gap.first > self.due_after:
            return True
        return self._find_occurrences(gap.first, gap.last) == (gap.first, gap.last, gap.row.occurrences)

    def _find_occurrences(self, first: EpochSeconds, last: EpochSeconds) -> tuple[EpochSeconds, EpochSeconds, int]:
        """Return the first, the last and the number of the schedule's times in a range."""
        schedule = self.job.schedule
        if (at := schedule.next_after(first - 1)) is None or at > last:
            return first, last, 0
        until = schedule.prev_before(last + 1) or at
        return at, until, 1 if at == until else count_occurrences(schedule, at - 1, until)

    def _decide(self, rows: Sequence[RunRecord], at: EpochSeconds) -> Series | None:
        """Judge an occurrence by the rows that cover it, without looking at its parents."""
        name = self.job.name
        own = [row for row in rows if not _is_about_node(row) and row.skip_reason != DISMISSED]
        result = find_result(own, at, (), self._defaults)
        if is_done(result):
            return Series(name, Standing.DONE, Outcome.SUCCESS.value, at, at, 1, result)
        dismissal = max((row for row in rows if row.skip_reason == DISMISSED), key=_get_order, default=None)
        if dismissal is not None and (result is None or dismissal.order >= result.order):
            return Series(name, Standing.LEFT_OUT, DISMISSED, at, at, 1, dismissal)
        if result is None:
            return self._judge_without_result(at, next(filter(_is_about_node, rows), None))
        result = self._find_cause(own, result, at)
        standing = Standing.LEFT_OUT if _is_asked_for(result) else Standing.NOT_DONE
        if self._is_before_first_start(result):
            standing = Standing.UNKNOWN
        return Series(name, standing, _name_cause(result), at, at, 1, result)

    def _is_before_first_start(self, row: RunRecord) -> bool:
        """Return True for the skip with which a new cluster begins the history of a job."""
        if row.skip_reason != Reason.FATE_UNKNOWN or self.origin != "new" or (first := row.key.scheduled_at) is None:
            return False
        is_early = (row.skipped_until or first) <= self.due_after + FIRST_MINUTE < math.inf
        return is_early and first <= self._first_result

    @cached_property
    def _first_result(self) -> float:
        """The first time that has a row, other than one with an unknown fate."""
        rows = (row for row in self.rows if row.skip_reason != Reason.FATE_UNKNOWN and not _is_about_node(row))
        return min((at for row in rows if (at := row.key.scheduled_at) is not None), default=math.inf)

    def _find_cause(self, rows: Sequence[RunRecord], result: RunRecord, at: EpochSeconds) -> RunRecord:
        """Return ``result``, the failure before it, or a manual run after it that may have done the work.

        A pause that skips a retry does not settle the occurrence.
        """
        if result.skip_reason not in RULED_OUT and not _is_asked_for(result):
            last = find_interrupted(rows, at, (), self._defaults)
            return last if last is not None and last.key.requested_for is not None else result
        if result.skip_reason in (None, Reason.NOT_ADMITTED) or not (result.key.attempt and _is_asked_for(result)):
            return result
        earlier = (row for row in rows if not _is_asked_for(row) or row.skip_reason == Reason.NOT_ADMITTED)
        before = find_result(earlier, at, (), self._defaults)
        return result if before is None or is_done(before) else before

    def _judge_without_result(self, at: EpochSeconds, refusal: RunRecord | None) -> Series | None:
        """``refusal`` is the row of a node that was not allowed to start the occurrence."""
        name = self.job.name
        if refusal is None and not self.due_after < at <= self.due_until:
            return None
        if at <= self.complete_after:
            return Series(name, Standing.UNKNOWN, NO_HISTORY, at, at)
        if at > self.settled_until:
            return Series(name, Standing.OPEN, DUE, at, at)
        return Series(name, Standing.NOT_DONE, NO_RECORD, at, at)

    # -- children -----------------------------------------------------------------------------------------------------

    def _add_ancestors(self, skipped: Series) -> Series:
        """Judge an occurrence that an admission rule has skipped by the ancestors that it needs."""
        queue, seen, others = [(self, skipped)], {self.job.name}, list[Series]()
        for history, child in queue:
            for parent in history.parents:
                if parent.job.name in seen or (found := parent._judge_newest(child.first)) is None:
                    continue
                seen.add(parent.job.name)
                if found.cause in RULED_OUT:
                    queue.append((parent, found))
                elif found.standing in (Standing.NOT_DONE, Standing.OPEN):
                    return replace(skipped, standing=Standing.NOT_DONE, blocked_by=found)
                else:
                    others.append(found)
        for history, child in reversed(queue):
            if history._was_left_behind(child):
                root = None if child is skipped else replace(child, standing=Standing.NOT_DONE)
                return replace(skipped, standing=Standing.NOT_DONE, blocked_by=root)
        return replace(skipped, standing=_inherit(skipped, others))

    def _was_left_behind(self, skipped: Series) -> bool:
        """Return True if all parents are done, and an operator has repaired one of them since the skip."""
        found = [parent._judge_newest(skipped.first) for parent in self.parents]
        results = [each.row for each in found if each and each.row and each.standing is Standing.DONE]
        repairs = (row.order for row in results if row.key.scheduled_at is None or row.key.started_by is not None)
        return skipped.row is not None and len(results) == len(found) and max(repairs, default=0) > skipped.row.order

    def _judge_newest(self, until: EpochSeconds) -> Series | None:
        """Judge the newest occurrence up to ``until``, which may be one of an earlier schedule."""
        schedule, index = self.job.schedule, bisect_right(self._times, until)
        at, recorded = schedule.prev_before(until + 1) or 0, self._times[index - 1] if index else 0
        covering = [gap for gap in self._gaps if gap.first <= at <= gap.last]
        if recorded < at and (found := self._judge_time(at, covering)) is not None:
            return found
        if recorded < at <= self.due_after and self.origin == "restart":
            return Series(self.job.name, Standing.UNKNOWN, NO_HISTORY, at, at)
        if recorded <= (schedule.prev_before(at) or 0):
            return None
        return self._judge_time(recorded, [gap for gap in self._gaps if gap.first <= recorded <= gap.last])


@dataclass(frozen=True, slots=True)
class _Gap:
    row: RunRecord
    first: EpochSeconds
    last: EpochSeconds

    def spread(self, first: EpochSeconds, last: EpochSeconds) -> tuple[EpochSeconds, EpochSeconds, int]:
        """Return the first, the last and the number of the row's times in a range, as if they were evenly spaced."""
        steps, length = max(1, self.row.occurrences - 1), self.last - self.first
        low, high = (-((self.first - edge) * steps // length) for edge in (first, last + 1))
        high = min(high, steps + 1)
        return self.first + low * length // steps, self.first + (high - 1) * length // steps, high - low


def _inherit(skipped: Series, ancestors: Sequence[Series]) -> Standing:
    """Return the standing of a skipped child, none of whose ``ancestors`` needs a repair."""
    if any(each.cause == DISMISSED for each in ancestors):
        return Standing.LEFT_OUT
    is_doubtful = skipped.standing is Standing.LEFT_OUT and any(each.standing is Standing.UNKNOWN for each in ancestors)
    return Standing.UNKNOWN if is_doubtful else skipped.standing


def _get_order(row: RunRecord) -> float:
    return row.order


def _is_about_node(row: RunRecord) -> bool:
    """Return True for a skip that leaves the occurrence to another node, and so says nothing about its result."""
    return row.skip_reason is not None and REASON_KINDS.get(row.skip_reason) is ReasonKind.NOT_HERE


def _is_asked_for(row: RunRecord) -> bool:
    if row.outcome is Outcome.CANCELLED:
        return (row.fail_reason or "").startswith("replaced")
    return row.outcome is Outcome.SKIPPED and REASON_KINDS.get(row.skip_reason or "") is ReasonKind.ASKED_FOR


def _name_cause(row: RunRecord) -> str:
    return INTERRUPTED if row.outcome is Outcome.UNKNOWN else row.skip_reason or row.outcome.value


def _is_alike(one: Series, other: Series) -> bool:
    if (one.job, one.standing, one.cause) != (other.job, other.standing, other.cause):
        return False
    if one.blocked_by is None or other.blocked_by is None:
        return one.blocked_by is other.blocked_by
    return _is_alike(one.blocked_by, other.blocked_by)


def _join(earlier: Series, later: Series) -> Series:
    root, next_root = earlier.blocked_by, later.blocked_by
    if root is not None and next_root is not None and next_root.first > root.last:
        root = _join(root, next_root)
    count = earlier.count + later.count
    return Series(later.job, later.standing, later.cause, earlier.first, later.last, count, later.row, root)

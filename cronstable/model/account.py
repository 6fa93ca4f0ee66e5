"""Says what has become of each occurrence of a job in a period. See cronstable_builtin/audit/README.md."""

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
from cronstable.model.decision import NEW_CLUSTER, Reason, because
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.model.results import find_interrupted, find_result, is_done
from cronstable.model.runs import INTERRUPTED, Outcome, Params, RowKind, RunRecord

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
    """Its rows may have been trimmed, or cannot be read. Or an older release skipped it while the cluster was new."""
    NOT_DONE = "not_done"


@dataclass(frozen=True, slots=True)
class Series:
    """``count`` consecutive occurrences of ``job``, from ``first`` to ``last``, with one standing and cause.

    ``cause``: an outcome, ``interrupted``, a skip's reason, a value of ``JobHistory.active``, or one of ``due``,
    ``no-record`` and ``no-history``. ``row``: the row that decides the last of them, if any.
    ``blocked_by``: the occurrences of an ancestor for which they were skipped, if those need a repair first.
    ``left_out_with``: the same, if those were left out.
    """

    job: str
    standing: Standing
    cause: str
    first: EpochSeconds
    last: EpochSeconds
    count: int = 1
    row: RunRecord | None = None
    blocked_by: Series | None = None
    left_out_with: Series | None = field(default=None, compare=False, repr=False)

    @property
    def may_have_run(self) -> bool:
        """True if the work may have been done although no row says so. A rerun then needs ``--force``."""
        return self.cause in _DOUBTFUL

    @property
    def is_dismissed(self) -> bool:
        """True if an operator has given them up, or the ancestor for which they were skipped."""
        return (self.left_out_with or self).cause == DISMISSED

    @property
    def is_repaired(self) -> bool:
        """True if they are done by an operator's command."""
        key = self.row.key if self.row is not None and self.standing is Standing.DONE else None
        return key is not None and (key.scheduled_at is None or key.started_by is not None)

    @property
    def text(self) -> str:
        """The cause in plain words. It is meant for people, and its wording may change."""
        if (row := self.row) is None:
            return _TEXTS.get(self.cause, self.cause)
        is_renamed = row.key.job != self.job
        if row.outcome is Outcome.SKIPPED:  # The text of a skip may name a parent.
            return _explain_skip(row, self) + (f" ({self.job} was called {row.key.job})" if is_renamed else "")
        return _explain_run(row) + (f" (under its former name {row.key.job})" if is_renamed else "")


def _explain_skip(row: RunRecord, series: Series) -> str:
    if row.kind is RowKind.DISMISSAL:
        return f"dismissed by {row.key.started_by}: {row.skip_detail}"
    if row.skip_reason == Reason.FATE_UNKNOWN:
        if series.standing is Standing.UNKNOWN or row.skip_detail == NEW_CLUSTER:
            return f"unknown: {NEW_CLUSTER}"
        return (
            f"unknown: {row.skip_detail}" if is_forgotten(row) else "missed: a node was lost, and may have started it"
        )
    if row.skip_reason == Reason.PAUSED and row.skip_detail:
        return row.skip_detail
    is_missed = row.missed or (series.standing is Standing.NOT_DONE and is_dropped(row))
    word = "missed" if is_missed else "skipped" if series.blocked_by is None else "blocked"
    return f"{word}: {because(row.skip_reason or '', row.skip_detail)}"


def _explain_run(row: RunRecord) -> str:
    if row.outcome is Outcome.SUCCESS:
        return f"confirmed by {row.key.started_by}: {row.skip_detail}" if row.confirmed else _TEXTS[Outcome.SUCCESS]
    if row.outcome is Outcome.FAILURE:
        is_for_output = (row.fail_reason or "").startswith("failsWhen=produces")
        hint = ", which `failsWhen` counts as a failure" if is_for_output else ""
        return f"failed: {row.fail_text}{hint}" if row.fail_text else "failed"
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

    ``former``: the job before its last edit, with the same rows. It judges the times up to its ``in_force_until``.
    Without a later version, a finite ``in_force_until`` says that the job was removed.
    ``needs_each``: the job or an ancestor has ``onMissed: run-all``, so that no occurrence makes up for another.
    ``added_at``: when the job was added. ``joined_at``: when it became a step of its chain. 0 stands for unknown.
    ``repairs_paused_after``: since when it has ``onPaused: repair``. ``paused_after``: when its present pause began.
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
    former: JobHistory | None = field(default=None, repr=False)
    in_force_until: float = field(default=math.inf, repr=False)
    needs_each: bool = field(default=False, repr=False)
    added_at: EpochSeconds = field(default=0, repr=False)
    joined_at: EpochSeconds = field(default=0, repr=False)
    repairs_paused_after: float = field(default=math.inf, repr=False)
    paused_after: float = field(default=math.inf, repr=False)

    @property
    def is_removed(self) -> bool:
        """True if the configuration has no such job any more. ``job`` then has little but its name and schedule."""
        return self.in_force_until < math.inf

    def get_version(self, at: EpochSeconds) -> JobHistory:
        """Return the history whose ``job`` and ``parents`` were in force at a time."""
        version = self
        while version.former is not None and at <= version.former.in_force_until:
            version = version.former
        return version

    def judge(self, first: EpochSeconds, last: EpochSeconds, cuts: Iterable[EpochSeconds] = ()) -> list[Series]:
        """Return the occurrences from ``first`` to ``last``, oldest first. Each of the ``cuts`` begins a new series.

        The work grows with the rows and the cuts, and not with the occurrences.
        """
        found: list[Series] = []
        starts = sorted(cuts)
        for each in self._iter_judged(first, last, starts):
            is_cut = found and bisect_right(starts, found[-1].last) != bisect_right(starts, each.first)
            if found and not is_cut and _is_alike(found[-1], each):
                found[-1] = _join(found[-1], each)
            else:
                found.append(each)
        return found

    def judge_each(self, first: EpochSeconds, last: EpochSeconds, limit: int) -> list[Series]:
        """Return a series for each single occurrence from ``first`` to ``last``, but only the oldest ``limit``."""
        times: list[EpochSeconds] = []
        for piece in self._iter_judged(first, last, ()):
            times += (piece.first, *self._list_later_times(piece, limit - len(times)))
            if len(times) >= limit:
                break
        return self.judge(first, times[:limit][-1], times)[:limit] if times else []

    @property
    def has_needed_each(self) -> bool:
        """True if any version of the job has needed each occurrence."""
        return self.needs_each or (self.former is not None and self.former.has_needed_each)

    def is_needed(self, series: Series) -> bool:
        """Return True if a series is not done, and no later run makes up for it."""
        return series.standing is Standing.NOT_DONE and (self.needs_each or self.get_version(series.last).needs_each)

    def list_needed(
        self, first: EpochSeconds, last: EpochSeconds, now: EpochSeconds, cuts: Iterable[EpochSeconds] = ()
    ) -> list[Series]:
        """Like ``judge``, but return what ``is_needed``. That begins after lost rows, which may hold a repair."""
        if not self.has_needed_each:
            return []
        lost = (each.last for each in self.judge(first, now) if each.cause == NO_HISTORY and each.row is None)
        return [each for each in self.judge(max(lost, default=first), last, cuts) if self.is_needed(each)]

    def is_dismissed(self, row: RunRecord) -> bool:
        """Return True if a dismissal, also of an ancestor, has left none of a row's occurrences undone."""
        seen = {self.job.name}
        for history in (family := [self]):
            family += (each for each in history.parents if each.job.name not in seen)
            seen.update(each.job.name for each in history.parents)
        at = row.key.scheduled_at
        if at is None or not any(each.kind is RowKind.DISMISSAL for history in family for each in history.rows):
            return False
        found = {each.standing for each in replace(self, rows=[row, *self.rows]).judge(at, row.skipped_until or at)}
        return found - {Standing.DONE} == {Standing.LEFT_OUT}

    def _iter_judged(self, first: EpochSeconds, last: EpochSeconds, cuts: Sequence[EpochSeconds]) -> Iterator[Series]:
        """Have each version of the job judge its part of the period."""
        if self.former is not None and first <= (edited := int(self.former.in_force_until)):
            yield from self.former._iter_judged(first, min(last, edited), cuts)
            first = edited + 1
        for piece in self._iter_pieces(first, last, cuts):
            yield self._follow_parents(piece, {self.job.name})

    def _list_later_times(self, piece: Series, limit: int) -> Sequence[EpochSeconds]:
        """Return the times of a piece after its first. Those of an unknown schedule are taken as evenly spaced."""
        limit = min(limit, piece.count - 1)
        times = self.get_version(piece.first).job.schedule.fires(piece.first - 1, piece.last, limit + 1)
        if times[:1] == (piece.first,) and len(times) > limit:
            return times[1:]
        return [piece.first + (piece.last - piece.first) * step // (piece.count - 1) for step in range(1, limit + 1)]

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
        pauses = self.repairs_paused_after, self.paused_after
        limits = (self.due_after, self.due_until, self.complete_after, self.settled_until, *pauses)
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
        skips = [gap for gap in covering if gap.row.kind is not RowKind.DISMISSAL]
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
        own = [row for row in rows if row.kind not in (RowKind.NOT_HERE, RowKind.DISMISSAL)]
        result = find_result(own, at, (), self._defaults)
        if is_done(result):
            return Series(name, Standing.DONE, Outcome.SUCCESS.value, at, at, 1, result)
        dismissal = max((row for row in rows if row.kind is RowKind.DISMISSAL), key=_get_order, default=None)
        if dismissal is not None and (result is None or dismissal.order >= result.order):
            return Series(name, Standing.LEFT_OUT, DISMISSED, at, at, 1, dismissal)
        if result is None:
            return self._judge_without_result(at, next((row for row in rows if row.kind is RowKind.NOT_HERE), None))
        result = self._find_cause(own, result, at)
        standing = (
            Standing.LEFT_OUT if _is_asked_for(result) and not self._owes(result, at, self) else Standing.NOT_DONE
        )
        if self._is_before_first_start(result):
            standing = Standing.UNKNOWN
        return Series(name, standing, _name_cause(result), at, at, 1, result)

    def _owes(self, row: RunRecord | None, at: EpochSeconds, skipped: JobHistory) -> bool:
        """Return True if the job needs a time that a row has left out. ``skipped`` is the job or an ancestor.

        A child with its own schedule needs its parent's dropped time, because the parent's next run does not start it.
        """
        if row is None:
            return False
        if row.skip_reason == Reason.PAUSED:
            return self.repairs_paused_after < at <= skipped.paused_after
        if not (self.needs_each or self.job.options.on_missed is OnMissed.RUN_ALL) and (
            skipped is self or row.skip_reason == Reason.DISABLED or self._is_due_next(skipped, at)
        ):
            return False
        # Of the nodes that run a job for themselves, the one that holds the slot does the work for all.
        return is_dropped(row) and not (self.node is not None and row.skip_reason == Reason.SLOT_HELD)

    def _is_due_next(self, parent: JobHistory, at: EpochSeconds) -> bool:
        """Return True if the job is due at the parent's first time after ``at``."""
        following = parent.get_version(at).job.schedule.next_after(at)
        return following is None or self.job.schedule.next_after(following - 1) == following

    def _is_before_first_start(self, row: RunRecord) -> bool:
        """Return True for the skip with which releases up to 2.7 began the history of a new cluster."""
        if row.skip_reason != Reason.FATE_UNKNOWN or self.origin != "new" or (first := row.key.scheduled_at) is None:
            return False
        is_early = (row.skipped_until or first) <= self.due_after + FIRST_MINUTE < math.inf
        return is_early and first <= self._first_result and not is_forgotten(row)

    @cached_property
    def _first_result(self) -> float:
        """The first time that has a row, other than one with an unknown fate."""
        rows = (row for row in self.rows if row.skip_reason != Reason.FATE_UNKNOWN and row.kind is not RowKind.NOT_HERE)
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

    def _follow_parents(self, series: Series, seen: set[str]) -> Series:
        """Judge a series by its ancestors, if it depends on them."""
        return self._add_ancestors(series, seen) if _depends_on_parents(series) else series

    def _add_ancestors(self, skipped: Series, seen: set[str]) -> Series:
        """Judge an occurrence that a rule has skipped by the ancestors that it needs, except the ``seen``."""
        queue, others, orphans = [(self, skipped)], list[Series](), set[str]()
        for history, child in queue:
            for parent in history.get_version(child.first).parents:
                if parent.job.name in seen or (found := parent._judge_newest(child.first)) is None:
                    continue
                seen.add(parent.job.name)
                if found.cause in RULED_OUT and not parent.is_removed:
                    queue.append((parent, found))
                    continue
                found = parent._follow_parents(found, seen)
                if found.standing is Standing.LEFT_OUT and self._owes(found.row, found.first, parent):
                    found = replace(found, standing=Standing.NOT_DONE)
                if found.blocked_by is None and parent._was_removed_undone(found):
                    orphans.add(child.job)
                elif found.standing in (Standing.NOT_DONE, Standing.OPEN):
                    return replace(skipped, standing=Standing.NOT_DONE, blocked_by=found.blocked_by or found)
                else:
                    others.append(found.left_out_with or found)
        for history, child in reversed(queue):
            if child.job in orphans or history.get_version(child.first)._was_left_behind(child):
                root = None if child is skipped else replace(child, standing=Standing.NOT_DONE)
                return replace(skipped, standing=Standing.NOT_DONE, blocked_by=root)
        return _inherit(skipped, others)

    def _was_removed_undone(self, found: Series) -> bool:
        """Return True if the job was removed before an occurrence was done. Its children then need their own repair."""
        is_given_up_since = found.cause == DISMISSED and found.row is not None and found.row.order > self.in_force_until
        return self.is_removed and (found.standing is Standing.NOT_DONE or is_given_up_since)

    def _was_left_behind(self, skipped: Series) -> bool:
        """Return True if all parents are done, and an operator has repaired one of them since the skip."""
        found = [parent._judge_newest(skipped.first) for parent in self.parents]
        if skipped.row is None or not all(each and each.standing is Standing.DONE for each in found):
            return False
        return any(each and each.row and each.is_repaired and each.row.order > skipped.row.order for each in found)

    def _judge_newest(self, until: EpochSeconds) -> Series | None:
        """Judge the newest occurrence up to ``until``, which may be one of an earlier schedule."""
        if (version := self.get_version(until)) is not self:
            return version._judge_newest(until)
        schedule, index = self.job.schedule, bisect_right(self._times, until)
        at, recorded = schedule.prev_before(until + 1) or 0, self._times[index - 1] if index else 0
        if self.former is not None and max(at, recorded) <= self.former.in_force_until and self.job.options.enabled:
            return self.former._judge_newest(int(self.former.in_force_until))
        covering = [gap for gap in self._gaps if gap.first <= at <= gap.last]
        if recorded < at and (found := self._judge_time(at, covering)) is not None:
            return found
        if recorded < at <= self.due_after and self.origin == "restart":
            return Series(self.job.name, Standing.UNKNOWN, NO_HISTORY, at, at)
        if recorded > (schedule.prev_before(at) or 0):
            return self._judge_time(recorded, [gap for gap in self._gaps if gap.first <= recorded <= gap.last])
        # A parent that is newer than the skip has taken the place of one that is not known.
        is_newer = self.former is None and until < self.due_after < math.inf and not recorded
        return Series(self.job.name, Standing.UNKNOWN, NO_HISTORY, until, until) if is_newer else None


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


def _depends_on_parents(series: Series) -> bool:
    """Return True for a skip that a parent may have caused, or whose repair may have to begin with a parent."""
    is_paused = series.cause == Reason.PAUSED and series.standing is Standing.NOT_DONE and series.count == 1
    return is_paused or series.cause in RULED_OUT


def _inherit(skipped: Series, ancestors: Sequence[Series]) -> Series:
    """Judge a skipped child whose ``ancestors`` are done, left out or unknown."""
    if dismissed := next((each for each in ancestors if each.cause == DISMISSED), None):
        return replace(skipped, standing=Standing.LEFT_OUT, left_out_with=dismissed)
    if skipped.standing is not Standing.LEFT_OUT:
        return replace(skipped, blocked_by=next(filter(is_repairable, ancestors), None))
    if any(each.standing is Standing.UNKNOWN for each in ancestors):
        return replace(skipped, standing=Standing.UNKNOWN)
    return replace(
        skipped, left_out_with=next((each for each in ancestors if each.standing is Standing.LEFT_OUT), None)
    )


def has_joined_later(at: EpochSeconds, *, joined_at: EpochSeconds, ancestor_added_at: EpochSeconds) -> bool:
    """Return True if a job has joined an older ancestor's chain after a time. Another job may have done its work."""
    return at <= joined_at and ancestor_added_at < joined_at


def is_dropped(row: RunRecord) -> bool:
    """Return True if another run of the job or an edit has ended an occurrence, as under ``Forbid`` or ``Replace``."""
    return row.kind in (RowKind.DROPPED, RowKind.REPLACED)


def is_forgotten(row: RunRecord) -> bool:
    """Return True if a row says that the record of its times was lost, as after a restore of the store."""
    return row.skip_reason == Reason.FATE_UNKNOWN and row.skip_detail not in (None, NEW_CLUSTER)


def is_repairable(series: Series) -> bool:
    """Return True if a series is not done, or was due before a new cluster could start it."""
    return series.standing is Standing.NOT_DONE or series.cause == Reason.FATE_UNKNOWN


def judge_row(row: RunRecord) -> Series:
    """Return the occurrences of a row that has not succeeded, as if it were the only one."""
    first = row.key.nominal_time or 0
    return Series(
        row.key.job, Standing.NOT_DONE, _name_cause(row), first, row.skipped_until or first, row.occurrences, row
    )


def _get_order(row: RunRecord) -> float:
    return row.order


def _is_asked_for(row: RunRecord) -> bool:
    return row.kind in (RowKind.LEFT_OUT, RowKind.DISMISSAL) or is_dropped(row)


def _name_cause(row: RunRecord) -> str:
    return INTERRUPTED if row.outcome is Outcome.UNKNOWN else row.skip_reason or row.outcome.value


def _is_alike(one: Series, other: Series) -> bool:
    if _name_kind(one) != _name_kind(other):
        return False
    if one.blocked_by is None or other.blocked_by is None:
        return one.blocked_by is other.blocked_by
    return _is_alike(one.blocked_by, other.blocked_by)


def _name_kind(series: Series) -> object:
    root = series.left_out_with
    return series.job, series.standing, series.cause, series.is_repaired, root and (root.job, root.cause)


def _join(earlier: Series, later: Series) -> Series:
    root, next_root = earlier.blocked_by, later.blocked_by
    if root is not None and next_root is not None and next_root.first > root.last:
        root = _join(root, next_root)
    return replace(later, first=earlier.first, count=earlier.count + later.count, blocked_by=root)

"""The past of a job, with its former versions and its parents."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Literal

from cronstable.model.account.ancestors import follow_parents
from cronstable.model.account.own_rows import iter_pieces
from cronstable.model.account.row_index import RowIndex
from cronstable.model.account.series import (
    NO_HISTORY,
    Series,
    Standing,
    join_alike,
)
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.runs import RowKind, RunRecord


@dataclass(frozen=True)
class JobHistory:
    """What is known of a job's past: on all nodes, or on ``node`` if each node runs the job for itself.

    ``rows``: its runs and skips, in any order. ``parents``: the histories of the parents that must succeed.
    ``active``: ``running``, ``waiting`` or ``retrying``, for each occurrence that has not ended.
    ``problems``: what could not be read. ``former``: the job before its last edit, with the same rows.
    ``needs_each``: the job or an ancestor has ``onMissed: run-all``, so that no occurrence makes up for another.

    The other fields are the facts from which ``judge`` decides about a time that has no row. ``due_after``,
    ``due_until``, ``origin``, ``added_at``, ``joined_at`` and ``in_force_until`` say when the job was due.
    ``paused_after`` and ``repairs_paused_after`` describe its pauses. ``settled_until`` says which times may still
    start. ``complete_after``, ``lost_until``, ``may_begin_unknown`` and ``dates_known_from`` say which times are
    unknown.
    """

    # A row always counts. A time without a row was due if it is later than due_after and not later than due_until. It
    # is unknown up to complete_after, and may still start if it is later than settled_until. Otherwise it is not done.
    # origin: why nothing is known of the schedule up to due_after.
    # former judges the times up to its in_force_until. Without a later version, a finite in_force_until says that the
    # job was removed.
    # added_at: when the job was added. joined_at: when it became a step of its chain. 0 stands for unknown.
    # repairs_paused_after: since when it has `onPaused: repair`. paused_after: when its present pause began.
    # lost_until: rows up to this time may have left with a member's store, so a time without one is unknown.
    # may_begin_unknown: the rows may begin with a `fate-unknown` skip of the cluster's first seconds.
    # The job's calendars have the dates that were in force at each time, from dates_known_from on. An earlier time
    # without a row is unknown, because a calendar may have excluded it.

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
    lost_until: EpochSeconds = field(default=0, repr=False)
    may_begin_unknown: bool = field(default=True, repr=False)
    dates_known_from: EpochSeconds = field(default=0, repr=False)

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
        """Return the occurrences from ``first`` to ``last``, oldest first. Each of the ``cuts`` begins a new series."""
        # The work grows with the rows and the cuts, and not with the occurrences.
        starts = sorted(cuts)
        return join_alike(self._iter_judged(first, last, starts), starts)

    def judge_each(self, first: EpochSeconds, last: EpochSeconds, limit: int) -> list[Series]:
        """Return a series for each single occurrence from ``first`` to ``last``, but only the oldest ``limit``."""
        times: list[EpochSeconds] = []
        for piece in self._iter_judged(first, last, ()):
            times += (piece.first, *self._list_later_times(piece, limit - len(times)))
            if len(times) >= limit:
                break
        if not times:
            return []
        last_wanted = times[:limit][-1]
        return self.judge(first, last_wanted, cuts=times)[:limit]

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
        rowless = (each for each in self.judge(first, now) if each.row is None)
        lost = (each.last for each in rowless if each.cause == NO_HISTORY)
        return [each for each in self.judge(max(lost, default=first), last, cuts) if self.is_needed(each)]

    def is_dismissed(self, row: RunRecord) -> bool:
        """Return True if a dismissal, also of an ancestor, has left none of a row's occurrences undone."""
        at = row.key.scheduled_at
        if at is None or not self._has_dismissal_in_chain():
            return False
        judged = replace(self, rows=[row, *self.rows]).judge(at, row.skipped_until or at)
        not_done = {each.standing for each in judged if each.standing is not Standing.DONE}
        return not_done == {Standing.LEFT_OUT}

    def _has_dismissal_in_chain(self) -> bool:
        chain = [self]
        seen = {self.job.name}
        for history in chain:  # The list grows by the parents of each job.
            if any(row.kind is RowKind.DISMISSAL for row in history.rows):
                return True
            chain += (each for each in history.parents if each.job.name not in seen)
            seen.update(each.job.name for each in history.parents)
        return False

    @cached_property
    def _index(self) -> RowIndex:
        """The rows by their times. The other modules of this package read it too."""
        return RowIndex(self.job, self.rows, self.active)

    def _iter_judged(self, first: EpochSeconds, last: EpochSeconds, cuts: Sequence[EpochSeconds]) -> Iterator[Series]:
        """Have each version of the job judge its part of the period."""
        if self.former is not None and first <= int(self.former.in_force_until):
            edited = int(self.former.in_force_until)
            yield from self.former._iter_judged(first, min(last, edited), cuts)
            first = edited + 1
        for piece in iter_pieces(self, first, last, cuts):
            yield follow_parents(self, piece, {self.job.name})

    def _list_later_times(self, piece: Series, limit: int) -> Sequence[EpochSeconds]:
        """Return the times of a piece after its first. Those of an unknown schedule are taken as evenly spaced."""
        limit = min(limit, piece.count - 1)
        times = self.get_version(piece.first).job.schedule.fires(piece.first - 1, piece.last, limit + 1)
        if times[:1] == (piece.first,) and len(times) > limit:
            return times[1:]
        return [piece.first + (piece.last - piece.first) * step // (piece.count - 1) for step in range(1, limit + 1)]

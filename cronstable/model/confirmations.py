"""Decides which occurrences of a period a person may confirm together. Those are the ones that may have run."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from cronstable.model.account import MEMBER_LEFT, NO_HISTORY, JobHistory, Series, Standing, is_repairable
from cronstable.model.account.ancestors import judge_newest
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_facts import ClusterFacts
from cronstable.model.repair_plan import RepairPlan, name_chains, rank_jobs
from cronstable.model.repairs import RepairAdvisor, RepairEntry
from cronstable.model.runs import Outcome

MAX_UNLISTED: Final = 100
"""The longest series that is confirmed although it is not to repair. Each time adds a row to a limited history."""
_TOO_MANY: Final = "too many for one command, so confirm them with another"
_FAILED: Final = "an attempt has failed; if a later one has succeeded, confirm this job alone with --scheduled-at"
_NEEDLESS: Final = f"more than {MAX_UNLISTED} times in a row that are not to repair"


class ConfirmationPlanner:
    """Plans the confirmations from ``first`` to ``last``. Of what is to repair, each job gets at most ``limit``."""

    def __init__(self, facts: ClusterFacts, first: EpochSeconds, last: EpochSeconds, limit: int) -> None:
        self._facts = facts
        self._advisor = RepairAdvisor(facts)
        self._first = first
        self._last = last
        self._limit = limit
        self._planned: list[RepairEntry] = []
        self._left_out: list[tuple[RepairEntry, str]] = []
        self._failed: dict[tuple[str, str | None], set[EpochSeconds | None]] = {}  # by job and node

    def overlaps(self, series: Series) -> bool:
        """Return True if a series reaches into the period."""
        return series.first <= self._last and self._first <= series.last

    def add_history(self, history: JobHistory, to_repair: Sequence[Series]) -> list[Series]:
        """Plan the confirmations of one history. Return the part of ``to_repair`` that is in the period."""
        listed = [part for series in filter(self.overlaps, to_repair) for part in self._clip(history, series)]
        room = self._limit
        for series in listed:
            room -= self._add(history, series, room)
        for series in self._iter_unlisted(history, listed):
            if series.count > MAX_UNLISTED:
                self._leave_out(history, series, _NEEDLESS)
            else:
                self._add(history, series, series.count)
        return listed

    def plan(self, incidents: Sequence[RepairEntry]) -> RepairPlan:
        """Return the plan, whose steps have one entry each. ``incidents`` are to repair, but no history has them."""
        ranks = rank_jobs(self._facts)
        chains = name_chains(self._facts)

        def get_order(entry: RepairEntry) -> tuple[int, int]:
            return entry.series.first, ranks.get(entry.job.name, 0)

        queues: dict[tuple[str, str | None], list[list[RepairEntry]]] = {}
        for entry in sorted(self._planned, key=get_order):
            chain = chains.get(entry.job.name, entry.job.name)
            queues.setdefault((chain, entry.node), []).append([entry])
        left_out = [*self._left_out, *((each, each.text) for each in incidents)]
        left_out.sort(key=lambda pair: get_order(pair[0]))
        return RepairPlan([*queues.values()], left_out, paused={})

    def _clip(self, history: JobHistory, series: Series) -> Iterator[Series]:
        """Yield the parts of a series that are in the period, and that are neither done nor being repaired."""
        first, last = max(series.first, self._first), min(series.last, self._last)
        parts = history.judge(first, last)
        if not parts and (first, last) == (series.first, series.last):
            yield series
        for part in parts:
            if part.cause in (NO_HISTORY, MEMBER_LEFT):  # The list outlasts the rows.
                yield replace(series, first=part.first, last=part.last, count=part.count)
            elif part.standing in (Standing.NOT_DONE, Standing.UNKNOWN):
                yield part

    def _iter_unlisted(self, history: JobHistory, listed: Sequence[Series]) -> Iterator[Series]:
        """Yield what may have run but is not to repair, because a later run makes up for it."""
        if not self._first:
            return  # Without a beginning, that would reach back through the whole history.
        starts = [each.first for each in listed]
        ends = [each.last + 1 for each in listed]
        for series in filter(is_repairable, history.judge(self._first, self._last, [*starts, *ends])):
            # A time lies within a listed series if more of them have begun than have ended.
            is_listed = bisect_right(starts, series.first) > bisect_right(ends, series.first)
            if series.may_have_run and not is_listed:
                yield series

    def _add(self, history: JobHistory, series: Series, limit: int) -> int:
        """Plan up to ``limit`` occurrences of a series, and leave out the others. Return how many are planned."""
        if reason := _explain_omission(history, series):
            self._leave_out(history, series, reason)
            return 0
        planned_before = len(self._planned)
        times = _list_times(history, series, limit + 1)  # One more shows where the rest begins.
        for at in times[:limit]:
            single = replace(series, first=at, last=at, count=1)
            if ancestor := self._find_undone_ancestor(history, at):
                self._leave_out(history, single, f"it comes after {ancestor}, which has not succeeded")
            elif self._has_failed(history, at):
                self._leave_out(history, single, _FAILED)
            else:
                self._planned.append(self._advisor.advise(history, single))
        if len(times) > limit:
            self._leave_out(history, replace(series, first=times[limit], count=series.count - limit), _TOO_MANY)
        return len(self._planned) - planned_before

    def _find_undone_ancestor(self, history: JobHistory, at: EpochSeconds) -> str | None:
        """Return an ancestor that has failed or has not run for a time. The job then cannot have run by itself."""
        queue = [(history, at)]
        seen = {history.job.name}
        for child, time in queue:
            for parent in child.get_version(time).parents:
                if parent.job.name in seen:
                    continue
                seen.add(parent.job.name)
                found = judge_newest(parent, time)
                if found is None or found.standing is Standing.DONE:
                    continue
                if not found.may_have_run or self._has_failed(parent, found.last):
                    return parent.job.name
                queue.append((parent, found.last))
        return None

    def _has_failed(self, history: JobHistory, at: EpochSeconds) -> bool:
        """Return True if any attempt for that time has failed, whatever may have followed it."""
        key = history.job.name, history.node
        if key not in self._failed:
            self._failed[key] = {row.key.nominal_time for row in history.rows if row.outcome is Outcome.FAILURE}
        return at in self._failed[key]

    def _leave_out(self, history: JobHistory, series: Series, reason: str) -> None:
        self._left_out.append((self._advisor.advise(history, series), reason))


def _explain_omission(history: JobHistory, series: Series) -> str | None:
    """Return why a series cannot be confirmed, or None if it can."""
    if series.blocked_by is not None:
        return f"it was blocked by {series.blocked_by.job}"
    if not series.may_have_run:
        return series.text
    if series.row is None and history.problems:
        return "its result may be in a part of the history that cannot be read"
    return None


def _list_times(history: JobHistory, series: Series, limit: int) -> list[EpochSeconds]:
    if series.count == 1:
        return [series.first]
    return [each.first for each in history.judge_each(series.first, series.last, limit)]

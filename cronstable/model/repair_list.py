"""The list of what needs a person. It has what ``HealthJudge`` counts, with the repairs from the histories."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import replace

from cronstable.model.account import JobHistory, Series, Standing, is_forgotten, is_repairable, judge_row
from cronstable.model.confirmations import ConfirmationPlanner
from cronstable.model.health import HealthJudge, judge_incident
from cronstable.model.job import Job
from cronstable.model.repair_plan import RepairPlan, make_plan, rank_jobs
from cronstable.model.repairs import RepairAdvisor, RepairEntry
from cronstable.model.runs import RunRecord


class RepairList:
    """Collects what is to repair of the ``jobs``. Only the constructor needs the event loop.

    With ``each``, the list has single occurrences: the oldest so many of each job. ``plan`` needs that.

    ``confirms`` has the first and the last Unix time of a period. ``plan`` then confirms what may have run in it.
    Unless the period begins at 0, that includes the times for which a later run makes up. ``list_entries`` then has
    only the incidents of the period that are no occurrences.
    """

    def __init__(
        self,
        judge: HealthJudge,
        jobs: Iterable[Job] = (),
        *,
        each: int | None = None,
        confirms: tuple[int, int] | None = None,
    ) -> None:
        self._facts = judge._facts
        self._advisor = RepairAdvisor(self._facts)
        self._each = each
        self._confirmations: ConfirmationPlanner | None = None
        if confirms is not None:
            self._confirmations = ConfirmationPlanner(self._facts, *confirms, each or 0)
        self._health = {job.name: (job, health) for job in jobs if (health := judge.judge(job)).to_repair}
        self._undone = {name: list(health.undone) for name, (_, health) in self._health.items()}
        self._incidents = {name: dict(health.unrecovered) for name, (_, health) in self._health.items()}
        self._in_progress: set[str] = set()
        self._retried: list[RepairEntry] = []
        self._entries: dict[tuple[str, str | None], list[RepairEntry]] = {}

    def list_jobs(self) -> list[str]:
        """Return the jobs that are known to need a person. Their histories make their repairs exact."""
        return [*self._health]

    def add_history(self, history: JobHistory) -> list[Series]:
        """Add and return what is to repair in a whole history. It may show more, such as a time without any row."""
        undone = self._take_undone(history)
        found = sorted([*undone, *self._take_incidents(history, undone)], key=lambda each: each.first)
        if self._confirmations is not None:
            return self._confirmations.add_history(history, found)
        self.add(history, found if self._each is None else _split(history, found, self._each))
        return found

    def add(self, history: JobHistory, series: Iterable[Series]) -> None:
        """Add series of a history that are not done, oldest first."""
        entries = self._entries.setdefault((history.job.name, history.node), [])
        entries += (self._advisor.advise(history, each) for each in series)

    def list_entries(self) -> list[RepairEntry]:
        """Return the entries, oldest first and parents first. Call it once the histories are added."""
        for name, placed in self._undone.items():  # An edit may just have changed the job's nodes.
            for node, series in placed:
                self.add(JobHistory(self._health[name][0], (), node), [series])
            placed.clear()
        entries = [self._advisor.share_repair(each, self._get_own) for own in self._entries.values() for each in own]
        entries += (
            self._advise_incident(name, *each) for name, rows in self._incidents.items() for each in rows.items()
        )
        if self._confirmations is not None:
            entries = [each for each in entries if self._confirmations.overlaps(each.series)]
        ranks = rank_jobs(self._facts)
        return sorted(
            entries, key=lambda each: (each.series.first, bool(each.series.blocked_by), ranks.get(each.job.name, 0))
        )

    def plan(self) -> RepairPlan:
        """Return the reruns that work through the list. That of a time with a pending retry starts the retry."""
        if self._confirmations is not None:
            return self._confirmations.plan(self.list_entries())
        retried = {(each.job.name, each.node): each for each in self._retried}
        entries = self.list_entries()
        return make_plan(self._facts, [retried.get((each.job.name, each.node), each) for each in entries])

    def _take_undone(self, history: JobHistory) -> list[Series]:
        """Return the series that health knows, whose rows may be gone, and those that only the history has."""
        placed, now = self._undone.get(history.job.name, []), self._facts.now
        known = [series for node, series in placed if node == history.node]
        placed[:] = [pair for pair in placed if pair[0] != history.node]
        starts, ends = [each.first for each in known], [each.last + 1 for each in known]
        # The rows that cannot be read may hold a repair.
        found = [] if history.problems else history.list_needed(0, now, now, [*starts, *ends])
        others = (each for each in found if bisect_right(starts, each.first) == bisect_right(ends, each.first))
        return [*_drop_done(history, known), *others]

    def _take_incidents(self, history: JobHistory, undone: Sequence[Series]) -> list[Series]:
        """Return each incident that is an occurrence as a series."""
        rows, found = self._incidents.get(history.job.name, {}), []
        for node, row in [each for each in rows.items() if history.node in (None, each[1].node)]:
            for series in history.judge(own.first, own.last) if (own := judge_incident(row)) else ():
                if series.standing is Standing.OPEN:
                    self._in_progress.add(history.job.name)
                    if series.cause == "retrying" and not undone:
                        self._retried.append(self._advisor.advise(history, judge_row(row)))
                elif is_repairable(series):
                    del rows[node]
                    if not any(each.first <= series.first <= each.last for each in undone):
                        found.append(series)
        return found

    def _advise_incident(self, name: str, node: str | None, row: RunRecord) -> RepairEntry:
        """Return the entry of an incident that no rerun can end."""
        (job, health), at = self._health[name], row.key.nominal_time or int(row.started_at or row.finished_at)
        series = replace(judge_row(row), job=name, first=at, last=at, count=1)
        action, text, note = "dismiss", series.text, health.note or "run it again, or dismiss it"
        if health.name == "stuck":
            action, text, note = "logs", f"stuck: {row.skip_detail}", "cancel it if it hangs"
        elif health.name == "retrying" or name in self._in_progress:
            action, note = "logs", "it is being tried again"
        elif is_forgotten(row):
            note = f"it may have succeeded, so check that first; {note}"
        return RepairEntry(job, node, series, text, self._advisor.advise_untimed(action, job, node, note))

    def _get_own(self, job: str, node: str | None) -> Sequence[RepairEntry]:
        return self._entries.get((job, node), ())


def _drop_done(history: JobHistory, known: Sequence[Series]) -> list[Series]:
    """Leave out the series whose repair is so new that only the history has it."""
    edges = [edge for each in known for edge in (each.first, each.last + 1)]
    judged = history.judge(known[0].first, known[-1].last, edges) if known else []
    done = {(each.first, each.last) for each in judged if each.standing is Standing.DONE}
    return [each for each in known if (each.first, each.last) not in done]


def _split(history: JobHistory, found: Sequence[Series], limit: int) -> list[Series]:
    """Return the oldest ``limit`` occurrences one by one. A series that may have run stays whole and is extra."""
    singles = []
    history = replace(history, active={})  # A repair that is under way keeps its place in the order.
    for series in found:
        if (series.blocked_by or series).may_have_run:
            singles.append(series)
        elif limit > 0:
            parts = history.judge_each(series.first, series.last, limit) if series.count > 1 else [series]
            singles += (each for each in parts if each.standing in (Standing.NOT_DONE, Standing.UNKNOWN))
            limit -= len(parts)
    return singles

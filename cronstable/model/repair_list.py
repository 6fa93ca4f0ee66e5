"""The list of what needs a person. ``HealthJudge`` says what is on it, and the histories say how to repair it."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from msgspec import Struct

from cronstable.model.account import JobHistory, Series, Standing, is_forgotten, is_repairable, judge_row
from cronstable.model.confirmations import ConfirmationPlanner
from cronstable.model.health import HealthJudge, JobHealth, PlacedSeries, judge_incident
from cronstable.model.job import Job
from cronstable.model.repair_plan import RepairPlan, make_plan, rank_jobs
from cronstable.model.repairs import RepairAdvisor, RepairEntry
from cronstable.model.runs import RunRecord


class _ListedJob(Struct):
    """A job that needs a person. ``undone`` and ``incidents`` have the items for which no history has a repair yet."""

    job: Job
    health: JobHealth
    undone: list[PlacedSeries]
    incidents: dict[str | None, RunRecord]
    is_in_progress: bool = False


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
        self._singles_per_job = each
        self._confirmations: ConfirmationPlanner | None = None
        if confirms is not None:
            self._confirmations = ConfirmationPlanner(self._facts, *confirms, each or 0)
        self._jobs: dict[str, _ListedJob] = {}
        for job in jobs:
            health = judge.judge(job)
            if health.to_repair:
                undone = [PlacedSeries(*item) for item in health.undone]
                self._jobs[job.name] = _ListedJob(job, health, undone, dict(health.unrecovered))
        self._retried: list[RepairEntry] = []
        self._entries: dict[tuple[str, str | None], list[RepairEntry]] = {}

    def list_jobs(self) -> list[str]:
        """Return the jobs that need a person. Their histories make their repairs exact."""
        return [*self._jobs]

    def add_history(self, history: JobHistory) -> list[Series]:
        """Choose the repairs of a job's listed occurrences from its whole history, and return those occurrences."""
        found = []
        if listed := self._jobs.get(history.job.name):
            found = [each.series for each in listed.undone if each.node == history.node]
            listed.undone = [each for each in listed.undone if each.node != history.node]
            found += self._take_incidents(listed, history)
            found.sort(key=lambda each: each.first)
        if self._confirmations is not None:
            return self._confirmations.add_history(history, found)
        limit = self._singles_per_job
        self.add(history, found if limit is None else _split(history, found, limit))
        return found

    def add(self, history: JobHistory, series: Iterable[Series]) -> None:
        """Add series of a history that are not done, oldest first."""
        entries = self._entries.setdefault((history.job.name, history.node), [])
        entries += (self._advisor.advise(history, each) for each in series)

    def list_entries(self) -> list[RepairEntry]:
        """Return the entries, oldest first and parents first. Call it once the histories are added."""
        for listed in self._jobs.values():  # An edit may just have changed the job's nodes.
            for node, series in listed.undone:
                self.add(JobHistory(listed.job, (), node), [series])
            listed.undone.clear()
        entries = [self._advisor.share_repair(each, self._get_own) for own in self._entries.values() for each in own]
        for listed in self._jobs.values():
            entries += (self._advise_incident(listed, node, row) for node, row in listed.incidents.items())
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

    def _take_incidents(self, listed: _ListedJob, history: JobHistory) -> list[Series]:
        """Remove the incidents that a rerun can end from ``listed``, and return them as series."""
        found = []
        for node, row in [*listed.incidents.items()]:
            occurrence = judge_incident(row)
            if occurrence is None or history.node not in (None, node or row.node):
                continue
            for series in history.judge(occurrence.first, occurrence.last):
                if series.standing is Standing.OPEN:
                    listed.is_in_progress = True
                    if series.cause == "retrying" and not listed.health.undone:
                        self._retried.append(self._advisor.advise(history, judge_row(row)))
                elif is_repairable(series):
                    del listed.incidents[node]
                    found.append(series)
        return found

    def _advise_incident(self, listed: _ListedJob, node: str | None, row: RunRecord) -> RepairEntry:
        """Return the entry of an incident that no rerun can end."""
        job, health = listed.job, listed.health
        at = row.key.nominal_time or int(row.started_at or row.finished_at)
        series = replace(judge_row(row), job=job.name, first=at, last=at, count=1)
        action = "dismiss"
        text = series.text
        note = health.note or self._advisor.advise_run_again(job, node, row)
        if health.name == "stuck":
            action = "logs"
            text = f"stuck: {row.skip_detail}"
            note = "cancel it if it hangs"
        elif health.name == "retrying" or listed.is_in_progress:
            action = "logs"
            note = "it is being tried again"
        elif is_forgotten(row):
            note = f"it may have succeeded, so check that first; {note}"
        return RepairEntry(job, node, series, text, self._advisor.advise_untimed(action, job, node, note))

    def _get_own(self, job: str, node: str | None) -> Sequence[RepairEntry]:
        return self._entries.get((job, node), ())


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

"""GET /audit/to-repair: the work that is owed, and the other jobs that have not recovered."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Sequence

from cronstable.api import HostSnapshot, JobHistory, RunRecord, Series, Standing
from cronstable_builtin.answers.audit import IncidentJson, JobBeginningJson, ToRepairJson
from cronstable_builtin.web.documents.account.period import describe_beginning, has_needed_each, list_owed
from cronstable_builtin.web.documents.account.repairs import RepairAdvisor
from cronstable_builtin.web.documents.account.undone import UndoneSeries
from cronstable_builtin.web.documents.as_json import format_time, name_zone
from cronstable_builtin.web.documents.health import HealthJudge


class ToRepairDocument:
    """Lists what ``HealthJudge`` counts, with the repairs that follow from the histories.

    The histories also show owed work that health does not know of, such as a time without any row. They must be whole
    from ``first`` on. Only the constructor may ask the snapshot's live services, as the rest runs in a worker thread.
    """

    def __init__(self, snapshot: HostSnapshot, names: Collection[str], first: int) -> None:
        self._snapshot, self._first, self._now = snapshot, first, int(snapshot.at)
        self._advisor = RepairAdvisor(snapshot)
        judge, jobs = HealthJudge(snapshot, None), [snapshot.jobs[name] for name in names if name in snapshot.jobs]
        self._health = {job.name: health for job in jobs if (health := judge.judge_in_detail(job)).to_repair}
        self._owed = {name: judge.list_undone(snapshot.jobs[name]) for name in self._health}
        self._incidents = {name: dict(health.unrecovered) for name, health in self._health.items()}
        self._in_progress: set[str] = set()
        self._short: list[JobBeginningJson] = []
        self.problems: dict[str, None] = {}
        self.undone = UndoneSeries(snapshot)
        self.to_read = dict.fromkeys(self._health)
        """The jobs whose whole history ``add`` needs."""

    def add_newest(self, histories: Sequence[JobHistory]) -> None:
        """Find the jobs that can owe work, and those whose last result a restart has lost."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            if has_needed_each(history) or (history.origin == "restart" and not history.rows):
                self.to_read[history.job.name] = None

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Find the repairs of some jobs."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            self._check_reach(history)
            self.undone.add(history, owed := self._take_owed(history))
            self._take_incidents(history, owed)

    def _check_reach(self, history: JobHistory) -> None:
        """Note a history that is so short that it can hide work."""
        if history.rows and not history.needs_each:
            return
        found = history.judge(self._first, self._now)
        beginning = describe_beginning(self._snapshot, history, found, self._first, self._now)
        if beginning is not None and beginning["reason"] in ("trimmed", "restart", "edited"):
            job = history.job
            self._short.append(
                {"name": job.name, "node": history.node, "timezone": name_zone(job), "history": beginning}
            )

    def _take_owed(self, history: JobHistory) -> list[Series]:
        """Return the series that health knows, whose rows may be gone, and those that only the history has."""
        placed = self._owed.get(history.job.name, [])
        known = [series for node, series in placed if node == history.node]
        placed[:] = [pair for pair in placed if pair[0] != history.node]
        starts, ends = [each.first for each in known], [each.last + 1 for each in known]
        found = list_owed(history, 0, self._now, self._now, [*starts, *ends]) if has_needed_each(history) else []
        others = [each for each in found if bisect_right(starts, each.first) == bisect_right(ends, each.first)]
        return sorted([*known, *others], key=lambda each: each.first)

    def _take_incidents(self, history: JobHistory, owed: Sequence[Series]) -> None:
        """List each incident that is an occurrence as a series. The newest time of a gap makes up for the others."""
        rows = self._incidents.get(name := history.job.name, {})
        for node, row in [each for each in rows.items() if history.node in (None, each[1].node)]:
            at = None if row.key.params else row.skipped_until or row.key.nominal_time
            for series in history.judge(at, at) if at else ():
                if series.standing is Standing.OPEN:
                    self._in_progress.add(name)
                elif series.standing is Standing.NOT_DONE:
                    del rows[node]
                    if not any(each.first <= series.first <= each.last for each in owed):
                        self.undone.add(history, [series])

    def _describe_incident(self, name: str, node: str | None, row: RunRecord) -> IncidentJson:
        """Describe an incident that no rerun can end."""
        job, health = self._snapshot.jobs[name], self._health[name]
        text, note = Series(name, Standing.NOT_DONE, row.outcome, 0, 0, row=row).text, health.note
        action = "logs" if health.name in ("stuck", "retrying") or name in self._in_progress else "dismiss"
        if health.name == "stuck":
            text, note = f"stuck: {row.skip_detail}", "cancel it if it hangs"
        elif action == "logs":
            note = "it is being tried again"
        return {
            "job": name,
            "node": node,
            "timezone": name_zone(job),
            "at": format_time(row.key.nominal_time or int(row.started_at or row.finished_at)),
            "text": text,
            "repair": self._advisor.describe_untimed(action, job, node, note or "run it again, or close the incident"),
        }

    def describe(self) -> ToRepairJson:
        """Return the body of the response."""
        for name, placed in self._owed.items():  # An edit may just have changed the job's nodes.
            for node, series in placed:
                self.undone.add(JobHistory(self._snapshot.jobs[name], (), node, needs_each=True), [series])
        incidents = [
            self._describe_incident(name, *each) for name, rows in self._incidents.items() for each in rows.items()
        ]
        return {
            "to_repair": self.undone.count + len(incidents),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self.problems],
            "incidents": incidents,
            "jobs": self._short,
            **self.undone.describe(),
        }

"""GET /audit/to-repair and its two plans: what needs a person, and the reruns or confirmations that settle it."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from cronstable.api import HostSnapshot, JobHistory, RepairEntry, RepairList, RepairPlan, make_judge
from cronstable_builtin.answers.audit import (
    ConfirmPlanJson,
    IncidentJson,
    JobBeginningJson,
    PlanJson,
    PlannedConfirmationJson,
    PlannedRepairJson,
    RepairPlanJson,
    ToRepairJson,
)
from cronstable_builtin.web.documents.account.period import describe_beginning
from cronstable_builtin.web.documents.account.undone import UndoneSeries, describe_command, describe_span
from cronstable_builtin.web.documents.conditions import describe_unread
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.documents.jobs import name_zone
from cronstable_builtin.web.documents.removed_jobs import add_removed


class ToRepairDocument:
    """Describes a ``RepairList``, which documents ``each`` and ``confirms``.

    The histories must be whole from ``first`` on.
    Only the constructor may ask the snapshot's live services, as the rest runs in a worker thread.
    """

    def __init__(
        self,
        snapshot: HostSnapshot,
        names: Collection[str],
        first: int,
        each: int | None,
        confirms: tuple[int, int] | None = None,
    ) -> None:
        self._snapshot, self._first, self._now = snapshot, first, int(snapshot.at)
        jobs = filter(None, map(add_removed(snapshot).jobs.get, names))
        self._list = RepairList(make_judge(snapshot), jobs, each=each, confirms=confirms)
        self._found = 0
        self._short: list[JobBeginningJson] = []
        self.problems: dict[str, None] = {}
        self.undone = UndoneSeries(snapshot)
        self.to_read = dict.fromkeys(self._list.list_jobs())
        """The jobs whose whole history ``add`` needs."""
        self.unseen = {name: None for name in names if name in snapshot.jobs}
        """The configured jobs that ``add_newest`` has not got."""

    def add_newest(self, histories: Sequence[JobHistory]) -> None:
        """Find the jobs that can owe work, and those whose last result a restart has lost."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            self.unseen.pop(history.job.name, None)
            if history.has_needed_each or (history.origin == "restart" and not history.rows):
                self.to_read[history.job.name] = None

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Find the repairs of some jobs."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            self._check_reach(history)
            self.undone.add(history, found := self._list.add_history(history))
            self._found += sum(each.count for each in found)

    def note_unread(self, names: Collection[str]) -> None:
        """Say that the node has not read some of the jobs yet, unless a problem already explains that."""
        unread = self._snapshot.unread_jobs.intersection(names)
        if unread and not self.problems:
            self.problems[describe_unread(unread)] = None

    def _check_reach(self, history: JobHistory) -> None:
        """Note a history that is so short that it can hide work."""
        if history.rows and not history.needs_each:
            return
        found = history.judge(self._first, self._now)
        beginning = describe_beginning(self._snapshot, history, found, self._first, self._now)
        if beginning is not None and beginning["reason"] in ("trimmed", "restart", "edited", "member-left"):
            job = history.job
            self._short.append(
                {"name": job.name, "node": history.node, "timezone": name_zone(job), "history": beginning}
            )

    def describe(self) -> ToRepairJson:
        """Return the body of GET /audit/to-repair."""
        entries = self._list.list_entries()
        return {
            "to_repair": sum(each.series.count for each in entries),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self.problems],
            "incidents": [self._describe_incident(each) for each in entries if not each.repair.first],
            "jobs": self._short,
            **self.undone.describe([each for each in entries if each.repair.first]),
        }

    def _describe_incident(self, entry: RepairEntry) -> IncidentJson:
        return {
            "job": entry.job.name,
            "node": entry.node,
            "timezone": name_zone(entry.job),
            "at": format_time(entry.series.first),
            "text": entry.text,
            "repair": describe_command(entry.repair, self._snapshot.node_name),
        }

    def describe_plan(self) -> RepairPlanJson:
        """Return the body of GET /audit/repair-plan."""
        plan = self._list.plan()
        return {
            **self._describe_rest(plan),
            "queues": [[[*map(_describe_planned, step)] for step in queue] for queue in plan.queues],
            "paused": {job: [*held] for job, held in plan.paused.items()},
        }

    def describe_confirmations(self) -> ConfirmPlanJson:
        """Return the body of GET /audit/confirm-plan."""
        plan = self._list.plan()
        rest = self._describe_rest(plan)
        for job in self._short:
            if beginning := job["history"]:
                rest["problems"].append(f"the history of {job['name']} lacks a part of the period: {beginning['text']}")
        return {**rest, "queues": [[_describe_confirmation(entry) for (entry,) in queue] for queue in plan.queues]}

    def _describe_rest(self, plan: RepairPlan) -> PlanJson:
        return {
            "to_repair": self._found + sum(not each.repair.first for each in self._list.list_entries()),
            "generated_at": format_time(self._now),
            "problems": [*self.problems],
            "left_out": [
                {**describe_span(each.job, each.node, [each.series]), "reason": reason}
                for each, reason in plan.left_out
            ],
        }


def _describe_confirmation(entry: RepairEntry) -> PlannedConfirmationJson:
    return {**describe_span(entry.job, entry.node, [entry.series]), "text": entry.text}


def _describe_planned(entry: RepairEntry) -> PlannedRepairJson:
    repair = entry.repair
    return {
        **describe_span(entry.job, entry.node, [entry.series]),
        "text": entry.text,
        "rerun": {"job": repair.job, "scheduledAt": format_time(repair.first), "node": repair.node},
    }

"""GET /audit/to-repair and its two plans: what needs a person, and the reruns or confirmations that settle it."""

from collections.abc import Collection, Sequence

from cronstable.api import HostSnapshot, JobHistory, RepairEntry, RepairList, RepairPlan, make_judge, name_record
from cronstable_daemon.builtin.web.documents.account.period import describe_beginning
from cronstable_daemon.builtin.web.documents.account.undone import UndoneWorkDocument, describe_command, describe_span
from cronstable_daemon.builtin.web.documents.conditions import describe_unread
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import name_zone
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.http_api.audit import (
    ConfirmPlanJson,
    IncidentJson,
    JobBeginningJson,
    PlanJson,
    PlannedConfirmationJson,
    PlannedRepairJson,
    RepairPlanJson,
    ToRepairJson,
)


class ToRepairDocument:
    """Describes a ``RepairList``. See that class for the arguments ``each`` and ``confirms``.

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
        self._snapshot = snapshot
        self._first = first
        self._now = int(snapshot.at)
        jobs = filter(None, map(add_removed(snapshot).jobs.get, names))
        self._repairs = RepairList(make_judge(snapshot), jobs, each=each, confirms=confirms)
        self._occurrences_to_repair = 0
        self._short_histories: list[JobBeginningJson] = []
        self.problems: dict[str, None] = {}
        self.undone = UndoneWorkDocument(snapshot)
        self.to_read = dict.fromkeys(self._repairs.list_jobs())
        """The jobs whose whole history ``add`` needs."""
        self.to_check: dict[str, None] = {}
        """The other jobs that can owe work. ``add`` needs them from ``first`` on, to notice a short history."""
        self.unseen = {name: None for name in names if name in snapshot.jobs}
        """The configured jobs that ``add_newest`` has not got."""

    def add_newest(self, histories: Sequence[JobHistory]) -> None:
        """Find the jobs that can owe work, and those whose last result a restart has lost."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            name = history.job.name
            self.unseen.pop(name, None)
            is_lost_by_restart = history.origin == "restart" and not history.rows
            if name not in self.to_read and (history.has_needed_each or is_lost_by_restart):
                self.to_check[name] = None

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Find the repairs of some jobs."""
        for history in histories:
            self.problems |= dict.fromkeys(history.problems)
            self._check_reach(history)
            found = self._repairs.add_history(history)
            self.undone.add(history, found)
            self._occurrences_to_repair += sum(each.count for each in found)

    def note_unread(self, names: Collection[str]) -> None:
        """Say that the node has not read some of the jobs yet, unless a problem already explains that."""
        unread = self._snapshot.unread_jobs.intersection(names)
        if unread and not self.problems:
            self.problems[describe_unread(unread)] = None

    def _check_reach(self, history: JobHistory) -> None:
        """Note a history that is so short that it can hide work."""
        if history.rows and not history.needs_each:
            return  # A later run makes up for the older occurrences.
        found = history.judge(self._first, self._now)
        beginning = describe_beginning(self._snapshot, history, found, self._first, self._now)
        if beginning is not None and beginning["reason"] in ("trimmed", "restart", "edited", "member-left"):
            job = history.job
            self._short_histories.append(
                {"name": job.name, "node": history.node, "timezone": name_zone(job), "history": beginning}
            )

    def describe(self) -> ToRepairJson:
        """Return the body of GET /audit/to-repair."""
        entries = self._repairs.list_entries()
        incidents = [each for each in entries if _is_incident(each)]
        occurrences = [each for each in entries if not _is_incident(each)]
        return {
            "to_repair": sum(each.series.count for each in entries),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self.problems],
            "incidents": [self._describe_incident(each) for each in incidents],
            "jobs": self._short_histories,
            **self.undone.describe(occurrences, incidents),
        }

    def _describe_incident(self, entry: RepairEntry) -> IncidentJson:
        row = entry.series.row
        return {
            "job": entry.job.name,
            "node": entry.node,
            "timezone": name_zone(entry.job),
            "at": format_time(entry.series.first),
            "word": "missed" if row is None else name_record(row),
            "text": entry.text,
            "repair": describe_command(entry.repair, self._snapshot.node_name),
        }

    def describe_plan(self) -> RepairPlanJson:
        """Return the body of GET /audit/repair-plan."""
        plan = self._repairs.plan()
        return {
            **self._describe_common_fields(plan),
            "queues": [_describe_queue(queue) for queue in plan.queues],
            "paused": {job: [*names] for job, names in plan.paused.items()},
        }

    def describe_confirmations(self) -> ConfirmPlanJson:
        """Return the body of GET /audit/confirm-plan."""
        plan = self._repairs.plan()
        fields = self._describe_common_fields(plan)
        for job in self._short_histories:
            if beginning := job["history"]:
                problem = f"the history of {job['name']} lacks a part of the period: {beginning['text']}"
                fields["problems"].append(problem)
        # Each step of this plan has a single entry.
        queues = [[_describe_confirmation(entry) for (entry,) in queue] for queue in plan.queues]
        return {**fields, "queues": queues}

    def _describe_common_fields(self, plan: RepairPlan) -> PlanJson:
        incidents = [each for each in self._repairs.list_entries() if _is_incident(each)]
        return {
            "to_repair": self._occurrences_to_repair + len(incidents),
            "generated_at": format_time(self._now),
            "problems": [*self.problems],
            "left_out": [
                {**describe_span(each.job, each.node, [each.series]), "reason": reason}
                for each, reason in plan.left_out
            ],
        }


def _is_incident(entry: RepairEntry) -> bool:
    """Return True if the entry's repair names no occurrence."""
    return not entry.repair.first


def _describe_queue(steps: Sequence[Sequence[RepairEntry]]) -> list[list[PlannedRepairJson]]:
    return [[_describe_planned(entry) for entry in step] for step in steps]


def _describe_confirmation(entry: RepairEntry) -> PlannedConfirmationJson:
    return {**describe_span(entry.job, entry.node, [entry.series]), "text": entry.text}


def _describe_planned(entry: RepairEntry) -> PlannedRepairJson:
    repair = entry.repair
    return {
        **describe_span(entry.job, entry.node, [entry.series]),
        "text": entry.text,
        "rerun": {"job": repair.job, "scheduledAt": format_time(repair.first), "node": repair.node},
    }

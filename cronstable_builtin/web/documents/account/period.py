"""GET /audit: the counts of a period, what is not done with its repairs, what is left out, and the cells of a grid."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from graphlib import CycleError, TopologicalSorter
from itertools import groupby, product
from typing import Final

from msgspec import Struct

from cronstable.api import HostSnapshot, JobHistory, Json, Member, Outcome, Reason, RunRecord, Series, Standing
from cronstable_builtin.web.documents.account.occurrences import describe_occurrences
from cronstable_builtin.web.documents.account.repairs import RepairAdvisor, has_started
from cronstable_builtin.web.documents.as_json import describe_miss, format_time, name_zone
from cronstable_builtin.web.documents.cluster_runs import list_members

SERIES_PER_JOB: Final = 20
_RANKS: Final = {standing: rank for rank, standing in enumerate(Standing)}
_BEGINNINGS: Final = {
    "trimmed": "no older rows are kept",
    "new": "the job is new",
    "new-cluster": "the cluster was new, and could not start the earlier occurrences yet",
    "restart": "the daemon started then, and has no state store",
    "disabled": "the job is disabled",
    "edited": "an edit has lost the earlier rows of the job or of a parent",
}


class AuditRequest(Struct, frozen=True):
    """A period. ``cuts`` asks for cells, and ``each`` for so many single occurrences of each job."""

    first: int
    last: int
    cuts: Sequence[int] | None
    each: int | None


class AuditDocument:
    """Keeps the account of each history that it is given, and few of the rows.

    Only the constructor may ask the snapshot's live services, because the other methods run in a worker thread.
    """

    def __init__(self, snapshot: HostSnapshot, request: AuditRequest) -> None:
        self._snapshot = snapshot
        self._request = request
        self._advisor = RepairAdvisor(snapshot)
        self._silent = [each for each in list_members(snapshot) if each.status == "silent" and each.last_contact]
        self._counts: Counter[Standing] = Counter()
        self._jobs: list[Json] = []
        self._undone: list[tuple[Series, str | None, dict[str, Json]]] = []
        self._blocked: dict[str, list[tuple[Series, str | None, str]]] = {}  # by ancestor: its series, node and child
        self._left_out: list[dict[str, Json]] = []
        self._older: list[Series] = []
        self._problems: dict[str, None] = {}
        self._is_cut = False
        self.needing_each: dict[str, None] = {}
        """The jobs whose older occurrences count too."""
        self.errors: dict[str, str] = {}
        """The last line of stderr of some failures, by run id."""

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Judge the histories of some jobs."""
        for history in histories:
            found = history.judge(self._request.first, self._request.last)
            self._problems |= dict.fromkeys(history.problems)
            if any(each.needs_each for each in _list_versions(history)):
                self.needing_each[history.job.name] = None
            if found or not history.is_removed:
                self._counts += _count(found)
                self._add_undone(history, [each for each in found if each.standing is Standing.NOT_DONE])
                self._left_out += _describe_left_out(history, found)
                self._jobs.append(self._describe_job(history, found))

    def add_differences(self, patterns: Sequence[str]) -> None:
        """Name each node that may define one of the selected jobs otherwise, because this node may lack an edit."""
        for each in self._snapshot.different_jobs if self._snapshot.election_configured else ():
            pairs = product((*each.only_here, *each.only_there, *each.different), patterns)
            if not each.is_complete or any(name == pattern or fnmatchcase(name, pattern) for name, pattern in pairs):
                text = each.describe(self._snapshot.node_name)
                self._problems[f"{text}; give them the same before a repair"] = None

    def add_older(self, since: int, histories: Sequence[JobHistory]) -> None:
        """Find what is not done between ``since`` and the period. The repair of a failure may be among lost rows."""
        for history in histories:
            found = history.judge(since, self._request.last)
            hole = max((each.last for each in found if each.cause == "no-history" and each.row is None), default=0)
            for each in history.judge(max(since, hole), self._request.first - 1):
                is_needed = history.needs_each or history.get_version(each.last).needs_each
                self._older += [each] if each.standing is Standing.NOT_DONE and is_needed else []

    def list_failures(self) -> list[RunRecord]:
        """Return the rows of the failures that the document names, newest first."""
        rows = (series.row for series, _, _ in self._undone)
        return sorted((row for row in rows if row and row.outcome is Outcome.FAILURE), key=lambda row: -row.order)

    def _describe_job(self, history: JobHistory, found: Sequence[Series]) -> Json:
        job, request = history.job, self._request
        scopes = self._snapshot.scopes.get(job.name, ())
        entry: dict[str, Json] = {
            "name": job.name,
            "node": history.node,
            "timezone": name_zone(job),
            "parents": [*dict.fromkeys(parent for scope in scopes for parent in scope.parents)],
            **_describe_counts(_count(found)),
            "history": self._describe_beginning(history, found),
            **({"removed": True} if history.is_removed else {}),
        }
        if request.cuts is not None:
            entry["cells"] = _describe_cells(history.judge(request.first, request.last, request.cuts), request.cuts)
        if request.each is not None:
            entry["occurrences"] = describe_occurrences(history, request.first, request.last, request.each)
            entry["added_at"] = format_time(history.added_at or None)
            entry["joined_at"] = format_time(history.joined_at or None)
        return entry

    def _add_undone(self, history: JobHistory, undone: Sequence[Series]) -> None:
        self._is_cut |= len(undone) > SERIES_PER_JOB
        for each in undone[-SERIES_PER_JOB:]:
            root = each.blocked_by
            if root is not None:
                self._blocked.setdefault(root.job, []).append((root, history.node, each.job))
            entry = describe_undone(self._advisor, history, each) | self._name_lost_node(each)
            self._undone.append((each, history.node, entry))

    def _name_lost_node(self, series: Series) -> dict[str, Json]:
        """Return a better ``text`` for an unknown fate, if a node has been silent since before it."""
        lost = max((each for each in self._silent if _get_contact(each) <= series.last), key=_get_contact, default=None)
        if series.cause != Reason.FATE_UNKNOWN or lost is None:
            return {}
        return {"text": f"unknown: {lost.name} went silent at {format_time(int(_get_contact(lost)))}"}

    def _describe_beginning(self, history: JobHistory, found: Sequence[Series]) -> Json:
        """Return where the history begins, if the period has earlier times of the schedule."""
        unknown = [each for each in found if each.standing is Standing.UNKNOWN]
        schedule, text = history.job.schedule, None
        due = schedule.next_after(self._request.first - 1)
        if (lost := [each for each in unknown if each.row is None]) and not history.problems:
            is_edited = self._snapshot.state is None and history.get_version(lost[-1].last).is_removed
            reason, begins = "edited" if is_edited else "trimmed", schedule.next_after(lost[-1].last)
        elif early := [each for each in unknown if each.cause == Reason.FATE_UNKNOWN]:
            reason, begins = "new-cluster", schedule.next_after(early[-1].last)
        elif unknown and any(unknown[-1].last < parent.due_after < math.inf for parent in history.parents):
            reason, begins = "edited", schedule.next_after(unknown[-1].last)
        elif due is None or due > min(self._request.last, history.due_after) or history.is_removed:
            return None
        elif math.isfinite(history.due_after) or history.origin == "disabled":
            reason, begins = history.origin, int(history.due_after) if math.isfinite(history.due_after) else None
            text = _name_edit(history) if reason == "new" else None
        else:
            return None
        return {"begins": format_time(begins), "reason": reason, "text": text or _BEGINNINGS[reason]}

    def _list_blocked(self, series: Series, node: str | None) -> Json:
        found = (each for each in self._blocked.get(series.job, ()) if node in (None, each[1]))
        return [*{child: None for root, _, child in found if root.first <= series.last and series.first <= root.last}]

    def _share_repairs(self) -> None:
        """Give a child that has not started the repair of its parent, which runs it too."""
        by_job: dict[tuple[str, str | None], list[tuple[Series, dict[str, Json]]]] = {}
        for series, node, entry in self._undone:
            by_job.setdefault((series.job, node), []).append((series, entry))

        def find_repair(series: Series, node: str | None, entry: dict[str, Json], seen: frozenset[str]) -> Json:
            scopes = () if series.blocked_by or has_started(series) else self._snapshot.scopes.get(series.job, ())
            for name in (name for scope in scopes for name in scope.required if name not in seen):
                for parent, own in by_job.get((name, node), ()):
                    following = self._snapshot.jobs[name].schedule.next_after(parent.last) or math.inf
                    if parent.first <= series.first < following:
                        return find_repair(parent, node, own, seen | {name})
            return entry["repair"]

        for series, node, entry in self._undone:
            entry["repair"] = find_repair(series, node, entry, frozenset())

    def _rank_jobs(self) -> dict[str, int]:
        """Return a number for each job of a chain that is higher than those of its parents."""
        scopes = self._snapshot.scopes
        parents = {name: [parent for scope in own for parent in scope.parents] for name, own in scopes.items()}
        ranks: dict[str, int] = {}
        with suppress(CycleError):  # Only a third party's rule can have one.
            for name in TopologicalSorter(parents).static_order():
                ranks[name] = max((ranks[parent] + 1 for parent in parents.get(name, ())), default=0)
        return ranks

    def describe(self) -> Json:
        """Return the body of the response."""
        undone: list[Json] = []
        self._share_repairs()
        ranks = self._rank_jobs()
        for series, node, entry in sorted(
            self._undone, key=lambda each: (each[0].first, each[0].blocked_by is not None, ranks.get(each[0].job, 0))
        ):
            error = self.errors.get(str(entry["run_id"]))
            undone.append({**entry, "blocks": self._list_blocked(series, node), **({"error": error} if error else {})})
        older: dict[str, Json] = {
            "count": sum(each.count for each in self._older),
            "first": format_time(min((each.first for each in self._older), default=None)),
        }
        return {
            **_describe_counts(self._counts),
            "from": format_time(self._request.first),
            "to": format_time(self._request.last),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self._problems],
            "undone": undone,
            "omitted": [*sorted(self._left_out, key=lambda each: str(each["first"]))],
            "jobs": self._jobs,
            **({"older": older} if self._older else {}),
            **({"truncated": True} if self._is_cut else {}),
        }


def describe_undone(advisor: RepairAdvisor, history: JobHistory, series: Series) -> dict[str, Json]:
    """Return a series that is not done, with its cause and its repair."""
    root = series.blocked_by
    return {
        **_describe_span(history, [series]),
        **_describe_cause(series),
        "blocked_by": None if root is None else {"job": root.job, "scheduled_at": format_time(root.first)},
        "repair": advisor.describe(history, series),
    }


def _describe_left_out(history: JobHistory, found: Sequence[Series]) -> list[dict[str, Json]]:
    """Return one entry for each reason for which the job's occurrences were left out."""
    groups: dict[tuple[str, str | None], list[Series]] = {}
    for each in (each for each in found if each.standing is Standing.LEFT_OUT):
        root = each.left_out_with
        groups.setdefault(((root or each).text, None if root is None else root.job), []).append(each)
    return [
        {**_describe_span(history, group), "cause": str(group[-1].cause), "text": text, "with": root}
        for (text, root), group in [*groups.items()][-SERIES_PER_JOB:]
    ]


def _describe_span(history: JobHistory, series: Sequence[Series]) -> dict[str, Json]:
    return {
        "job": history.job.name,
        "node": history.node,
        "timezone": name_zone(history.job),
        "first": format_time(series[0].first),
        "last": format_time(series[-1].last),
        "count": sum(each.count for each in series),
    }


def _list_versions(history: JobHistory | None) -> Iterable[JobHistory]:
    while history is not None:
        yield history
        history = history.former


def _name_edit(history: JobHistory) -> str | None:
    """Return the edit with which the present schedule has begun, or None if the job has no earlier past."""
    earlier = [row for row in history.rows if (row.key.scheduled_at or math.inf) <= history.due_after]
    schedule, former = history.job.schedule, history.get_version(int(history.due_after) - 1)
    if former is not history and not former.job.options.enabled:
        return "the job was enabled then"
    if former is not history and former.job.schedule.is_written_like(schedule):
        return "the job was edited then"
    is_moved = any(schedule.next_after(at - 1) != at for row in earlier if (at := row.key.scheduled_at))
    return "the schedule changed then" if former is not history or is_moved else None


def _get_contact(member: Member) -> float:
    return member.last_contact or 0


def _count(found: Iterable[Series]) -> Counter[Standing]:
    counts: Counter[Standing] = Counter()
    for each in found:
        counts[each.standing] += each.count
    return counts


def _describe_counts(counts: Counter[Standing]) -> dict[str, Json]:
    order = (Standing.DONE, Standing.LEFT_OUT, Standing.NOT_DONE, Standing.OPEN, Standing.UNKNOWN)
    return {"due": counts.total(), **{standing.value: counts[standing] for standing in order}}


def _describe_cause(series: Series) -> dict[str, Json]:
    row = series.row
    return {
        "cause": str(series.cause),
        "text": series.text,
        "run_id": None if row is None else row.key.run_id or None,
        "ran_on": None if row is None else row.node,
        **describe_miss(missed=row is not None and row.missed),
    }


def _describe_cells(found: Sequence[Series], cuts: Sequence[int]) -> Json:
    cells: list[Json] = []
    for index, group in groupby(found, key=lambda each: bisect_right(cuts, each.first)):
        inside = list(group)
        worst = max(inside, key=lambda each: (_RANKS[each.standing], each.is_repaired, each.last))
        counts = _describe_counts(_count(inside)) | {"repaired": sum(each.count for each in inside if each.is_repaired)}
        shown = {"standing": worst.standing.value, "scheduled_at": format_time(worst.last), **_describe_cause(worst)}
        cells.append({"index": index, **shown, **{name: count for name, count in counts.items() if count}})
    return cells

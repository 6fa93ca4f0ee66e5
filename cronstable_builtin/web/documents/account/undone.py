"""Describes the series that are not done, each with its cause and its repair."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Final

from cronstable.api import HostSnapshot, JobHistory, Member, Outcome, Reason, RunRecord, Series, Standing
from cronstable_builtin.answers.audit import AuditSeriesJson, CauseJson, RepairJson, SpanJson, UndoneWorkJson
from cronstable_builtin.web.documents.account.repairs import RepairAdvisor, has_started
from cronstable_builtin.web.documents.as_json import describe_miss, format_time, name_zone
from cronstable_builtin.web.documents.cluster_runs import list_members

SERIES_PER_JOB: Final = 20


class UndoneSeries:
    """Collects the series of several jobs. Only the constructor may ask the snapshot's live services."""

    def __init__(self, snapshot: HostSnapshot) -> None:
        self._snapshot = snapshot
        self._advisor = RepairAdvisor(snapshot)
        self._silent = [each for each in list_members(snapshot) if each.status == "silent" and each.last_contact]
        self._undone: list[tuple[Series, str | None, AuditSeriesJson]] = []
        self._blocked: dict[str, list[tuple[Series, str | None, str]]] = {}  # by ancestor: its series, node and child
        self._is_cut = False
        self._owed: Counter[str] = Counter()
        self.count = 0
        """The occurrences in all series, also in those that are not listed."""
        self.errors: dict[str, str] = {}
        """The last line of stderr of some failures, by run id."""

    def add(self, history: JobHistory, undone: Sequence[Series]) -> None:
        """Add series of one history, which are oldest first."""
        self.count += sum(each.count for each in undone)
        self._owed[history.job.name] += sum(each.count for each in undone if is_owed(history, each))
        self._is_cut |= len(undone) > SERIES_PER_JOB
        for each in undone[-SERIES_PER_JOB:]:
            root = each.blocked_by
            if root is not None:
                self._blocked.setdefault(root.job, []).append((root, history.node, each.job))
            entry = describe_undone(self._advisor, history, each) | {"text": self._name_lost_node(each) or each.text}
            self._undone.append((each, history.node, entry))

    def _name_lost_node(self, series: Series) -> str | None:
        """Return a better ``text`` for an unknown fate, if a node has been silent since before it."""
        lost = max((each for each in self._silent if _get_contact(each) <= series.last), key=_get_contact, default=None)
        if series.cause != Reason.FATE_UNKNOWN or lost is None:
            return None
        return f"unknown: {lost.name} went silent at {format_time(int(_get_contact(lost)))}"

    def list_failures(self) -> list[RunRecord]:
        """Return the rows of the failures that the document names, newest first."""
        rows = (series.row for series, _, _ in self._undone)
        return sorted((row for row in rows if row and row.outcome is Outcome.FAILURE), key=lambda row: -row.order)

    def _list_blocked(self, series: Series, node: str | None) -> list[str]:
        found = (each for each in self._blocked.get(series.job, ()) if node in (None, each[1]))
        return [*{child: None for root, _, child in found if root.first <= series.last and series.first <= root.last}]

    def _share_repairs(self) -> None:
        """Give a child that has not started the repair of its parent, which runs it too."""
        by_job: dict[tuple[str, str | None], list[tuple[Series, AuditSeriesJson]]] = {}
        for series, node, entry in self._undone:
            by_job.setdefault((series.job, node), []).append((series, entry))

        def find_repair(series: Series, node: str | None, entry: AuditSeriesJson, seen: frozenset[str]) -> RepairJson:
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

    def describe(self) -> UndoneWorkJson:
        """Return the fields ``undone``, ``owed`` and ``truncated``."""
        undone: list[AuditSeriesJson] = []
        self._share_repairs()
        ranks = self._rank_jobs()
        for series, node, entry in sorted(
            self._undone, key=lambda each: (each[0].first, each[0].blocked_by is not None, ranks.get(each[0].job, 0))
        ):
            undone.append({**entry, "blocks": self._list_blocked(series, node)})
            if error := self.errors.get(str(entry["run_id"])):
                undone[-1]["error"] = error
        fields: UndoneWorkJson = {"undone": undone}
        if owed := {name: count for name, count in self._owed.items() if count}:
            fields["owed"] = owed
        return fields | {"truncated": True} if self._is_cut else fields


def is_owed(history: JobHistory, series: Series) -> bool:
    """Return True if a series is not done, and no later run makes up for it."""
    return series.standing is Standing.NOT_DONE and (history.needs_each or history.get_version(series.last).needs_each)


def describe_undone(advisor: RepairAdvisor, history: JobHistory, series: Series) -> AuditSeriesJson:
    """Return a series that is not done, with its cause and its repair."""
    root = series.blocked_by
    return {
        **describe_span(history, [series]),
        **describe_cause(series),
        "blocked_by": None if root is None else {"job": root.job, "scheduled_at": format_time(root.first)},
        "repair": advisor.describe(history, series),
    }


def describe_span(history: JobHistory, series: Sequence[Series]) -> SpanJson:
    """Return the job, the times and the count of some series, which are oldest first."""
    return {
        "job": history.job.name,
        "node": history.node,
        "timezone": name_zone(history.job),
        "first": format_time(series[0].first),
        "last": format_time(series[-1].last),
        "count": sum(each.count for each in series),
    }


def describe_cause(series: Series) -> CauseJson:
    """Return why a series has its standing, and the run that decides it."""
    row = series.row
    return {
        "cause": str(series.cause),
        "text": series.text,
        "run_id": None if row is None else row.key.run_id or None,
        "ran_on": None if row is None else row.node,
        **describe_miss(missed=row is not None and row.missed),
    }


def _get_contact(member: Member) -> float:
    return member.last_contact or 0

"""Describes the series that are not done, each with its cause and its repair."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from cronstable.api import (
    HostSnapshot,
    Job,
    JobHistory,
    Outcome,
    Reason,
    Repair,
    RepairEntry,
    RunRecord,
    Series,
)
from cronstable_daemon.builtin.web.documents.cluster_runs import list_members
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import name_zone
from cronstable_daemon.builtin.web.documents.runs import describe_miss
from cronstable_daemon.http_api.audit import (
    AuditSeriesJson,
    CauseJson,
    CommandJson,
    RepairJson,
    SpanJson,
    UndoneWorkJson,
)

SERIES_PER_JOB: Final = 20


class UndoneWorkDocument:
    """Describes the entries of a ``RepairList``. Only the constructor may ask the snapshot's live services."""

    def __init__(self, snapshot: HostSnapshot) -> None:
        self._node = snapshot.node_name
        self._muted = snapshot.muted
        self._silent_since: dict[str, float] = {}  # by node
        for member in list_members(snapshot):
            if member.status == "silent" and member.last_contact:
                self._silent_since[member.name] = member.last_contact
        self._failures: list[RunRecord] = []
        self._shown_from: dict[tuple[str, str | None], int] = {}  # by job and node, if older series are left out
        self._made_up: set[tuple[str, str | None, int]] = set()  # the job, the node and the first time of such series
        self._made_up_runs: set[str] = set()
        self._owed: Counter[str] = Counter()
        self.errors: dict[str, str] = {}
        """The error lines of some failures, by run id."""

    def add(self, history: JobHistory, undone: Sequence[Series], made_up: Sequence[Series] = ()) -> Sequence[Series]:
        """Count the series of one history, which are oldest first. Return the newest series, which are shown.

        ``made_up`` has those of them that a later run has made up for.
        """
        self._made_up.update((history.job.name, history.node, each.first) for each in made_up)
        self._made_up_runs.update(each.row.key.run_id for each in made_up if each.row)
        shown = undone[-SERIES_PER_JOB:]
        self._owed[history.job.name] += sum(each.count for each in undone if history.is_needed(each))
        for series in shown:
            if series.row and series.row.outcome is Outcome.FAILURE:
                self._failures.append(series.row)
        if len(shown) < len(undone):
            self._shown_from[history.job.name, history.node] = shown[0].first
        return shown

    def _name_lost_node(self, series: Series) -> str | None:
        """Return a better ``text`` for an unknown fate: the node that went silent last before the series ended."""
        has_own_detail = series.row is not None and bool(series.row.skip_detail)
        if series.cause != Reason.FATE_UNKNOWN or has_own_detail:
            return None
        silent = {node: since for node, since in self._silent_since.items() if since <= series.last}
        if not silent:
            return None
        lost = max(silent, key=lambda node: silent[node])
        return f"may have run: {lost} went silent at {format_time(int(silent[lost]))}"

    def list_failures(self) -> list[RunRecord]:
        """Return the rows of the failures that the document names: the open ones first, and of those the newest."""
        return sorted(self._failures, key=lambda row: (row.key.run_id in self._made_up_runs, -row.order))

    def describe(self, entries: Sequence[RepairEntry], incidents: Sequence[RepairEntry] = ()) -> UndoneWorkJson:
        """Return the fields ``undone``, ``owed``, ``muted`` and ``truncated``. ``muted`` also covers ``incidents``."""
        shown = [each for each in entries if each.series.first >= self._shown_from.get((each.job.name, each.node), 0)]
        children: dict[str, list[tuple[Series, RepairEntry]]] = {}  # by the job that blocks them
        for each in shown:
            if (root := each.series.blocked_by) is not None:
                children.setdefault(root.job, []).append((root, each))
        undone: list[AuditSeriesJson] = []
        for each in shown:
            item = describe_undone(each, self._node)
            item["text"] = self._name_lost_node(each.series) or each.text
            item["blocks"] = _list_blocked(each, children.get(each.job.name, ()))
            if error := self.errors.get(str(item["run_id"])):
                item["error"] = error
            if (each.job.name, each.node, each.series.first) in self._made_up:
                item["made_up"] = True
            undone.append(item)
        fields: UndoneWorkJson = {"undone": undone}
        owed = {name: count for name, count in self._owed.items() if count}
        if owed:
            fields["owed"] = owed
        if muted := sorted({each.job.name for each in (*entries, *incidents)} & self._muted.keys()):
            fields["muted"] = muted
        if self._shown_from:
            fields["truncated"] = True
        return fields


def _list_blocked(entry: RepairEntry, children: Sequence[tuple[Series, RepairEntry]]) -> list[str]:
    """Return the jobs that were skipped because of ``entry``. Each child comes with the series that blocks it."""
    names = []
    for blocker, child in children:
        overlaps = blocker.first <= entry.series.last and entry.series.first <= blocker.last
        if overlaps and entry.node in (None, child.node):
            names.append(child.job.name)
    return [*dict.fromkeys(names)]


def describe_undone(entry: RepairEntry, own_node: str) -> AuditSeriesJson:
    """Return a series that is not done, with its cause and its repair."""
    root = entry.series.blocked_by
    return {
        **describe_span(entry.job, entry.node, [entry.series]),
        **describe_cause(entry.series),
        "blocked_by": None if root is None else {"job": root.job, "scheduled_at": format_time(root.first)},
        "repair": _describe_repair(entry.repair, own_node),
    }


def _describe_repair(repair: Repair, own_node: str) -> RepairJson:
    fields: RepairJson = {
        "action": repair.action,
        "job": repair.job,
        "from": format_time(repair.first),
        "to": format_time(repair.last),
        "force": repair.force,
        **describe_command(repair, own_node),
    }
    if repair.confirm:
        fields["confirm"] = repair.confirm
    return fields


def describe_command(repair: Repair, own_node: str) -> CommandJson:
    """Return the command line of a repair, and its node."""
    return {
        "node": repair.node,
        "here": repair.node in (None, own_node) or repair.action == "logs",
        "address": repair.address,
        "command": repair.command,
        "note": repair.note,
    }


def describe_span(job: Job, node: str | None, series: Sequence[Series]) -> SpanJson:
    """Return the job, the times and the count of some series, which are oldest first."""
    return {
        "job": job.name,
        "node": node,
        "timezone": name_zone(job),
        "first": format_time(series[0].first),
        "last": format_time(series[-1].last),
        "count": sum(each.count for each in series),
    }


def describe_cause(series: Series) -> CauseJson:
    """Return why a series has its standing, and the run that decides it."""
    row = series.row
    if row is None:
        return {"cause": str(series.cause), "text": series.text, "run_id": None, "ran_on": None}
    return {
        "cause": str(series.cause),
        "text": series.text,
        "run_id": row.key.run_id or None,
        "ran_on": row.node,
        **describe_miss(missed=row.missed),
    }

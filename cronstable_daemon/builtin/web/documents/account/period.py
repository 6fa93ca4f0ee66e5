"""GET /audit: the counts of a period, what is not done with its repairs, what is left out, and the cells of a grid."""

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Container, Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import groupby, product
from typing import Final, Literal, get_args

from msgspec import Struct

from cronstable.api import HostSnapshot, JobHistory, Reason, RepairList, Series, Standing, make_judge
from cronstable_daemon.builtin.web.documents.account.occurrences import describe_occurrences, explain
from cronstable_daemon.builtin.web.documents.account.open_work import OpenWork
from cronstable_daemon.builtin.web.documents.account.undone import (
    SERIES_PER_JOB,
    UndoneWorkDocument,
    describe_cause,
    describe_span,
)
from cronstable_daemon.builtin.web.documents.admission import list_parents
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import name_zone
from cronstable_daemon.builtin.web.documents.planning import is_due_at
from cronstable_daemon.http_api.audit import (
    AuditCellJson,
    AuditCountsJson,
    AuditJobJson,
    AuditJson,
    BeginningJson,
    OmittedJson,
)

_CellCount = Literal["due", "done", "left_out", "not_done", "open", "unknown", "repaired", "made_up"]
_CELL_COUNTS: Final[tuple[_CellCount, ...]] = get_args(_CellCount)
_RANKS: Final = {standing: rank for rank, standing in enumerate(Standing)}
_WEEK: Final = 7 * 86_400
_HOURS_OF_A_WEEK: Final = 7 * 24
_NO_HISTORY: Final = "no-history"
_UNKNOWN_DATES: Final = "unknown-dates"
_BEGINNINGS: Final = {
    "trimmed": "no older rows are kept",
    "new": "the job is new",
    "new-cluster": "the cluster was new, and could not start the earlier occurrences yet",
    "member-left": "earlier results have left the cluster with a removed or reinstalled node",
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

    def __init__(self, snapshot: HostSnapshot, names: Iterable[str], request: AuditRequest) -> None:
        self._snapshot = snapshot
        self._request = request
        self._counts: Counter[Standing] = Counter()
        self._jobs: list[AuditJobJson] = []
        self._left_out: list[OmittedJson] = []
        self._older: list[Series] = []
        self._repairs = RepairList(make_judge(snapshot))
        self._open_work = OpenWork(snapshot, names)
        self.problems: dict[str, None] = {}
        self.undone = UndoneWorkDocument(snapshot)
        self.needing_each: dict[str, None] = {}
        """The jobs whose older occurrences count too."""

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Judge the histories of some jobs."""
        for history in histories:
            found = self._open_work.judge(history, self._request.first, self._request.last)
            self.problems |= dict.fromkeys(history.problems)
            if history.has_needed_each:
                self.needing_each[history.job.name] = None
            if found or not history.is_removed:
                self._counts += _count(found)
                undone = [each for each in found if each.standing is Standing.NOT_DONE]
                made_up = self._open_work.select_made_up(history, undone)
                shown = self.undone.add(history, undone, made_up)
                self._repairs.add(history, shown)
                self._left_out += _describe_left_out(history, found)
                self._jobs.append(self._describe_job(history, found, made_up))

    def add_older(self, since: int, histories: Sequence[JobHistory]) -> None:
        """Find what is owed between ``since`` and the period."""
        for history in histories:
            self._older += history.list_needed(since, self._request.first - 1, self._request.last)

    def _describe_job(self, history: JobHistory, found: Sequence[Series], made_up: Sequence[Series]) -> AuditJobJson:
        job = history.job
        request = self._request
        entry: AuditJobJson = {
            "name": job.name,
            "node": history.node,
            "timezone": name_zone(job),
            "parents": list_parents(self._snapshot.scopes.get(job.name, ())),
            **_describe_counts(_count(found)),
            "history": describe_beginning(self._snapshot, history, found, request.first, request.last),
        }
        if history.is_removed:
            entry["removed"] = True
        if made_up:
            entry["made_up"] = sum(each.count for each in made_up)
        gaps = [each for each in found if each.standing in (Standing.NOT_DONE, Standing.UNKNOWN)]
        if gaps and _is_frequent(history, gaps):
            entry["frequent"] = True
        if request.cuts is not None:
            entry["cells"] = self._describe_cells(history, request.cuts)
            if (revised := _find_revision(history, request.first)) is not None:
                entry["revised_at"] = format_time(revised)
        if request.each is not None:
            entry["occurrences"] = describe_occurrences(history, request.first, request.last, request.each)
            entry["added_at"] = format_time(history.added_at or None)
            entry["joined_at"] = format_time(history.joined_at or None)
        return entry

    def _describe_cells(self, history: JobHistory, cuts: Sequence[int]) -> list[AuditCellJson]:
        """Return a cell for each part between two ``cuts`` that has occurrences."""
        found = self._open_work.judge(history, self._request.first, self._request.last, cuts)
        made_up = {each.first for each in self._open_work.select_made_up(history, found)}
        groups = groupby(found, key=lambda each: bisect_right(cuts, each.first))
        return [_describe_cell(history, index, [*inside], made_up) for index, inside in groups]

    def describe(self) -> AuditJson:
        """Return the body of the response."""
        document: AuditJson = {
            **_describe_counts(self._counts),
            "from": format_time(self._request.first),
            "to": format_time(self._request.last),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self.problems],
            **self.undone.describe(self._repairs.list_entries()),
            "omitted": sorted(self._left_out, key=lambda each: each["first"]),
            "jobs": self._jobs,
        }
        if made_up := sum(each.get("made_up", 0) for each in self._jobs):
            document["made_up"] = made_up
        if listed := self._open_work.count_between(self._request.first, self._request.last):
            document["on_repair_list"] = listed
        if self._older:
            first = format_time(min(each.first for each in self._older))
            document["older"] = {"count": sum(each.count for each in self._older), "first": first}
        return document


def _is_frequent(history: JobHistory, found: Sequence[Series]) -> bool:
    """Return True if the job was due more often than hourly in each series, and does not need each occurrence."""
    if history.has_needed_each:
        return False
    ends = (at for each in found for at in (each.first, each.last))
    times = {history.get_version(at).in_force_until: at for at in ends}  # one for each version
    for at in times.values():
        schedule = history.get_version(at).job.schedule.without_calendars
        # Either week may lie outside the schedule's `from` and `until`.
        weeks = (schedule.fires(start, start + _WEEK, _HOURS_OF_A_WEEK + 1) for start in (at - _WEEK, at))
        if all(len(week) <= _HOURS_OF_A_WEEK for week in weeks):
            return False
    return True


def list_differences(snapshot: HostSnapshot, patterns: Sequence[str]) -> Iterable[str]:
    """Name each node that may define one of the selected jobs otherwise, because this node may lack an edit."""
    if not snapshot.election_configured:
        return
    for difference in snapshot.different_jobs:
        names = (*difference.only_here, *difference.only_there, *difference.different)
        is_selected = any(name == pattern or fnmatchcase(name, pattern) for name, pattern in product(names, patterns))
        if is_selected or not difference.is_complete:
            yield f"{difference.describe(snapshot.node_name)}; give them the same before a repair"


def describe_beginning(
    snapshot: HostSnapshot, history: JobHistory, found: Sequence[Series], first: int, last: int
) -> BeginningJson | None:
    """Return where and why the history begins, if the period has earlier times of the schedule.

    ``found`` has the judged series of the period from ``first`` to ``last``.
    """
    unknown = [each for each in found if each.standing is Standing.UNKNOWN]
    if found and found[-1].cause == _NO_HISTORY:  # The rows may begin long after the period.
        following = history.judge(last + 1, int(snapshot.at))[:1]
        unknown += (each for each in following if each.cause == _NO_HISTORY)
    return _explain_unknown(snapshot, history, unknown) or _explain_not_due(history, first, last)


def _explain_unknown(snapshot: HostSnapshot, history: JobHistory, unknown: Sequence[Series]) -> BeginningJson | None:
    """Return the beginning after the occurrences whose result is unknown, or None if no beginning explains them."""
    if not unknown:
        return None

    without_row = [each for each in unknown if each.row is None]
    if without_row and not history.problems:  # After a failed read, the rows may still exist.
        last_lost = without_row[-1].last
        if without_row[-1].cause == _UNKNOWN_DATES:
            text = "the earlier dates of its calendars are not known, so a time without a run may have been excluded"
            return _make_beginning("edited", history.get_version(last_lost).dates_known_from, text)
        reason = _name_loss(snapshot, history, last_lost)
        return _make_beginning(reason, _find_known_from(snapshot, history, last_lost))

    before_cluster = [each for each in unknown if each.cause == Reason.FATE_UNKNOWN]
    if before_cluster:
        return _make_beginning("new-cluster", before_cluster[-1].last + 1)

    last_unknown = unknown[-1].last
    parent_begins_later = any(last_unknown < parent.due_after < math.inf for parent in history.parents)
    if parent_begins_later:
        return _make_beginning("edited", _find_known_from(snapshot, history, last_unknown))
    return None


def _find_known_from(snapshot: HostSnapshot, history: JobHistory, last_unknown: int) -> int:
    """Return the time of the occurrence after ``last_unknown``, or the next second if none has been due since."""
    following = history.job.schedule.next_after(last_unknown)
    if following is None or following > snapshot.at:
        return last_unknown + 1
    return following


def _explain_not_due(history: JobHistory, first: int, last: int) -> BeginningJson | None:
    """Return the beginning of a job that was not due yet at the first time that its schedule has in the period."""
    first_time = history.job.schedule.next_after(first - 1)
    if first_time is None or first_time > min(last, history.due_after) or history.is_removed:
        return None
    if math.isfinite(history.due_after):
        text = _name_edit(history) if history.origin == "new" else None
        return _make_beginning(history.origin, int(history.due_after), text)
    if history.origin == "disabled":
        return _make_beginning("disabled", begins=None)
    return None


def _make_beginning(reason: str, begins: int | None, text: str | None = None) -> BeginningJson:
    return {"begins": format_time(begins), "reason": reason, "text": text or _BEGINNINGS[reason]}


def _name_loss(snapshot: HostSnapshot, history: JobHistory, at: int) -> str:
    """Return why the row for a time is gone."""
    if at <= history.lost_until:
        return "member-left"
    return "edited" if _is_lost_by_edit(snapshot, history, at) else "trimmed"


def _is_lost_by_edit(snapshot: HostSnapshot, history: JobHistory, at: int) -> bool:
    """Return True if the row for a time was stored under a name that is no longer in use.

    A higher ``maxRunsPerJob`` would not have kept such a row, so it must not be called trimmed.
    """
    edited_at = history.get_version(at).in_force_until
    if edited_at == math.inf:
        return False
    if snapshot.state is None:
        return True
    kept = snapshot.state.max_runs_per_job or math.inf
    rows_by_name = Counter(row.former_name for row in history.rows)
    if max(rows_by_name.values(), default=0) >= kept:  # The store trims the rows of each name apart.
        return False
    times_under_present_name = [row.order for row in history.rows if row.former_name is None]
    return edited_at < min(times_under_present_name, default=math.inf)


def _describe_left_out(history: JobHistory, found: Sequence[Series]) -> list[OmittedJson]:
    """Return one entry for each reason for which the job's occurrences were left out."""
    groups: dict[tuple[str, str | None], list[Series]] = {}  # by the text, and the ancestor that was left out
    for series in found:
        if series.standing is Standing.LEFT_OUT:
            ancestor = series.left_out_with
            key = (series.text, None) if ancestor is None else (ancestor.text, ancestor.job)
            groups.setdefault(key, []).append(series)
    return [
        {**describe_span(history.job, history.node, group), "cause": str(group[-1].cause), "text": text, "with": root}
        for (text, root), group in [*groups.items()][-SERIES_PER_JOB:]
    ]


def _find_revision(history: JobHistory, first: int) -> float | None:
    """Return the end of the newest row from ``first`` on that is about an earlier time, such as that of a rerun."""
    ends = []
    for row in history.rows:
        if row.key.nominal_time and row.key.nominal_time < first <= row.finished_at:
            ends.append(row.finished_at)
    return max(ends, default=None)


def _name_edit(history: JobHistory) -> str | None:
    """Return the edit with which the present schedule has begun, or None if the job has no earlier past."""
    schedule = history.job.schedule
    former = history.get_version(int(history.due_after) - 1)
    if former is history:
        # No earlier version is known, but a row at a time that the schedule lacks shows that there was one.
        recorded = (row.key.scheduled_at for row in history.rows if row.key.scheduled_at)
        if all(is_due_at(schedule, at) for at in recorded if at <= history.due_after):
            return None
    elif not former.job.options.enabled:
        return "the job was enabled then"
    elif former.job.schedule.is_written_like(schedule):
        return "the job was edited then"
    return "the schedule changed then"


def _count(found: Iterable[Series]) -> Counter[Standing]:
    counts: Counter[Standing] = Counter()
    for each in found:
        counts[each.standing] += each.count
    return counts


def _describe_counts(counts: Counter[Standing]) -> AuditCountsJson:
    return {
        "due": counts.total(),
        "done": counts[Standing.DONE],
        "left_out": counts[Standing.LEFT_OUT],
        "not_done": counts[Standing.NOT_DONE],
        "open": counts[Standing.OPEN],
        "unknown": counts[Standing.UNKNOWN],
    }


def _describe_cell(history: JobHistory, index: int, inside: Sequence[Series], made_up: Container[int]) -> AuditCellJson:
    """Leave out the counts of 0. ``made_up`` has the first time of each series that a later run has made up for."""
    worst = max(
        inside, key=lambda each: (_RANKS[each.standing], each.first not in made_up, each.is_repaired, each.last)
    )
    cell: AuditCellJson = {
        "index": index,
        "standing": worst.standing.value,
        "scheduled_at": format_time(worst.last),
        **describe_cause(worst),
        "text": explain(history, worst),
        **_describe_counts(_count(inside)),
        "repaired": sum(each.count for each in inside if each.is_repaired),
        "made_up": sum(each.count for each in inside if each.first in made_up),
    }
    for name in _CELL_COUNTS:
        if not cell[name]:
            cell.pop(name)
    return cell

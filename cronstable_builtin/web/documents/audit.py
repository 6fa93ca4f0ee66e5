"""GET /audit: the counts of a period, its undone occurrences with their repairs, and the cells of a grid."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from cronstable.api import HostSnapshot, JobHistory, Json, Series, Standing
from cronstable_builtin.web.documents.as_json import describe_miss, format_time, name_zone
from cronstable_builtin.web.documents.repairs import RepairAdvisor

SERIES_PER_JOB: Final = 20
_RANKS: Final = {standing: rank for rank, standing in enumerate(Standing)}
_BEGINNINGS: Final = {
    "trimmed": "no older rows are kept",
    "new": "the job, its schedule or the state store is new",
    "new-cluster": "the cluster was new, and could not start the earlier occurrences yet",
    "restart": "the daemon started then, and has no state store",
    "disabled": "the job is disabled",
}


class AuditDocument:
    """Keeps the account of each history that it is given, and none of the rows."""

    def __init__(self, snapshot: HostSnapshot, first: int, last: int, cuts: Sequence[int] | None) -> None:
        self._snapshot = snapshot
        self._first, self._last, self._cuts = first, last, cuts
        self._advisor = RepairAdvisor(snapshot)
        self._counts: Counter[Standing] = Counter()
        self._jobs: list[Json] = []
        self._undone: list[tuple[Series, str | None, dict[str, Json]]] = []
        self._blocked: dict[str, list[tuple[Series, str | None, str]]] = {}  # by ancestor: its series, node and child
        self._problems: dict[str, None] = {}
        self._is_cut = False

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Judge the histories of some jobs."""
        for history in histories:
            job, found = history.job, history.judge(self._first, self._last)
            counts = _count(found)
            self._counts += counts
            self._problems |= dict.fromkeys(history.problems)
            self._add_undone(history, [each for each in found if each.standing is Standing.NOT_DONE])
            scopes = self._snapshot.scopes.get(job.name, ())
            entry: dict[str, Json] = {
                "name": job.name,
                "node": history.node,
                "timezone": name_zone(job),
                "parents": [*dict.fromkeys(parent for scope in scopes for parent in scope.parents)],
                **_describe_counts(counts),
                "history": self._describe_beginning(history, found),
            }
            if self._cuts is not None:
                entry["cells"] = _describe_cells(history.judge(self._first, self._last, self._cuts), self._cuts)
            self._jobs.append(entry)

    def _add_undone(self, history: JobHistory, undone: Sequence[Series]) -> None:
        self._is_cut |= len(undone) > SERIES_PER_JOB
        for each in undone[-SERIES_PER_JOB:]:
            root = each.blocked_by
            if root is not None:
                self._blocked.setdefault(root.job, []).append((root, history.node, each.job))
            self._undone.append((each, history.node, describe_undone(self._advisor, history, each)))

    def _describe_beginning(self, history: JobHistory, found: Sequence[Series]) -> Json:
        """Return where the history begins, if the period has earlier times of the schedule."""
        unknown = [each for each in found if each.standing is Standing.UNKNOWN and each.row is None]
        due = history.job.schedule.next_after(self._first - 1)
        if unknown and not history.problems:
            reason, begins = "trimmed", history.job.schedule.next_after(unknown[-1].last)
        elif early := [each for each in found if (each.standing, each.cause) == (Standing.UNKNOWN, "fate-unknown")]:
            reason, begins = "new-cluster", history.job.schedule.next_after(early[-1].last)
        elif due is None or due > min(self._last, history.due_after):
            return None
        elif math.isfinite(history.due_after) or history.origin == "disabled":
            reason, begins = history.origin, int(history.due_after) if math.isfinite(history.due_after) else None
        else:
            return None
        return {"begins": format_time(begins), "reason": reason, "text": _BEGINNINGS[reason]}

    def _list_blocked(self, series: Series, node: str | None) -> Json:
        found = (each for each in self._blocked.get(series.job, ()) if node in (None, each[1]))
        return [*{child: None for root, _, child in found if root.first <= series.last and series.first <= root.last}]

    def describe(self) -> Json:
        """Return the body of the response."""
        undone = sorted(self._undone, key=lambda each: (each[0].first, each[0].blocked_by is not None))
        return {
            **_describe_counts(self._counts),
            "from": format_time(self._first),
            "to": format_time(self._last),
            "generated_at": format_time(self._snapshot.at),
            "problems": [*self._problems],
            "undone": [{**entry, "blocks": self._list_blocked(series, node)} for series, node, entry in undone],
            "jobs": self._jobs,
            **({"truncated": True} if self._is_cut else {}),
        }


def describe_undone(advisor: RepairAdvisor, history: JobHistory, series: Series) -> dict[str, Json]:
    """Return a series that is not done, with its cause and its repair."""
    root = series.blocked_by
    return {
        "job": series.job,
        "node": history.node,
        "timezone": name_zone(history.job),
        "first": format_time(series.first),
        "last": format_time(series.last),
        "count": series.count,
        **_describe_cause(series),
        "blocked_by": None if root is None else {"job": root.job, "scheduled_at": format_time(root.first)},
        "repair": advisor.describe(history, series),
    }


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
        worst = max(inside, key=lambda each: (_RANKS[each.standing], each.last))
        counts = {name: count for name, count in _describe_counts(_count(inside)).items() if count}
        shown = {"standing": worst.standing.value, "scheduled_at": format_time(worst.last), **_describe_cause(worst)}
        cells.append({"index": index, **shown, **counts})
    return cells

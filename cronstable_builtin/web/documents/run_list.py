"""GET /runs: the runs and skips of many jobs, newest first."""

from __future__ import annotations

import hashlib
import heapq
import math
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import HostSnapshot, Job, JobHistory, Outcome, Reason, RowKind, RunRecord, drop_outranked
from cronstable_builtin.answers.runs import ListedActiveRunJson, RunListJson
from cronstable_builtin.web.documents.cluster_runs import get_coverage, get_job_runs
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.documents.jobs import name_zone
from cronstable_builtin.web.documents.run_list_reach import estimate_reach
from cronstable_builtin.web.documents.runs import describe_key, describe_row

OUTCOMES: Final = ("success", "failure", "cancelled", "interrupted", "skipped", "missed", "running")
MAX_ESTIMATED_ROWS: Final = 10_000
"""An estimate runs on the event loop, and takes one step for each row of the page."""
WIDENING: Final = 4

Position: TypeAlias = tuple[float, str]
"""The place of a row in the list. The text orders the rows of one instant."""


class RunFilter(Struct, frozen=True):
    """Selects the rows from ``first`` until ``end``. Empty ``outcomes`` stand for all."""

    first: int
    end: float
    outcomes: frozenset[str]
    node: str | None
    run_id: str | None
    before: Position | None

    def accepts(self, outcome: str, node: str | None, run_id: str, began: float, ended: float) -> bool:
        """Return True for a run that passes the filters. It need only overlap the period."""
        is_named = self.node in (None, node) and self.run_id in (None, run_id)
        return is_named and began < self.end and ended >= self.first and (not self.outcomes or outcome in self.outcomes)

    def accepts_row(self, row: RunRecord) -> bool:
        """Like ``accepts``, for a finished run or a skip."""
        began, ended = row.started_at or row.finished_at, row.finished_at
        if row.outcome is Outcome.SKIPPED and row.key.scheduled_at is not None:
            # The row of an outage is written when the outage is over.
            began, ended = row.key.scheduled_at, row.skipped_until or row.key.scheduled_at
        outcome = "missed" if row.missed else "interrupted" if row.outcome is Outcome.UNKNOWN else row.outcome.value
        return self.accepts(outcome, row.node, row.key.run_id, began, ended)


def list_reaches(snapshot: HostSnapshot, names: Iterable[str], wanted: RunFilter, limit: int) -> list[int]:
    """Return how far back to read for a page. Each further time is for the case that the page is not full yet."""
    if wanted.run_id is not None or limit > MAX_ESTIMATED_ROWS:
        return [wanted.first]
    until = min(snapshot.at, wanted.end, math.inf if wanted.before is None else wanted.before[0])
    recent = [get_job_runs(snapshot, snapshot.jobs[name]).history for name in names]
    kept = 0 if snapshot.state is None else snapshot.state.max_runs_per_job or math.inf
    is_wanted = replace(wanted, first=0, end=math.inf).accepts_row
    reach = estimate_reach(recent, is_wanted, until, limit + 1 + limit // 10, kept)
    times = reach, until - WIDENING * (until - reach)
    return [*dict.fromkeys(int(at) for at in times if at >= wanted.first + 1), wanted.first]


class RunListDocument:
    """Keeps the newest ``limit`` rows of the histories that it is given, which reach back to ``since``."""

    def __init__(self, snapshot: HostSnapshot, wanted: RunFilter, limit: int, since: int) -> None:
        self._snapshot = snapshot
        self._wanted = wanted
        self._limit = limit
        self._is_alone = get_coverage(snapshot).source == "local"
        self._rows: list[tuple[Position, Job, RunRecord]] = []
        self._since = since
        self._may_defer = since > wanted.first
        self._deferred: dict[str, int] = {}
        self._oldest = since if self._may_defer else -math.inf  # an older row cannot be on the page
        self._running: list[tuple[float, ListedActiveRunJson]] = []
        self._problems: dict[str, None] = {}

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Take in the rows of some jobs."""
        wanted = self._wanted
        for history in histories if self._may_defer else ():
            self._defer(history)
        for history in (each for each in histories if each.job.name not in self._deferred):
            self._problems |= dict.fromkeys(history.problems)
            shown = history.rows if self._is_alone else drop_outranked(history.rows)
            rows = (row for row in shown if row.finished_at >= self._oldest and wanted.accepts_row(row))
            placed = ((_place(row), history.job, row) for row in rows)
            self._rows += (each for each in placed if wanted.before is None or each[0] < wanted.before)
            # Sorting after each job would cost the number of jobs times the limit.
            if len(self._rows) > 2 * self._limit + 1:
                self._rows = self._list_newest()
                self._oldest = self._rows[-1][0][0]

    def _defer(self, history: JobHistory) -> None:
        """Put a job aside if a row from before ``since`` can replace or outrank one that may be on the page."""
        before, name = math.inf if self._wanted.before is None else self._wanted.before[0], history.job.name
        rows = (row for row in history.rows if self._oldest <= row.finished_at <= before)
        if (first := min(map(_find_first_rival, rows), default=self._since)) < self._since:
            self._deferred[name] = max(self._wanted.first, min(first, self._deferred.get(name, first)))

    def take_deferred(self) -> dict[str, int]:
        """Return how far back to read the jobs that ``add`` has put aside. It accepts them from now on."""
        deferred, self._deferred, self._may_defer = self._deferred, {}, False
        return deferred

    @property
    def is_full(self) -> bool:
        """True if there is a next page, so that older rows cannot change this one."""
        return len(self._rows) > self._limit

    def _list_newest(self) -> list[tuple[Position, Job, RunRecord]]:
        """Return one row more than the limit, which shows that there is a next page."""
        return heapq.nlargest(self._limit + 1, self._rows, key=itemgetter(0))

    def add_running(self, snapshot: HostSnapshot, names: Iterable[str]) -> None:
        """Take in the active runs of the named jobs. Only the first page has them."""
        for job in filter(None, map(snapshot.jobs.get, names)) if self._wanted.before is None else ():
            runs = get_job_runs(snapshot, job)
            for node, run in runs.running:
                if self._wanted.accepts("running", node, run.key.run_id, run.started_at, snapshot.at):
                    entry: ListedActiveRunJson = {
                        "job": job.name,
                        "timezone": name_zone(job),
                        "node": node,
                        **describe_key(run.key),
                        "started_at": format_time(run.started_at),
                        "usual_duration": runs.usual_duration,
                    }
                    if run.handle is not None:
                        entry["handle"] = run.handle
                    self._running.append((run.started_at, entry))

    def describe(self) -> RunListJson:
        """Return the body of the response."""
        shown, node = self._list_newest()[: self._limit], self._snapshot.node_name
        return {
            "runs": [{"job": job.name, "timezone": name_zone(job), **describe_row(row, node)} for _, job, row in shown],
            "running": [entry for _, entry in sorted(self._running, key=itemgetter(0), reverse=True)],
            "next": "{!r}_{}".format(*shown[-1][0]) if self.is_full else None,
            "problems": [*self._problems],
            "generated_at": format_time(self._snapshot.at),
        }


def _find_first_rival(row: RunRecord) -> int:
    """Return the earliest time at which a row may have ended that takes the place of this one."""
    if row.outcome is Outcome.SKIPPED:
        return row.key.scheduled_at or (0 if row.skip_reason == Reason.REBOOT_ALREADY_RAN else int(row.finished_at))
    # Only a presumed result gives way to another.
    if row.outcome is Outcome.UNKNOWN or row.kind is RowKind.LOST:
        return int(row.started_at or row.key.scheduled_at or 0)
    return int(row.finished_at)


def _place(row: RunRecord) -> Position:
    key = row.key
    name = key.run_id or ascii((key.job, key.scheduled_at, key.attempt, row.skip_reason, row.node))
    return float(row.finished_at), hashlib.blake2b(name.encode("ascii", "replace"), digest_size=6).hexdigest()

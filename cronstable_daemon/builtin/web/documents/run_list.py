"""GET /runs: the runs and skips of many jobs, newest first."""

import hashlib
import heapq
import math
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter, itemgetter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import HostSnapshot, Job, JobHistory, Outcome, Reason, RowKind, RunRecord, drop_outranked
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage, get_job_runs
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import name_zone
from cronstable_daemon.builtin.web.documents.run_list_reach import estimate_reach
from cronstable_daemon.builtin.web.documents.runs import describe_key, describe_row
from cronstable_daemon.http_api.runs import ListedActiveRunJson, RunListJson

_STORED_AS: Final = {
    "success": Outcome.SUCCESS,
    "failure": Outcome.FAILURE,
    "cancelled": Outcome.CANCELLED,
    "interrupted": Outcome.UNKNOWN,
    "skipped": Outcome.SKIPPED,
    "missed": Outcome.SKIPPED,
}
OUTCOMES: Final = (*_STORED_AS, "running")
MAX_ESTIMATED_ROWS: Final = 10_000
"""An estimate runs on the event loop, and takes a few steps for each row of the page."""
WIDENING: Final = 4
"""If the estimate does not fill the page, the second read reaches back so many times as far."""
FEW_JOBS: Final = 25
"""So many jobs are all read. That is cheap, and it also finds a row that no node has shared."""

type Position = tuple[float, str]
"""The place of a row in the list: the time of its end, and a hash that orders the rows of one instant."""


class _ListedRow(Struct, frozen=True):
    position: Position
    job: Job
    row: RunRecord


class RunFilter(Struct, frozen=True):
    """Selects the rows from ``first`` until ``end``. Empty ``outcomes`` stand for all."""

    first: int
    end: float
    outcomes: frozenset[str]
    node: str | None
    run_id: str | None
    before: Position | None
    """Where the previous page has ended, or None for the first page."""

    @property
    def latest_finish(self) -> float:
        """A row that has ended after this time was on a previous page."""
        return math.inf if self.before is None else self.before[0]

    @property
    def stored_outcomes(self) -> frozenset[Outcome]:
        """The value of ``outcomes`` for ``Histories.read``."""
        return frozenset(_STORED_AS[name] for name in self.outcomes if name != "running")

    def accepts(self, outcome: str, node: str | None, run_id: str, began: float, ended: float) -> bool:
        """Return True for a run that passes the filters. It need only overlap the period."""
        is_named = self.node in (None, node) and self.run_id in (None, run_id)
        overlaps = began < self.end and ended >= self.first
        has_outcome = not self.outcomes or outcome in self.outcomes
        return is_named and overlaps and has_outcome

    def accepts_row(self, row: RunRecord) -> bool:
        """Like ``accepts``, for a finished run or a skip. It also passes if it was due in the period."""
        if _is_skipped_start(row) and row.key.scheduled_at is not None:
            # The row of an outage is written when the outage is over.
            began: float = row.key.scheduled_at
            ended: float = row.skipped_until or row.key.scheduled_at
        else:
            began = row.started_at or row.finished_at
            ended = row.finished_at
        due = row.key.nominal_time
        if due is not None and self.first <= due < began:
            began = due  # A late run also belongs to the period for which it ran.
        if row.missed:
            outcome = "missed"
        elif row.outcome is Outcome.UNKNOWN:
            outcome = "interrupted"
        else:
            outcome = row.outcome.value
        return self.accepts(outcome, row.node, row.key.run_id, began, ended)


def list_reaches(snapshot: HostSnapshot, names: Iterable[str], wanted: RunFilter, limit: int) -> list[float]:
    """Return how far back to read for a page. Each further time is for the case that the page is not full yet."""
    if wanted.outcomes == {"running"}:
        return []  # No stored row is running.
    if wanted.run_id is not None or limit > MAX_ESTIMATED_ROWS:
        return [wanted.first]
    until = min(snapshot.at, wanted.end, wanted.latest_finish)
    recent = [get_job_runs(snapshot, snapshot.jobs[name]).history for name in names]
    kept = 0 if snapshot.state is None else (snapshot.state.max_runs_per_job or math.inf)
    is_wanted = replace(wanted, first=0, end=math.inf).accepts_row
    count = limit + 1 + limit // 10  # the page, the row that shows a next page, and a margin
    estimate = estimate_reach(recent, is_wanted, until, count, kept)
    widened = until - WIDENING * (until - estimate)
    within_period = [at for at in (estimate, widened) if at >= wanted.first + 1]
    return [*dict.fromkeys(within_period), wanted.first]


class RunListDocument:
    """Keeps the newest ``limit`` rows of the histories that it is given, which reach back to ``since``."""

    def __init__(self, snapshot: HostSnapshot, wanted: RunFilter, limit: int, since: float) -> None:
        self._snapshot = snapshot
        self._wanted = wanted
        self._limit = limit
        self._is_alone = get_coverage(snapshot).source == "local"
        self._rows: list[_ListedRow] = []
        self._since = int(since)
        self._may_defer = since > wanted.first
        self._deferred: dict[str, int] = {}
        self._oldest = since if self._may_defer else -math.inf  # an older row cannot be on the page
        self._running: list[tuple[float, ListedActiveRunJson]] = []
        self._problems: dict[str, None] = {}

    def choose_row_test(self, names: Sequence[str]) -> Callable[[RunRecord], bool] | None:
        """Return the value of ``having`` for a read of these jobs."""
        return self._may_list if len(names) > FEW_JOBS else None

    def _may_list(self, row: RunRecord) -> bool:
        return self._oldest <= row.finished_at <= self._wanted.latest_finish and self._wanted.accepts_row(row)

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Take in the rows of some jobs."""
        if self._may_defer:
            for history in histories:
                self._defer_if_too_short(history)
        for history in histories:
            if history.job.name not in self._deferred:
                self._add_rows(history)

    def _add_rows(self, history: JobHistory) -> None:
        wanted = self._wanted
        self._problems |= dict.fromkeys(history.problems)
        shown = history.rows if self._is_alone else drop_outranked(history.rows)
        for row in shown:
            if self._may_list(row):
                position = _compute_position(row)
                if wanted.before is None or position < wanted.before:
                    self._rows.append(_ListedRow(position, history.job, row))
        # Sorting after each job would cost the number of jobs times the limit.
        if len(self._rows) > 2 * self._limit + 1:
            self._rows = self._list_newest()
            self._oldest = self._rows[-1].row.finished_at

    def _defer_if_too_short(self, history: JobHistory) -> None:
        """Put a job aside if a row from before ``since`` can replace or outrank one that may be on the page."""
        name = history.job.name
        latest = self._wanted.latest_finish
        candidates = (row for row in history.rows if self._oldest <= row.finished_at <= latest)
        first_rival = min(map(_find_first_rival, candidates), default=self._since)
        if first_rival < self._since:
            reach = min(first_rival, self._deferred.get(name, first_rival))  # A job may have a history for each node.
            self._deferred[name] = max(self._wanted.first, reach)

    def take_deferred(self) -> dict[str, int]:
        """Return how far back to read the jobs that ``add`` has put aside. From now on, ``add`` accepts every job."""
        deferred = self._deferred
        self._deferred = {}
        self._may_defer = False
        return deferred

    @property
    def is_full(self) -> bool:
        """True if there is a next page, so that older rows cannot change this one."""
        return len(self._rows) > self._limit

    def _list_newest(self) -> list[_ListedRow]:
        """Return one row more than the limit, which shows that there is a next page."""
        return heapq.nlargest(self._limit + 1, self._rows, key=attrgetter("position"))

    def add_running(self, snapshot: HostSnapshot, names: Iterable[str]) -> None:
        """Take in the active runs of the named jobs. Only the first page has them."""
        if self._wanted.outcomes == {"running"} and (note := get_coverage(snapshot).note):
            self._problems[note] = None  # No read has asked the store or the other nodes.
        if self._wanted.before is not None:
            return
        for job in filter(None, map(snapshot.jobs.get, names)):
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
        shown = self._list_newest()[: self._limit]
        node = self._snapshot.node_name
        next_page = None
        if self.is_full:
            finished_at, digest = shown[-1].position
            next_page = f"{finished_at!r}_{digest}"
        return {
            "runs": [
                {"job": each.job.name, "timezone": name_zone(each.job), **describe_row(each.row, node)}
                for each in shown
            ],
            "running": [entry for _, entry in sorted(self._running, key=itemgetter(0), reverse=True)],
            "next": next_page,
            "problems": [*self._problems],
            "generated_at": format_time(self._snapshot.at),
        }


def _is_skipped_start(row: RunRecord) -> bool:
    return row.outcome is Outcome.SKIPPED and row.kind is not RowKind.NOTHING_TO_DO


def _find_first_rival(row: RunRecord) -> int:
    """Return the earliest time at which a row may have ended that takes the place of this one."""
    if _is_skipped_start(row):
        if row.key.scheduled_at:
            return row.key.scheduled_at
        return 0 if row.skip_reason == Reason.REBOOT_ALREADY_RAN else int(row.finished_at)
    # Only a presumed result gives way to another.
    if row.outcome is Outcome.UNKNOWN or row.kind is RowKind.LOST:
        return int(row.started_at or row.key.scheduled_at or 0)
    return int(row.finished_at)


def _compute_position(row: RunRecord) -> Position:
    key = row.key
    name = key.run_id or ascii((key.job, key.scheduled_at, key.attempt, row.skip_reason, row.node))
    return float(row.finished_at), hashlib.blake2b(name.encode("ascii", "replace"), digest_size=6).hexdigest()

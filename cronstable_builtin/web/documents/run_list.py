"""GET /runs: the runs and skips of many jobs, newest first."""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final, TypeAlias

from msgspec import Struct

from cronstable.api import HostSnapshot, Job, JobHistory, Outcome, RunRecord, drop_outranked
from cronstable_builtin.answers.runs import ListedActiveRunJson, RunListJson
from cronstable_builtin.web.documents.as_json import describe_key, describe_row, format_time, name_zone
from cronstable_builtin.web.documents.cluster_runs import get_coverage, get_job_runs

OUTCOMES: Final = ("success", "failure", "cancelled", "interrupted", "skipped", "missed", "running")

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

    @property
    def may_skip_newest(self) -> bool:
        """True if the wanted rows may be far from the newest."""
        return bool(self.outcomes or self.node or self.run_id or self.before) or self.end < float("inf")

    def accepts(self, outcome: str, node: str | None, run_id: str, began: float, ended: float) -> bool:
        """Return True for a run that passes the filters. It need only overlap the period."""
        is_named = self.node in (None, node) and self.run_id in (None, run_id)
        return is_named and began < self.end and ended >= self.first and (not self.outcomes or outcome in self.outcomes)


class RunListDocument:
    """Keeps the newest ``limit`` rows of the histories that it is given."""

    def __init__(self, snapshot: HostSnapshot, wanted: RunFilter, limit: int) -> None:
        self._snapshot = snapshot
        self._wanted = wanted
        self._limit = limit
        self._is_alone = get_coverage(snapshot).source == "local"
        self._rows: list[tuple[Position, Job, RunRecord]] = []
        self._oldest = float("-inf")  # an older row cannot be among the newest
        self._running: list[tuple[float, ListedActiveRunJson]] = []
        self._problems: dict[str, None] = {}

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Take in the rows of some jobs."""
        wanted = self._wanted
        for history in histories:
            self._problems |= dict.fromkeys(history.problems)
            shown = history.rows if self._is_alone else drop_outranked(history.rows)
            rows = (row for row in shown if row.finished_at >= self._oldest and self._accepts(row))
            placed = ((_place(row), history.job, row) for row in rows)
            self._rows += (each for each in placed if wanted.before is None or each[0] < wanted.before)
            # Sorting after each job would cost the number of jobs times the limit.
            if len(self._rows) > 2 * self._limit + 1:
                self._rows = self._list_newest()
                self._oldest = self._rows[-1][0][0]

    def _list_newest(self) -> list[tuple[Position, Job, RunRecord]]:
        """Return one row more than the limit, which shows that there is a next page."""
        return heapq.nlargest(self._limit + 1, self._rows, key=itemgetter(0))

    def _accepts(self, row: RunRecord) -> bool:
        began, ended = row.started_at or row.finished_at, row.finished_at
        if row.outcome is Outcome.SKIPPED and row.key.scheduled_at is not None:
            # The row of an outage is written when the outage is over.
            began, ended = row.key.scheduled_at, row.skipped_until or row.key.scheduled_at
        outcome = "missed" if row.missed else "interrupted" if row.outcome is Outcome.UNKNOWN else row.outcome.value
        return self._wanted.accepts(outcome, row.node, row.key.run_id, began, ended)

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
            "next": "{!r}_{}".format(*shown[-1][0]) if len(self._rows) > self._limit else None,
            "problems": [*self._problems],
            "generated_at": format_time(self._snapshot.at),
        }


def _place(row: RunRecord) -> Position:
    key = row.key
    name = key.run_id or ascii((key.job, key.scheduled_at, key.attempt, row.skip_reason, row.node))
    return float(row.finished_at), hashlib.blake2b(name.encode("ascii", "replace"), digest_size=6).hexdigest()

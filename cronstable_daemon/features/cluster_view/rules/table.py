"""The table of recent and active runs by job and node."""

from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Final

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.job import Json
from cronstable.model.job_names import JobNames
from cronstable.model.runs import LiveRun, Outcome, RunRecord
from cronstable_daemon.engine.memory.rules.row_order import set_back
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.features.cluster_view.rules.merging import (
    NOT_SHARED,
    ROWS_KEPT,
    NodeRuns,
    add_rows,
    combine,
    combine_per_node,
    select_node,
)
from cronstable_daemon.features.cluster_view.rules.messages import Cursor, RunsChange

RETIRED_AFTER: Final[Seconds] = 86_400.0
"""How long a node that has left stays a member, and how long its failure counts for a job that runs on every node."""
_NO_RUNS: Final = JobRuns()
_NO_ROWS: Final = NodeRuns()


class RunTable:
    """The runs of all nodes. Each change gets the next ``version``, so readers can ask for what is new."""

    def __init__(self, names: JobNames | None = None) -> None:
        self.version = 0
        self._names = names or JobNames()
        self._parts: dict[str, dict[str, NodeRuns]] = {}
        self._running: dict[str, Mapping[str, Sequence[LiveRun]]] = {}  # by node, then job
        self._lost: dict[str, tuple[str, LiveRun]] = {}  # by job
        self._changed: dict[tuple[str, str], int] = {}  # by (job, node), in the order of the versions
        self._cache: dict[str, tuple[Collection[str] | None, JobRuns]] = {}

    def add(
        self, job: str, node: str, rows: Sequence[RunRecord], now: float, *, share: bool, failures: Sequence[float] = ()
    ) -> None:
        """Add finished runs and skips. ``iter_changes`` yields them only if ``share`` is set."""
        self._set_back(job, rows, now)
        before = self._parts.get(job, {}).get(node, _NO_ROWS)
        after = add_rows(before, rows, failures, self.version + 1 if share else NOT_SHARED, now)
        if after.rows and (after != before or _list_orders(after) != _list_orders(before)):
            self._parts.setdefault(job, {})[node] = after
            self.mark_changed(job, node)
            if job in self._lost and _has_followed(rows, self._lost[job][1]):
                del self._lost[job]

    def _set_back(self, job: str, new: Sequence[RunRecord], now: float) -> None:
        """Move the job's rows out of the future, where they would hide all new ones."""
        parts = self._parts.get(job, {})
        if any(part.rows[-1].order > now for part in parts.values()):
            moved = set_back((row for part in parts.values() for row in part.rows), new, now)
            for node, part in parts.items():
                rows = (moved.get(id(row), row) for row in part.rows)
                pairs = sorted(zip(rows, part.versions, strict=True), key=lambda pair: pair[0].order)
                parts[node] = NodeRuns(tuple(row for row, _ in pairs), tuple(at for _, at in pairs), part.failures)
                self.mark_changed(job, node)

    def remove(self, job: str) -> Mapping[str, NodeRuns]:
        """Remove the finished runs of a job, and return them by node."""
        parts = self._parts.pop(job, {})
        if self._lost.pop(job, None):  # The name may now belong to another job.
            self._cache.pop(job, None)
        for node in parts:
            self.mark_changed(job, node)
        return parts

    def list_rows(self, job: str) -> list[RunRecord]:
        """Return all kept rows of a job."""
        return [row for part in self._parts.get(job, {}).values() for row in part.rows]

    def list_newest(self, job: str) -> list[RunRecord]:
        """Return the consecutive latest rows of a job on each node, without the single older ones that are kept."""
        return [row for part in self._parts.get(job, {}).values() for row in part.rows[-ROWS_KEPT:]]

    def get_rows(self, job: str, node: str) -> Sequence[RunRecord]:
        """Return all kept rows of a job on one node."""
        return self._parts.get(job, {}).get(node, _NO_ROWS).rows

    def set_running(self, node: str, runs: Mapping[str, Sequence[LiveRun]]) -> None:
        """Replace the active runs of ``node``, given by job."""
        before = self._running.pop(node, {})
        if runs:
            self._running[node] = runs
        if runs is not before:
            for job in sorted({*before, *runs}):
                if before.get(job) != runs.get(job):
                    self.mark_changed(job, node)

    def add_lost(self, node: str, run: LiveRun) -> None:
        """Remember a run whose daemon was lost. It is forgotten once it, or a later run of its job, has a row."""
        job = run.key.job
        if not _has_followed(self.list_rows(job), run):
            self._lost[job] = node, run
            self._cache.pop(job, None)

    def mark_changed(self, job: str, node: str) -> None:
        """Give the (job, node) pair the next version, so that ``list_changed`` returns it."""
        self.version += 1
        self._changed.pop((job, node), None)
        self._changed[job, node] = self.version
        self._cache.pop(job, None)
        if (present := self._names.get_present(job)) != job:
            self.mark_changed(present, node)

    def get(self, job: str, nodes: Collection[str] | None = None) -> JobRuns:
        """Return a job's runs, also per node if ``nodes`` is given. The result is reused until they change."""
        cached = self._cache.get(job)
        if cached is None or cached[0] != nodes:
            parts, running = self._parts.get(job, {}), self._find_running(job)
            if nodes is not None:
                runs = combine_per_node(parts, running, nodes)
            else:
                runs = combine(parts, running) if parts or running else _NO_RUNS
            if job in self._lost:
                runs = replace(runs, lost=self._lost[job])
            cached = self._cache[job] = (nodes, runs)
        return cached[1]

    def get_on_node(self, job: str, node: str) -> JobRuns:
        """Return a job's runs on one node."""
        return select_node(self._parts.get(job, {}), self._find_running(job), node)

    def _find_running(self, job: str) -> Mapping[str, Sequence[LiveRun]]:
        found = {node: runs[job] for node, runs in self._running.items() if job in runs}
        for name in self._names.list_former(job):
            for node, run in self.get(name).running:
                found[node] = (run, *found.get(node, ()))
        return found

    def list_running_nodes(self, job: str) -> set[str]:
        """Return the nodes that have an active run of ``job``."""
        return {node for node, _ in self.get(job).running}

    def list_running(self, job: str) -> list[tuple[str, LiveRun]]:
        """Return the runs of ``job`` that the nodes list as active, each with its node."""
        return [(node, run) for node, runs in self._find_running(job).items() for run in runs]

    def list_running_jobs(self) -> set[str]:
        """Return the jobs that have an active run on some node."""
        return {job for runs in self._running.values() for job in runs}

    def has_occurrence(self, job: str, scheduled_at: EpochSeconds) -> bool:
        """Return True if a node has started or skipped this occurrence or a later one."""
        for part in self._parts.get(job, {}).values():
            for row in reversed(part.rows):
                if (row.skipped_until or row.key.scheduled_at or 0) >= scheduled_at:
                    return True
        active = (run for runs in self._running.values() for run in runs.get(job, ()))
        return any((run.key.scheduled_at or 0) >= scheduled_at for run in active)

    def has_only_failures(self, job: str) -> bool:
        """Return True if the job has failures but no known success on some node."""
        for part in self._parts.get(job, {}).values():
            if part.failures and not any(row.outcome is Outcome.SUCCESS for row in part.rows):
                return True
        return False

    def list_recent_nodes(self, job: str, now: float) -> set[str]:
        """Return the nodes that ran or skipped ``job`` within ``RETIRED_AFTER``."""
        parts = self._parts.get(job, {})
        return {node for node, part in parts.items() if part.rows[-1].order > now - RETIRED_AFTER}

    def list_changed(self, version: int) -> list[tuple[str, str]]:
        """Return the (job, node) pairs that changed after ``version``, oldest change first."""
        return [*takewhile(lambda key: self._changed[key] > version, reversed(self._changed))][::-1]

    def iter_changes(self, cursor: Cursor, is_wanted: Callable[[str, str], bool]) -> Iterator[RunsChange]:
        """Yield the shared rows that the reader at ``cursor`` lacks, for each (job, node) that it wants."""
        for job, node in self.list_changed(cursor.page):
            part = self._parts.get(job, {}).get(node)
            if part is None or not is_wanted(job, node):
                continue
            rows = [row for row, version in zip(part.rows, part.versions, strict=True) if version > cursor.complete]
            if rows:
                # A reader that lacks only one row has counted the earlier failures itself.
                failures = part.failures if len(rows) > 1 else ()
                encoded = [dict(_encode_shared(row, node)) for row in rows]
                yield RunsChange(job, node, self._changed[job, node], encoded, failures)

    def prune(self, jobs: Container[str], members: Container[str], now: float) -> None:
        """Forget removed jobs, and the runs of former members that no longer affect a job's state."""
        for job, node in tuple(self._changed):
            if job not in jobs or (node not in members and not self._is_shown(job, node, now)):
                del self._changed[job, node]
                self._cache.pop(job, None)
                self._parts.get(job, {}).pop(node, None)
        self._parts = {job: parts for job, parts in self._parts.items() if parts}
        self._lost = {job: lost for job, lost in self._lost.items() if job in jobs}
        self._cache = {job: cached for job, cached in self._cache.items() if job in jobs}

    def _is_shown(self, job: str, node: str, now: float) -> bool:
        """Return True if the node's rows still affect the job's history, its state or its last failure."""
        part, runs = self._parts.get(job, {}).get(node), self.get(job)
        if part is None or runs.last_success is None:
            return part is not None
        if any(row.finished_at == runs.last_failure for row in part.rows):
            return True
        return part.rows[-1].order >= min(now - RETIRED_AFTER, runs.history[0].order, runs.last_success)


def _has_followed(rows: Sequence[RunRecord], run: LiveRun) -> bool:
    """Return True if one of the rows is that of the run, or of a run that began later."""
    return any(row.key.run_id == run.key.run_id or (row.started_at or 0) > run.started_at for row in rows)


def _list_orders(part: NodeRuns) -> list[float]:
    return [row.order for row in part.rows]


def _encode_shared(row: RunRecord, node: str) -> Mapping[str, Json]:
    """Return a row of a ``RunsChange``. It keeps its place in the order, which the receiver may be unable to find."""
    return {**encode_run(row, node), **({} if row.sorts_at is None else {"sortsAt": row.sorts_at})}


def decode_change(change: RunsChange) -> list[RunRecord]:
    """Return the intact rows of a change."""
    rows = []
    for data in change.rows:
        if (row := decode_run(change.job, {**data, "node": change.node})) is not None:
            at = data.get("sortsAt")
            rows.append(replace(row, sorts_at=at) if isinstance(at, float) else row)
    return rows

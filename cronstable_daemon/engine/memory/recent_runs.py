"""Keeps each job's recent history, last run and daily counts in memory."""

import heapq
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.daily_counts import Day
from cronstable.model.job import is_every_node
from cronstable.model.job_names import Moves
from cronstable.model.job_state import may_settle, select_deciding
from cronstable.model.output import discard_output, measure_output
from cronstable.model.results import LastRun, update_last_run
from cronstable.model.runs import RunRecord, identify_row, is_skipped_start, merge_rows
from cronstable_daemon.engine.memory.rules.row_order import is_fresh, order_stored, set_back

HISTORY_LENGTH = 20
"""The number of finished runs and skips that are kept in memory per job."""
OUTPUT_BYTES_PER_JOB = 8 << 20
OUTPUT_BYTES_IN_TOTAL = 32 << 20


class RecentRuns:
    """The finished runs in memory. Past an output budget, old runs lose their output but keep their row.

    The query methods return the same object until their content changes, so callers can cache by identity.
    """

    def __init__(self, clock: Clock, loaded: LoadedConfig) -> None:
        self._clock = clock
        self._loaded = loaded
        self._history: dict[str, tuple[RunRecord, ...]] = {}
        self._last: dict[str, LastRun] = {}
        self._older: dict[str, list[RunRecord]] = {}  # the rows of a job's state that have left its history
        self._days: dict[str, Day] = {}
        self._counted_since = clock.now()
        self._output_bytes: dict[str, int] = {}
        self._total_output_bytes = 0
        self._latest_skip: tuple[RunRecord, int] | None = None  # with its number of new occurrences
        self._history_view: Mapping[str, tuple[RunRecord, ...]] | None = None
        self._last_view: Mapping[str, LastRun] | None = None
        self._days_view: Mapping[str, Day] | None = None

    def get_history(self) -> Mapping[str, tuple[RunRecord, ...]]:
        """Return the finished runs and skips by job, oldest first."""
        if self._history_view is None:
            self._history_view = MappingProxyType(self._history.copy())
        return self._history_view

    def get_last_runs(self) -> Mapping[str, LastRun]:
        """Return the last run of each job that has run."""
        if self._last_view is None:
            self._last_view = MappingProxyType(self._last.copy())
        return self._last_view

    def get_daily_counts(self) -> Mapping[str, Day]:
        """Return each job's outcome counts on this node for the last 24 hours."""
        if self._days_view is None:
            self._days_view = MappingProxyType(self._days.copy())
        return self._days_view

    def list_for_state(self, job: str) -> Sequence[RunRecord]:
        """Return the rows from which ``judge_job`` works out a job's state, oldest first."""
        return (*self._older.get(job, ()), *self._history.get(job, ()))

    def combine(self, job: str, stored: Sequence[RunRecord], limit: int) -> tuple[RunRecord, ...]:
        """Return the newest ``limit`` of the job's rows in memory and the ``stored`` ones, oldest first."""
        return self._combine(job, self._history.get(job, ()), stored, limit)

    def count_new(self, record: RunRecord) -> int:
        """Return how many of the row's occurrences are new. A gap may be recorded again after it has grown.

        The row is either the one that was added last, or not added yet.
        """
        job = record.key.job
        if self._latest_skip is not None and self._latest_skip[0] is record:
            return self._latest_skip[1]
        if not is_skipped_start(record):
            return 1
        own = self._get_own_node(job)
        key = identify_row(record, own)
        known = (row.occurrences for row in self._history.get(job, ()) if identify_row(row, own) == key)
        return max(0, record.occurrences - max(known, default=0))

    def follows_future_row(self, record: RunRecord) -> bool:
        """Return True if a row has just finished, although an earlier row of its job is dated in the future."""
        now = self._clock.now().wall
        return any(row.finished_at > now for row in self._list_rows(record.key.job)) and is_fresh(record, now)

    def add(self, record: RunRecord) -> None:
        """Add a row to the history of its job."""
        self._latest_skip = None
        count = self.count_new(record)
        if is_skipped_start(record):
            self._latest_skip = (record, count)
        for (owned,) in self._loaded.names.group(record.key.job, [record]).values():
            self._add(owned, count)

    def _add(self, record: RunRecord, count: int) -> None:
        """Add a row of which ``count`` occurrences are new."""
        job = record.key.job
        now = self._clock.now()
        history = self._history.get(job, ())
        last_order = history[-1].order if history else 0.0
        is_newest = count == record.occurrences and last_order <= record.order <= now.wall
        if is_newest and not may_settle(record):
            # The row replaces no other and sorts last, so it needs no merge.
            self._set_history(job, (*self._older.get(job, ()), *history, record))
            self._set_last_run(job, update_last_run(self._last.get(job), [record]))
        else:
            self._insert(job, [record])
        if count and self._is_own(record):
            counted = record if count == record.occurrences else replace(record, skipped_count=count)
            day = self._days.get(job) or Day(self._counted_since)
            self._days[job] = day.counting(counted, now)
            self._days_view = None
        if measure_output(record) or job in self._output_bytes:
            self._limit_output(job)

    def merge(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Merge stored rows, from an earlier daemon or from other nodes, into the history of ``job``."""
        for owner, owned in self._loaded.names.group(job, rows).items():
            self._merge(owner, owned)

    def _merge(self, job: str, rows: Sequence[RunRecord]) -> None:
        day = self._days.get(job) or Day(self._counted_since)
        if day.recalled is None:
            counted = {identify_row(row) for row in self._history.get(job, ()) if self._is_own(row)}
            uncounted = (row for row in filter(self._is_own, rows) if identify_row(row) not in counted)
            own = merge_rows(len(rows), uncounted)
            if own:
                self._days[job] = day.recalling(own, self._clock.now())
                self._days_view = None
        self._insert(job, rows)
        self._limit_output(job)

    def _insert(self, job: str, rows: Sequence[RunRecord]) -> None:
        known = (*self._list_rows(job), *self._older.get(job, ()))
        merged = self._combine(job, known, rows, len(known) + len(rows))
        self._set_history(job, merged)
        self._set_last_run(job, update_last_run(None, merged))

    def _set_history(self, job: str, rows: tuple[RunRecord, ...]) -> None:
        """Keep the newest rows as the job's history, and the older rows that still decide the job's state."""
        self._history[job] = rows[-HISTORY_LENGTH:]
        self._history_view = None
        older = []
        if len(rows) > HISTORY_LENGTH:
            deciding = set(map(id, select_deciding(rows)))
            older = [discard_output(row) for row in rows[:-HISTORY_LENGTH] if id(row) in deciding]
        if older:
            self._older[job] = older
        else:
            self._older.pop(job, None)

    def move(self, moves: Moves) -> None:
        """Give the rows and the counts of these names to the jobs that own them now."""
        rows = {name: (*self._list_rows(name), *self._older.get(name, ())) for name in moves}
        days = {name: self._days.pop(name) for name in moves if name in self._days}
        self.forget(self._history.keys() - moves.keys())
        for name, day in days.items():
            if (new_name := moves[name]) is not None:
                self._days[new_name] = day
        for name, found in rows.items():
            for owner, owned in self._loaded.names.group(name, found).items():
                self._insert(owner, owned)
                self._limit_output(owner)

    def forget(self, keep: Container[str]) -> None:
        """Drop everything about the jobs that are not in ``keep``."""
        for name in [n for n in self._history if n not in keep]:
            self._total_output_bytes -= self._output_bytes.pop(name, 0)
            del self._history[name]
            self._last.pop(name, None)
            self._older.pop(name, None)
            if self._days.pop(name, None) is not None:
                # If the job is added again, its daily counts are complete only from now on.
                self._counted_since = self._clock.now()
        self._history_view = self._last_view = self._days_view = None

    def _is_own(self, record: RunRecord) -> bool:
        return record.node is None or record.node == self._loaded.node

    def _combine(
        self, job: str, known: Sequence[RunRecord], rows: Sequence[RunRecord], limit: int
    ) -> tuple[RunRecord, ...]:
        now = self._clock.now().wall
        rows = order_stored(rows, now)
        moved = set_back(known, rows, now)
        return merge_rows(limit, (moved.get(id(row), row) for row in known), rows, own_node=self._get_own_node(job))

    def _get_own_node(self, job: str) -> str | None:
        found = self._loaded.jobs.get(job)
        is_per_node = found is not None and is_every_node(found)
        return self._loaded.node if is_per_node else None

    def _set_last_run(self, job: str, last: LastRun | None) -> None:
        if last is None:
            return
        before = self._last.get(job)
        if before is None or last.run is not before.run or last.judged is not before.judged:
            self._last[job] = last
            self._last_view = None

    def _list_rows(self, job: str) -> Sequence[RunRecord]:
        """Return the job's rows, oldest first. Its last run may have left the history."""
        history = self._history.get(job, ())
        last = self._last.get(job)
        if last is None or (history and last.judged is history[-1]):
            return history
        listed = set(map(id, history))
        older = []
        for row in (last.judged, last.run):
            if row is not None and id(row) not in listed:
                listed.add(id(row))
                older.append(row)
        return [*older, *history]

    def _limit_output(self, job: str) -> None:
        """Apply both budgets. The jobs with the most output lose some first, so a noisy job spares the quiet ones."""
        while self._count_output(job) > OUTPUT_BYTES_PER_JOB and len(self._list_rows_with_output(job)) > 1:
            self._discard_oldest_output(job)
        if self._total_output_bytes <= OUTPUT_BYTES_IN_TOTAL:
            return
        largest = [(-size, name) for name, size in self._output_bytes.items()]
        heapq.heapify(largest)
        # Free a little more than needed, so that the jobs are not ranked again after every run.
        while self._total_output_bytes > OUTPUT_BYTES_IN_TOTAL * 0.99:
            name = largest[0][1]
            self._discard_oldest_output(name)
            heapq.heapreplace(largest, (-self._count_output(name), name))

    def _list_rows_with_output(self, job: str) -> list[RunRecord]:
        return [row for row in self._list_rows(job) if measure_output(row)]

    def _count_output(self, job: str) -> int:
        size = sum(map(measure_output, self._list_rows_with_output(job)))
        self._total_output_bytes += size - self._output_bytes.pop(job, 0)
        if size:
            self._output_bytes[job] = size
        return size

    def _discard_oldest_output(self, job: str) -> None:
        old = self._list_rows_with_output(job)[0]
        new = discard_output(old)
        self._history[job] = tuple(new if row is old else row for row in self._history[job])
        if last := self._last.get(job):
            self._last[job] = replace(
                last, run=new if last.run is old else last.run, judged=new if last.judged is old else last.judged
            )
        self._history_view = self._last_view = None

"""Finds the occurrences of a job that have a run or a row, from its history, the run lists and this daemon's memory."""

import math
from collections.abc import Mapping, Sequence

from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.job import Job
from cronstable.model.job_names import restore_name
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import KnownOccurrences, TimeRange, has_occurrence, read_past
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS
from cronstable_daemon.engine.state.rules.records import decode_run, make_stream_name
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.open_run import OpenRun


class RunsSnapshot(Struct, frozen=True):
    """The other daemons' listed runs and this daemon's rows in memory, by job. One serves a pass over many jobs.

    The run lists are read before any history, so a run that ends in between is seen in one of them.
    """

    listed: Mapping[str, Sequence[OpenRun]]
    rows: Mapping[str, Sequence[RunRecord]]
    has_lists: bool  # False if the store did not answer


@define(kw_only=True, eq=False, repr=False, slots=False)
class HistoryReader:
    """A reader that combines a job's rows, listed runs and handled times into ``KnownOccurrences``."""

    _loaded: LoadedConfig
    _state: StateClient
    _scopes: JobScopes
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _lists: RunLists
    _active: ActiveRuns
    _recorder: RunRecorder
    _due: DueQueue
    _clock: Clock

    async def read_runs(self) -> RunsSnapshot:
        """Read the run lists, and take the rows that are in memory now."""
        lists = await self._lists.read_others() if self._state.configured else []
        listed: dict[str, list[OpenRun]] = {}
        for stored in lists or ():
            for run in stored.runs:
                listed.setdefault(run.key.job, []).append(run)
        return RunsSnapshot(listed, self._recorder.recent.get_history(), has_lists=lists is not None)

    def recall(self, job: Job, runs: RunsSnapshot) -> KnownOccurrences:
        """Return which of the job's occurrences have a run or a row, without reading the stored history."""
        return self._combine(job, runs, (), -math.inf)

    async def read(
        self, job: Job, runs: RunsSnapshot, gap: TimeRange, *, is_tail_enough: bool
    ) -> KnownOccurrences | None:
        """Return which occurrences in ``gap`` have a run or a row, or None if the store did not answer.

        The newest rows are read first. A second, longer read follows unless they cover the gap. With
        ``is_tail_enough``, they only have to reach back to the last start inside the gap.
        """
        if not self._state.configured:
            return self.recall(job, runs)
        if (past := await self._read_name(job, runs, gap, is_tail_enough=is_tail_enough)) is None:
            return None
        for name in self._snapshots.list_former_names(job):
            if (former := await self._read_former(restore_name(job, name), runs, gap)) is None:
                return None
            complete_after = max(past.complete_after, former.complete_after)
            past = KnownOccurrences(past.known + former.known, past.on_time + former.on_time, complete_after)
        return past

    async def _read_former(self, job: Job, runs: RunsSnapshot, gap: TimeRange) -> KnownOccurrences | None:
        """Read what is known under a former name. Its checkpoint shows a start whose row a crash has lost."""
        past = await self._read_name(job, runs, gap, is_tail_enough=False)
        if past is None or (checkpoint := await self._checkpoints.read(job)) is None:
            return None
        return replace(past, on_time=(*past.on_time, TimeRange.of(checkpoint.through)))

    async def _read_name(
        self, job: Job, runs: RunsSnapshot, gap: TimeRange, *, is_tail_enough: bool
    ) -> KnownOccurrences | None:
        past = None
        for limit in (HISTORY_LENGTH, MAX_SEARCHED_ROWS):
            if not runs.has_lists or (rows := await self.read_rows(job.name, limit)) is None:
                return None
            # The first row shows how far back the read reaches. It may not have the lowest time, because a clock that
            # was behind can have dated later rows.
            first = (row.finished_at for row in rows if row.finished_at <= self._clock.now().wall)
            oldest = next(first, min((row.finished_at for row in rows), default=-math.inf))
            past = self._combine(job, runs, rows, oldest if self.may_be_cut(rows, limit) else -math.inf)
            frontier = past.find_frontier(gap)
            if rows and rows[0].finished_at > oldest and self.may_be_cut(rows, limit):
                # Either clock may have been the wrong one, so the rows do not show how far back they reach.
                continue
            holes, _ = past.split(gap, None, is_proven=False)
            if self.may_be_cut(rows, limit) and any(has_occurrence(job.schedule, hole) for hole in holes):
                # An occurrence has no row. It may be among the older ones, after a slow clock or a store outage.
                continue
            if past.complete_after <= gap.after:
                break
            if is_tail_enough and frontier > gap.after:
                # Rows from after the gap can push the last rows before a crash out of a short read. The last start is
                # therefore trusted only if most rows are from before the end of the gap.
                earlier_rows = [row for row in rows if row.finished_at < gap.until + 1]
                if 2 * len(earlier_rows) > len(rows):
                    break
        return past

    async def read_rows(self, job: str, limit: int) -> list[RunRecord] | None:
        """Return the job's newest stored rows, or None if the store did not answer."""
        stored = await self._state.read(make_stream_name("runs", job), limit=limit)
        if stored is None:
            return None
        rows = (decode_run(job, data) for data in stored)
        return [row for row in rows if row is not None]

    def may_be_cut(self, rows: Sequence[RunRecord], limit: int) -> bool:
        """Return True if the job may have had older rows than ``rows``, which a read with ``limit`` has returned."""
        kept = None if self._state.policy is None else self._state.policy.max_runs_per_job
        return len(rows) >= min(limit, kept or limit)

    def is_own(self, job: Job, run: RunRecord | OpenRun) -> bool:
        """Return True if a row or a run counts for this node. Another node's does not, if each node runs the job."""
        if self._scopes.get(job).all_runs or run.node in (None, self._loaded.node):
            return True
        return self._snapshots.may_be_renamed and (run.key.nominal_time or 0) <= self._due.since

    def _combine(
        self, job: Job, runs: RunsSnapshot, stored: Sequence[RunRecord], complete_after: float
    ) -> KnownOccurrences:
        name = job.name
        rows = [row for row in (*runs.rows.get(name, ()), *stored) if self.is_own(job, row)]
        running = [run.key for run in runs.listed.get(name, ()) if self.is_own(job, run)]
        running += [run.key for run in self._active.list_runs(name)]
        return read_past(rows, running, self._due.list_handled(name), complete_after, self._clock.now().wall)

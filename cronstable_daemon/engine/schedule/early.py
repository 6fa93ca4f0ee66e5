"""Keeps an occurrence that a fast clock has started early from starting again when its time really comes."""

from collections.abc import Iterable, Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import DecisionRecord, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.rules.job_snapshot import identify_job
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, list_early
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS
from cronstable_daemon.system.concurrency import for_each

SEARCH_TIMEOUT: Final[Seconds] = 2.0
"""How long the scheduler waits for the history after the clock was set back."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class EarlyStarts(RunObserver):
    """Tells the queue of due occurrences which times have been handled, by this daemon or by an earlier one."""

    _gate: Gate
    _claims: ClaimLogClient
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _history_reader: HistoryReader
    _recorder: RunRecorder

    def __attrs_post_init__(self) -> None:
        self._suspects: dict[str, None] = {}  # the jobs whose stored history may hold more early rows
        self._wake = EventWakeup()

    def on_decided(self, record: DecisionRecord) -> None:
        if record.scheduled_at is not None and record.decision.verdict is Verdict.RUN:
            self._due.mark(record.job, TimeRange.of(record.scheduled_at))
            if record.scheduled_at > record.decided_at:
                # It has waited since before the clock was set back.
                self._snapshots.wake()

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        found = self._gate.jobs.get(job)
        if found is not None and self._mark(found, rows) and not self._claims.needs_claim(found):
            self._suspects[job] = None
            self._wake.set()

    def _get_position(self) -> EpochSeconds:
        """Return the time after which the scheduler has yet to start occurrences. It may lag behind the clock."""
        return self._due.since if self._due.through is None else self._due.through

    def _mark(self, job: Job, rows: Iterable[RunRecord]) -> bool:
        """Mark the future times that have a row. Return True if one of them was not marked yet."""
        now = self._get_position()
        ahead = (row for row in rows if _is_scheduled_after(row, now))
        own = (row for row in ahead if self._history_reader.is_own(job, row))
        is_new = False
        for at in list_early(own, now):
            if self._due.mark(job.name, TimeRange.of(at)):
                is_new = True
        if is_new:
            self._snapshots.wake()
        return is_new

    async def restore(self) -> None:
        """Before the first start, search the history if the last daemon's clock was ahead."""
        await self._snapshots.wait_read()
        now = self._get_position()
        await self._apply_snapshots()
        # The history of some jobs may have been read before the jobs were loaded.
        for name, rows in self._recorder.recent.get_history().items():
            self.on_restored(name, rows)
        for job in self._gate.jobs.values():
            stored = self._snapshots.get_stored(job)
            if stored is not None and stored.at > now and not self._claims.needs_claim(job):
                self._suspects[job.name] = None
        await self._search()

    async def follow_step_back(self) -> None:
        """Find what earlier daemons have handled beyond the corrected time."""
        now = self._get_position()
        for name, rows in self._recorder.recent.get_history().items():
            if (job := self._gate.jobs.get(name)) is not None:
                self._mark(job, rows)
                has_snapshot = self._snapshots.get_stored(job) is not None
                if has_snapshot and all(_is_scheduled_after(row, now) for row in rows):
                    # All rows in memory are early, so the older rows in the store may be early too.
                    self._suspects[name] = None
        with anyio.move_on_after(SEARCH_TIMEOUT):
            await self._search()
        self._wake.set()

    async def run(self) -> None:
        """Finish the searches that the scheduler could not wait for, until cancelled."""
        await self._snapshots.wait_read()
        await self._apply_snapshots()
        while True:
            await self._search()
            await self._wake.wait()
            self._wake.clear()

    async def _apply_snapshots(self) -> None:
        async def apply(job: Job) -> None:
            if (stored := self._snapshots.get_stored(job)) is not None and stored.early:
                for span in stored.early.get(identify_job(job), ()):
                    self._due.mark(job.name, span)
                    self._snapshots.wake()

        if self._snapshots.has_early:
            await for_each(self._gate.jobs.values(), apply)

    async def _search(self) -> None:
        if self._suspects:
            await self._mark_open_runs()
            await for_each(list(self._suspects), self._search_job)

    async def _mark_open_runs(self) -> None:
        """Mark the future times of other daemons' runs. Such a run has no row until its daemon counts as dead."""
        for name, runs in (await self._history_reader.read_runs()).listed.items():
            for run in runs:
                job = self._gate.jobs.get(name)
                at = run.key.scheduled_at or 0
                if job is not None and at > self._get_position() and self._history_reader.is_own(job, run):
                    self._due.mark(name, TimeRange.of(at))

    async def _search_job(self, name: str) -> None:
        """Mark the job's future times that have a stored row. Read more rows only if the first read may lack some."""
        job = self._gate.jobs.get(name)
        for limit in (HISTORY_LENGTH, MAX_SEARCHED_ROWS):
            if job is None or not (rows := await self._history_reader.read_rows(job.name, limit)):
                break
            self._mark(job, rows)
            now = self._get_position()
            if not self._history_reader.may_be_cut(rows, limit) or not list_early(rows, now):
                break
            oldest = rows[0].key.scheduled_at or 0
            stored = self._snapshots.get_stored(job)
            if limit == MAX_SEARCHED_ROWS and stored is not None and oldest > now:
                # The older rows are trimmed. The last daemon has handled every time since it began to run.
                since = stored.since.get(identify_job(job), oldest)
                self._due.mark(name, TimeRange(max(now, stored.running_since, since), oldest))
        self._suspects.pop(name, None)


def _is_scheduled_after(row: RunRecord, now: EpochSeconds) -> bool:
    return (row.key.scheduled_at or 0) > now

"""Stores the history of runs and skips, and reads it back after a start."""

import logging
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, Json, is_every_node
from cronstable.model.printable import format_count
from cronstable.model.results import select_results
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger, merge_rows
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH, RecentRuns
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.line_records import LineRecords
from cronstable_daemon.engine.state.outages import compute_patience, needs_answer, wait_for_answer
from cronstable_daemon.engine.state.queue_writer import BULK_TASKS
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS, RowReader
from cronstable_daemon.engine.state.rules.late_rows import reaches_back
from cronstable_daemon.engine.state.rules.records import (
    IN_ORDER,
    WriteKind,
    decode_run,
    encode_run,
    make_stream_name,
)
from cronstable_daemon.engine.state.write_queue import Write
from cronstable_daemon.model.open_run import OpenRun

MAX_AGE: Final[Seconds] = 20.0
"""How long a job's last run, as read from a shared store, counts as up to date."""
READERS: Final = 8
"""The number of concurrent reads when the history is urgent or the store is shared.

A local disk is otherwise read one job at a time, which takes about half the CPU time.
"""
POLL_INTERVAL: Final[Seconds] = 5.0
"""How often missing history is requested from the store."""


def _has_success(rows: Sequence[RunRecord]) -> bool:
    """Return True if one of the rows is an ordinary success, so that no decision needs an older row."""
    return any(map(_is_ordinary_success, rows))


def _is_ordinary_success(row: RunRecord) -> bool:
    """Return True for a success without parameters that is no repair. A repair may be for a time before a failure."""
    if row.outcome is not Outcome.SUCCESS:
        return False
    key = row.key
    is_rerun = key.attempt and key.trigger is not Trigger.RETRY
    return not (key.params or key.requested_for or is_rerun)


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunHistory:
    """Writes new history rows and reads stored ones, both in the background."""

    _loaded: LoadedConfig
    _state: StateClient
    _line_records: LineRecords
    _versions: JobVersions
    _rows: RowReader
    _recent: RecentRuns
    _advisers: Advisers
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._known: set[str] = set()
        self._read_at: dict[str, float] = {}
        self._outdated: set[str] = set()  # the jobs that may own other rows than at their last read
        self._restored = anyio.Event()
        self._woken = EventWakeup()
        self._writes: deque[Write] = deque()

    def store(self, record: RunRecord) -> Write | None:
        """Queue a row for the store. Return None without a store, or if the queue is full."""
        policy = self._state.policy
        if policy is None:
            return None
        row = encode_run(self._loaded.names.lines.stamp(record), self._loaded.node)
        if self._recent.follows_future_row(record):
            row = {**row, IN_ORDER: True}
        while self._writes and self._writes[0].over.is_set():
            self._writes.popleft()
        job = record.key.job
        keep = self._choose_retention(job, policy.max_runs_per_job)
        write = self._state.write(WriteKind.RUN_RECORD, make_stream_name("runs", job), row, keep=keep)
        if write is not None:
            self._writes.append(write)
            if not _is_ordinary_success(record):
                write.before_trim = partial(self._keep_results, job, keep)
        return write

    def _choose_retention(self, job: str, keep: int | None) -> int | None:
        """Return how many rows the job's stream keeps. A parent, or a job with work to repair, may exceed ``keep``."""
        if keep is None:
            return None
        if job in self._loaded.config.rules.parents:
            keep = max(keep, MAX_SEARCHED_ROWS)
        if self._advisers.undone.may_have_undone(job):
            keep = max(keep, MAX_HISTORY_ROWS)
        return keep

    async def _keep_results(self, job: str, keep: int | None) -> int | None:
        """Copy the rows that decisions need to ``results/<job>``. Return ``keep``, or None without an answer."""
        if (newest := await self._rows.read(job, HISTORY_LENGTH, gaps=True)) is None:
            return None
        trim_spares_newest = keep is None or keep > 2 * HISTORY_LENGTH
        newest_suffice = len(newest) < HISTORY_LENGTH or _has_success(newest)
        if trim_spares_newest and newest_suffice:
            return keep
        if (rows := await self._rows.read(job, MAX_SEARCHED_ROWS, gaps=True, with_results=True)) is None:
            return None
        if not (results := select_results(merge_rows(len(rows), rows))):
            return keep
        copies: list[Json] = [{**encode_run(row, self._loaded.node), IN_ORDER: True} for row in results]
        data: dict[str, Json] = {"rows": copies, "at": self._clock.now().wall}
        is_copied = await self._state.append(WriteKind.RUN_RECORD, make_stream_name("results", job), data, keep=1)
        return keep if is_copied else None

    async def wait_stored(self, timeout: Seconds) -> bool:
        """Wait for the rows that are queued now. Return False if one is dropped or not stored within ``timeout``."""
        writes = [write for write in self._writes if not write.over.is_set()]
        with anyio.move_on_after(timeout):
            for write in writes:
                await write.over.wait()
        return all(write.is_stored for write in writes)

    async def runs(self, job: str, limit: int) -> Sequence[RunRecord]:
        """Return a job's latest runs, newest first. Only rows in memory are returned if the store does not answer."""
        stored = await self._rows.read(job, limit, gaps=True) if limit > 0 and self._state.configured else ()
        if stored and len(stored) < limit and not _has_success(stored):
            stored = await self._rows.read(job, limit, gaps=True, with_results=True)
        return self._recent.combine(job, stored or (), limit)[::-1]

    async def read_latest(self, job: str) -> Sequence[RunRecord] | None:
        """Return a job's latest stored and local rows, oldest first, or None if the store did not answer."""
        if job not in self._loaded.jobs:
            await self._versions.wait_current()  # It may only have been renamed.
        stored = await self._rows.read(job, HISTORY_LENGTH)
        return None if stored is None else self._recent.combine(job, stored, HISTORY_LENGTH)

    async def read_stored(self, job: str, limit: int) -> Sequence[RunRecord] | None:
        """Return a job's newest stored rows, oldest first, or None if one of them cannot be read."""
        return await self._rows.read(job, limit)

    # -- runs of other daemons ----------------------------------------------------------------------------------------

    def merge(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Add the rows of an earlier daemon or another node to the history in memory."""
        self._recent.merge(job, rows)
        self._observers.notify(RunObserver.on_restored, job, rows)

    async def read_since(self, run: OpenRun) -> Sequence[RunRecord] | None:
        """Return the stored rows among which the run's row would be, or None if the store did not answer."""
        job = run.key.job
        since = run.started_at or run.key.scheduled_at or 0
        for limit in (HISTORY_LENGTH, MAX_SEARCHED_ROWS):
            stored = await self._state.read(make_stream_name("runs", job), limit=limit, gaps=True)
            if stored is None:
                return None
            decoded = (decode_run(job, data) for data in stored)
            rows = [row for row in decoded if row is not None]
            if len(stored) < limit or reaches_back(rows, limit, since):
                break
        return rows

    def find_row(self, run: OpenRun, stored: Sequence[RunRecord] | None) -> RunRecord | None:
        """Return the run's row, if it is in memory or among the ``stored`` rows."""
        known = (*self._recent.get_history().get(run.key.job, ()), *(stored or ()))
        merged = merge_rows(1, (row for row in known if row.key.run_id == run.key.run_id))
        return merged[0] if merged else None

    # -- onlyIfLastSucceeded ------------------------------------------------------------------------------------------

    def list_for_state(self, job: str) -> Sequence[RunRecord]:
        """Return the rows in memory that decide a job's state, oldest first."""
        return self._recent.list_for_state(job)

    def is_in_doubt(self, job: str) -> bool:
        """Return True if the store may have newer rows of the job, and ``fail-closed`` forbids a start without them."""
        return self._state.fail_closed and (self._state.error is not None or not self._is_known(job))

    async def wait_current(self, job: Job, key: RunKey) -> bool:
        """Wait briefly for the rows that decide the job's hold. Return False if the run must be missed without them.

        A stop ends the wait. The run's last check then leaves it to the next daemon.
        """
        if not needs_answer(self._state, key):
            return True
        if is_every_node(job) and self.is_loaded(job.name):
            return True  # Only this node's runs count, and it knows them.

        async def is_over() -> bool:
            return self._loaded.stopping or await self.update(job.name)

        patience = compute_patience(job, key, self._clock.now().wall)
        return await wait_for_answer(is_over, patience, self._state, self._clock)

    async def update(self, job: str) -> bool:
        """Read the job's last runs, unless they are up to date. Return False if the store does not answer."""
        if self._state.is_open and not self._is_known(job):
            await self._versions.wait_current()
            self._forget_outdated()
            await self._restore([job], 1)
        return self._state.is_open and self._is_known(job)

    def is_loaded(self, job: str) -> bool:
        """Return True if the job's stored history has been read under its present names, or there is no store."""
        return not self._state.configured or (job in self._known and job not in self._outdated)

    def _is_known(self, job: str) -> bool:
        read_at = self._read_at.get(job)
        if read_at is None or job in self._outdated or not self._versions.is_read:
            return False
        return not self._state.shared or self._clock.now().boot <= read_at + MAX_AGE

    async def wait_restored(self) -> None:
        """Wait until the history of the jobs with ``onlyIfLastSucceeded`` has been read."""
        if any(job.options.only_if_last_succeeded for job in self._loaded.jobs.values()):
            await self._restored.wait()

    # -- after the start ----------------------------------------------------------------------------------------------

    def follow_reload(self) -> None:
        """Read a history again if its job comes back."""
        jobs = self._loaded.jobs
        self._known = self._known.intersection(jobs)
        self._read_at = {name: at for name, at in self._read_at.items() if name in jobs}
        self.wake()

    def read_again(self, jobs: Iterable[str]) -> None:
        """Have the history of these jobs read as if they were new."""
        self._outdated.update(jobs)
        self.wake()

    def wake(self) -> None:
        """Read the last runs now, because this node may have taken over from the node that ran them."""
        self._woken.set()

    async def run(self) -> None:
        """Read the stored history for each new store and each new job, until cancelled."""
        generation = 0
        while True:
            opened = await self._state.wait_open()
            self._woken.clear()
            if opened != generation:
                self._known.clear()
                self._read_at.clear()
                generation = opened
            await self._line_records.restore(opened)
            await self._versions.wait_current()
            self._forget_outdated()
            jobs = self._loaded.jobs
            gated = [job.name for job in jobs.values() if job.options.only_if_last_succeeded]
            if not self._state.shared:  # In a shared store, other nodes add rows, so these are read in each round.
                gated = [name for name in gated if name not in self._known]
            await self._restore(gated, READERS)
            self._restored.set()
            unread = [name for name in jobs if name not in self._known]
            await self._restore(unread, self._choose_readers())
            await self._woken.wait(POLL_INTERVAL)

    def _choose_readers(self) -> int:
        if self._state.takes_bulk_calls:
            return BULK_TASKS
        return READERS if self._state.shared else 1

    def _forget_outdated(self) -> None:
        while self._outdated:
            name = self._outdated.pop()
            self._known.discard(name)
            self._read_at.pop(name, None)

    def _follows_last_read(self, job: str, rows: Sequence[RunRecord]) -> bool:
        """Return True if ``rows`` reach back to the last read of the job, so that no row was missed."""
        now = self._clock.now()
        return job in self._read_at and now.wall - rows[0].finished_at > now.boot - self._read_at[job]

    async def _read_deciding(self, job: str, *, is_gated: bool, is_first: bool) -> Sequence[RunRecord] | None:
        """Read a job's newest rows, and older ones if its state may depend on them. Return None without an answer."""
        # A gated job allows no gaps, because an older row must not stand in for its last run.
        gaps = not is_gated
        limit = MAX_SEARCHED_ROWS if is_first and is_gated else HISTORY_LENGTH
        rows = await self._rows.read(job, limit, gaps=gaps)
        if rows and not _has_success(rows) and not self._follows_last_read(job, rows):
            return await self._rows.read(job, MAX_SEARCHED_ROWS, gaps=gaps, with_results=True)
        return rows

    async def _restore(self, names: Sequence[str], readers: int) -> None:
        """Merge the stored rows of these jobs into memory. So many ``readers`` take their names from one iterator."""
        started = self._clock.now().boot
        if not names:
            return
        jobs = self._loaded.jobs
        waiting = iter(names)
        found = 0

        async def read() -> None:
            nonlocal found
            for name in waiting:
                job = jobs.get(name)
                if job is None:
                    # A reload removed it while others were read.
                    continue
                is_first = name not in self._known
                rows = await self._read_deciding(name, is_gated=job.options.only_if_last_succeeded, is_first=is_first)
                if rows is None and self._state.is_open:
                    continue  # Only this stream cannot be read.
                if rows is None:
                    return
                self._known.add(name)
                self._read_at[name] = self._clock.now().boot
                if rows:
                    if is_first:
                        found += 1
                    self.merge(name, rows)

        async with anyio.create_task_group() as tasks:
            for _ in range(min(readers, len(names))):
                tasks.start_soon(read)
        if found:
            count = format_count(found, "job")
            self._log.info("state: loaded the history of %s in %.1f s", count, self._clock.now().boot - started)

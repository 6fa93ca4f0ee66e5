"""Saves waiting attempts in the job-set snapshot across an orderly restart, unless a claim log holds them."""

from __future__ import annotations

from collections.abc import Sequence
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.admission.rules.breaks import is_overtaken
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.values import SHORTEST_WINDOW
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.recent_runs import HISTORY_LENGTH
from cronstable.engine.missed.history_reader import HistoryReader
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.rules.job_snapshot import WAIT_BYTES, SavedWait
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.occurrences.ranges import TimeRange
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.system.concurrency import for_each

RETRY_DELAY: Final[Seconds] = 1.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class SavedWaits:
    """Saves the waiting attempts at a stop, and puts them back into the admission queue after the next start.

    A crash saves nothing. ``Downtime`` then treats them like any other occurrence without a run or a row.
    """

    _gate: Gate
    _claims: LocalClaims
    _admissions: Admissions
    _dispatcher: Dispatcher
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _history_reader: HistoryReader
    _journal: Journal
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_resuming = False

    @property
    def is_restored(self) -> bool:
        """True once the last daemon's waiting attempts are back in the admission queue."""
        return self._snapshots.is_read and not (self._snapshots.waits or self._is_resuming)

    def stop(self) -> None:
        """Leave the waiting attempts to the next daemon, or record that they are missed."""
        capacity = WAIT_BYTES - sum(wait.size for wait in self._snapshots.waits)
        for attempt, why in self._admissions.take_unlogged():
            job, wait = attempt.job, _describe(attempt)
            if self._claims.needs_claim(job) and wait is not None:
                # It was to start without a claim, and the other nodes have tried the same.
                self._journal.record(job, wait.at, Decision(Verdict.SKIP, Reason.STOPPING))
            elif wait is not None and self._snapshots.can_write and wait.size <= capacity:
                capacity -= wait.size
                self._snapshots.waits.append(wait)
            else:
                evidence = MappingProxyType({"detail": why})
                self._journal.record(job, attempt.scheduled_at, Decision(Verdict.SKIP, Reason.WAIT_ABANDONED, evidence))

    async def run(self) -> None:
        """Resume the saved attempts once."""
        await self._snapshots.wait_read()
        saved, rows = self._snapshots.waits, dict[str, Sequence[RunRecord]]()
        if not saved:
            return

        async def read(name: str) -> None:
            job = self._gate.jobs.get(name)
            while job is not None and (found := await self._history_reader.read_rows(job, HISTORY_LENGTH)) is None:
                await self._clock.sleep(RETRY_DELAY)
            rows[name] = () if job is None else [row for row in found or () if self._history_reader.is_own(job, row)]

        await for_each(dict.fromkeys(wait.job for wait in saved), read)
        self._is_resuming = True
        # The store must forget them before one starts. Otherwise a crash could start it again.
        while not await self._snapshots.forget_waits():
            await self._clock.sleep(RETRY_DELAY)
        for wait in saved:
            if not any(row.key.scheduled_at == wait.at and row.key.attempt >= wait.attempt for row in rows[wait.job]):
                self._resume(wait)
        self._is_resuming = False

    def _resume(self, wait: SavedWait) -> None:
        job, now = self._gate.jobs.get(wait.job), self._clock.now().wall
        if job is None or self._claims.needs_claim(job):
            key = RunKey("", wait.job, wait.at)
            self._journal.add_row(RunRecord(key, Outcome.SKIPPED, None, None, now, None, None, Reason.DISABLED.value))
            return
        self._due.mark(job.name, TimeRange.of(wait.at))
        if not wait.attempt and is_overtaken(job, wait.at, self._snapshots.saved_at, now - SHORTEST_WINDOW):
            self._journal.record(job, wait.at, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW))
            return
        cause = Cause.RERUN if wait.attempt else Cause.MISSED if wait.is_late else Cause.DUE
        self._dispatcher.start(Attempt(job, cause, wait.at, wait.attempt, deadline=wait.deadline), is_last_try=True)


def _describe(attempt: Attempt) -> SavedWait | None:
    if attempt.scheduled_at is None:
        return None
    is_late = attempt.cause is not Cause.DUE
    return SavedWait(attempt.job.name, attempt.scheduled_at, attempt.number, is_late, attempt.deadline)

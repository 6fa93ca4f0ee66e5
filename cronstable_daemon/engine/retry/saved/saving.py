"""Saves the waiting retries of this daemon in the state store and the claim log."""

from collections.abc import Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Clock, Seconds
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.edits import find_line_key, is_pinned
from cronstable_daemon.engine.retry.rules.entry_format import make_entry_key
from cronstable_daemon.engine.retry.rules.records import (
    FailedRun,
    Pending,
    PlannedAttempt,
    Settled,
    round_to_microseconds,
)
from cronstable_daemon.engine.retry.rules.sequence import RetrySequence
from cronstable_daemon.engine.retry.saved.states import PendingWrite, RetryState, SavedRetry
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.system.background_tasks import BackgroundTasks
from cronstable_daemon.system.bounded_dict import BoundedDict

STORE_RETRY_DELAY: Final[Seconds] = 5.0
LOG_CHECKS: Final[Sequence[Seconds]] = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
"""The pauses between the checks of whether the claim log has a new outbox entry."""
ENDS_KEPT: Final = 10_000


@define(kw_only=True, eq=False, repr=False, slots=False)
class SavedRetries:
    """The current retries of this daemon, at most one per job.

    Each gets a "pending" record in the state store. It also gets an outbox entry in the claim log, for as long as
    another leader could not find that record. The writes happen in the background.
    """

    _retry_log: RetryLog
    _retry_entries: RetryEntries
    _scopes: JobScopes
    _background: BackgroundTasks
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._state = self._retry_log.state
        self._current: dict[str, SavedRetry] = {}
        self._closing_records: dict[tuple[str, int], Settled] = BoundedDict(ENDS_KEPT)

    # -- the current retries ------------------------------------------------------------------------------------------

    def get(self, name: str) -> SavedRetry | None:
        """Return the job's current retry."""
        return self._current.get(name)

    def pop(self, name: str) -> SavedRetry | None:
        """Remove the job's current retry, and return it. The caller gives it its next state."""
        return self._current.pop(name, None)

    def is_current(self, retry: SavedRetry) -> bool:
        """Return True if ``retry`` is still the current retry of its job."""
        return self._current.get(retry.job.name) is retry

    def has_attempt(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if the job's current retry stands for the attempt ``planned``."""
        retry = self._current.get(name)
        return retry is not None and retry.planned.identity == planned.identity

    def needs_outbox_entry(self, name: str, key: str) -> bool:
        """Return True if the outbox entry ``key`` is the only copy of a current retry outside this daemon."""
        retry = self._current.get(name)
        return retry is not None and not retry.is_stored and make_entry_key(retry.pending) == key

    def doubt_all(self) -> None:
        """Note that the leadership has changed, so that another node may have dealt with the current retries."""
        for retry in self._current.values():
            retry.is_in_doubt = True

    # -- the attempts that this daemon has closed. The store may have lost those records. -----------------------------

    def get_closing_record(self, planned: PlannedAttempt) -> Settled | None:
        """Return the record with which this daemon has launched or ended an attempt."""
        return self._closing_records.get(planned.identity)

    def note_closed(self, planned: PlannedAttempt, record: Settled) -> None:
        """Note that this daemon has launched or ended an attempt."""
        self._closing_records[planned.identity] = record

    def note_reopened(self, planned: PlannedAttempt) -> None:
        """Note that an attempt waits again, here or for another daemon."""
        self._closing_records.pop(planned.identity, None)

    # -- saving -------------------------------------------------------------------------------------------------------

    def save(self, job: Job, sequence: RetrySequence, failed: RunRecord, *, is_owner: bool) -> None:
        """Keep and save the sequence's waiting attempt, unless it is saved already."""
        current = self._current.get(job.name)
        if current is None or current.planned.identity != (sequence.first.run_id, sequence.next_attempt):
            retry = SavedRetry(job, self._make_pending(self._plan(job, sequence, failed)))
        elif current.state is RetryState.LAUNCHED:
            # The attempt has not started after all. The new record revokes its launch.
            planned = replace(self._plan(job, sequence, failed), armed_at=current.planned.armed_at)
            pending = replace(
                self._make_pending(planned),
                revoked_tokens=current.list_revoked_tokens(),
                logged_in=current.pending.logged_in,
            )
            retry = current.continue_as(RetryState.WAITING, pending)
            retry.job = job
        else:
            return
        retry.is_in_doubt = not is_owner
        self._make_current(retry)

    def adopt(self, job: Job, pending: Pending, *, is_stored: bool, is_in_doubt: bool) -> None:
        """Take over a retry that another daemon has planned. ``is_stored`` is True if the store has ``pending``."""
        write = PendingWrite.CONFIRMED if is_stored else PendingWrite.UNSENT
        self._make_current(SavedRetry(job, pending, write=write, is_adopted=True, is_in_doubt=is_in_doubt))

    def _plan(self, job: Job, sequence: RetrySequence, failed: RunRecord) -> PlannedAttempt:
        first, wait = sequence.first, sequence.waiting
        assert wait is not None
        now = self._clock.now()
        return PlannedAttempt(
            attempt=wait.attempt,
            first_run_id=first.run_id,
            scheduled_at=first.scheduled_at,
            job_digest=hash_job(job),
            not_before=round_to_microseconds(now.wall + max(0.0, wait.due - now.boot)),
            armed_at=round_to_microseconds(now.wall),
            requested_for=first.requested_for,
            failed=FailedRun.from_record(failed, self._retry_log.node),
            params=first.params,
            started_by=first.started_by,
            round_start=sequence.policy.find_round_start(wait.attempt),
            line_key=find_line_key(job),
            is_pinned=is_pinned(job),
        )

    def _make_pending(self, planned: PlannedAttempt) -> Pending:
        retry_log = self._retry_log
        return Pending(
            planned, retry_log.node, retry_log.make_token(), retry_log.read_time(), boot_id=retry_log.boot_id
        )

    def _make_current(self, retry: SavedRetry) -> None:
        """Make ``retry`` the current retry of its job, in place of an earlier one, and start its writes."""
        name = retry.job.name
        earlier = self._current.get(name)
        self._current[name] = retry
        self.note_reopened(retry.planned)
        if earlier is not None:
            earlier.move_to(RetryState.ENDED)
            if make_entry_key(earlier.pending) != make_entry_key(retry.pending):
                self._retry_entries.remove(earlier.pending)
        if self.must_be_logged(retry):
            self._retry_entries.put(name, retry.pending)
        if self._state.configured:
            self.start_writing(retry)

    def must_be_logged(self, retry: SavedRetry) -> bool:
        """Return True if the job uses the claim log, and the next leader could not find the retry in the store."""
        can_be_found = retry.is_stored and self._scopes.can_move_retry(retry.job)
        return self._retry_entries.is_used_for(retry.job) and not can_be_found

    def start_writing(self, retry: SavedRetry) -> None:
        """Write the retry's "pending" record in the background."""
        self._background.start(partial(self._write, retry))

    async def _write(self, retry: SavedRetry) -> None:
        await self._write_pending(retry)
        if not (retry.is_stored and self._retry_entries.is_used_for(retry.job)):
            return
        if not self._scopes.can_move_retry(retry.job):
            await self._mark_as_logged(retry)
        elif self.is_current(retry) and not retry.is_in_doubt:
            self._retry_entries.remove(retry.pending)

    async def _write_pending(self, retry: SavedRetry) -> None:
        """Try until the store confirms the record, or the retry no longer wants it."""
        name = retry.job.name
        while retry.wants_pending_record and not retry.is_stored:
            if not self._state.is_open:
                with anyio.move_on_after(STORE_RETRY_DELAY):
                    await self._state.wait_open()
                continue
            async with self._retry_log.get_lock(name):
                if retry.wants_pending_record:
                    if retry.write is PendingWrite.UNSENT:
                        retry.write = PendingWrite.SENT
                    is_confirmed = await self._retry_log.append(name, retry.pending)
                    retry.write = PendingWrite.CONFIRMED if is_confirmed else PendingWrite.SENT
            if retry.wants_pending_record and not retry.is_stored:
                await self._clock.sleep(STORE_RETRY_DELAY)

    async def _mark_as_logged(self, retry: SavedRetry) -> None:
        """Store that the log has the outbox entry. If it is gone after a restart, another leader has ended it."""
        if retry.pending.logged_in is not None:
            return
        for pause in LOG_CHECKS:
            await self._clock.sleep(pause)
            if retry.state is not RetryState.WAITING:
                return
            if (fence := self._retry_entries.find_fence(retry.pending)) is not None:
                retry.pending = replace(retry.pending, logged_in=fence)
                self._retry_log.write(retry.job.name, retry.pending)
                return

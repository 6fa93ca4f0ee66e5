"""Keeps this node's waiting attempts in the state store and the claim log, so that they outlive the daemon.

``retry.rules.records`` defines the records. ``retry.rules.ownership`` gives each attempt one owner.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

import anyio
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.retry.earlier_starts import EarlierStarts, Trace
from cronstable.engine.retry.record_log import RetryLog, list_revoked_tokens
from cronstable.engine.retry.rules.outbox_entries import encode_entry, make_entry_key
from cronstable.engine.retry.rules.ownership import (
    ChangeResult,
    LaunchVerdict,
    WriteResult,
    close,
    hand_over,
    take,
    take_without_lock,
)
from cronstable.engine.retry.rules.policy import RetrySequence
from cronstable.engine.retry.rules.records import (
    FailedRun,
    Handoff,
    Pending,
    PlannedAttempt,
    Settled,
    SettleReason,
    round_to_microseconds,
)
from cronstable.engine.scope import JobScopes, OtherRetry
from cronstable.model.clock import Clock, Seconds
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.bounded_dict import BoundedDict

STORE_RETRY_DELAY: Final[Seconds] = 5.0
LOCK_RETRY_DELAY: Final[Seconds] = 1.0
LOCK_TRIES: Final = 35
"""How often an operation is tried while another node holds its lock. The tries outlast the lock."""
LOG_CHECKS: Final[Sequence[Seconds]] = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
"""The pauses between the checks of whether the claim log has a new outbox entry."""
ENDS_KEPT: Final = 10_000
_VERDICTS: Final = {
    Trace.STARTED: LaunchVerdict.GONE,
    Trace.UNREADABLE: LaunchVerdict.LATER,
    Trace.LOST: LaunchVerdict.UNKNOWN,
}

Report: TypeAlias = Callable[[], None]
"""Reports the failure that an attempt follows as permanent."""


class _SavedRetry(Struct, eq=False):
    """A saved retry of this process. ``tries`` holds the "launched" records that were sent for it.

    ``sent``: the store may have ``pending``. ``is_stored``: it has confirmed that. ``over``: it is not written again.
    ``doubtful``: another node may have taken the attempt over or ended it. ``adopted``: another process saved it.
    """

    job: Job
    pending: Pending
    sent: bool = False
    is_stored: bool = False
    over: bool = False
    doubtful: bool = False
    adopted: bool = False
    tries: tuple[Settled, ...] = ()
    taking: bool = False
    taken: bool = False


@define(kw_only=True, eq=False, repr=False, slots=False)
class SavedRetries:
    """Mirrors waiting attempts in the state store, and in the outbox while another leader could not find them there.

    Without a store it allows every attempt. Only ``settle`` and ``finish`` block.
    """

    _retry_log: RetryLog
    _claims: LocalClaims
    _scopes: JobScopes
    _outbox: OutboxStore
    _earlier: EarlierStarts
    _background: BackgroundTasks
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._state = self._retry_log.state
        self._entries: dict[str, _SavedRetry] = {}
        self._ends: dict[tuple[str, int], Settled] = BoundedDict(ENDS_KEPT)
        self._unsaved: dict[_SavedRetry, Report] = {}
        self._left: list[_SavedRetry] = []  # for a next daemon that may have another name
        self._closing = 0
        self.boot_id: str | None = None

    @property
    def enabled(self) -> bool:
        """True if a state store is configured."""
        return self._state.configured

    # -- a waiting attempt --------------------------------------------------------------------------------------------

    def save(self, job: Job, sequence: RetrySequence, failed: RunRecord, *, is_owner: bool) -> None:
        """Save the attempt that the sequence waits for, unless it is already saved."""
        wait, first, retry_log = sequence.waiting, sequence.first, self._retry_log
        if wait is None:
            return
        before = self._entries.get(job.name)
        is_same = before is not None and before.pending.planned.identity == (first.run_id, wait.attempt)
        previous = before if is_same else None
        if previous is not None and not previous.taken:
            return
        now = self._clock.now()
        planned = PlannedAttempt(
            wait.attempt,
            first.run_id,
            first.scheduled_at,
            hash_job(job),
            round_to_microseconds(now.wall + max(0.0, wait.due - now.boot)),
            round_to_microseconds(now.wall) if previous is None else previous.pending.planned.armed_at,
            first.requested_for,
            FailedRun.from_record(failed, retry_log.node),
            first.params,
            first.started_by,
        )
        revoked_tokens = () if previous is None else list_revoked_tokens(previous.pending, previous.tries)
        pending = Pending(
            planned,
            retry_log.node,
            retry_log.make_token(),
            retry_log.read_time(),
            boot_id=self.boot_id,
            revoked_tokens=revoked_tokens,
            logged_in=None if previous is None else previous.pending.logged_in,
        )
        self._hold(_SavedRetry(job, pending, doubtful=not is_owner))

    def adopt(self, job: Job, record: Pending, *, is_stored: bool, doubtful: bool) -> None:
        """Take ownership of an attempt that another process has saved."""
        self._hold(_SavedRetry(job, record, sent=is_stored, is_stored=is_stored, doubtful=doubtful, adopted=True))

    def _hold(self, entry: _SavedRetry) -> None:
        job, pending = entry.job, entry.pending
        before, self._entries[job.name] = self._entries.get(job.name), entry
        self._ends.pop(pending.planned.identity, None)
        if before is not None:
            before.over = True
            if make_entry_key(before.pending) != make_entry_key(pending):
                self._remove_from_outbox(before)
        if self._claims.uses_log_for(job) and not (entry.is_stored and self._scopes.can_move_retry(job)):
            self._outbox.put_in_log(make_entry_key(pending), encode_entry(job.name, pending))
        if self.enabled:
            self._background.start(partial(self._write_pending, entry))

    def doubt(self) -> None:
        """Note that the leadership has changed, so that other nodes may have dealt with the waiting attempts."""
        for entry in self._entries.values():
            entry.doubtful = True

    def holds(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if this process waits for the attempt or is starting it."""
        entry = self._entries.get(name)
        return entry is not None and entry.pending.planned.identity == planned.identity

    def needs_outbox_entry(self, name: str, key: str) -> bool:
        """Return True if the outbox entry ``key`` is the only trace of an attempt that this process holds."""
        entry = self._entries.get(name)
        return entry is not None and not entry.is_stored and make_entry_key(entry.pending) == key

    async def _write_pending(self, entry: _SavedRetry) -> None:
        name = entry.job.name
        while not (entry.is_stored or entry.taken or entry.over):
            if not self._state.is_open:
                with anyio.move_on_after(STORE_RETRY_DELAY):
                    await self._state.wait_open()
                continue
            async with self._retry_log.get_lock(name):
                if not (entry.taken or entry.over):
                    entry.sent = True
                    entry.is_stored = await self._retry_log.append(name, entry.pending)
            if not (entry.is_stored or entry.taken or entry.over):
                await self._clock.sleep(STORE_RETRY_DELAY)
        if not (entry.is_stored and self._claims.uses_log_for(entry.job)):
            return
        if not self._scopes.can_move_retry(entry.job):
            await self._mark_as_logged(entry)
        elif self._entries.get(name) is entry and not entry.doubtful:
            self._remove_from_outbox(entry)

    async def _mark_as_logged(self, entry: _SavedRetry) -> None:
        """Store that the log has the outbox entry. If it is gone after a restart, another leader has ended it."""
        for pause in LOG_CHECKS if entry.pending.logged_in is None else ():
            await self._clock.sleep(pause)
            if self._entries.get(entry.job.name) is not entry or entry.taking or entry.taken:
                return
            if (fence := self._outbox.find_fence(make_entry_key(entry.pending))) is not None:
                entry.pending = replace(entry.pending, logged_in=fence)
                self._retry_log.write(entry.job.name, entry.pending)
                return

    def _is_logged(self, entry: _SavedRetry) -> bool:
        """Return True if another leader may have found the attempt in the claim log."""
        fence = entry.pending.logged_in or self._outbox.find_fence(make_entry_key(entry.pending))
        return self._claims.uses_log_for(entry.job) and (entry.adopted or fence is not None)

    def _remove_from_outbox(self, entry: _SavedRetry) -> None:
        self._outbox.remove(make_entry_key(entry.pending))

    # -- starting it --------------------------------------------------------------------------------------------------

    def is_taking(self, name: str) -> bool:
        """Return True while the job's due attempt is being taken from the store."""
        entry = self._entries.get(name)
        return entry is not None and entry.taking

    def may_start(self, name: str, on_answer: Callable[[LaunchVerdict], None]) -> bool:
        """Return True if this node has taken the due attempt.

        Otherwise start taking it in the background, and pass the store's answer to ``on_answer``.
        """
        entry = self._entries.get(name)
        if entry is None or entry.taken or not self.enabled:
            return True
        if not entry.taking:
            entry.taking = True
            self._background.start(partial(self._take, entry, on_answer))
        return False

    def forget_launched(self, name: str, attempt: int) -> None:
        """Forget an attempt whose process has started. The store already lists it as launched."""
        entry = self._entries.get(name)
        if entry is not None and entry.pending.planned.attempt == attempt and (entry.taken or not self.enabled):
            del self._entries[name]
            self._remove_from_outbox(entry)
            if entry.tries:
                self._ends[entry.pending.planned.identity] = entry.tries[-1]

    async def _take(self, entry: _SavedRetry, on_answer: Callable[[LaunchVerdict], None]) -> None:
        name, planned = entry.job.name, entry.pending.planned
        if entry.adopted or entry.doubtful:
            trace = await self._earlier.find(entry.job, planned)
            if self._entries.get(name) is not entry:
                return
            if trace is not Trace.NONE:
                entry.taking = False
                if trace is Trace.STARTED:
                    self.close(name, SettleReason.LAUNCHED, None, is_owner=True)
                on_answer(_VERDICTS[trace])
                return
        launched = self._retry_log.make_closing_record(SettleReason.LAUNCHED, planned)
        written: list[WriteResult] = []
        async with self._retry_log.get_lock(name):
            if self._entries.get(name) is not entry:
                return
            closed = self._state.fail_closed
            # A store that has lost the record ends the attempt only if another node may have had it.
            is_stored = entry.is_stored and entry.doubtful
            move = (
                take(entry.pending, launched, tries=entry.tries, is_stored=is_stored, fail_closed=closed)
                if self._retry_log.can_move(name)
                else take_without_lock(launched, fail_closed=closed)
            )
            # The record is listed before it is sent, so that a stop in between can revoke it.
            entry.tries = (*entry.tries, launched)
            taken = await self._retry_log.execute(name, move, written.append)
            entry.taking = False
        if self._entries.get(name) is not entry:
            return
        if taken is LaunchVerdict.GO:
            entry.taken = True
            if WriteResult.YES not in written:
                # The attempt starts without confirmation. Queue its record for when the store returns.
                self._ends[planned.identity] = launched
                self._retry_log.write(name, launched)
        elif taken is LaunchVerdict.GONE:
            del self._entries[name]
            entry.over = True
            self._remove_from_outbox(entry)
        on_answer(taken)

    # -- leaving it to another process --------------------------------------------------------------------------------

    def leave(self, name: str, report: Report) -> None:
        """Leave the attempt in the store at shutdown. ``finish`` calls ``report`` if nothing can keep it."""
        if (entry := self._entries.pop(name, None)) is None:
            return
        if entry.tries:
            # The attempt was taken and has not started.
            revoked_tokens = list_revoked_tokens(entry.pending, entry.tries)
            again = replace(
                entry.pending, token=self._retry_log.make_token(), revoked_tokens=revoked_tokens, logged_in=None
            )
            entry.over = True
            self._remove_from_outbox(entry)
            entry = _SavedRetry(entry.job, again)
        if self._claims.uses_log_for(entry.job) and not (entry.is_stored and self._scopes.can_move_retry(entry.job)):
            self._outbox.release(make_entry_key(entry.pending), encode_entry(name, entry.pending))
        if self._scopes.get_retry_rule(entry.job) is OtherRetry.INHERIT and not entry.job.schedule.reboot:
            self._left.append(entry)
        if not entry.is_stored:
            self._unsaved[entry] = report
            if entry.pending.revoked_tokens:
                self._background.start(partial(self._write_pending, entry))

    def hand_over(self, name: str, report: Report) -> None:
        """Leave the attempt to the job's new owner. ``report`` is as in ``leave``."""
        if (entry := self._entries.pop(name, None)) is None:
            return
        retry_log, revoked_tokens = self._retry_log, list_revoked_tokens(entry.pending, entry.tries)
        record = Handoff(
            entry.pending.planned, retry_log.node, retry_log.make_token(), retry_log.read_time(), revoked_tokens
        )
        self._ends.pop(record.planned.identity, None)
        entry.over = True
        if self._claims.uses_log_for(entry.job):
            # The outbox entry tells the leader at once. Its next scan may be a minute away.
            self._remove_from_outbox(entry)
            self._outbox.release(make_entry_key(record), encode_entry(name, record))
        offered = _SavedRetry(
            entry.job, entry.pending, is_stored=entry.is_stored and not entry.tries, tries=entry.tries
        )
        self._unsaved[offered] = report
        self._background.start(partial(self._hand_over, offered, record))

    async def _hand_over(self, entry: _SavedRetry, record: Handoff) -> None:
        name = entry.job.name
        while not entry.over:
            async with self._retry_log.get_lock(name):
                move = hand_over(entry.pending, record, entry.tries, is_stored=entry.is_stored)
                result = await self._retry_log.execute(name, move, _ignore)
            if result in (ChangeResult.DONE, ChangeResult.GONE):
                entry.is_stored = entry.over = True
                del self._unsaved[entry]
            elif self._state.is_open:
                await self._clock.sleep(LOCK_RETRY_DELAY)
            else:
                with anyio.move_on_after(STORE_RETRY_DELAY):
                    await self._state.wait_open()

    async def finish(self) -> None:
        """At shutdown, store that this daemon will not start its attempts, so that a daemon of any name may."""
        await self._save_or_report()
        retry_log = self._retry_log
        for name, left in ((entry.job.name, entry.pending) for entry in self._left if entry.is_stored):
            retry_log.write(
                name,
                Handoff(left.planned, left.host, retry_log.make_token(), retry_log.read_time(), left.revoked_tokens),
            )

    async def _save_or_report(self) -> None:
        """Wait briefly for the store. Report the attempts that neither the store nor the log has."""
        if not (self._unsaved or self._closing):
            return
        if not self._state.is_open:
            await self._state.flush()
        if self._state.is_open:
            await self._background.finish()
        if self._state.is_open and not all(entry.is_stored for entry in self._unsaved):
            await self._state.flush()
            await self._background.finish(LOCK_RETRY_DELAY)
        for entry, report in self._unsaved.items():
            entry.over = True
            if not (entry.is_stored or self._claims.uses_log_for(entry.job)):
                report()
                closing = self._retry_log.make_closing_record(SettleReason.CANCELLED, entry.pending.planned)
                self._retry_log.write(entry.job.name, closing)

    # -- ending it ----------------------------------------------------------------------------------------------------

    def close(self, name: str, why: SettleReason, report: Report | None, *, is_owner: bool) -> None:
        """End the job's attempt. ``report`` is called unless another process has launched or ended the attempt."""
        entry = self._entries.pop(name, None)
        if entry is None:
            if report is not None:
                report()
            return
        entry.over = True
        job, pending = entry.job, entry.pending
        record = self._retry_log.make_closing_record(why, pending.planned)
        is_overdue = self._retry_log.read_time() > pending.planned.not_before
        is_certain = entry.taken or (is_owner and not entry.doubtful and not (is_overdue and entry.is_stored))
        if report is not None and self._scopes.can_move_retry(job) and not is_certain:
            self._closing += 1
            self._background.start(partial(self._close_doubtful, entry, record, report))
            return
        is_logged = self._is_logged(entry)
        if report is not None and not is_owner and is_logged and not self._scopes.can_move_retry(job):
            # The leader may have inherited the outbox entry already. Only the leader knows, so it reports.
            # That may be this process again, so the attempt does not count as ended here.
            self._outbox.release(make_entry_key(pending), encode_entry(name, pending))
        else:
            self._ends[pending.planned.identity] = record
            if report is not None:
                report()
            self._remove_from_outbox(entry)
        if self.enabled and (entry.sent or is_logged):
            self._background.start(partial(self._write_end, entry, record))

    async def _close_doubtful(self, entry: _SavedRetry, record: Settled, report: Report) -> None:
        try:
            await self._write_end(entry, record, report)
        finally:
            self._closing -= 1
        self._remove_from_outbox(entry)

    async def _write_end(self, entry: _SavedRetry, record: Settled, report: Report | None = None) -> None:
        name, planned = entry.job.name, entry.pending.planned
        for _ in range(LOCK_TRIES):
            async with self._retry_log.get_lock(name):
                if not self._scopes.can_move_retry(entry.job):
                    break
                result = await self.settle(name, planned, record, report, entry.tries, ())
            if result in (ChangeResult.DONE, ChangeResult.GONE):
                return
            if result is ChangeResult.UNKNOWN:
                break
            await self._clock.sleep(LOCK_RETRY_DELAY)
        self.end_unchecked(name, planned, record, report)

    async def settle(
        self,
        name: str,
        planned: PlannedAttempt,
        record: Settled,
        report: Report | None,
        tries: Sequence[Settled],
        inherited: Sequence[Handoff],
    ) -> ChangeResult:
        """End an attempt in a shared store, and call ``report`` if it was open. The caller holds the job's lock."""
        # The report comes before the record, so that a crash between the two repeats it and does not lose it.
        move = close(planned, record, tries, inherited)
        return await self._retry_log.execute(name, move, lambda _: self._report_once(planned, record, report))

    def end_unchecked(self, name: str, planned: PlannedAttempt, record: Settled, report: Report | None) -> None:
        """End an attempt without asking the store whether another node has."""
        self._report_once(planned, record, report)
        self._retry_log.write(name, record)

    def _report_once(self, planned: PlannedAttempt, record: Settled, report: Report | None) -> None:
        if report is not None and planned.identity not in self._ends:
            self._ends[planned.identity] = record
            report()

    def get_end(self, planned: PlannedAttempt) -> Settled | None:
        """Return the record with which this process has launched or ended an attempt. The store may have lost it."""
        return self._ends.get(planned.identity)


def _ignore(result: WriteResult) -> None:
    """Ignore the result of a write."""

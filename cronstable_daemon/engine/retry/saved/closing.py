"""Closes the stored record of a retry that will not be made, so that one daemon reports the failure before it."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable_daemon.engine.retry.ends import ReportFailure
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.ownership import ChangeResult, close
from cronstable_daemon.engine.retry.rules.records import Handoff, PlannedAttempt, Settled, SettleReason
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.saved.states import PendingWrite, RetryState, SavedRetry
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.system.background_tasks import BackgroundTasks

LOCK_RETRY_DELAY: Final[Seconds] = 1.0
LOCK_TRIES: Final = 35
"""How often an operation is tried while another node holds its lock. The tries outlast the lock."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryClosing:
    """The writer of the records that end retries. It calls a retry's ``ReportFailure`` at most once."""

    _saved: SavedRetries
    _retry_log: RetryLog
    _retry_entries: RetryEntries
    _scopes: JobScopes
    _background: BackgroundTasks
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._undecided_reports = 0

    @property
    def has_undecided_reports(self) -> bool:
        """True if a report waits for the store to say that no other daemon has dealt with its retry."""
        return self._undecided_reports > 0

    # -- a current retry ----------------------------------------------------------------------------------------------

    def close(self, name: str, why: SettleReason, report: ReportFailure | None, *, is_owner: bool) -> None:
        """End the job's current retry. Call ``report``, unless another daemon has launched or ended the retry."""
        if (retry := self._saved.pop(name)) is None:
            if report is not None:
                report()
            return
        record = self._retry_log.make_closing_record(why, retry.planned)
        is_exclusive = self._is_exclusive(retry, is_owner=is_owner)
        retry.move_to(RetryState.ENDED)
        can_move = self._scopes.can_move_retry(retry.job)
        if report is not None and can_move and not is_exclusive:
            self._undecided_reports += 1
            self._background.start(partial(self._close_and_report, retry, record, report))
            return
        is_logged = self._is_logged(retry)
        if report is not None and is_logged and not is_owner and not can_move:
            # The leader may have inherited the outbox entry already. Only the leader knows, so it reports.
            # That may be this daemon again, so the attempt does not count as closed here.
            self._retry_entries.release(name, retry.pending)
        else:
            self._saved.note_closed(retry.planned, record)
            if report is not None:
                report()
            self._retry_entries.remove(retry.pending)
        if self._retry_log.state.configured and (retry.write is not PendingWrite.UNSENT or is_logged):
            self._background.start(partial(self._write_end, retry, record, None, is_exclusive=is_exclusive))

    def _is_exclusive(self, retry: SavedRetry, *, is_owner: bool) -> bool:
        """Return True if no other node can have taken the retry over or ended it."""
        if retry.state is RetryState.LAUNCHED:
            return True
        is_overdue_in_store = retry.is_stored and self._retry_log.read_time() > retry.planned.not_before
        return is_owner and not retry.is_in_doubt and not is_overdue_in_store

    def _is_logged(self, retry: SavedRetry) -> bool:
        """Return True if another leader may have found the retry in the claim log."""
        fence = retry.pending.logged_in or self._retry_entries.find_fence(retry.pending)
        return self._retry_entries.is_used_for(retry.job) and (retry.is_adopted or fence is not None)

    async def _close_and_report(self, retry: SavedRetry, record: Settled, report: ReportFailure) -> None:
        try:
            await self._write_end(retry, record, report, is_exclusive=False)
        finally:
            self._undecided_reports -= 1
        self._retry_entries.remove(retry.pending)

    async def _write_end(
        self, retry: SavedRetry, record: Settled, report: ReportFailure | None, *, is_exclusive: bool
    ) -> None:
        """Write ``record`` if the store shows the retry as open. Write it unchecked if the check cannot be made.

        A retry that cannot move to another node needs no check.

        ``is_exclusive``: no other node can have the retry. The write then does not wait for a busy lock, whose holder
        may be dead. A stop during that wait would make the next daemon report the failure again.
        """
        name = retry.job.name
        for _ in range(LOCK_TRIES):
            async with self._retry_log.get_lock(name):
                if not self._scopes.can_move_retry(retry.job):
                    break
                result = await self.close_if_open(name, retry.planned, record, report, launches=retry.launches)
            if result.is_final:
                return
            if result is ChangeResult.UNKNOWN or is_exclusive:
                break
            await self._clock.sleep(LOCK_RETRY_DELAY)
        self.close_unchecked(name, retry.planned, record, report)

    # -- any stored retry ---------------------------------------------------------------------------------------------

    async def close_if_open(
        self,
        name: str,
        planned: PlannedAttempt,
        record: Settled,
        report: ReportFailure | None,
        *,
        launches: Sequence[Settled] = (),
        offers: Sequence[Handoff] = (),
    ) -> ChangeResult:
        """End an attempt and call ``report``, if the store shows it as open. The caller holds ``RetryLog.get_lock``.

        This daemon's own ``launches`` do not close the attempt. ``offers`` from the outbox count as stored records.
        """
        # The report comes before the record, so that a crash between the two repeats it and does not lose it.
        operation = close(planned, record, launches, offers)
        return await self._retry_log.execute(name, operation, lambda _: self._report_once(planned, record, report))

    def close_unchecked(
        self, name: str, planned: PlannedAttempt, record: Settled, report: ReportFailure | None
    ) -> None:
        """End an attempt and call ``report``, without asking the store whether another node has done so."""
        self._report_once(planned, record, report)
        self._retry_log.write(name, record)

    def _report_once(self, planned: PlannedAttempt, record: Settled, report: ReportFailure | None) -> None:
        if report is not None and self._saved.get_closing_record(planned) is None:
            self._saved.note_closed(planned, record)
            report()

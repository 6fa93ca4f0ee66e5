"""Passes a retry on to another daemon: the next one on this node, or the job's new owner."""

from functools import partial

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Clock
from cronstable.model.policies import ClusterPolicy
from cronstable_daemon.engine.retry.ends import ReportFailure
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.ownership import hand_over
from cronstable_daemon.engine.retry.rules.records import Handoff, Pending, SettleReason
from cronstable_daemon.engine.retry.saved.closing import LOCK_RETRY_DELAY, RetryClosing
from cronstable_daemon.engine.retry.saved.saving import STORE_RETRY_DELAY, SavedRetries
from cronstable_daemon.engine.retry.saved.states import PendingWrite, RetryState, SavedRetry
from cronstable_daemon.engine.scope import JobScopes, OtherRetry
from cronstable_daemon.system.background_tasks import BackgroundTasks


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryLeaving:
    """The retries that this daemon has left or offered. It reports those that no other daemon could find."""

    _saved: SavedRetries
    _closing: RetryClosing
    _retry_log: RetryLog
    _retry_entries: RetryEntries
    _scopes: JobScopes
    _background: BackgroundTasks
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._state = self._retry_log.state
        self._unconfirmed: dict[SavedRetry, ReportFailure] = {}  # passed on before the store had confirmed that
        self._for_any_name: list[SavedRetry] = []  # left to a next daemon that may have another node name

    def leave(self, name: str, report: ReportFailure) -> None:
        """Leave the job's retry in the store at shutdown. ``finish`` calls ``report`` if nothing can keep it."""
        if (retry := self._saved.pop(name)) is None:
            return
        if retry.launches:
            # The store may list it as launched, although it has not started.
            self._retry_entries.remove(retry.pending)
            retry = retry.continue_as(RetryState.LEFT, self._make_revoking_record(retry))
        else:
            retry.move_to(RetryState.LEFT)
        if self._saved.must_be_logged(retry) or self._is_left_to_holder(retry):
            self._retry_entries.release(name, retry.pending)
        if self._scopes.get_retry_rule(retry.job) is OtherRetry.INHERIT and not retry.job.schedule.reboot:
            self._for_any_name.append(retry)
        if not retry.is_stored:
            self._unconfirmed[retry] = report
            if retry.pending.revoked_tokens:
                self._saved.start_writing(retry)

    def _is_left_to_holder(self, retry: SavedRetry) -> bool:
        """Return True if a leader would wait for this daemon to make the retry, unless an outbox entry offers it."""
        needs_no_claim = retry.job.options.cluster_policy is ClusterPolicy.PREFER_LEADER
        return needs_no_claim and self._retry_entries.is_used_for(retry.job)

    def _make_revoking_record(self, retry: SavedRetry) -> Pending:
        token = self._retry_log.make_token()
        return replace(retry.pending, token=token, revoked_tokens=retry.list_revoked_tokens(), logged_in=None)

    def hand_over(self, name: str, report: ReportFailure) -> None:
        """Offer the job's retry to its new owner. ``finish`` calls ``report`` if nothing can keep it."""
        if (current := self._saved.pop(name)) is None:
            return
        offer = self._make_offer(current, self._retry_log.node, current.list_revoked_tokens())
        self._saved.note_reopened(current.planned)
        retry = current.continue_as(RetryState.OFFERED, current.pending)
        retry.launches = current.launches
        if current.is_stored and not current.launches:
            retry.write = PendingWrite.CONFIRMED
        if self._retry_entries.is_used_for(retry.job):
            # The outbox entry tells the leader at once. Its next scan may be a minute away.
            self._retry_entries.remove(retry.pending)
            self._retry_entries.release(name, offer)
        self._unconfirmed[retry] = report
        self._background.start(partial(self._store_offer, retry, offer))

    def _make_offer(self, retry: SavedRetry, node: str, revoked_tokens: tuple[str, ...]) -> Handoff:
        return Handoff(retry.planned, node, self._retry_log.make_token(), self._retry_log.read_time(), revoked_tokens)

    async def _store_offer(self, retry: SavedRetry, offer: Handoff) -> None:
        """Try until the store has the offer, or shows that this daemon no longer owns the retry."""
        name = retry.job.name
        while retry.state is RetryState.OFFERED:
            async with self._retry_log.get_lock(name):
                operation = hand_over(retry.pending, offer, retry.launches, is_stored=retry.is_stored)
                result = await self._retry_log.execute(name, operation)
            if result.is_final:
                retry.move_to(RetryState.ENDED)
                del self._unconfirmed[retry]
            elif self._state.is_open:
                await self._clock.sleep(LOCK_RETRY_DELAY)
            else:
                with anyio.move_on_after(STORE_RETRY_DELAY):
                    await self._state.wait_open()

    async def finish(self) -> None:
        """At shutdown, report the retries that could not be left, and offer the others."""
        await self._save_or_report()
        await self.offer_to_any_name()

    async def offer_to_any_name(self) -> None:
        """Store that this daemon will not start the retries it has left. A daemon of any name then may."""
        left, self._for_any_name = self._for_any_name, []
        for retry in left:
            if retry.is_stored:
                offer = self._make_offer(retry, retry.pending.host, retry.pending.revoked_tokens)
                self._retry_log.write(retry.job.name, offer)
            else:
                self._for_any_name.append(retry)

    async def _save_or_report(self) -> None:
        """Wait briefly for the store. Report the retries that neither the store nor the claim log has."""
        if not (self._unconfirmed or self._closing.has_undecided_reports):
            return
        if not self._state.is_open:
            await self._state.flush()
        if self._state.is_open:
            await self._background.finish()
        if self._state.is_open and not all(retry.is_stored for retry in self._unconfirmed):
            await self._state.flush()
            await self._background.finish(LOCK_RETRY_DELAY)
        for retry, report in self._unconfirmed.items():
            retry.move_to(RetryState.ENDED)
            if not (retry.is_stored or self._retry_entries.is_used_for(retry.job)):
                report()
                record = self._retry_log.make_closing_record(SettleReason.CANCELLED, retry.planned)
                self._retry_log.write(retry.job.name, record)

"""Handles a waiting retry that is stored under another node's name, if the job's retries cannot move between nodes.

``engine/scope.py`` explains the rules ``OtherRetry.INHERIT`` and ``OtherRetry.LEAVE``.
"""

import logging
from collections.abc import Callable

import anyio
from attrs import define

from cronstable.model.clock import Seconds
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.decisions import TAKEOVER_GRACE, Settle, decide_in_scan
from cronstable_daemon.engine.retry.rules.records import Handoff, OpenRecord, SettleReason, get_writer, list_open
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.scan.agenda import POLL_INTERVAL, RETRY_DELAY, SCAN_INTERVAL, ScanAgenda
from cronstable_daemon.engine.retry.scan.found import FoundRetries
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.retry.scan.takeover import RetryTakeover
from cronstable_daemon.engine.scope import JobScopes, OtherRetry
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL


@define(kw_only=True, eq=False, repr=False, slots=False)
class OtherNames:
    """The part of the scan for a retry that another node name has saved, and that this node may not simply take over.

    A lone daemon makes the retry that its predecessor has left at an orderly stop, or by its death. Every other one is
    reported, or causes a warning. Each method returns the delay until the next check, or None.
    """

    _found: FoundRetries
    _takeover: RetryTakeover
    _inherited: InheritedRetries
    _agenda: ScanAgenda
    _saved: SavedRetries
    _retry_log: RetryLog
    _claims: ClaimLogClient
    _history: RunHistory
    _scopes: JobScopes
    _get_alone_since: Callable[[str], float | None]
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._warned: set[str] = set()  # tokens of records
        # The run list of a killed daemon may show that it has already given a retry up.
        self._lists_read_by = anyio.current_time() + DEAD_AFTER + REFRESH_INTERVAL

    def abandon_inherited(self, name: str) -> Seconds | None:
        """End and report the job's retries that this node has inherited through the claim log."""
        if not self._inherited.has_offers(name):
            return None
        job = self._found.get_job(name)
        state = self._retry_log.state
        can_move = job is not None and self._scopes.can_move_retry(job)
        if state.configured and (state.info is None or can_move):
            # The store is shared, or may turn out to be. The takeover then deals with these retries.
            return RETRY_DELAY
        for key, offer in self._inherited.pop_offers(name).items():
            planned = offer.planned
            if self._saved.has_attempt(name, planned):
                continue
            if not self._claims.find_attempt(name, planned.scheduled_at, planned.attempt).has_started:
                self._found.end_unchecked(name, planned, SettleReason.OWNER_MOVED, ())
            self._inherited.acknowledge(key)
        return None

    async def check(self, name: str) -> Seconds | None:
        """Check the job's stored retries that have another node name."""
        if name not in self._agenda.with_other_names:
            return None
        if (tail := await self._retry_log.read_tail(name)) is None:
            return RETRY_DELAY
        records = [record for record in list_open(tail.records) if get_writer(record) != self._retry_log.node]
        has_offer = any(isinstance(record, Handoff) for record in records)
        if not has_offer and self._found.get_unconfirmed_takeover(name) is not None:
            # The store may have written the takeover without an answer. The retry then has this node's name.
            self._found.forget_unconfirmed_takeover(name)
            self._agenda.unrestored.add(name)
            return POLL_INTERVAL
        delays = [await self._check_record(name, record) for record in records]
        return min(filter(None, delays), default=None)

    async def _check_record(self, name: str, record: OpenRecord) -> Seconds | None:
        job = self._found.get_job(name)
        if self._scopes.get_retry_rule(job) is not OtherRetry.INHERIT:
            grace_left = _compute_grace_left(record, self._retry_log.read_time())
            return min(grace_left, SCAN_INTERVAL) if grace_left > 0 else await self._check_overdue(name, record)
        if job is not None and isinstance(record, Handoff):
            return await self._takeover.resolve(name, record, (), has_store=True)
        alone_since = self._get_alone_since(name)
        if job is not None and not job.schedule.reboot and alone_since is not None and record.at <= alone_since:
            # Its daemon has lost the job's lock without an offer, so it is dead. A frozen one would keep the lock.
            offer = Handoff(record.planned, get_writer(record), record.token, record.at)
            return await self._takeover.resolve(name, record, (offer,), has_store=True)
        return await self._end_after_grace(name, record)

    async def _end_after_grace(self, name: str, record: OpenRecord) -> Seconds | None:
        """End a retry that the daemon before this one has not left in order, once it is overdue or superseded.

        It is not started here, because that daemon may only be frozen, and would then start it again.
        """
        planned = record.planned
        now = self._retry_log.read_time()
        if anyio.current_time() < self._lists_read_by or (runs := await self._history.read_latest(name)) is None:
            return RETRY_DELAY
        action = decide_in_scan(record, self._found.collect_facts(name, planned, runs), grace=None, now=now)
        reason = action.reason if isinstance(action, Settle) else SettleReason.OWNER_MOVED
        grace_left = _compute_grace_left(record, now)
        is_misdated = planned.armed_at > now + TAKEOVER_GRACE  # by a fast clock
        if grace_left > 0 and not is_misdated and reason is not SettleReason.SUPERSEDED_BY_RUN:
            self._agenda.check_after_next_run(name)
            return min(grace_left, RETRY_DELAY if grace_left < 2 * SCAN_INTERVAL else SCAN_INTERVAL)
        return None if await self._found.end_if_open(name, planned, reason, runs) else RETRY_DELAY

    async def _check_overdue(self, name: str, record: OpenRecord) -> Seconds | None:
        """Warn of a retry that only another node can make, or end it if that node is gone for good."""
        job = self._found.get_job(name)
        planned = record.planned
        # With a claim log, the leader has inherited such a retry and reports it.
        is_reported = job is not None and self._claims.uses_log_for(job)
        if await self._retry_log.is_of_former_node(record):
            has_ended = await self._found.end_for_former_node(name, job, planned, is_reported=is_reported)
            return None if has_ended else RETRY_DELAY
        if job is not None and not is_reported and record.token not in self._warned:
            self._warned.add(record.token)
            text = "job %s: retry %d is overdue, and only a daemon with the node name %s can make it"
            self._log.warning(text, name, planned.attempt, get_writer(record))
        return None


def _compute_grace_left(record: OpenRecord, now: float) -> Seconds:
    """Return for how much longer the daemon that saved a retry may be alive, and make it or leave it in order."""
    return record.planned.not_before + TAKEOVER_GRACE - now

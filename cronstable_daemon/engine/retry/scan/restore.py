"""Resumes the retries that this node saved before its restart."""

from collections.abc import Sequence

from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.decisions import Settle, TakeOver, decide_at_startup, is_failure
from cronstable_daemon.engine.retry.rules.records import (
    Handoff,
    OpenRecord,
    Pending,
    SettleReason,
    get_writer,
    list_open,
    round_to_microseconds,
)
from cronstable_daemon.engine.retry.scan.agenda import POLL_INTERVAL, RETRY_DELAY, ScanAgenda
from cronstable_daemon.engine.retry.scan.found import FoundRetries
from cronstable_daemon.engine.retry.scan.lost_launches import LostLaunches
from cronstable_daemon.engine.scope import JobScopes, OtherRetry
from cronstable_daemon.engine.state.history import RunHistory


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryRestore:
    """The part of the scan for open records with this node's name. It checks each job once, after the start."""

    _found: FoundRetries
    _lost_launches: LostLaunches
    _agenda: ScanAgenda
    _retry_log: RetryLog
    _retry_entries: RetryEntries
    _history: RunHistory
    _scopes: JobScopes
    _advisers: Advisers

    async def check(self, name: str) -> Seconds | None:
        """Resume or end this node's stored retries of a job. Return the delay until the next try, or None when done."""
        job = self._found.get_job(name)
        node = self._retry_log.node
        if (tail := await self._retry_log.read_tail(name)) is None:
            return RETRY_DELAY
        can_move = self._scopes.can_move_retry(job)
        records = self._retry_log.select_own(job, tail.records)
        for record in list_open(records):
            is_for_new_owner = can_move and isinstance(record, Handoff)
            if get_writer(record) != node or is_for_new_owner or self._found.is_known(name, record.planned):
                continue
            if (runs := await self._history.read_latest(name)) is None:
                return RETRY_DELAY
            was_reloaded = self._found.get_job(name) is not job
            if was_reloaded or not await self._restore(name, record, runs, can_move=can_move):
                return POLL_INTERVAL
        if can_move:
            return None
        if any(get_writer(record) != node for record in list_open(tail.records)):
            self._agenda.with_other_names.add(name)
        return await self._lost_launches.check_own(name, [record for record in records if get_writer(record) == node])

    async def _restore(self, name: str, record: OpenRecord, runs: Sequence[RunRecord], *, can_move: bool) -> bool:
        """Resume or end one retry. Return False if that has to be tried again."""
        job = self._found.get_job(name)
        planned = record.planned
        retry_log = self._retry_log
        pending = record if isinstance(record, Pending) else Pending(planned, retry_log.node, record.token, record.at)
        if (was_inherited := self._retry_entries.was_inherited(pending)) is None:
            return False
        if was_inherited:
            self._found.end_reported_by_leader(name, planned)
            return True
        facts = self._found.collect_facts(name, planned, runs)
        action = decide_at_startup(pending, facts, boot_id=retry_log.boot_id, now=retry_log.read_time())
        if isinstance(action, Settle):
            if can_move:
                return await self._found.end_if_open(name, planned, action.reason, runs)
            await self._end_locally(name, pending, action.reason, runs)
            return True
        assert job is not None
        has_rivals = retry_log.supports_takeover or self._scopes.get_retry_rule(job) is OtherRetry.INHERIT
        if isinstance(record, Handoff) and has_rivals:
            # Another daemon may take this attempt too, so the store has to choose one.
            due = round_to_microseconds(min(planned.not_before, retry_log.read_time() + action.delay))
            takeover = TakeOver(replace(planned, not_before=due), record.from_host)
            return await self._found.take_over(job, record, takeover, facts, ()) is None
        self._found.resume(job, pending, action.delay, runs, is_stored=True)
        return True

    async def _end_locally(self, name: str, pending: Pending, reason: SettleReason, runs: Sequence[RunRecord]) -> None:
        """End a retry that no other node can make. A leader may have reported it already, so only the leader does."""
        planned = pending.planned
        first = planned.make_first_key(name)
        # ``runs`` lack a repair that a node with another store has made while this one was down.
        if is_failure(reason) and await self._advisers.retries.is_done_elsewhere(first, planned.armed_at):
            reason = SettleReason.SUCCEEDED
        job = self._found.get_job(name)
        outbox = self._retry_entries
        if job is not None and is_failure(reason) and outbox.is_used_for(job) and outbox.has_other_leader():
            outbox.release(name, pending)
            self._found.end_reported_by_leader(name, planned)
        else:
            self._found.end_unchecked(name, planned, reason, runs)

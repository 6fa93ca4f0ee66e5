"""Finds out whether a failed occurrence will be retried, on this node or on another."""

from __future__ import annotations

from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.retry.record_log import RetryLog
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.rules.outbox_entries import PREFIX, decode_entry
from cronstable.engine.retry.rules.policy import read_retry_policy
from cronstable.engine.retry.rules.records import list_open
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job


class RetryLookup:
    """Implements ``Repeats`` of ``engine/admission/lookups.py``."""

    def __init__(self, *, retries: Retries, outbox: OutboxStore, retry_log: RetryLog) -> None:
        self._retries = retries
        self._outbox = outbox
        self._retry_log = retry_log

    def is_planned(self, job: Job, at: EpochSeconds) -> bool:
        first = self._retries.get_first_run(job.name)
        if first is not None and first.nominal_time == at:
            return True
        if not read_retry_policy(job.options.raw).allows(1):
            return False
        offers = filter(None, map(decode_entry, self._outbox.list_open(PREFIX)))
        return any((name, offer.planned.scheduled_at) == (job.name, at) for name, offer in offers)

    async def is_stored(self, job: Job, at: EpochSeconds, failed: int) -> bool:
        retry_log = self._retry_log
        if not retry_log.state.configured or not read_retry_policy(job.options.raw).allows(failed + 1):
            return False
        if (tail := await retry_log.read_tail(job.name)) is None:
            return True
        records = retry_log.select_own(job, tail.records)
        return any(each.planned.scheduled_at == at and each.planned.attempt > failed for each in list_open(records))

"""Finds out whether a failed occurrence will be retried, on this node or on another."""

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.policies import read_retry_policy
from cronstable.model.results import name_occurrence, stands_for
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.entry_format import PREFIX, decode_entry
from cronstable_daemon.engine.retry.rules.records import PlannedAttempt, list_open


class RetryLookup:
    """A view of the retries of all nodes. It is the ``RetryReader`` of ``engine/admission/lookups.py``."""

    def __init__(self, *, retries: RetryManager, outbox_store: OutboxStore, retry_log: RetryLog) -> None:
        self._retries = retries
        self._outbox_store = outbox_store
        self._retry_log = retry_log

    def is_planned(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if this node or the claim log has a retry sequence for the occurrence ``at``."""
        return any(stands_for(first, name_occurrence(job.name, at)) for first in self.list_planned(job))

    async def is_stored(self, job: Job, at: EpochSeconds, failed: int) -> bool:
        """Return True if the state store has a retry of the occurrence ``at`` that follows the attempt ``failed``.

        If the store does not answer, return True if the job's policy allows such a retry.
        """
        if (stored := await self._read(job)) is None:
            return read_retry_policy(job.options.raw).allows(failed + 1)
        return _find_next(stored, name_occurrence(job.name, at), failed) is not None

    async def find_foreign_time(self, job: Job, at: EpochSeconds, failed: int) -> float | None:
        """Return when the retry that ``is_stored`` looks for is due, or None if this node has a sequence of the job."""
        if self._retries.get_first_run(job.name) is not None:
            return None
        retry = _find_next(await self._read(job) or [], name_occurrence(job.name, at), failed)
        return None if retry is None else retry.not_before

    def list_planned(self, job: Job) -> list[RunKey]:
        """Return the first runs of the job's sequences on this node and in the claim log."""
        offered = self._list_offered(job) if job.options.has_retries else ()
        own = self._retries.get_first_run(job.name)
        return [*offered] if own is None else [own, *offered]

    async def list_waiting(self, job: Job) -> list[RunKey]:
        """Return the first run of each sequence that waits for a retry: here, in the claim log or in the store."""
        if (own := self._retries.get_first_run(job.name)) is not None and job.name in self._retries.pending:
            return [own]
        offered = self._list_offered(job)
        stored = await self._read(job) or []
        return offered + [each.make_first_key(job.name) for each in stored]

    def _list_offered(self, job: Job) -> list[RunKey]:
        offers = filter(None, map(decode_entry, self._outbox_store.list_open(PREFIX)))
        return [offer.planned.make_first_key(name) for name, offer in offers if name == job.name]

    async def _read(self, job: Job) -> list[PlannedAttempt] | None:
        """Return the job's waiting attempts in the state store, or None if it does not answer."""
        retry_log = self._retry_log
        if not retry_log.state.configured or not job.options.has_retries:
            return []
        if (tail := await retry_log.read_tail(job.name)) is None:
            return None
        return [each.planned for each in list_open(retry_log.select_own(job, tail.records))]


def _find_next(stored: list[PlannedAttempt], work: RunKey, failed: int) -> PlannedAttempt | None:
    later = (each for each in stored if each.scheduled_at is None or each.attempt > failed)
    return next((each for each in later if stands_for(each.make_first_key(work.job), work)), None)

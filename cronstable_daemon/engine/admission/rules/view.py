"""What an admission rule sees while it decides on one attempt."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from cronstable.model.admission import (
    ActiveAttempt,
    AdmissionRequest,
    AppliedRule,
    OccurrenceStatus,
    ParentOccurrence,
)
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import Trigger
from cronstable_daemon.engine.admission.rules.occupancy import Occupancy
from cronstable_daemon.engine.admission.rules.statuses import ParentStatusTracker
from cronstable_daemon.engine.admission.rules.waiter import Topic


class QueueState(Protocol):
    """The part of ``AdmissionQueue`` that a view reads."""

    occupancy: Occupancy
    statuses: ParentStatusTracker
    jobs: Mapping[str, Job]

    def has_attempt(self, job: str, at: EpochSeconds) -> bool: ...
    def list_times(self, job: str) -> Iterable[EpochSeconds]: ...


class View:
    """Implements ``AdmissionView``, and notes what is read. ``awaited`` is by parent, and gains what is found."""

    applied: AppliedRule
    is_elsewhere = False

    def __init__(
        self,
        queue: QueueState,
        request: AdmissionRequest,
        awaited: dict[str, ParentOccurrence],
        is_local: bool,
        now: float,
    ) -> None:
        self.now = now
        self.reads: set[Topic] = set()
        self.awaited = awaited
        self._queue = queue
        self._request = request
        self._is_local = is_local

    def list_pool(self, pool: str) -> Sequence[ActiveAttempt]:
        self.reads.add(pool)
        job = self._request.job
        is_retry = self._request.trigger is Trigger.RETRY
        # Such an attempt replaces its job's run, follows it or is skipped for it, so it needs no second permit.
        policy = job.options.concurrency_policy
        is_exclusive = policy is ConcurrencyPolicy.REPLACE or (policy is ConcurrencyPolicy.FORBID and not is_retry)
        but = job.name if is_exclusive and not self.is_elsewhere else None
        found = self._queue.occupancy.list_pool(pool, is_local=self._is_local, but=but)
        if not is_retry:
            return found
        # A retry may have won its claim earlier. That claim must not count against it.
        own = ActiveAttempt(job.name, self._request.scheduled_at, self._request.attempt)
        return [each for each in found if each != own]

    def list_active(self, job: str) -> Sequence[ActiveAttempt]:
        return self._queue.occupancy.list_job(self._read(job, None), is_local=self._is_local)

    def get_status(self, job: str, scheduled_at: EpochSeconds) -> OccurrenceStatus:
        name = self._read(job, scheduled_at)
        statuses = self._queue.statuses
        has_attempt = self._queue.has_attempt(name, scheduled_at)
        _, awaited_at = self.awaited[job]  # 0 until the parent's occurrence is found
        if not awaited_at and (has_attempt or statuses.results.get(name, scheduled_at) is not None):
            self.awaited[job] = (name, scheduled_at)
        return OccurrenceStatus.PENDING if has_attempt else statuses.find(name, scheduled_at)

    def is_missed(self, job: str, scheduled_at: EpochSeconds) -> bool:
        result = self._queue.statuses.results.get(self._read(job, scheduled_at), scheduled_at)
        return result is not None and result.is_missed

    def find_occurrence(self, job: str, until: EpochSeconds) -> EpochSeconds | None:
        _, awaited_at = self.awaited.get(job, (job, 0))
        if awaited_at and until == self._request.scheduled_at:
            return awaited_at
        parent = self._queue.jobs.get(job)
        statuses = self._queue.statuses
        scheduled = None if parent is None else parent.schedule.prev_before(until + 1)
        # The lookup of this time also finds the times that the parent had under an earlier schedule.
        at = until if scheduled is None else scheduled
        name = self._read(job, at)
        if not self._queue.has_attempt(name, at):
            statuses.find(name, at)
        times = (*self._queue.list_times(name), *statuses.list_times(name, at))
        newest = max((time for time in times if time <= until), default=None)
        if (name, at) in statuses.never_due:
            return newest
        return newest if (newest or 0) > at else at

    def _read(self, job: str, at: EpochSeconds | None) -> str:
        """Note a read of a parent. Return the name that the parent had when the wait began."""
        if job not in self.applied.scope.parents:
            raise ValueError(f"the job {job!r} is not among the parents in the rule's scope")
        name, _ = self.awaited.setdefault(job, (job, 0))
        self.reads.add((name, at))
        return name

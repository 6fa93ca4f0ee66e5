"""The admission queue: asks the rules about each attempt, and again when something that they have read changes."""

from __future__ import annotations

import bisect
import heapq
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final, TypeAlias

from msgspec import Struct, field

from cronstable.engine.admission.rules.occupancy import Occupancy
from cronstable.model.admission import (
    MAX_REASON_LENGTH,
    MAX_WAITING,
    MAX_WAITING_PER_JOB,
    NO_RULES,
    ActiveAttempt,
    Admission,
    AdmissionRequest,
    AppliedRule,
    JobRules,
    OccurrenceStatus,
    PoolUse,
    WaitingAttempt,
)
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.model.runs import Trigger

REVIEW_INTERVAL: Final[Seconds] = 10.0
"""How often the rules are asked again although nothing has changed. It bounds the effect of a stepped clock."""
SHORTEST_PAUSE: Final[Seconds] = 0.05
"""The least time until a rule is asked again because of its ``ask_at``."""
ADMITTED: Final = Decision(Verdict.RUN, Reason.WAITING)

Occurrence: TypeAlias = tuple[str, EpochSeconds]
_Topic: TypeAlias = "tuple[str, EpochSeconds | None] | str"
"""What a rule can read: the status of an occurrence, the runs of a job (without a time), or a pool."""
_Queue: TypeAlias = tuple[str, bool]
"""A pool, and whether the attempts in the queue see only this node."""


class Waiter(Struct, eq=False):
    """An attempt in the queue. ``on_answer`` gets a DEFER whenever its wait changes, and finally a RUN or a SKIP.

    ``is_local``: it sees only this node's runs. ``deadline``: the wall time at which a rule's timeout ends its wait.
    ``not_before``: the rules are not asked before this wall time.
    ``is_backlog``: its age counts from ``since``, so that a long catch-up does not starve the runs that are due now.
    """

    key: ActiveAttempt
    request: AdmissionRequest
    on_answer: Callable[[Waiter, Decision], None]
    is_local: bool
    since: float
    deadline: float | None = None
    not_before: float = -math.inf
    is_backlog: bool = False
    wait: Admission | None = None
    rank: tuple[float, int, int] = (0.0, 0, 0)
    reads: set[_Topic] = field(default_factory=set)
    queued_at: float = 0.0

    @property
    def queue(self) -> _Queue | None:
        """The pool's queue in which it stands."""
        return None if self.wait is None or self.wait.pool is None else (self.wait.pool, self.is_local)

    @property
    def deadlines(self) -> Iterator[tuple[float, Reason]]:
        """The wall times at which its wait ends, each with the reason of the skip."""
        request, limit = self.request, self.request.job.options.starting_deadline
        if self.deadline is not None:
            yield self.deadline, Reason.WAIT_EXPIRED
        if limit is not None and self.key.scheduled_at is not None and request.attempt == 0:
            yield self.key.scheduled_at + limit, Reason.STARTING_DEADLINE


class AdmissionQueue:
    """Holds the waiting attempts, and admits them oldest first.

    ``find_status`` returns the status of an occurrence that has no attempt in the queue or in ``occupancy``.
    ``on_error`` is called when a rule raises an error.
    """

    def __init__(
        self,
        find_status: Callable[[str, EpochSeconds], OccurrenceStatus],
        on_error: Callable[[str, Job, BaseException], None],
    ) -> None:
        self.occupancy = Occupancy()
        self.rules = NO_RULES
        self.version = 0
        """Grows whenever what ``list_waiting`` or ``describe_pools`` return may have changed."""
        self._find_status = find_status
        self._on_error = on_error
        self._order: dict[str, int] = {}
        self._waiters: dict[ActiveAttempt, Waiter] = {}
        self._by_occurrence: dict[tuple[str, EpochSeconds | None], int] = {}  # the number of waiters
        self._queues: dict[_Queue, list[Waiter]] = {}  # by rank
        self._readers: dict[_Topic, dict[Waiter, None]] = {}
        self._stale: dict[Waiter, None] = {}
        self._heap: list[tuple[tuple[float, int, int], Waiter]] = []  # the stale waiters
        self._waited: dict[str, tuple[int, Seconds]] = {}  # by pool
        self._held = 0  # the waiters that a rule holds back
        self._held_by_job: Counter[str] = Counter()
        self._serial = 0
        self._alarm = math.inf
        self._reviewed_at = 0.0
        self._is_deciding = False

    def load(self, rules: JobRules, jobs: Mapping[str, Job], runs: Mapping[str, ActiveAttempt]) -> None:
        """Follow a configuration. ``runs`` are this node's, by run id. All attempts are decided again."""
        self.rules = rules
        self._order = {name: order for order, name in enumerate(jobs) if name in rules.by_job}
        self._waited = {pool: totals for pool, totals in self._waited.items() if pool in rules.limits}
        self._held_by_job = +self._held_by_job
        self.occupancy.load(rules, jobs, runs)
        self.version += 1
        for waiter in tuple(self._waiters.values()):
            job = jobs.get(waiter.key.job)
            if job is None or not job.options.enabled:
                self.dismiss(waiter, Decision(Verdict.SKIP, Reason.DISABLED))
            else:
                waiter.request = replace(waiter.request, job=job)
                self._mark(waiter)

    # -- attempts -----------------------------------------------------------------------------------------------------

    def enter(self, waiter: Waiter) -> None:
        """Add an attempt that the queue does not have. The next ``decide`` asks the rules."""
        key, self._serial = waiter.key, self._serial + 1
        at = waiter.since if key.scheduled_at is None or waiter.is_backlog else key.scheduled_at
        waiter.rank = (at, self._order.get(key.job, 0), self._serial)
        self._waiters[key] = waiter
        self._count(key, +1)
        self._mark(waiter)

    def has(self, key: ActiveAttempt) -> bool:
        """Return True if the attempt waits, or is admitted and not launched yet."""
        return key in self._waiters or self.occupancy.is_admitted(key)

    def withdraw(self, key: ActiveAttempt) -> None:
        """Take an attempt out of the queue without an answer, or free the permit of an admitted one."""
        if (waiter := self._waiters.get(key)) is not None:
            self._remove(waiter)
        elif self.occupancy.is_admitted(key):
            self.occupancy.revoke(key)
            self.touch(key.job, key.scheduled_at)

    def dismiss(self, waiter: Waiter, decision: Decision) -> None:
        """Take an attempt out of the queue with this answer, unless it has left already."""
        if self._waiters.get(waiter.key) is waiter:
            self._remove(waiter)
            waiter.on_answer(waiter, decision)

    @property
    def waiters(self) -> Sequence[Waiter]:
        """The attempts in the queue, oldest first."""
        return sorted(self._waiters.values(), key=_get_rank)

    def _remove(self, waiter: Waiter) -> None:
        del self._waiters[waiter.key]
        self._stale.pop(waiter, None)
        self._set_wait(waiter, None, set())
        self._count(waiter.key, -1)

    def _count(self, key: ActiveAttempt, step: int) -> None:
        occurrence = (key.job, key.scheduled_at)
        self._by_occurrence[occurrence] = self._by_occurrence.get(occurrence, 0) + step
        if not self._by_occurrence[occurrence]:
            del self._by_occurrence[occurrence]
        self._mark_readers(occurrence)

    # -- changes ------------------------------------------------------------------------------------------------------

    def touch(self, job: str, at: EpochSeconds | None) -> None:
        """Note that the job's active attempts have changed, or the status of its occurrence at ``at``."""
        self.version += 1
        self._mark_readers((job, at))
        self._mark_readers((job, None))
        for pool in self.occupancy.list_pools(job):
            self._mark_readers(pool)
            self._mark_head((pool, False))
            self._mark_head((pool, True))

    def _mark_readers(self, topic: _Topic) -> None:
        for waiter in self._readers.get(topic, ()):
            self._mark(waiter)

    def _mark_head(self, queue: _Queue) -> None:
        if queue in self._queues:
            self._mark(self._queues[queue][0])

    def _mark(self, waiter: Waiter) -> None:
        if waiter not in self._stale:
            self._stale[waiter] = None
            heapq.heappush(self._heap, (waiter.rank, waiter))

    def is_read(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the wait of an attempt depends on the status of this occurrence."""
        return (job, at) in self._readers

    def has_attempt(self, job: str, at: EpochSeconds) -> bool:
        """Return True if an attempt of the occurrence waits or is active."""
        return (job, at) in self._by_occurrence or self.occupancy.has_attempt(job, at)

    # -- deciding -----------------------------------------------------------------------------------------------------

    def compute_delay(self, now: float) -> Seconds:
        """Return the seconds until ``decide`` has work, unless something changes."""
        if self._stale:
            return 0.0
        return max(0.001, min(self._alarm - now, REVIEW_INTERVAL)) if self._waiters else math.inf

    def decide(self, now: float) -> None:
        """Ask the rules about the attempts for which something has changed, oldest first, and end expired waits."""
        if self._is_deciding:
            return
        if now >= self._alarm or abs(now - self._reviewed_at) >= REVIEW_INTERVAL:
            self._review(now)
        self._is_deciding = True
        try:
            while self._heap:
                _, waiter = heapq.heappop(self._heap)
                if waiter in self._stale:
                    del self._stale[waiter]
                    self._decide(waiter, now)
        finally:
            self._is_deciding = False

    def _review(self, now: float) -> None:
        is_thorough = abs(now - self._reviewed_at) >= REVIEW_INTERVAL
        self._alarm, self._reviewed_at = math.inf, now if is_thorough else self._reviewed_at
        for waiter in self._waiters.values():
            alarm, queue = _find_alarm(waiter), waiter.queue
            if alarm <= now or (is_thorough and (queue is None or self._queues[queue][0] is waiter)):
                self._mark(waiter)
            else:
                self._alarm = min(self._alarm, alarm)

    def _decide(self, waiter: Waiter, now: float) -> None:
        if now < waiter.not_before:
            self._alarm = min(self._alarm, waiter.not_before)
            return
        waiter.not_before, before, view = -math.inf, waiter.wait, _View(self, waiter.request, waiter.is_local, now)
        answer = self._ask(waiter.request, view)
        if isinstance(answer, Admission):
            self._hold(waiter, answer, view.reads, now)
            answer = _check_deadlines(waiter, now) or _explain(Verdict.DEFER, Reason.WAITING, answer.reason)
        elif answer is ADMITTED:
            # A deadline may have passed while no node led.
            answer = _check_deadlines(waiter, now) or answer
        if answer.verdict is Verdict.DEFER and before is None:
            answer = self._check_capacity(waiter.key.job) or answer
        if answer.verdict is Verdict.DEFER:
            self._alarm = min(self._alarm, max(_find_alarm(waiter), now + SHORTEST_PAUSE))
            if waiter.wait != before:
                waiter.on_answer(waiter, answer)
            return
        self._count_wait(waiter, now)
        self._remove(waiter)
        if answer is ADMITTED:
            self.occupancy.admit(waiter.key, is_local=waiter.is_local)
            self.touch(waiter.key.job, waiter.key.scheduled_at)
        waiter.on_answer(waiter, answer)

    def _check_capacity(self, job: str) -> Decision | None:
        if self._held_by_job[job] > MAX_WAITING_PER_JOB:
            return explain_overflow(f"{MAX_WAITING_PER_JOB} attempts of this job wait already")
        return explain_overflow(f"{MAX_WAITING:,} attempts wait already") if self._held > MAX_WAITING else None

    def ask_now(self, request: AdmissionRequest, *, is_local: bool, is_elsewhere: bool, now: float) -> Decision | None:
        """Return the refusal of an attempt that cannot wait, or None. Call ``decide`` first, so it jumps no queue.

        ``is_elsewhere``: another node would run it. The evidence has ``waits`` if a rule would have let it wait.
        """
        view = _View(self, request, is_local, now)
        view.is_elsewhere = is_elsewhere
        answer = self._ask(request, view)
        if isinstance(answer, Admission):
            evidence = dict[str, str | bool](detail=answer.reason, waits=True)
            return Decision(Verdict.SKIP, Reason.NOT_ADMITTED, MappingProxyType(evidence))
        return None if answer is ADMITTED else answer

    def _ask(self, request: AdmissionRequest, view: _View) -> Admission | Decision:
        """Return the first wait, unless a rule skips the attempt or all admit it."""
        wait: Admission | None = None
        for applied in self.rules.by_job.get(request.job.name, ()):
            try:
                view.applied = applied
                answer = _check_answer(applied.rule.decide(request, view), applied)
            except (Exception, SystemExit) as error:  # noqa: BLE001 - a plugin's rule must not stop the daemon
                self._on_error(applied.name, request.job, error)
                return _explain(
                    Verdict.SKIP, Reason.RULE_ERROR, f"the rule {applied.name} raised {type(error).__name__}"
                )
            if answer.verdict is Verdict.SKIP:
                reason = Reason.MISSED_BY_RULE if answer.missed else Reason.NOT_ADMITTED
                return _explain(Verdict.SKIP, reason, answer.reason)
            if answer.verdict is Verdict.DEFER and wait is None:
                wait = replace(answer, reason=answer.reason[:MAX_REASON_LENGTH])
        return ADMITTED if wait is None else wait

    def _hold(self, waiter: Waiter, wait: Admission, reads: set[_Topic], now: float) -> None:
        if wait.timeout is not None and wait.timeout < math.inf:
            waiter.deadline = min(now + wait.timeout, waiter.deadline or math.inf)
        elif wait.pool is not None or (waiter.wait is not None and waiter.wait.timeout is not None):
            # Otherwise the deadline is inherited, and the attempt only waits until its parents are looked up again.
            waiter.deadline = None
        if waiter.wait is None or waiter.wait.pool != wait.pool:
            self._count_wait(waiter, now)
            waiter.queued_at = now
        # A change in the pool wakes only the head of its queue, so the waiter is not registered as a reader.
        self._set_wait(waiter, wait, reads - {wait.pool})

    def _set_wait(self, waiter: Waiter, wait: Admission | None, reads: set[_Topic]) -> None:
        for topic in waiter.reads - reads:
            del self._readers[topic][waiter]
            if not self._readers[topic]:
                del self._readers[topic]
        for topic in reads - waiter.reads:
            self._readers.setdefault(topic, {})[waiter] = None
        step = (wait is not None) - (waiter.wait is not None)
        self._held += step
        self._held_by_job[waiter.key.job] += step
        self.version += wait != waiter.wait
        left, waiter.wait, waiter.reads = waiter.queue, wait, reads
        if left == waiter.queue:
            return
        if left is not None:
            queue = self._queues[left]
            del queue[bisect.bisect_left(queue, waiter.rank, key=_get_rank)]
            if not queue:
                del self._queues[left]
            self._mark_head(left)
        if waiter.queue is not None:
            bisect.insort(self._queues.setdefault(waiter.queue, []), waiter, key=_get_rank)

    def _count_wait(self, waiter: Waiter, now: float) -> None:
        if waiter.wait is not None and (pool := waiter.wait.pool) is not None:
            count, seconds = self._waited.get(pool, (0, 0.0))
            self._waited[pool] = (count + 1, seconds + max(0.0, now - waiter.queued_at))

    def has_capacity_here(self, job: str, planned: Sequence[str]) -> bool:
        """Return True if this node's attempts and those of the ``planned`` jobs leave a permit in the job's pools."""
        taken = [pool for name in planned for pool in self.rules.list_pools(name)]
        return all(
            len(self.occupancy.list_pool(pool, is_local=True)) + taken.count(pool)
            < (self.rules.limits[pool] or math.inf)
            for pool in self.rules.list_pools(job)
        )

    def get_status(self, job: str, at: EpochSeconds) -> OccurrenceStatus:
        """Return the status of an occurrence."""
        return OccurrenceStatus.PENDING if self.has_attempt(job, at) else self._find_status(job, at)

    # -- for display --------------------------------------------------------------------------------------------------

    def list_waiting(self) -> Iterator[WaitingAttempt]:
        """Yield the attempts that a rule holds back, oldest first."""
        for waiter in self.waiters:
            head = waiter if waiter.queue is None else self._queues[waiter.queue][0]
            if head.wait is not None:
                key, deadline = waiter.key, min((at for at, _ in waiter.deadlines), default=None)
                at, reason = waiter.request.scheduled_at, head.wait.reason
                yield WaitingAttempt(key.job, at, key.attempt, waiter.since, reason, head.wait.pool, deadline)

    def describe_pools(self) -> dict[str, PoolUse]:
        """Return the use of each pool."""
        return {pool: self._describe_pool(pool, limit) for pool, limit in self.rules.limits.items()}

    def _describe_pool(self, pool: str, limit: int | None) -> PoolUse:
        active = tuple(attempt.job for attempt in self.occupancy.list_pool(pool, is_local=False))
        times = [waiter.queued_at for is_local in (False, True) for waiter in self._queues.get((pool, is_local), ())]
        return PoolUse(limit, active, len(times), *self._waited.get(pool, (0, 0.0)), min(times, default=None))


class _View:
    """Implements ``AdmissionView``, and notes what is read."""

    applied: AppliedRule
    is_elsewhere = False

    def __init__(self, queue: AdmissionQueue, request: AdmissionRequest, is_local: bool, now: float) -> None:
        self.now = now
        self.reads: set[_Topic] = set()
        self._queue = queue
        self._request = request
        self._is_local = is_local

    def list_pool(self, pool: str) -> Sequence[ActiveAttempt]:
        self.reads.add(pool)
        job, is_retry = self._request.job, self._request.trigger is Trigger.RETRY
        # Such an attempt replaces its job's run or is skipped for it, so it needs no second permit.
        policy = job.options.concurrency_policy
        is_exclusive = policy is ConcurrencyPolicy.REPLACE or (policy is ConcurrencyPolicy.FORBID and not is_retry)
        but = job.name if is_exclusive and not self.is_elsewhere else None
        found = self._queue.occupancy.list_pool(pool, is_local=self._is_local, but=but)
        # A retry may have won its claim earlier. That claim must not count against it.
        own = ActiveAttempt(job.name, self._request.scheduled_at, self._request.attempt)
        return [each for each in found if each != own] if is_retry else found

    def list_active(self, job: str) -> Sequence[ActiveAttempt]:
        self._read(job, None)
        return self._queue.occupancy.list_job(job, is_local=self._is_local)

    def get_status(self, job: str, scheduled_at: EpochSeconds) -> OccurrenceStatus:
        self._read(job, scheduled_at)
        return self._queue.get_status(job, scheduled_at)

    def _read(self, job: str, at: EpochSeconds | None) -> None:
        if job not in self.applied.scope.parents:
            raise ValueError(f"the job {job!r} is not among the parents in the rule's scope")
        self.reads.add((job, at))


def explain_overflow(detail: str) -> Decision:
    """Return the skip of an attempt that cannot wait because too many others do."""
    return _explain(Verdict.SKIP, Reason.TOO_MANY_WAITING, detail)


def _explain(verdict: Verdict, reason: Reason, detail: str) -> Decision:
    return Decision(verdict, reason, MappingProxyType({"detail": detail[:MAX_REASON_LENGTH]}))


def _get_rank(waiter: Waiter) -> tuple[float, int, int]:
    return waiter.rank


def _find_alarm(waiter: Waiter) -> float:
    """Return the wall time at which the waiter must be decided again."""
    if waiter.not_before > -math.inf:
        return waiter.not_before
    ask_at = math.inf if waiter.wait is None or waiter.wait.ask_at is None else waiter.wait.ask_at
    return min([ask_at, *(at for at, _ in waiter.deadlines)])


def _check_deadlines(waiter: Waiter, now: float) -> Decision | None:
    at, reason = min(waiter.deadlines, default=(math.inf, Reason.WAIT_EXPIRED))
    return _explain(Verdict.SKIP, reason, waiter.wait.reason if waiter.wait else "") if now >= at else None


def _check_answer(answer: object, applied: AppliedRule) -> Admission:
    if not (isinstance(answer, Admission) and isinstance(answer.verdict, Verdict) and isinstance(answer.reason, str)):
        raise TypeError(f"decide returned {type(answer).__name__}: use Admission.start, .wait or .skip")
    if answer.pool not in (None, applied.scope.pool):
        raise ValueError(f"the pool {answer.pool!r} is not the one in the rule's scope")
    if any(math.isnan(number) for number in (answer.timeout, answer.ask_at) if number is not None):
        raise ValueError("timeout and ask_at must be numbers")
    return answer

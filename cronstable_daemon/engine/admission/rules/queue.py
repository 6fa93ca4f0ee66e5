"""The admission queue: asks the rules about each attempt, and again when something that they have read changes."""

import bisect
import heapq
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from types import MappingProxyType
from typing import Final

from cronstable.model.account.series import explain_needless_child
from cronstable.model.admission import (
    MAX_REASON_LENGTH,
    MAX_WAITING,
    MAX_WAITING_PER_JOB,
    ActiveAttempt,
    Admission,
    AdmissionRequest,
    AppliedRule,
    ParentOccurrence,
    PoolUse,
    WaitingAttempt,
)
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_names import JobNames
from cronstable.model.job_rules import NO_RULES, JobRules
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import Trigger
from cronstable_daemon.engine.admission.rules.elsewhere import (
    STORE_UNAVAILABLE,
    RunsElsewhere,
    Sighting,
    explain_overlap,
)
from cronstable_daemon.engine.admission.rules.needless import find_idle_ancestor
from cronstable_daemon.engine.admission.rules.occupancy import Occupancy
from cronstable_daemon.engine.admission.rules.statuses import ParentStatusTracker
from cronstable_daemon.engine.admission.rules.view import View
from cronstable_daemon.engine.admission.rules.waiter import PoolQueue, Topic, Waiter, match_parents
from cronstable_daemon.engine.claims.values import NOTE_POLL_INTERVAL
from cronstable_daemon.model.open_run import OpenRun

REVIEW_INTERVAL: Final[Seconds] = 10.0
"""How often the rules are asked again although nothing has changed. It bounds the effect of a stepped clock."""
SHORTEST_PAUSE: Final[Seconds] = 0.05
"""The least time until a rule is asked again because of its ``ask_at``."""
REMOTE_END_DELAY: Final[Seconds] = NOTE_POLL_INTERVAL + 2.0
"""How long the leader may take to learn that a run on another node has ended."""
ADMITTED: Final = Decision(Verdict.RUN, Reason.WAITING)
QUEUE_FULL: Final = Decision(Verdict.SKIP, Reason.QUEUE_FULL)
TURN: Final = Admission.wait("an earlier run is still running")
STORE_WAIT: Final = Admission.wait("waits for the state store")


class AdmissionQueue:
    """Holds the waiting attempts, and admits them oldest first.

    ``statuses`` knows the occurrences that have no attempt in the queue or in ``occupancy``.
    ``find_host_wait`` returns a wait for an attempt that must not start now, whatever the rules say.
    ``on_error`` is called when a rule raises an error.
    """

    def __init__(
        self,
        statuses: ParentStatusTracker,
        find_host_wait: Callable[[Waiter], Admission | None],
        on_error: Callable[[str, Job, BaseException], None],
        names: JobNames | None = None,
    ) -> None:
        self._names = names or JobNames()
        self.occupancy = Occupancy(self._names)
        self.statuses = statuses
        self.elsewhere = RunsElsewhere()
        """The daemon replaces this, because the real source needs the launcher."""
        self.rules = NO_RULES
        self.jobs: Mapping[str, Job] = {}
        self.former_parents: dict[str, Job] = {}
        """The removed jobs that an attempt waits for. Each has the settings of that attempt's job."""
        self.dropped: set[ParentOccurrence] = set()
        """The occurrences whose wait has ended because no job has their name. A backlog's times are not among them."""
        self.version = 0
        """Grows whenever what ``list_waiting`` or ``describe_pools`` return may have changed."""
        self._find_host_wait = find_host_wait
        self._on_error = on_error
        self._order: dict[str, int] = {}
        self._waiters: dict[ActiveAttempt, Waiter] = {}
        self._by_job: dict[str, dict[ActiveAttempt, Waiter]] = {}
        self._queues: dict[PoolQueue, list[Waiter]] = {}  # by rank
        self._readers: dict[Topic, dict[Waiter, None]] = {}
        self._stale: dict[Waiter, None] = {}
        self._heap: list[tuple[tuple[float, int, int], Waiter]] = []  # the stale waiters
        self._waited: dict[str, tuple[int, Seconds]] = {}  # by pool
        self._waiting_by_job: Counter[str] = Counter()  # the waiters that have a reason to wait
        self._piled_up: Counter[str] = Counter()  # by wait group: those beyond the first of each job
        self._serial = 0
        self._alarm = math.inf
        self._reviewed_at = 0.0
        self._is_deciding = False

    def load(self, rules: JobRules, jobs: Mapping[str, Job], runs: Mapping[str, ActiveAttempt]) -> None:
        """Follow a configuration. ``runs`` are this node's, by run id. All attempts are decided again."""
        self.rules = rules
        self.jobs = jobs
        self.former_parents = {}
        self._order = {name: order for order, name in enumerate(jobs) if name in rules.by_job}
        self._waited = {pool: totals for pool, totals in self._waited.items() if pool in rules.limits}
        self._waiting_by_job = +self._waiting_by_job  # The plus drops the jobs whose count is 0.
        self._piled_up = Counter()
        for name, count in self._waiting_by_job.items():
            self._piled_up[rules.find_group(name)] += count - 1
        for waiter in self._waiters.values():
            self._note_former_parents(waiter)
        parents = {name: jobs[name] for name in rules.parents if name in jobs} | self.former_parents
        self.statuses.results.load(parents, [name for name, job in parents.items() if not is_every_node(job)])
        self.occupancy.load(rules, jobs, runs, self._by_job)
        self.version += 1
        for waiter in tuple(self._waiters.values()):
            job = jobs.get(waiter.key.job)
            if job is None or not job.options.enabled:
                self._note_dropped(waiter)
                self.dismiss(waiter, Decision(Verdict.SKIP, Reason.DISABLED))
            else:
                waiter.request = replace(waiter.request, job=job)
                self._mark(waiter)

    def _note_dropped(self, waiter: Waiter) -> None:
        if waiter.is_backlog or waiter.request.trigger is Trigger.RETRY:
            return
        if waiter.key.job not in self.jobs and waiter.key.scheduled_at is not None:
            self.dropped.add((waiter.key.job, waiter.key.scheduled_at))

    def forget_dropped(self, job: str, at: EpochSeconds) -> None:
        """Take an occurrence out of ``dropped``."""
        self.dropped.discard((job, at))

    def rename_parent(self, old: str, new: str, at: EpochSeconds) -> None:
        """Have the attempts that wait for an occurrence look for it under another name."""
        for waiter in tuple(self._readers.get((old, at), ())):
            waiter.awaited = tuple((new, at) if each[0] == old else each for each in waiter.awaited)
            self._mark(waiter)
            if waiter.wait is not None:
                # The answer has the wait stored again, for the next leader or daemon.
                waiter.on_answer(waiter, _explain(Verdict.DEFER, Reason.WAITING, waiter.wait.reason))

    def _note_former_parents(self, waiter: Waiter) -> None:
        for name, _ in waiter.awaited:
            if name not in self.jobs and name not in self.former_parents:
                self.former_parents[name] = replace(waiter.request.job, name=name)
                self.statuses.results.track(name, is_claimed=not is_every_node(waiter.request.job))

    # -- attempts -----------------------------------------------------------------------------------------------------

    def enter(self, waiter: Waiter) -> None:
        """Add an attempt that the queue does not have. The next ``decide`` asks the rules."""
        key = waiter.key
        self._serial += 1
        at = waiter.since if key.scheduled_at is None or waiter.is_backlog else key.scheduled_at
        waiter.rank = (at, self._order.get(key.job, 0), self._serial)
        self._waiters[key] = self._by_job.setdefault(key.job, {})[key] = waiter
        self.occupancy.track(key.job)
        waiter.overlaps = waiter.is_new and bool(self.occupancy.list_job(key.job, is_local=waiter.is_local))
        self._note_former_parents(waiter)
        self._mark_readers((key.job, key.scheduled_at))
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

    @property
    def waiting_jobs(self) -> Collection[str]:
        """The names of the jobs that have an attempt in the queue."""
        return self._by_job.keys()

    def list_waiters(self, job: str) -> Sequence[Waiter]:
        """Return the job's attempts in the queue, oldest first."""
        return sorted(self._by_job.get(job, {}).values(), key=_get_rank)

    def _remove(self, waiter: Waiter) -> None:
        key = waiter.key
        del self._waiters[key], self._by_job[key.job][key]
        if not self._by_job[key.job]:
            del self._by_job[key.job]
        self._stale.pop(waiter, None)
        self._set_wait(waiter, None, set())
        self._mark_readers((key.job, key.scheduled_at))

    # -- changes ------------------------------------------------------------------------------------------------------

    def touch(self, job: str, at: EpochSeconds | None) -> None:
        """Note that the job's active attempts have changed, or the status of its occurrence at ``at``."""
        self.version += 1
        self._mark_readers((job, at))
        self._mark_readers((job, None))
        if (present := self._names.get_present(job)) != job:
            self.touch(present, at)
        for pool in self.occupancy.list_used_pools(job):
            self._mark_readers(pool)
            self._mark_head((pool, False))
            self._mark_head((pool, True))

    def touch_all(self) -> None:
        """Have every attempt decided again."""
        for waiter in self._waiters.values():
            self._mark(waiter)

    def show(self, job: str, sighting: Sighting) -> None:
        """Have the job's attempts decided again, with the result of a look at the other nodes."""
        for waiter in self._by_job.get(job, {}).values():
            waiter.sighting = sighting
            self._mark(waiter)

    def _mark_readers(self, topic: Topic) -> None:
        for waiter in self._readers.get(topic, ()):
            self._mark(waiter)

    def _mark_head(self, queue: PoolQueue) -> None:
        if queue in self._queues:
            self._mark(self._queues[queue][0])

    def _mark(self, waiter: Waiter) -> None:
        """Have the next ``decide`` ask the rules about this attempt again."""
        if waiter not in self._stale:
            self._stale[waiter] = None
            heapq.heappush(self._heap, (waiter.rank, waiter))

    def is_read(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the wait of an attempt depends on the status of this occurrence."""
        return (job, at) in self._readers

    def has_attempt(self, job: str, at: EpochSeconds) -> bool:
        """Return True if an attempt of the occurrence waits or is active."""
        return at in self.list_times(job)

    def list_times(self, job: str) -> Iterator[EpochSeconds]:
        """Yield the scheduled times of the job's waiting and active attempts."""
        attempts = chain(self._by_job.get(job, ()), self.occupancy.list_job(job, is_local=False))
        return (each.scheduled_at for each in attempts if each.scheduled_at is not None)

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
        """Mark the attempts whose alarm is due. Every ``REVIEW_INTERVAL``, mark all that stand behind no other."""
        is_thorough = abs(now - self._reviewed_at) >= REVIEW_INTERVAL
        self._alarm = math.inf
        if is_thorough:
            self._reviewed_at = now
        for waiter in self._waiters.values():
            alarm = waiter.alarm
            if alarm <= now or (is_thorough and self._get_head(waiter) is waiter):
                self._mark(waiter)
            else:
                self._alarm = min(self._alarm, alarm)

    def _get_head(self, waiter: Waiter) -> Waiter:
        """Return the first attempt in the waiter's pool queue, or the waiter itself if it waits for no pool."""
        queue = waiter.queue
        return waiter if queue is None else self._queues[queue][0]

    def _decide(self, waiter: Waiter, now: float) -> None:
        """Admit or skip one attempt, or let it wait. A waiting attempt gets an answer only if its wait has changed."""
        if now < waiter.not_before:
            self._alarm = min(self._alarm, waiter.not_before)
            return
        waiter.not_before = -math.inf
        before = (waiter.wait, waiter.awaited, waiter.deadline)
        was_waiting = waiter.wait is not None
        name = waiter.key.job
        parents = self.rules.list_parents(name)
        view = View(self, waiter.request, match_parents(waiter.awaited, parents, self.jobs), waiter.is_local, now)
        ruling = self._ask(waiter.request, view)
        waiter.awaited = tuple(view.awaited[parent] for parent in dict.fromkeys(parents) if parent in view.awaited)
        if (answer := self._check_host(waiter, ruling, view)) is None:
            return
        if isinstance(answer, Admission):
            self._let_wait(waiter, answer, view.reads, now)
            reason = Reason.QUEUED if answer is TURN and waiter.is_queued else Reason.WAITING
            answer = _check_deadlines(waiter, now) or _explain(Verdict.DEFER, reason, answer.reason)
        elif answer is ADMITTED:
            # A deadline may have passed while no node led.
            answer = _check_deadlines(waiter, now) or answer
        if answer.verdict is Verdict.DEFER and not was_waiting:
            answer = self._check_capacity(name) or answer
        if answer.verdict is Verdict.DEFER:
            self._alarm = min(self._alarm, max(waiter.alarm, now + SHORTEST_PAUSE))
            if (waiter.wait, waiter.awaited, waiter.deadline) != before:
                waiter.on_answer(waiter, answer)
            return
        self._count_wait(waiter, now)
        self._remove(waiter)
        if answer is ADMITTED:
            self.occupancy.admit(waiter.key, is_local=waiter.is_local)
            self.touch(name, waiter.key.scheduled_at)
        waiter.on_answer(waiter, answer)

    def _check_host(self, waiter: Waiter, answer: Admission | Decision, view: View) -> Admission | Decision | None:
        """Add the host's own reasons to wait to the rules' answer: ``find_host_wait``, and a run of the same job.

        Return None during a look at the other nodes. That is no wait, so nothing is recorded.
        """
        sighting = waiter.sighting
        waiter.sighting = None
        waits_for_pool = isinstance(answer, Admission) and answer.pool is not None
        if answer is not ADMITTED and not waits_for_pool:
            return answer
        # A retry's sequence handles a pause.
        host_wait = None if waiter.request.trigger is Trigger.RETRY else self._find_host_wait(waiter)
        must_look = answer is ADMITTED and host_wait is None and waiter.is_unclaimed
        if must_look and (found := self._check_elsewhere(waiter, sighting, view)) is not ADMITTED:
            return found
        active = self.list_ahead(waiter.request, is_local=waiter.is_local)
        waiter.overlaps = waiter.overlaps and bool(active)
        if host_wait is not None:
            # The attempt leaves its pool's queue, so that it blocks no other job. Only a pause resets its deadline.
            if host_wait.timeout is None:
                waiter.deadline = None
            return host_wait
        if not active or self._may_start_beside(waiter, active):
            return answer
        return self._check_overlap(waiter, answer, view)

    def list_ahead(self, request: AdmissionRequest, *, is_local: bool) -> Sequence[ActiveAttempt]:
        """Return the active attempts of the job that an attempt may have to wait for.

        A retry waits here only under ``Queue``, and not for the claims of its own occurrence.
        """
        job, at = request.job, request.scheduled_at
        active = self.occupancy.list_job(job.name, is_local=is_local)
        if request.trigger is not Trigger.RETRY:
            return active
        if job.options.concurrency_policy is not ConcurrencyPolicy.QUEUE:
            return []
        if at is None:
            return active
        return [each for each in active if each.scheduled_at != at]

    def _may_start_beside(self, waiter: Waiter, active: Sequence[ActiveAttempt]) -> bool:
        """Return True if ``concurrencyPolicy`` lets the attempt run beside the ``active`` ones, or replace them."""
        if waiter.request.job.options.concurrency_policy is ConcurrencyPolicy.ALLOW:
            return True
        # An admitted attempt is launched first. Otherwise it would replace the newer one.
        return all(waiter.may_replace(each.scheduled_at) and not self.occupancy.is_admitted(each) for each in active)

    def _check_elsewhere(self, waiter: Waiter, sighting: Sighting | None, view: View) -> Admission | Decision | None:
        """Apply ``concurrencyPolicy`` to a run on another node. Return None if that needs a new look first."""
        job = waiter.request.job
        if sighting is None and self.elsewhere.may_run(job):
            self.elsewhere.look(job, None)
            return None
        if sighting is None or not (sighting.run or sighting.is_unreadable):
            return ADMITTED
        if waiter.is_new and not waiter.has_waited:
            waiter.overlaps = True
        if sighting.run is None:
            answer = STORE_UNAVAILABLE if waiter.is_new else STORE_WAIT
        elif waiter.overlaps and job.options.concurrency_policy is not ConcurrencyPolicy.QUEUE:
            answer = self._find_skip(waiter, sighting.run, sighting.patience, view.now) or TURN
        else:
            answer = self._check_overlap(waiter, ADMITTED, view)
        if isinstance(answer, Admission):
            view.reads.add((job.name, None))
            if sighting.run is not None and not waiter.is_backlog and waiter.may_replace(sighting.run.key.scheduled_at):
                self.elsewhere.replace(sighting.run)
            self.elsewhere.look(job, sighting)
        return answer

    def _find_skip(self, waiter: Waiter, run: OpenRun, patience: Seconds, now: float) -> Decision | None:
        """Return the skip of a ``Forbid`` or ``Replace`` occurrence that fell due during a run on another node."""
        if waiter.request.job.options.concurrency_policy is ConcurrencyPolicy.REPLACE:
            has_newer = any(each.is_new and each.rank > waiter.rank for each in self.list_waiters(waiter.key.job))
            if has_newer:
                return Decision(Verdict.SKIP, Reason.COALESCED)
        return explain_overlap(run) if not patience or now >= waiter.since + patience else None

    def _check_overlap(self, waiter: Waiter, answer: Admission | Decision, view: View) -> Admission | Decision:
        """Return the answer for an attempt that may not start beside an active run of its job."""
        name, policy = waiter.key.job, waiter.request.job.options.concurrency_policy
        if policy is ConcurrencyPolicy.FORBID and (waiter.overlaps or answer is not ADMITTED):
            # The sweep or the launcher skips an occurrence that overlaps, if the run is really still going.
            return answer
        view.reads.add((name, None))
        if waiter.overlaps and policy is ConcurrencyPolicy.QUEUE and self.has_queued(name):
            # The run may have ended already. The news takes a moment, and longer from another node.
            is_here = bool(self.occupancy.list_job(name, is_local=True))
            known_at = waiter.since + (SHORTEST_PAUSE if is_here else REMOTE_END_DELAY)
            return QUEUE_FULL if view.now >= known_at else replace(TURN, ask_at=known_at)
        waiter.overlaps = False
        waiter.is_queued = policy is ConcurrencyPolicy.QUEUE
        return TURN

    def has_queued(self, job: str) -> bool:
        """Return True if an attempt waits for an active run of its own job, here or in the launcher."""
        is_queued = any(each.wait is TURN for each in self._readers.get((job, None), ()))
        return is_queued or len(self.occupancy.list_job(job, is_local=True)) > 1

    def _check_capacity(self, job: str) -> Decision | None:
        if self._waiting_by_job[job] > MAX_WAITING_PER_JOB:
            return explain_overflow(f"{MAX_WAITING_PER_JOB} attempts of this job wait already")
        if self._waiting_by_job[job] > 1:
            group = self.rules.find_group(job)
            if self._piled_up[group] > MAX_WAITING:
                return explain_overflow(f"{MAX_WAITING:,} attempts wait already behind {group}")
        return None

    def ask_now(self, request: AdmissionRequest, *, is_local: bool, is_elsewhere: bool, now: float) -> Decision | None:
        """Return the refusal of an attempt that cannot wait, or None. Call ``decide`` first, so it jumps no queue.

        ``is_elsewhere``: another node would run it. The evidence has ``waits`` if a rule would have let it wait.
        """
        view = View(self, request, {}, is_local, now)
        view.is_elsewhere = is_elsewhere
        answer = self._ask(request, view)
        if isinstance(answer, Admission):
            evidence = dict[str, str | bool](detail=answer.reason, waits=True)
            return Decision(Verdict.SKIP, Reason.NOT_ADMITTED, MappingProxyType(evidence))
        return None if answer is ADMITTED else answer

    def _ask(self, request: AdmissionRequest, view: View) -> Admission | Decision:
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
                if not answer.missed and (ancestor := self._find_idle_ancestor(request.job, view)):
                    return _explain(Verdict.SKIP, reason, explain_needless_child(ancestor), Reason.NOTHING_TO_DO.value)
                return _explain(Verdict.SKIP, reason, answer.reason, answer.cause)
            if answer.verdict is Verdict.DEFER and wait is None:
                wait = replace(answer, reason=answer.reason[:MAX_REASON_LENGTH])
        return ADMITTED if wait is None else wait

    def _find_idle_ancestor(self, job: Job, view: View) -> str | None:
        parents = [view.awaited[name] for name in view.applied.scope.parents if name in view.awaited]
        return find_idle_ancestor(job.name, parents, self.statuses.results, self.rules, self.jobs)

    def _let_wait(self, waiter: Waiter, wait: Admission, reads: set[Topic], now: float) -> None:
        waiter.has_waited = True
        if wait.timeout is not None and wait.timeout < math.inf:
            waiter.deadline = min(now + wait.timeout, waiter.deadline or math.inf)
        elif wait.pool is not None or (wait is not TURN and waiter.wait and waiter.wait.timeout is not None):
            # Otherwise the deadline is inherited, and the attempt only waits until its parents are looked up again.
            waiter.deadline = None
        if waiter.wait is None or waiter.wait.pool != wait.pool:
            self._count_wait(waiter, now)
            waiter.queued_at = now
        # A change in the pool wakes only the head of its queue, so the waiter is not registered as a reader.
        self._set_wait(waiter, wait, reads - {wait.pool})

    def _set_wait(self, waiter: Waiter, wait: Admission | None, reads: set[Topic]) -> None:
        """Replace an attempt's wait and the topics that wake it, and move it to the queue of the wait's pool."""
        for topic in waiter.reads - reads:
            del self._readers[topic][waiter]
            if not self._readers[topic]:
                del self._readers[topic]
        for topic in reads - waiter.reads:
            self._readers.setdefault(topic, {})[waiter] = None
        if waiter.wait is None and wait is not None:
            self._count_waiting(waiter.key.job, +1)
        elif waiter.wait is not None and wait is None:
            self._count_waiting(waiter.key.job, -1)
        if wait != waiter.wait:
            self.version += 1
        left = waiter.queue
        waiter.wait = wait
        waiter.reads = reads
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

    def _count_waiting(self, job: str, step: int) -> None:
        """Count one waiting attempt more or less. A job's only waiting attempt does not count as piled up."""
        before = self._waiting_by_job[job]
        after = before + step
        self._waiting_by_job[job] = after
        if before and after:
            self._piled_up[self.rules.find_group(job)] += step

    def _count_wait(self, waiter: Waiter, now: float) -> None:
        if waiter.wait is not None and (pool := waiter.wait.pool) is not None:
            count, seconds = self._waited.get(pool, (0, 0.0))
            self._waited[pool] = (count + 1, seconds + max(0.0, now - waiter.queued_at))

    def has_capacity_here(self, job: str, planned: Sequence[str]) -> bool:
        """Return True if this node's attempts and those of the ``planned`` jobs leave a permit in the job's pools."""
        taken = [pool for name in planned for pool in self.rules.list_pools(name)]
        for pool in self.rules.list_pools(job):
            used = len(self.occupancy.list_pool(pool, is_local=True)) + taken.count(pool)
            if used >= (self.rules.limits[pool] or math.inf):
                return False
        return True

    # -- for display --------------------------------------------------------------------------------------------------

    def list_waiting(self) -> Iterator[WaitingAttempt]:
        """Yield the attempts that a rule delays, oldest first."""
        for waiter in self.waiters:
            head = self._get_head(waiter)
            if head.wait is not None:
                key = waiter.key
                deadline = min((at for at, _ in waiter.deadlines), default=None)
                at, reason = waiter.request.scheduled_at, head.wait.reason
                yield WaitingAttempt(key.job, at, key.attempt, waiter.since, reason, head.wait.pool, deadline)

    def describe_pools(self) -> dict[str, PoolUse]:
        """Return the use of each pool."""
        return {pool: self._describe_pool(pool, limit) for pool, limit in self.rules.limits.items()}

    def _describe_pool(self, pool: str, limit: int | None) -> PoolUse:
        active = tuple(attempt.job for attempt in self.occupancy.list_pool(pool, is_local=False))
        times = [waiter.queued_at for is_local in (False, True) for waiter in self._queues.get((pool, is_local), ())]
        return PoolUse(limit, active, len(times), *self._waited.get(pool, (0, 0.0)), min(times, default=None))


def explain_overflow(detail: str) -> Decision:
    """Return the skip of an attempt that cannot wait because too many others do."""
    return _explain(Verdict.SKIP, Reason.TOO_MANY_WAITING, detail)


def _explain(verdict: Verdict, reason: Reason, detail: str, cause: str | None = None) -> Decision:
    evidence = {"detail": detail[:MAX_REASON_LENGTH]}
    if cause:
        evidence["cause"] = cause[:MAX_REASON_LENGTH]
    return Decision(verdict, reason, MappingProxyType(evidence))


def _get_rank(waiter: Waiter) -> tuple[float, int, int]:
    return waiter.rank


def _check_deadlines(waiter: Waiter, now: float) -> Decision | None:
    at, reason = min(waiter.deadlines, default=(math.inf, Reason.WAIT_EXPIRED))
    if now >= at:
        return _explain(Verdict.SKIP, reason, waiter.wait.reason if waiter.wait else "")
    return None


def _check_answer(answer: object, applied: AppliedRule) -> Admission:
    if not (isinstance(answer, Admission) and isinstance(answer.verdict, Verdict) and isinstance(answer.reason, str)):
        raise TypeError(f"decide returned {type(answer).__name__}: use Admission.start, .wait or .skip")
    if not isinstance(answer.cause, str | None):
        raise TypeError("the cause of a skip must be text")
    if answer.pool not in (None, applied.scope.pool):
        raise ValueError(f"the pool {answer.pool!r} is not the one in the rule's scope")
    if any(math.isnan(number) for number in (answer.timeout, answer.ask_at) if number is not None):
        raise ValueError("timeout and ask_at must be numbers")
    return answer

"""Connects the admission queue to the claim log: its waiting occurrences, its open claims and its results."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final

from cronstable.model.admission import ActiveAttempt, AdmissionRequest
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.policies import OnMissed
from cronstable.model.runs import Outcome, Trigger
from cronstable_daemon.engine.admission.context import AdmissionContext, get_cause, get_detail
from cronstable_daemon.engine.admission.rules.queue import AdmissionQueue, explain_overflow
from cronstable_daemon.engine.admission.rules.statuses import ParentStatusTracker
from cronstable_daemon.engine.admission.rules.waiter import Waiter
from cronstable_daemon.engine.claims.client import NOT_NOW, ClaimLogClient
from cronstable_daemon.engine.claims.open_log import AdmissionLog
from cronstable_daemon.engine.claims.values import OccurrenceResult, Skip, Start, Wait
from cronstable_daemon.model.attempt import Attempt, Cause

RECENT: Final[Seconds] = 60.0
"""Without a claim log, how late an occurrence may ask for its parents and still find them in memory."""


class LoggedWaits:
    """Puts the waiting occurrences of the current term into the queue, and the queue's answers into the log."""

    def __init__(
        self, *, queue: AdmissionQueue, statuses: ParentStatusTracker, claims: ClaimLogClient, daemon: AdmissionContext
    ) -> None:
        self._queue = queue
        self._statuses = statuses
        self._claims = claims
        self._daemon = daemon
        self.permitted: Mapping[str, ActiveAttempt] = {}
        """The manual runs for which other nodes hold a permit, by run id."""
        self._log: AdmissionLog | None = None  # of the term that is followed
        self._own: dict[ActiveAttempt, None] = {}  # the attempts in the queue that stand for the waits of `_log`
        self._bound: dict[ActiveAttempt, Waiter] = {}  # other attempts that were decided by this term's log
        self._leaving: dict[str, ActiveAttempt] = {}  # no longer permitted, but maybe in a note that is not read yet
        self._trimmed_below = 0  # at the last check for waits that the log has lost
        self._prune_at = 0  # the size of `_bound` at which those that have left the queue are dropped

    @property
    def is_open(self) -> bool:
        """Whether this node has read the log and the handover notes of its term, as of the last ``follow``."""
        return self._log is not None

    def needs_log(self, attempt: Attempt) -> bool:
        """Return True for a retry or a missed occurrence that will be claimed once it is admitted."""
        job = attempt.job
        if attempt.scheduled_at is None or not self._claims.needs_claim(job):
            return False
        is_unclaimed = self._claims.starts_unclaimed(job)
        return attempt.cause is Cause.MISSED or (attempt.cause is Cause.RETRY and not is_unclaimed)

    def bind(self, waiter: Waiter) -> None:
        """Have an attempt deferred when the term ends, because another leader may then give away its permit."""
        if len(self._bound) >= self._prune_at:
            self._bound = {key: each for key, each in self._bound.items() if self._queue.has(key)}
            self._prune_at = 2 * len(self._bound)
        self._bound[waiter.key] = waiter

    def send_back(self, key: ActiveAttempt) -> None:
        """Take a missed occurrence out of the queue, because a newer one has replaced it in the backlog."""
        if (waiter := self._bound.get(key)) is not None and waiter.is_backlog:
            self._queue.dismiss(waiter, NOT_NOW)

    def give_up(self, key: ActiveAttempt) -> None:
        """Take an occurrence from the log's waits, because it is to start without a claim."""
        if key in self._own:
            del self._own[key]
            self._queue.withdraw(key)
            self._skip(Start(key.job, key.scheduled_at or 0), Decision(Verdict.SKIP, Reason.STARTED_UNCLAIMED))

    def recall(self, pools: Collection[str]) -> None:
        """Decide again on the admitted attempts in ``pools``, because a run without a claim has taken a permit."""

        def is_in_pools(job: str) -> bool:
            return any(pool in pools for pool in self._queue.rules.list_pools(job))

        self._recall(is_in_pools)
        self._claims.defer_unsent(is_in_pools)

    def _recall(self, is_wanted: Callable[[str], object]) -> None:
        if (log := self._log) is None:
            return
        for start in log.list_unclaimed():
            key = ActiveAttempt(start.job, start.at, start.attempt)
            if is_wanted(start.job) and self._queue.occupancy.is_admitted(key):
                self._own.pop(key, None)
                self._queue.withdraw(key)
                log.waits.recall(start.job, start.at)

    def find_horizon(self, job: str) -> EpochSeconds:
        """Return the time after which occurrences may not have asked for the results of ``job`` yet."""
        if self._log is None or job not in self._log.jobs:
            return int(self._claims.wall - RECENT)
        return self._log.decided_until

    def load(self) -> None:
        """Skip the waiting occurrences of jobs that a reload has taken out of the log."""
        if self._log is None:
            return
        for key in tuple(self._own):
            job = self._daemon.jobs.get(key.job)
            if job is None or not self._claims.needs_claim(job):
                self._queue.withdraw(key)
                self._skip(Start(key.job, key.scheduled_at or 0), Decision(Verdict.SKIP, Reason.DISABLED))

    def keep_counting(self, runs: Mapping[str, ActiveAttempt]) -> None:
        """Count runs that have left ``permitted`` until the notes are read again.

        A stopping node lists them only in those notes.
        """
        if runs and (log := self._claims.admission_log) is not None:
            self._leaving.update(runs)
            log.read_notes_again(self._claims.boot)
            self._claims.wake()

    # -- from the log -------------------------------------------------------------------------------------------------

    def follow(self) -> None:
        """Bring the queue up to date with the log."""
        log = self._claims.admission_log
        if log is None:
            if self._log is not None:
                self._switch(None)
            return
        if not log.has_same_term(self._log):
            self._switch(log)
        for job, at in log.follow():
            self._statuses.reopen(job, at)
            self._queue.touch(job, at)
        if self._queue.occupancy.is_unused and log.waits.is_idle:
            return
        if not log.has_outdated_notes:
            self._leaving = {}

        def is_paused(job: str) -> bool:
            return job in log.jobs and self._daemon.find_pause_end(log.jobs[job]) is not None

        active = log.list_active({**self._leaving, **self.permitted}, self._claims.boot, is_paused)
        self._set_logged(*active)
        for start in log.waits.take_done():
            if (key := ActiveAttempt(start.job, start.at, start.attempt)) in self._own:
                del self._own[key]
                self._queue.withdraw(key)
        # An admitted occurrence waits again if its job is paused before its claim.
        self._recall(is_paused)
        new = log.waits.take_new()
        uncounted = [wait.start.job for wait in new if not self._queue.occupancy.counts(wait.start.job)]
        if uncounted:
            for job in uncounted:
                self._queue.occupancy.track(job, self._daemon.list_job_runs(job))
            self._set_logged(*active)
        for wait in new:
            self._enter(log, wait)
        self._miss_trimmed(log)
        if log.is_full:
            self._miss_stuck(log)
        self._queue.occupancy.counts_admitted = not self._claims.has_lost_store and self._claims.blocked is None

    def _miss_trimmed(self, log: AdmissionLog) -> None:
        """Record as missed the waits that a full log has lost by trimming. The next leader would not find them."""
        if log.first_kept == self._trimmed_below:
            return
        self._trimmed_below = log.first_kept
        for key in tuple(self._own):
            job = log.jobs.get(key.job)
            at = key.scheduled_at or 0
            if job is not None and log.is_trimmed(key.job, at):
                self._queue.withdraw(key)
                skip = explain_overflow("the claim log is full")
                # The skip may never be logged, so it gets its row now.
                self._daemon.record(job, at, skip, key.attempt)
                self._skip(Start(key.job, at), skip)

    def _miss_stuck(self, log: AdmissionLog) -> None:
        """Skip the admitted occurrences that a full log has delayed for a window, unless ``onMissed`` runs them."""
        for start in log.waits.list_stuck(self._claims.wall - self._claims.window):
            if (job := log.jobs.get(start.job)) and job.options.on_missed is OnMissed.SKIP:
                self._queue.withdraw(ActiveAttempt(start.job, start.at))
                self._skip(start, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW))

    def _switch(self, log: AdmissionLog | None) -> None:
        """Follow another term, or none. Take the old term's attempts, runs and statuses out of the queue."""
        self._log = log
        own = self._own
        bound = self._bound
        self._own = {}
        self._bound = {}
        for key in own:
            self._queue.withdraw(key)
        for key, waiter in bound.items():
            self._queue.dismiss(waiter, NOT_NOW)
            self._queue.withdraw(key)
        self._set_logged({}, {})
        self._queue.occupancy.counts_admitted = True
        for job, at in self._statuses.list_known():
            self._statuses.forget(job, at)
            self._queue.touch(job, at)

    def _set_logged(self, runs: Mapping[str, ActiveAttempt], pools: Mapping[str, Sequence[str]]) -> None:
        for attempt in self._queue.occupancy.set_logged(runs, pools):
            self._queue.touch(attempt.job, attempt.scheduled_at)

    def _enter(self, log: AdmissionLog, wait: Wait) -> None:
        """Put a wait of the log into the queue, unless its job is gone or the attempt is under way without a claim."""
        start = wait.start
        key = ActiveAttempt(start.job, start.at, start.attempt)
        job = log.jobs.get(start.job)
        if job is None:
            self._skip(start, Decision(Verdict.SKIP, Reason.DISABLED))
        elif self._queue.has(key) or (start.attempt == 0 and self._daemon.has_started(start.job, start.at)):
            # It started while the store was unreachable, or the store has forgotten its claim.
            self._skip(start, Decision(Verdict.SKIP, Reason.STARTED_UNCLAIMED))
        else:
            request = AdmissionRequest(
                job, start.at, start.attempt, Trigger.CATCHUP if start.late else Trigger.SCHEDULE
            )
            since = self._claims.wall if start.late or not wait.is_kept else start.at
            answer = partial(self._answer, log, start)
            self._own[key] = None
            if wait.by:
                self._claims.callers[start.job, start.at, start.attempt] = wait.by
            if start.attempt:
                # Any result of the rerun outranks this one. An earlier success must not count in the meantime.
                self._statuses.results.add(start.job, start.at, OccurrenceResult(Outcome.SKIPPED, start.attempt))
            self._statuses.reopen(start.job, start.at)
            waiter = Waiter(
                key,
                request,
                answer,
                is_local=False,
                since=since,
                deadline=wait.deadline,
                awaited=wait.awaited,
                not_before=start.at,
            )
            waiter.is_new = not (wait.is_kept or start.late or start.at < log.opened_at)
            self._queue.enter(waiter)

    # -- into the log -------------------------------------------------------------------------------------------------

    def add_reruns(self, starts: Sequence[Start], by: str) -> bool:
        """Have further attempts logged. Return False if they do not fit, and raise ``OSError`` without a term."""
        self.follow()
        if self._log is None:
            raise OSError("the leader has changed")
        self._claims.wake()
        return self._log.waits.add_all(starts, by)

    def list_repeats(self) -> Mapping[str, Start]:
        """Return the repeats that wait in the log, by the id of the interrupted run."""
        log = self._claims.open_log
        return {} if log is None else log.list_repeats()

    def cancel_repeats(self, job: str, until: float, skip: Decision) -> int:
        """Skip the job's waiting repeats up to a scheduled time. Return their number."""
        if (log := self._claims.open_log) is None:
            return 0
        repeats = {run_id: each for run_id, each in log.list_repeats().items() if each.job == job and each.at <= until}
        for run_id, start in repeats.items():
            log.cancel_repeat(run_id)
            self._daemon.record(log.jobs[job], start.at, skip, start.attempt)
            self._claims.wake()
        return len(repeats)

    def _answer(self, log: AdmissionLog, start: Start, waiter: Waiter, answer: Decision) -> None:
        """Have the queue's answer logged as a skip, a wait or a claim. An answer for an earlier term is ignored."""
        if not (log.is_current and log.has_same_term(self._log)):
            return
        job = waiter.request.job
        if answer.verdict is Verdict.SKIP:
            self._skip(start, answer)
        elif answer.verdict is Verdict.DEFER:
            deadline = None if waiter.deadline is None else math.ceil(waiter.deadline)
            if log.waits.keep(start.job, start.at, deadline, waiter.awaited, self._queue.rules.find_group(start.job)):
                self._daemon.record(job, start.at, answer, start.attempt)
            else:
                self._queue.dismiss(waiter, explain_overflow("waiting attempts fill their share of the claim log"))
        else:
            log.waits.release(start.job, start.at, self._claims.wall)
        self._claims.wake()

    def _skip(self, start: Start, decision: Decision) -> None:
        if self._log is not None and self._log.waits.has(start.job, start.at):
            if decision.reason is Reason.DISABLED and start.job not in self._daemon.jobs:
                self._queue.dropped.add((start.job, start.at))
            self._log.waits.skip(
                Skip(start.job, start.at, decision.reason, get_detail(decision), cause=get_cause(decision))
            )
            self._claims.wake()

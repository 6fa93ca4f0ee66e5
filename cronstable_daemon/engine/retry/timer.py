"""Starts each waiting attempt when it is due."""

import math
from functools import partial
from typing import Final, assert_never

from attrs import define

from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, Verdict
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.results import stands_for
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.reservations import Reservations
from cronstable_daemon.engine.retry.rules.ownership import LaunchVerdict
from cronstable_daemon.engine.retry.rules.sequence import EndReason, GateAnswer, Relaunch, RetryDue, RetrySequence
from cronstable_daemon.engine.retry.saved.launching import RetryLaunching
from cronstable_daemon.engine.retry.sequence_ending import SequenceEnding
from cronstable_daemon.engine.retry.sequences import RetrySequences
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.model.attempt import Attempt, Cause

MAX_SLEEP: Final[Seconds] = 5.0
"""The longest single sleep. The event loop's clock may stop while the machine is suspended."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryTimer:
    """The loop that passes due retries to the dispatcher.

    A retry needs the consent of the gate, the admission rules and the state store, in that order. The last two answer
    later and wake the loop, which then checks the retry again from the beginning.
    """

    _sequences: RetrySequences
    _sequence_ending: SequenceEnding
    _retries: RetryManager
    _job_checks: JobChecks
    _reservations: Reservations
    _launching: RetryLaunching
    _dispatcher: Dispatcher
    _advisers: Advisers
    _active: ActiveRuns
    _state: StateClient
    _clock: Clock

    async def run(self) -> None:
        """Start due attempts until cancelled."""
        while True:
            now = self._clock.now().boot
            for name, _ in self._sequences.list_all():
                if self._get_due(name) > now:
                    continue
                # Record deferred run ends first, because one of them may end the sequence.
                self._active.ends.flush(name)
                if (sequence := self._sequences.get(name)) is not None and self._get_due(name) <= now:
                    self._start_attempt(name, sequence)
            await self._sequences.wait_for_change(self._compute_sleep())

    def _get_due(self, name: str) -> float:
        """Return the boot time at which the job's retry needs the loop, or infinity."""
        sequence = self._sequences.get(name)
        if sequence is None or sequence.waiting is None or self._launching.is_launching(name):
            return math.inf
        return max(sequence.waiting.due, self._reservations.get_earliest_start(name))

    def _compute_sleep(self) -> Seconds:
        due = min((self._get_due(name) for name, _ in self._sequences.list_all()), default=math.inf)
        now = self._clock.now()
        return min(due - now.boot, time_until_next_tick(MAX_SLEEP, now))

    def _start_attempt(self, name: str, sequence: RetrySequence) -> None:
        """Start a due attempt, defer it, or end its sequence."""
        if (reason := self._retries.follow_edit(name)) is not None:
            self._sequence_ending.end(name, reason)
            return
        job = self._sequences.get_job(name)
        answer = self._job_checks.check_gate(job)
        if answer is GateAnswer.MOVED:
            self._sequence_ending.end(name, EndReason.OWNER_MOVED)
        elif self._advisers.retries.holds_retry(sequence.first):
            if self._sequences.get(name) is not None:
                self._reservations.postpone(name)
        elif answer is GateAnswer.NOT_NOW or self._would_overlap(job) or self._has_living_run(sequence.first):
            self._sequences.apply(name, RetryDue(GateAnswer.NOT_NOW))
        else:
            attempt = self._make_attempt(job, sequence)
            if self._has_consent(attempt) and isinstance(self._sequences.apply(name, RetryDue(answer)), Relaunch):
                self._dispatcher.start(attempt)

    def _would_overlap(self, job: Job) -> bool:
        """Return True if the launcher would refuse the attempt, so that its "launched" record would be in vain."""
        is_forbidden = job.options.concurrency_policy is ConcurrencyPolicy.FORBID and self._active.is_active(job.name)
        return is_forbidden and self._state.configured

    def _has_living_run(self, work: RunKey) -> bool:
        """Return True if an earlier attempt was given up as lost, and is active again."""
        return any(run.as_live().was_lost and stands_for(run.key, work) for run in self._active.list_runs(work.job))

    def _has_consent(self, attempt: Attempt) -> bool:
        """Return True if the admission rules and the state store both allow the start. Otherwise ask them."""
        name = attempt.job.name
        is_admitted = self._reservations.reserve(attempt, partial(self._handle_admission, name))
        return is_admitted and self._launching.may_start(name, partial(self._handle_verdict, name))

    def _make_attempt(self, job: Job, sequence: RetrySequence) -> Attempt:
        first = sequence.first
        return Attempt(
            job,
            Cause.RETRY,
            first.scheduled_at,
            sequence.next_attempt,
            first.run_id,
            first.requested_for,
            on_over=partial(self._retries.handle_refusal, first),
            params=first.params,
            started_by=first.started_by,
        )

    def _handle_admission(self, name: str, answer: Decision) -> None:
        """Look at a retry again once the admission rules have answered, or give it up if they skip it."""
        if answer.verdict is Verdict.SKIP:
            detail = str(answer.evidence.get("detail") or answer.reason.clause)
            self._sequence_ending.end(name, EndReason.NOT_ADMITTED, detail)
        self._sequences.wake()

    def _handle_verdict(self, name: str, verdict: LaunchVerdict) -> None:
        """Handle the store's answer to whether this daemon may start a due attempt."""
        match verdict:
            case LaunchVerdict.GO:
                self._sequences.wake()
            case LaunchVerdict.BUSY:
                self._reservations.postpone(name)
                self._sequences.wake()
            case LaunchVerdict.LATER:
                self._sequences.apply(name, RetryDue(GateAnswer.NOT_NOW))
            case LaunchVerdict.GONE:
                self._sequence_ending.end(name, EndReason.GONE)
            case LaunchVerdict.UNKNOWN:
                self._sequence_ending.end(name, EndReason.MAY_HAVE_STARTED)
            case _:
                assert_never(verdict)

"""Schedules and starts the retries of failed runs on this node."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import assert_never

import anyio
from attrs import define

from cronstable.config.current import Current
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.observer import Observers, RunObserver
from cronstable.engine.retry.ends import END_MESSAGES, MAY_HAVE_STARTED, SECRETS_GONE, STOPPING, RetryEnds
from cronstable.engine.retry.persistence import Report, SavedRetries
from cronstable.engine.retry.reservations import Reservations
from cronstable.engine.retry.rules.decisions import CLOCK_TOLERANCE, ends_sequence, has_newer_occurrence, is_failure
from cronstable.engine.retry.rules.ownership import LaunchVerdict
from cronstable.engine.retry.rules.policy import (
    Abandon,
    Action,
    Admitted,
    AlreadyClaimed,
    Arm,
    Defer,
    Failed,
    GateAnswer,
    GiveUp,
    Hastened,
    Nothing,
    Relaunch,
    Resumed,
    RetryDue,
    RetryEvent,
    RetryRefused,
    RetrySequence,
    RunDropped,
    SequenceEnded,
    Succeeded,
    is_newer,
    read_retry_policy,
    step,
)
from cronstable.engine.retry.rules.records import Pending, SettleReason
from cronstable.engine.scope import JobScopes
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.model.output import fit_into_queue
from cronstable.model.results import stands_for
from cronstable.model.runs import LiveRun, Outcome, PendingRetry, RunKey, RunRecord, Trigger

MAX_SLEEP: Seconds = 60.0
"""The longest single sleep. The event loop's clock may stop while the machine is suspended."""

_END_REASONS: Mapping[type, SettleReason] = MappingProxyType(
    {Succeeded: SettleReason.SUCCEEDED, Failed: SettleReason.EXHAUSTED, RunDropped: SettleReason.CANCELLED}
)
"""The reason to store when the end of a run ends its sequence."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Retries(RunObserver):
    """Holds this node's retry sequences, at most one per job.

    No method awaits between a check and the action that depends on it. A sequence therefore has one owner at a time:
    the loop in ``run`` while it waits, and the launcher while an attempt runs.
    """

    _current: Current
    _gate: Gate
    _claims: LocalClaims
    _scopes: JobScopes
    _saved: SavedRetries
    _reservations: Reservations
    _active: ActiveRuns
    _journal: Journal
    _ends: RetryEnds
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._sequences: dict[str, RetrySequence] = {}
        self._jobs: dict[str, Job] = {}
        self._failed: dict[str, RunRecord] = {}  # the last failed run of each sequence
        self._outlived: dict[str, Report] = {}  # by the run id of a retry that is still active after its sequence
        self._outsiders: set[str] = set()  # active manual runs that could not join their job's sequence
        self.covered: set[str] = set()
        """The ids of the manual runs whose work has a retry already, maybe on another node. They get no second one."""
        self._pending: dict[str, PendingRetry] = {}
        self._pending_view: Mapping[str, PendingRetry] | None = None
        self._sleep = anyio.CancelScope()

    @property
    def pending(self) -> Mapping[str, PendingRetry]:
        """The pending retry of each job. The same object is returned until a retry changes."""
        if self._pending_view is None:
            self._pending_view = MappingProxyType(dict(self._pending))
        return self._pending_view

    def plan(self, job: Job, record: RunRecord) -> bool:
        """Plan the retry of a run that has just ended, or end its sequence. Return True if a retry will follow."""
        name, key = job.name, record.key
        if key.run_id in self._outsiders and name not in self._sequences:
            self.on_admitted(job, key)
        if not self._is_member(key):
            return key.run_id in self.covered and record.outcome is Outcome.FAILURE
        if record.outcome is Outcome.SUCCESS:
            self._step(name, Succeeded(key))
        elif record.outcome is not Outcome.FAILURE or self._is_outdated(key):
            self._step(name, RunDropped(key))
        elif (change := self._detect_change(job)) is not None:
            # This run's own report ends the sequence.
            self._failed.pop(name, None)
            self._end_sequence(name, change)
        else:
            self._failed[name] = fit_into_queue(record, self._failed.values())
            self._step(name, Failed(key, record.retry_after or 0.0))
            return name in self._pending and self._keep_new_attempt(job)
        return False

    def has_retry_of(self, key: RunKey) -> bool:
        """Return True if a retry waits on this node because the run ``key`` has failed."""
        failed = self._failed.get(key.job) if key.job in self._pending else None
        return failed is not None and failed.key.run_id == key.run_id

    # -- run events ---------------------------------------------------------------------------------------------------

    def on_admitted(self, job: Job, key: RunKey, first_run_id: str | None = None) -> None:
        """Begin a new sequence for a scheduled run or a late start, unless a newer occurrence has one.

        A manual run joins the existing one if it stands for the same work.
        """
        policy, sequence = read_retry_policy(job.options.raw), self._sequences.get(job.name)
        if sequence is None and (not policy.allows(1) or key.run_id in self.covered):
            # The common case: a job without retries needs no sequence.
            return
        if sequence is not None and key.trigger is Trigger.MANUAL and not stands_for(key, sequence.first):
            self._outsiders.add(key.run_id)
            return
        if sequence is not None and key.trigger not in (Trigger.MANUAL, Trigger.RETRY):
            is_older = key.scheduled_at is not None and key.scheduled_at < (sequence.first.scheduled_at or 0)
            if (is_older or key.trigger is Trigger.CATCHUP) and not self._is_newer(key, sequence):
                return
            self._supersede(key, sequence)
        self._jobs[job.name] = job
        self._step(job.name, Admitted(key, policy, first_run_id))

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Continue the retries of a remote run, unless a newer run has begun its own."""
        if run.pid:
            return
        if (sequence := self._sequences.get(job.name)) is not None and self._is_newer(run.key, sequence):
            self._supersede(run.key, sequence)
        if job.name not in self._sequences:
            active = self._active.find(job.name, run.key.run_id)
            self.on_admitted(job, run.key, None if active is None else active.first_run_id)

    def _is_newer(self, key: RunKey, sequence: RetrySequence) -> bool:
        # A wrong clock may have started the sequence's occurrence early.
        is_early = (sequence.first.scheduled_at or 0) > self._clock.now().wall + CLOCK_TOLERANCE
        return is_newer(key, sequence) or (is_early and key.scheduled_at not in (None, sequence.first.scheduled_at))

    def _supersede(self, key: RunKey, sequence: RetrySequence) -> None:
        """End a sequence that ``key`` replaces. A later attempt of the same occurrence takes the place of its retry."""
        is_same = key.attempt > 0 and key.scheduled_at == sequence.first.scheduled_at
        self._end_sequence(key.job, SettleReason.LAUNCHED if is_same else SettleReason.SUPERSEDED)

    def on_left(self, job: Job, key: RunKey) -> None:
        self._outlived.pop(key.run_id, None)
        self._step(job.name, RunDropped(key))

    def on_started(self, job: Job, run: LiveRun) -> None:
        if run.key.trigger is Trigger.RETRY and self._is_member(run.key):
            self._saved.forget_launched(job.name, run.key.attempt)

    def on_denied(self, job: Job, key: RunKey, decision: Decision) -> None:
        """Try a refused attempt again later, unless the job is disabled or has moved to another node."""
        if not self._is_member(key):
            return
        if key.trigger is not Trigger.RETRY:
            self._step(job.name, RunDropped(key))
        elif decision.reason is Reason.DISABLED:
            self._end_sequence(job.name, SettleReason.DISABLED)
        else:
            self._postpone(job, key)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Report the last failure of a sequence whose retry a newer run has kept from having a result."""
        self._outsiders.discard(key.run_id)
        report = self._outlived.pop(key.run_id, None)
        if report is not None and (record is None or (record.fail_reason or "").startswith("replaced")):
            report()

    def _is_member(self, key: RunKey) -> bool:
        sequence = self._sequences.get(key.job)
        return sequence is not None and key.run_id in sequence.members

    def _is_outdated(self, key: RunKey) -> bool:
        """Return True for a late start that is older than another run of its job, unless an operator asked for it."""
        if key.trigger is not Trigger.CATCHUP or key.scheduled_at is None:
            return False
        if self._sequences[key.job].policy.is_repeated(key.attempt):
            return False
        rows = self._journal.recent.get_history().get(key.job, ())
        return has_newer_occurrence((row.key for row in rows), key.scheduled_at, self._clock.now().wall)

    def _keep_new_attempt(self, job: Job) -> bool:
        """Pass on a new attempt that this process will not start. Return False if nothing can keep it."""
        name, stopping = job.name, self._current.stopping
        if not (stopping or self._has_moved(job)):
            return True
        if self._scopes.can_move_retry(job):
            self._hand_over(job)
            return True
        if stopping and self._saved.enabled:
            self._leave(name)
            return True
        # The run's own report ends the sequence.
        del self._failed[name]
        self._abandon(name, STOPPING if stopping else END_MESSAGES[SettleReason.OWNER_MOVED])
        return False

    # -- ending a sequence --------------------------------------------------------------------------------------------

    def drop_changed_jobs(self) -> None:
        """Give up the retries of jobs that a reload removed, disabled or changed."""
        for name, job in tuple(self._jobs.items()):
            change = self._detect_change(job)
            if change is not None:
                self._end_sequence(name, change)

    def cancel(self, name: str) -> bool:
        """Cancel a job's retries. Return True if one was pending."""
        waiting = name in self._pending
        self._end_sequence(name, SettleReason.CANCELLED)
        return waiting

    def end_if_done(self, row: RunRecord, *, is_new: bool) -> bool:
        """End a sequence and return True if another run has done its work. An old row may precede the failure."""
        sequence, failed = self._sequences.get(row.key.job), self._failed.get(row.key.job)
        since = -math.inf if is_new else math.inf if failed is None else failed.started_at or failed.finished_at
        if is_done := sequence is not None and ends_sequence(row, sequence.first, since):
            self._end_sequence(row.key.job, SettleReason.SUCCEEDED)
        return is_done

    def stop(self) -> None:
        """Leave the waiting attempts to the next daemon. The sequence of an active run lasts until that run ends."""
        for name, sequence in tuple(self._sequences.items()):
            if sequence.waiting is not None or not sequence.members:
                self._leave(name)

    def follow_leadership(self) -> None:
        """Abandon the waiting attempts that the new leader hears of and cannot continue, because it reports them."""
        self._saved.doubt()
        for name in tuple(self._pending):
            self._give_way_early(self._jobs[name])

    def _give_way_early(self, job: Job) -> None:
        if self._claims.uses_log_for(job) and not self._scopes.can_move_retry(job) and self._has_moved(job):
            self._give_way(job)

    def _leave(self, name: str) -> None:
        """End a sequence at shutdown. Without a state store, its last failure is permanent."""
        if self._saved.enabled:
            self._log.info("job %s: retry %d is left to the next daemon", name, self._get_next_attempt(name))
            self._saved.leave(name, self._make_report(name))
            self._step(name, SequenceEnded())
        elif self._claims.uses_log_for(self._jobs[name]):
            self._abandon(name, STOPPING)
        else:
            self._ends.announce(name, self._get_next_attempt(name), STOPPING)
            self._close(name, SettleReason.OWNER_MOVED)

    def _give_way(self, job: Job) -> None:
        """Hand the job's next attempt to its new owner, or abandon it if that node cannot continue it."""
        if self._scopes.can_move_retry(job):
            self._hand_over(job)
        else:
            self._abandon(job.name, END_MESSAGES[SettleReason.OWNER_MOVED])

    def _hand_over(self, job: Job) -> None:
        why = STOPPING if self._current.stopping else END_MESSAGES[SettleReason.OWNER_MOVED]
        self._log.info("job %s: retry %d is handed over, %s", job.name, self._get_next_attempt(job.name), why)
        self._saved.hand_over(job.name, self._make_report(job.name))
        self._step(job.name, SequenceEnded())

    def _abandon(self, name: str, why: str, reason: SettleReason = SettleReason.OWNER_MOVED) -> None:
        self._ends.abandon(name, self._sequences[name].first.scheduled_at, self._get_next_attempt(name), why)
        self._close(name, reason)

    def _end_sequence(self, name: str, why: SettleReason) -> None:
        if name in self._pending:
            self._ends.announce(name, self._pending[name].attempt, END_MESSAGES[why])
        if name in self._sequences:
            self._close(name, why)

    def _close(self, name: str, why: SettleReason) -> None:
        """End a sequence, and report its last failure unless a retry is active and gets a result of its own."""
        sequence, job = self._sequences[name], self._jobs[name]
        report = self._make_report(name) if name in self._failed and is_failure(why) else None
        for run in self._active.list_runs(name):
            if report is not None and run.key.trigger is Trigger.RETRY and run.key.run_id in sequence.members:
                self._outlived[run.key.run_id], report = report, None
        self._saved.close(name, why, report, is_owner=self._current.stopping or self._is_owner(job))
        self._step(name, SequenceEnded())

    def _make_report(self, name: str) -> Report:
        return partial(self._ends.give_up, self._jobs[name], self._failed[name])

    def _get_next_attempt(self, name: str) -> int:
        sequence = self._sequences[name]
        return sequence.attempt if sequence.waiting is None else sequence.waiting.attempt

    def _is_owner(self, job: Job) -> bool:
        """Return True if the election lets this node run the job."""
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    def _has_moved(self, job: Job) -> bool:
        """Return True if another node owns the job. After a crash, the lease may still name this node."""
        decision = self._gate.check_leadership(job)
        is_other = decision.verdict is not Verdict.RUN and decision.evidence.get("leader", "") not in (
            None,
            self._current.node,
        )
        return is_other and self._gate.has_moved(job)

    def _detect_change(self, job: Job) -> SettleReason | None:
        """Return how the configured job differs from ``job``, or None if it is the same."""
        current = self._gate.jobs.get(job.name)
        if current is None:
            return SettleReason.JOB_REMOVED
        if not current.options.enabled:
            return SettleReason.DISABLED
        same = current is job or hash_job(current) == hash_job(job)
        return None if same else SettleReason.CONFIG_CHANGED

    # -- saved retries ------------------------------------------------------------------------------------------------

    def get_first_run(self, name: str) -> RunKey | None:
        """Return the first run of the job's sequence on this node, or None if it has no sequence."""
        sequence = self._sequences.get(name)
        return None if sequence is None else sequence.first

    def find_waiting(self, work: RunKey) -> int | None:
        """Return the number of the attempt that waits on this node to retry ``work``, or None."""
        sequence = self._sequences.get(work.job)
        is_same = sequence is not None and stands_for(sequence.first, work)
        return sequence.waiting.attempt if sequence is not None and sequence.waiting and is_same else None

    def is_retrying(self, work: RunKey) -> bool:
        """Return True if a retry of ``work`` is active on this node, or about to start."""
        sequence = self._sequences.get(work.job)
        is_busy = sequence is not None and sequence.waiting is None and work.job in self._failed
        return sequence is not None and is_busy and stands_for(sequence.first, work)

    def hasten(self, name: str, by: str) -> None:
        """Make the job's waiting attempt due now, for the caller with the label ``by``."""
        self._step(name, Hastened(by))

    def resume(self, job: Job, record: Pending, delay: Seconds, failed: RunRecord, *, is_stored: bool) -> None:
        """Continue a sequence from an earlier daemon or another node, in place of an older one.

        Its attempt is due in ``delay`` seconds. ``is_stored`` is True if the state store has ``record``.
        """
        name, planned = job.name, record.planned
        self._end_sequence(name, SettleReason.SUPERSEDED)
        first = planned.make_first_key(name)
        self._jobs[name], self._failed[name] = job, failed
        self._saved.adopt(
            job, record, is_stored=is_stored, doubtful=record.claimed_from is None or not self._is_owner(job)
        )
        self._step(name, Resumed(first, read_retry_policy(job.options.raw), planned.attempt, delay))
        if any(param in job.options.secret_params for param, _ in first.params):
            self._abandon(name, SECRETS_GONE, SettleReason.EXHAUSTED)
        elif self._current.stopping:
            self._leave(name)
        else:
            self._give_way_early(job)

    def _handle_take(self, name: str, verdict: LaunchVerdict) -> None:
        """Handle the store's answer to whether this node may start a due attempt."""
        match verdict:
            case LaunchVerdict.GO:
                self._sleep.cancel()
            case LaunchVerdict.LATER:
                self._step(name, RetryDue(GateAnswer.NOT_NOW))
            case LaunchVerdict.GONE:
                self._log.info("job %s: its retry has passed to another daemon, or has already started", name)
                self._step(name, SequenceEnded())
            case LaunchVerdict.UNKNOWN:
                self._abandon(name, MAY_HAVE_STARTED)
            case _:
                assert_never(verdict)

    # -- the loop -----------------------------------------------------------------------------------------------------

    async def run(self, dispatcher: Dispatcher, is_held: Callable[[RunKey], bool]) -> None:
        """Pass due attempts to ``dispatcher`` until cancelled. ``is_held``: a manual run does this work, or has."""
        while True:
            now = self._clock.now().boot
            for name in tuple(self._sequences):
                if self._is_due(name, now):
                    # Record deferred run ends first, because one of them may end the sequence.
                    self._active.ends.flush(name)
                    if self._is_due(name, now):
                        self._start_attempt(name, self._sequences[name], dispatcher, is_held)
            with anyio.CancelScope() as self._sleep:
                await self._clock.sleep(self._compute_delay())

    def _is_due(self, name: str, now: float) -> bool:
        sequence = self._sequences.get(name)
        return (
            sequence is not None
            and sequence.waiting is not None
            and max(sequence.waiting.due, self._reservations.get_hold(name)) <= now
            and not self._saved.is_taking(name)
        )

    def _compute_delay(self) -> Seconds:
        dues = [
            max(sequence.waiting.due, self._reservations.get_hold(name))
            for name, sequence in self._sequences.items()
            if sequence.waiting is not None and not self._saved.is_taking(name)
        ]
        now = self._clock.now()
        return min(min(dues, default=float("inf")) - now.boot, time_until_next_tick(MAX_SLEEP, now))

    def _start_attempt(
        self, name: str, sequence: RetrySequence, dispatcher: Dispatcher, is_held: Callable[[RunKey], bool]
    ) -> None:
        job = self._gate.jobs.get(name)
        change = self._detect_change(self._jobs[name])
        if job is None or change is not None:
            self._end_sequence(name, change or SettleReason.JOB_REMOVED)
            return
        answer = self._check_gate(job)
        if answer is GateAnswer.MOVED:
            self._give_way(job)
            return
        if is_held(sequence.first):
            if name in self._sequences:
                self._reservations.hold(name)
            return
        # Overlap and admission come first, to avoid taking the attempt from the store only to put it back.
        is_forbidden = job.options.concurrency_policy is ConcurrencyPolicy.FORBID and self._active.is_active(name)
        if answer is GateAnswer.GO and self._saved.enabled and is_forbidden:
            answer = GateAnswer.NOT_NOW
        attempt = self._make_attempt(job, sequence.first)
        if answer is GateAnswer.GO and not (
            self._reservations.reserve(attempt, partial(self._handle_admission, name))
            and self._saved.may_start(name, partial(self._handle_take, name))
        ):
            return
        if isinstance(self._step(name, RetryDue(answer)), Relaunch):
            dispatcher.start(attempt)

    def _make_attempt(self, job: Job, first: RunKey) -> Attempt:
        return Attempt(
            job,
            Cause.RETRY,
            first.scheduled_at,
            self._get_next_attempt(job.name),
            first.run_id,
            first.requested_for,
            on_over=partial(self._handle_refusal, first),
            params=first.params,
            started_by=first.started_by,
        )

    def _handle_admission(self, name: str, answer: Decision) -> None:
        """Look at a retry again once the admission rules have answered, or give it up if they skip it."""
        if answer.verdict is Verdict.SKIP and name in self._sequences:
            self._abandon(name, str(answer.evidence.get("detail") or answer.reason.clause), SettleReason.EXHAUSTED)
        self._sleep.cancel()

    def _handle_refusal(self, first: RunKey, refusal: Decision | None) -> None:
        """Postpone an attempt that was refused, or move past one that an earlier leader has already claimed.

        After ``on_denied``, the sequence is already waiting or has ended, and nothing changes here.
        """
        name, sequence = first.job, self._sequences.get(first.job)
        if refusal is None or sequence is None or sequence.first != first:
            return
        if sequence.waiting is not None or any(self._is_active_retry(name, run) for run in sequence.members):
            return
        if refusal.reason is not Reason.CLAIM_TAKEN:
            self._postpone(self._jobs[name], None)
        elif not sequence.policy.allows(sequence.attempt + 1):
            self._close(name, SettleReason.EXHAUSTED)
        elif not isinstance(self._step(name, AlreadyClaimed()), Arm):
            self._postpone(self._jobs[name], None)

    def _is_active_retry(self, name: str, run_id: str) -> bool:
        run = self._active.find(name, run_id)
        return run is not None and run.key.trigger is Trigger.RETRY

    def _postpone(self, job: Job, key: RunKey | None) -> None:
        """Wait again for an attempt that did not start, or leave it to the process that can start it."""
        if job.name not in self._failed:
            # An adopted retry follows no failure that this node knows.
            self._step(job.name, SequenceEnded())
        elif self._current.stopping:
            self._leave(job.name)
        elif self._check_gate(job) is GateAnswer.MOVED:
            self._give_way(job)
        else:
            self._step(job.name, RetryRefused(key, GateAnswer.NOT_NOW))

    def _check_gate(self, job: Job) -> GateAnswer:
        """Decide whether an attempt of ``job`` may start now. This comes before the attempt is taken from the store."""
        decision = self._gate.check_ownership(job)
        if decision.verdict is Verdict.RUN:
            return GateAnswer.GO
        # A handover is harmless while the lease still names this node. Abandoning the attempt is not.
        has_moved = self._gate.has_moved(job) if self._scopes.can_move_retry(job) else self._has_moved(job)
        return GateAnswer.MOVED if has_moved and decision.reason is not Reason.PAUSED else GateAnswer.NOT_NOW

    # -- state changes ------------------------------------------------------------------------------------------------

    def _step(self, name: str, event: RetryEvent) -> Action:
        before = self._sequences.get(name)
        sequence, action = step(before, event, self._clock.now().boot)
        if not isinstance(action, Relaunch) and self._reservations.cancel(name):
            self._sleep.cancel()
        if sequence is not None:
            self._sequences[name] = sequence
            if sequence.waiting is not None:
                job = self._jobs[name]
                self._saved.save(job, sequence, self._failed[name], is_owner=self._is_owner(job))
        elif before is not None:
            if (why := _END_REASONS.get(type(event))) is not None:
                self._saved.close(name, why, None, is_owner=True)
            del self._sequences[name], self._jobs[name]
            self._failed.pop(name, None)
            self._claims.forget_retries(name)
        self._update_pending(name, sequence)
        self._log_action(name, before, action)
        return action

    def _update_pending(self, name: str, sequence: RetrySequence | None) -> None:
        wait = sequence.waiting if sequence is not None else None
        now = self._clock.now()
        if sequence is None or wait is None:
            if self._pending.pop(name, None) is None:
                return
        else:
            shown, number = self._pending.get(name), sequence.policy.count_retries(wait.attempt)
            at = now.wall + (wait.due - now.boot)
            if shown is not None and shown.attempt == number and abs(shown.at - at) < 1e-3:
                return
            self._pending[name] = PendingRetry(
                number, sequence.policy.attempts, at, wait.delay, sequence.first.nominal_time
            )
        self._pending_view = None
        self._sleep.cancel()
        self._observers.notify(RunObserver.on_retry_changed, name)

    def _log_action(self, name: str, before: RetrySequence | None, action: Action) -> None:
        match action:
            case Arm(wait):
                self._log.info("job %s: failed; retry %d in %g s", name, wait.attempt, wait.delay)
            case Defer(wait, again):
                level = logging.DEBUG if again else logging.INFO
                self._log.log(level, "job %s: retry %d may not start yet and is deferred", name, wait.attempt)
            case GiveUp() if before is not None and (count := before.policy.count_retries(before.attempt)):
                unit = "retry" if count == 1 else "retries"
                self._log.warning("job %s: failed for good after %d %s", name, count, unit)
            case Abandon() | GiveUp() | Nothing() | Relaunch():
                pass
            case _:
                assert_never(action)

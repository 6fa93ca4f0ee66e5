"""Turns the events of runs and of the daemon into changes of the retry sequences."""

import math
from collections.abc import Mapping

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Decision, Reason
from cronstable.model.job import MASK, Job
from cronstable.model.job_state import may_settle
from cronstable.model.results import is_rerun, stands_for
from cronstable.model.runs import LiveRun, Outcome, PendingRetry, RowKind, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.rules.decisions import CLOCK_TOLERANCE, ends_sequence, has_newer_occurrence
from cronstable_daemon.engine.retry.rules.edits import find_policy, read_policy
from cronstable_daemon.engine.retry.rules.records import Pending
from cronstable_daemon.engine.retry.rules.sequence import (
    Admitted,
    AlreadyClaimed,
    Arm,
    EndReason,
    GateAnswer,
    Hastened,
    Resumed,
    RetryRefused,
    RetrySequence,
    RunDropped,
    Succeeded,
    is_newer,
)
from cronstable_daemon.engine.retry.saved.launching import RetryLaunching
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.sequence_ending import SequenceEnding
from cronstable_daemon.engine.retry.sequences import RetrySequences


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryManager(RunObserver):
    """The entrance to this daemon's retries, for the rest of the engine.

    No method awaits between a check and the action that depends on it. A sequence therefore has one owner at a time:
    ``RetryTimer`` while it waits, and the launcher while an attempt runs.
    """

    _sequences: RetrySequences
    _sequence_ending: SequenceEnding
    _saved: SavedRetries
    _launching: RetryLaunching
    _job_checks: JobChecks
    _loaded: LoadedConfig
    _advisers: Advisers
    _active: ActiveRuns
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._outsiders: set[str] = set()  # active manual runs that could not join their job's sequence

    # -- questions ----------------------------------------------------------------------------------------------------

    @property
    def pending(self) -> Mapping[str, PendingRetry]:
        """The waiting attempt of each job. The same object is returned until one changes."""
        return self._sequences.pending

    def get_first_run(self, name: str) -> RunKey | None:
        """Return the first run of the job's sequence on this node, or None if it has no sequence."""
        sequence = self._sequences.get(name)
        return None if sequence is None else sequence.first

    def has_retry_of(self, key: RunKey) -> bool:
        """Return True if a retry waits on this node because the run ``key`` has failed."""
        failed = self._sequences.get_failure(key.job)
        return self._is_waiting(key.job) and failed is not None and failed.key.run_id == key.run_id

    def find_waiting(self, work: RunKey) -> int | None:
        """Return the number of the attempt that waits on this node to retry ``work``, or None."""
        sequence = self._sequences.get(work.job)
        if sequence is None or sequence.waiting is None or not stands_for(sequence.first, work):
            return None
        return sequence.waiting.attempt

    def is_retrying(self, work: RunKey) -> bool:
        """Return True if a retry of ``work`` is active on this node, or about to start."""
        sequence = self._sequences.get(work.job)
        if sequence is None or sequence.waiting is not None:
            return False
        return self._sequences.get_failure(work.job) is not None and stands_for(sequence.first, work)

    def _is_waiting(self, name: str) -> bool:
        return self._sequences.get_pending(name) is not None

    def _is_member(self, key: RunKey) -> bool:
        sequence = self._sequences.get(key.job)
        return sequence is not None and key.run_id in sequence.members

    # -- a run begins -------------------------------------------------------------------------------------------------

    def on_admitted(self, job: Job, key: RunKey, first_run_id: str | None = None) -> None:
        """Begin a new sequence for a scheduled run or a late start, unless a newer occurrence has one.

        A manual run joins the existing one if it stands for the same work.
        """
        policy = read_policy(job)
        sequence = self._sequences.get(job.name)
        if sequence is None:
            if not policy.allows(1) or self._advisers.retries.has_retry(key.run_id):
                # The common case: a job without retries needs no sequence.
                return
        elif key.trigger is Trigger.MANUAL:
            if not stands_for(key, sequence.first):
                self._outsiders.add(key.run_id)
                return
        elif key.trigger is not Trigger.RETRY:
            is_older = key.scheduled_at is not None and key.scheduled_at < (sequence.first.scheduled_at or 0)
            if (is_older or key.trigger is Trigger.CATCHUP) and not self._is_newer(key, sequence):
                return
            self._supersede(key, sequence)
        self._sequences.admit(job, Admitted(key, policy, first_run_id))

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Continue the retries of a remote run, unless a newer run has begun its own."""
        active = self._active.find(job.name, run.key.run_id)
        is_watched = active is not None and active.is_watched
        if run.pid or run.was_lost or is_watched:
            return
        if (sequence := self._sequences.get(job.name)) is not None and self._is_newer(run.key, sequence):
            self._supersede(run.key, sequence)
        if self._sequences.get(job.name) is None:
            self.on_admitted(job, run.key, None if active is None else active.first_run_id)

    def on_started(self, job: Job, run: LiveRun) -> None:
        if run.key.trigger is Trigger.RETRY and self._is_member(run.key):
            self._launching.mark_started(job.name, run.key.attempt)

    def _is_newer(self, key: RunKey, sequence: RetrySequence) -> bool:
        """Return True if the run ``key`` comes after the attempts of ``sequence``."""
        # A wrong clock may have started the sequence's occurrence early.
        is_early = (sequence.first.scheduled_at or 0) > self._clock.now().wall + CLOCK_TOLERANCE
        return is_newer(key, sequence) or (is_early and key.scheduled_at not in (None, sequence.first.scheduled_at))

    def _supersede(self, key: RunKey, sequence: RetrySequence) -> None:
        """End a sequence that ``key`` replaces. A later attempt of the same occurrence takes the place of its retry."""
        is_same = key.attempt > 0 and key.scheduled_at == sequence.first.scheduled_at
        self._sequence_ending.end(key.job, EndReason.ALREADY_STARTED if is_same else EndReason.SUPERSEDED)

    # -- an attempt is refused ----------------------------------------------------------------------------------------

    def on_denied(self, job: Job, key: RunKey, decision: Decision) -> None:
        """Try an attempt that the launcher has refused again later, unless the job is disabled or has moved."""
        if not self._is_member(key):
            return
        if key.trigger is not Trigger.RETRY:
            self._sequences.apply(job.name, RunDropped(key))
        elif decision.reason is Reason.DISABLED:
            self._sequence_ending.end(job.name, EndReason.DISABLED)
        else:
            self._postpone(job, key)

    def handle_refusal(self, first: RunKey, refusal: Decision | None) -> None:
        """Postpone an attempt that was refused, or move past one that an earlier leader has already claimed.

        After ``on_denied``, the sequence is already waiting or has ended, and nothing changes here.
        """
        name = first.job
        sequence = self._sequences.get(first.job)
        if refusal is None or sequence is None or sequence.first != first:
            return
        if sequence.waiting is not None or any(self._is_active_retry(name, run) for run in sequence.members):
            return
        job = self._sequences.get_job(name)
        if refusal.reason is not Reason.CLAIM_TAKEN:
            self._postpone(job, None)
        elif not sequence.policy.allows(sequence.attempt + 1):
            self._sequence_ending.end(name, EndReason.EXHAUSTED)
        elif not isinstance(self._sequences.apply(name, AlreadyClaimed()), Arm):
            self._postpone(job, None)

    def _is_active_retry(self, name: str, run_id: str) -> bool:
        run = self._active.find(name, run_id)
        return run is not None and run.key.trigger is Trigger.RETRY

    def _postpone(self, job: Job, key: RunKey | None) -> None:
        """Wait again for an attempt that did not start, or leave it to the daemon that can start it."""
        if self._sequences.get_failure(job.name) is None:
            self._sequence_ending.end(job.name, EndReason.NO_KNOWN_FAILURE)
        elif self._loaded.stopping:
            self._sequence_ending.end(job.name, EndReason.STOPPING)
        elif self._job_checks.check_gate(job) is GateAnswer.MOVED:
            self._sequence_ending.end(job.name, EndReason.OWNER_MOVED)
        else:
            self._sequences.apply(job.name, RetryRefused(key, GateAnswer.NOT_NOW))

    # -- a run ends ---------------------------------------------------------------------------------------------------

    def plan(self, job: Job, record: RunRecord) -> bool:
        """Plan the retry of a run that has just ended, or end its sequence. Return True if a retry will follow."""
        name, key = job.name, record.key
        if key.run_id in self._outsiders and self._sequences.get(name) is None:
            self.on_admitted(job, key)
        if not self._is_member(key):
            return self._advisers.retries.has_retry(key.run_id) and record.outcome is Outcome.FAILURE
        if record.outcome is Outcome.SUCCESS or self._settles_sequence(record):
            self._sequences.apply(name, Succeeded(key))
        elif record.outcome is not Outcome.FAILURE or self._is_outdated(key):
            self._sequences.apply(name, RunDropped(key))
        elif (reason := self.follow_edit(name)) is not None:
            self._end_without_report(name, reason)
        else:
            self._sequences.fail(name, record)
            return self._is_waiting(name) and self._keep_or_pass_on(self._sequences.get_job(name))
        return False

    def _settles_sequence(self, run: RunRecord) -> bool:
        """Return True if a run has repeated the work of its job's sequence, and had nothing to do."""
        sequence = self._sequences.get(run.key.job)
        return sequence is not None and may_settle(run) and stands_for(run.key, sequence.first)

    def _is_outdated(self, key: RunKey) -> bool:
        """Return True for a late start that is older than another run of its job, unless an operator asked for it."""
        if key.trigger is not Trigger.CATCHUP or key.scheduled_at is None:
            return False
        if (sequence := self._sequences.get(key.job)) is not None and sequence.policy.is_repeated(key.attempt):
            return False
        rows = self._recorder.recent.get_history().get(key.job, ())
        return has_newer_occurrence((row.key for row in rows), key.scheduled_at, self._clock.now().wall)

    def _keep_or_pass_on(self, job: Job) -> bool:
        """Pass on a new attempt that this daemon will not start. Return True if any daemon will start it."""
        if self._loaded.stopping:
            reason = EndReason.FAILED_DURING_STOP
        elif self._job_checks.has_moved(job):
            reason = EndReason.OWNER_MOVED
        else:
            return True
        if self._sequence_ending.can_pass_on(job.name, reason):
            self._sequence_ending.end(job.name, reason)
            return True
        self._end_without_report(job.name, reason)
        return False

    def _end_without_report(self, name: str, reason: EndReason) -> None:
        """End a sequence whose run has just failed. The report of that run calls the failure permanent."""
        self._sequences.forget_failure(name)
        self._sequence_ending.end(name, reason)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Report the last failure of an ended sequence, if the retry that outlived it has got no result of its own."""
        self._outsiders.discard(key.run_id)
        report = self._sequence_ending.take_postponed_report(key.run_id)
        if report is not None and (record is None or record.kind is RowKind.REPLACED):
            report()

    def on_left(self, job: Job, key: RunKey) -> None:
        self._sequence_ending.take_postponed_report(key.run_id)
        self._sequences.apply(job.name, RunDropped(key))

    # -- operators and other daemons ----------------------------------------------------------------------------------

    def cancel(self, name: str) -> bool:
        """Cancel a job's retries. Return True if one was waiting: for its time, or for its claim."""
        sequence = self._sequences.get(name)
        was_waiting = self._is_waiting(name) or (sequence is not None and not sequence.members)
        self._sequence_ending.end(name, EndReason.CANCELLED)
        return was_waiting

    def hasten(self, name: str, by: str) -> None:
        """Make the job's waiting attempt due now, for the caller with the label ``by``."""
        self._sequences.apply(name, Hastened(by))

    def end_if_done(self, row: RunRecord, *, is_new: bool) -> bool:
        """End the job's sequence and return True if the run ``row`` has done its work.

        A row that is not new counts only if its run ended after the sequence's last failed run had started.
        """
        name = row.key.job
        sequence = self._sequences.get(name)
        failed = self._sequences.get_failure(name)
        if is_new:
            since = -math.inf
        elif failed is not None:
            since = failed.started_at or failed.finished_at
        else:
            return False
        if sequence is None or not ends_sequence(row, sequence.first, since):
            return False
        self._sequence_ending.end(name, EndReason.WORK_DONE)
        return True

    def end_if_rerun(self, key: RunKey) -> None:
        """End the job's sequence if the run ``key`` is a rerun that has taken the place of its waiting attempt.

        With a store on each node, a node that reruns an occurrence cannot see the retry of a node that is down.
        """
        sequence = self._sequences.get(key.job)
        if sequence is None or sequence.waiting is None or not is_rerun(key):
            return
        is_same_occurrence = key.scheduled_at is not None and key.scheduled_at == sequence.first.scheduled_at
        if is_same_occurrence and key.attempt >= sequence.waiting.attempt:
            self._sequence_ending.end(key.job, EndReason.RERUN_ELSEWHERE)

    def resume(self, job: Job, record: Pending, delay: Seconds, failed: RunRecord, *, is_stored: bool) -> None:
        """Continue a sequence from an earlier daemon or another node, in place of an older one.

        Its attempt is due in ``delay`` seconds. ``is_stored`` is True if the state store has ``record``.
        """
        name, planned = job.name, record.planned
        self._sequence_ending.end(name, EndReason.SUPERSEDED)
        first = planned.make_first_key(name)
        is_in_doubt = record.claimed_from is None or not self._job_checks.is_owner(job)
        self._saved.adopt(job, record, is_stored=is_stored, is_in_doubt=is_in_doubt)
        self._sequences.resume(job, failed, Resumed(first, find_policy(job, planned), planned.attempt, delay))
        if MASK in dict(first.params).values():
            self._sequence_ending.end(name, EndReason.SECRETS_GONE)
        elif self._loaded.stopping:
            self._sequence_ending.end(name, EndReason.STOPPING)
        else:
            self._sequence_ending.end_if_leader_reports(job)

    # -- the daemon's phases ------------------------------------------------------------------------------------------

    def follow_reload(self) -> None:
        """Give each sequence the new definition of its job, or end it if that definition allows no retry.

        A removal may be taken back before any run has failed, so ``plan`` decides in that case.
        """
        for job in self._sequences.list_jobs():
            reason = self.follow_edit(job.name)
            if reason is None:
                continue
            if self._is_repaired(job.name):
                self._sequence_ending.end(job.name, EndReason.WORK_DONE)
            elif self._sequences.get_failure(job.name) is not None or reason is not EndReason.JOB_REMOVED:
                self._sequence_ending.end(job.name, reason)

    def follow_edit(self, name: str) -> EndReason | None:
        """Give the job's sequence the loaded definition. Return why the caller must end the sequence, or None."""
        job = self._sequences.get_job(name)
        first = self.get_first_run(name)
        assert first is not None
        if (reason := self._job_checks.find_end(job, first.params)) is not None:
            return reason
        sequence = self._sequences.redefine(self._job_checks.get_loaded(job))
        is_between_runs = sequence.waiting is not None or not sequence.members
        if is_between_runs and not sequence.policy.allows(sequence.next_attempt):
            return EndReason.EXHAUSTED
        return None

    def _is_repaired(self, name: str) -> bool:
        """Return True if another node has done the failed work, maybe under a name that this node has just loaded."""
        sequence = self._sequences.get(name)
        failed = self._sequences.get_failure(name)
        if sequence is None or failed is None:
            return False
        return self._advisers.retries.is_known_done(sequence.first, failed.finished_at)

    def follow_leadership(self) -> None:
        """After a change of leadership, abandon the waiting attempts that the new leader reports."""
        self._saved.doubt_all()
        for name in self._sequences.pending:
            self._sequence_ending.end_if_leader_reports(self._sequences.get_job(name))

    def stop(self) -> None:
        """Leave the waiting attempts to the next daemon. The sequence of an active run lasts until that run ends."""
        for name, sequence in self._sequences.list_all():
            if sequence.waiting is not None or not sequence.members:
                self._sequence_ending.end(name, EndReason.STOPPING)

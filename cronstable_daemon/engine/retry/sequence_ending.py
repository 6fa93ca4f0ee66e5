"""Ends a retry sequence for any reason other than the result of one of its own runs."""

import logging
from collections.abc import Mapping
from functools import partial
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.job import Job
from cronstable.model.runs import Trigger
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.retry.ends import (
    END_MESSAGES,
    MAY_HAVE_STARTED,
    OWNER_MOVED,
    RERUN_ELSEWHERE,
    SECRETS_GONE,
    STOPPING,
    ReportFailure,
    RetryEnds,
)
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.rules.decisions import is_failure
from cronstable_daemon.engine.retry.rules.records import SettleReason
from cronstable_daemon.engine.retry.rules.sequence import EndReason, RetrySequence, SequenceEnded
from cronstable_daemon.engine.retry.saved.closing import RetryClosing
from cronstable_daemon.engine.retry.saved.leaving import RetryLeaving
from cronstable_daemon.engine.retry.sequences import RetrySequences
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient

_STORED_REASONS: Final[Mapping[EndReason, SettleReason]] = MappingProxyType(
    {
        EndReason.ALREADY_STARTED: SettleReason.LAUNCHED,
        EndReason.WORK_DONE: SettleReason.SUCCEEDED,
        EndReason.SUPERSEDED: SettleReason.SUPERSEDED,
        EndReason.CANCELLED: SettleReason.CANCELLED,
        EndReason.EXHAUSTED: SettleReason.EXHAUSTED,
        EndReason.JOB_REMOVED: SettleReason.JOB_REMOVED,
        EndReason.DISABLED: SettleReason.DISABLED,
        EndReason.CONFIG_CHANGED: SettleReason.CONFIG_CHANGED,
    }
)
"""The reason to store, for each reason after which no daemon should make the next attempt."""
_DEPARTURES: Final = frozenset({EndReason.OWNER_MOVED, EndReason.STOPPING, EndReason.FAILED_DURING_STOP})
"""The reasons for which the job leaves this daemon, although its next attempt is still wanted."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class SequenceEnding:
    """The early end of a sequence. Its next attempt is handed over, left, abandoned or dropped."""

    _sequences: RetrySequences
    _leaving: RetryLeaving
    _closing: RetryClosing
    _retry_ends: RetryEnds
    _job_checks: JobChecks
    _loaded: LoadedConfig
    _state: StateClient
    _claims: ClaimLogClient
    _scopes: JobScopes
    _active: ActiveRuns
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._postponed: dict[str, ReportFailure] = {}  # by the run id of a retry that has outlived its sequence

    def end(self, name: str, reason: EndReason, detail: str = "") -> None:
        """End the job's sequence, if it has one. ``detail`` is the admission rule's text for ``NOT_ADMITTED``."""
        if (sequence := self._sequences.get(name)) is None:
            return
        job = self._sequences.get_job(name)
        match reason:
            # Another daemon continues the sequence.
            case EndReason.OWNER_MOVED | EndReason.FAILED_DURING_STOP if self._scopes.can_move_retry(job):
                self._hand_over(job, sequence)
            case EndReason.STOPPING | EndReason.FAILED_DURING_STOP if self._state.configured:
                self._leave(job, sequence)
            case EndReason.GONE:
                self._log.info("job %s: its retry has passed to another daemon, or has already started", name)
            # The next attempt was wanted, and no daemon can make it.
            case EndReason.STOPPING if not self._claims.uses_log_for(job):
                self._retry_ends.announce(name, sequence.next_attempt, STOPPING)
                self._close(job, sequence, SettleReason.OWNER_MOVED)
            case EndReason.STOPPING | EndReason.FAILED_DURING_STOP:
                self._abandon(job, sequence, STOPPING, SettleReason.OWNER_MOVED)
            case EndReason.OWNER_MOVED:
                self._abandon(job, sequence, OWNER_MOVED, SettleReason.OWNER_MOVED)
            case EndReason.MAY_HAVE_STARTED:
                self._abandon(job, sequence, MAY_HAVE_STARTED, SettleReason.OWNER_MOVED)
            case EndReason.SUPERSEDED if self._waits_since_before_rollback(name):
                self._abandon(job, sequence, MAY_HAVE_STARTED, SettleReason.SUPERSEDED)
            case EndReason.SECRETS_GONE:
                self._abandon(job, sequence, SECRETS_GONE, SettleReason.EXHAUSTED)
            case EndReason.NOT_ADMITTED:
                self._abandon(job, sequence, detail, SettleReason.EXHAUSTED)
            # No further attempt is wanted.
            case EndReason.NO_KNOWN_FAILURE:
                pass
            case EndReason.RERUN_ELSEWHERE:
                self._retry_ends.announce(name, sequence.next_attempt, RERUN_ELSEWHERE)
                # After LAUNCHED, the next daemon would miss the run in this node's store, and report it as lost.
                self._close(job, sequence, SettleReason.CANCELLED)
            case _:
                self._drop(job, sequence, _STORED_REASONS[reason])
        is_passed_on = reason in _DEPARTURES and self._scopes.can_move_retry(job)
        self._sequences.apply(name, SequenceEnded(is_passed_on))

    def can_pass_on(self, name: str, reason: EndReason) -> bool:
        """Return True if another daemon continues a sequence that ends as OWNER_MOVED or FAILED_DURING_STOP."""
        can_leave = reason is EndReason.FAILED_DURING_STOP and self._state.configured
        return can_leave or self._scopes.can_move_retry(self._sequences.get_job(name))

    def end_if_leader_reports(self, job: Job) -> None:
        """Abandon a waiting attempt at once if a new leader inherits its outbox entry, and can only report it."""
        is_reported = self._claims.uses_log_for(job) and not self._scopes.can_move_retry(job)
        if is_reported and self._job_checks.has_moved(job):
            self.end(job.name, EndReason.OWNER_MOVED)

    def take_postponed_report(self, run_id: str) -> ReportFailure | None:
        """Return and forget the report that was postponed because the retry ``run_id`` was still active."""
        return self._postponed.pop(run_id, None)

    def _waits_since_before_rollback(self, name: str) -> bool:
        """Return True if the store may have forgotten a start of the job's waiting attempt."""
        log = self._claims.open_log
        failed = self._sequences.get_failure(name)
        if log is None or failed is None or self._sequences.get_pending(name) is None:
            return False
        return failed.finished_at <= log.forgot_until

    def _hand_over(self, job: Job, sequence: RetrySequence) -> None:
        why = STOPPING if self._loaded.stopping else OWNER_MOVED
        self._log.info("job %s: retry %d is handed over, %s", job.name, sequence.next_attempt, why)
        self._leaving.hand_over(job.name, self._make_report(job))

    def _leave(self, job: Job, sequence: RetrySequence) -> None:
        self._log.info("job %s: retry %d is left to the next daemon", job.name, sequence.next_attempt)
        self._leaving.leave(job.name, self._make_report(job))

    def _abandon(self, job: Job, sequence: RetrySequence, why: str, stored_reason: SettleReason) -> None:
        self._retry_ends.abandon(job.name, sequence.first.scheduled_at, sequence.next_attempt, why)
        self._close(job, sequence, stored_reason)

    def _drop(self, job: Job, sequence: RetrySequence, stored_reason: SettleReason) -> None:
        if (pending := self._sequences.get_pending(job.name)) is not None:
            self._retry_ends.announce(job.name, pending.attempt, END_MESSAGES[stored_reason])
        elif stored_reason is SettleReason.CANCELLED and not sequence.members:
            # The attempt has left its wait, and has no claim yet.
            self._retry_ends.announce(job.name, sequence.next_attempt, END_MESSAGES[stored_reason])
        self._close(job, sequence, stored_reason)

    def _close(self, job: Job, sequence: RetrySequence, stored_reason: SettleReason) -> None:
        """Close the saved retry. Report the last failure, unless a retry is active and gets a result of its own."""
        report = None
        if self._sequences.get_failure(job.name) is not None and is_failure(stored_reason):
            if (run_id := self._find_active_retry(job, sequence)) is None:
                report = self._make_report(job)
            else:
                self._postponed[run_id] = self._make_report(job)
        is_owner = self._loaded.stopping or self._job_checks.is_owner(job)
        self._closing.close(job.name, stored_reason, report, is_owner=is_owner)

    def _find_active_retry(self, job: Job, sequence: RetrySequence) -> str | None:
        for run in self._active.list_runs(job.name):
            if run.key.trigger is Trigger.RETRY and run.key.run_id in sequence.members:
                return run.key.run_id
        return None

    def _make_report(self, job: Job) -> ReportFailure:
        failed = self._sequences.get_failure(job.name)
        assert failed is not None
        return partial(self._retry_ends.give_up, job, failed)

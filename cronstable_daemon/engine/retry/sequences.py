"""Holds the retry sequences of this daemon, and carries out the steps of ``rules/sequence.py``."""

import logging
from collections.abc import Mapping
from types import MappingProxyType
from typing import assert_never

import anyio
from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.output import fit_into_queue
from cronstable.model.runs import PendingRetry, RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.reservations import Reservations
from cronstable_daemon.engine.retry.rules.edits import read_policy
from cronstable_daemon.engine.retry.rules.records import SettleReason
from cronstable_daemon.engine.retry.rules.sequence import (
    Abandon,
    Action,
    Admitted,
    Arm,
    Defer,
    Edited,
    Failed,
    GiveUp,
    Nothing,
    Relaunch,
    Resumed,
    RetryEvent,
    RetrySequence,
    RunDropped,
    SequenceEnded,
    Succeeded,
    step,
)
from cronstable_daemon.engine.retry.saved.closing import RetryClosing
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.model.log_fields import about_run

_STORED_REASONS: Mapping[type, SettleReason] = MappingProxyType(
    {Succeeded: SettleReason.SUCCEEDED, Failed: SettleReason.EXHAUSTED, RunDropped: SettleReason.CANCELLED}
)
"""The reason to store when the result of a run ends its sequence."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetrySequences:
    """This daemon's retry sequences, at most one per job, each with its job and its last failed run.

    Only ``apply`` changes a sequence. It also saves the waiting attempt, wakes the timer and tells the observers.
    """

    _job_checks: JobChecks
    _saved: SavedRetries
    _closing: RetryClosing
    _reservations: Reservations
    _claims: ClaimLogClient
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._sequences: dict[str, RetrySequence] = {}
        self._jobs: dict[str, Job] = {}
        self._failures: dict[str, RunRecord] = {}
        self._pending: dict[str, PendingRetry] = {}
        self._pending_view: Mapping[str, PendingRetry] | None = None
        self._sleep = anyio.CancelScope()

    # -- reading ------------------------------------------------------------------------------------------------------

    def get(self, name: str) -> RetrySequence | None:
        """Return the job's sequence."""
        return self._sequences.get(name)

    def list_all(self) -> list[tuple[str, RetrySequence]]:
        """Return each sequence with the name of its job."""
        return list(self._sequences.items())

    def get_job(self, name: str) -> Job:
        """Return the definition of the job that an existing sequence belongs to."""
        return self._jobs[name]

    def list_jobs(self) -> list[Job]:
        """Return the jobs that have a sequence."""
        return list(self._jobs.values())

    def get_failure(self, name: str) -> RunRecord | None:
        """Return the last failed run of the job's sequence."""
        return self._failures.get(name)

    def get_pending(self, name: str) -> PendingRetry | None:
        """Return the job's waiting attempt, as users see it."""
        return self._pending.get(name)

    @property
    def pending(self) -> Mapping[str, PendingRetry]:
        """The waiting attempt of each job. The same object is returned until one changes."""
        if self._pending_view is None:
            self._pending_view = MappingProxyType(dict(self._pending))
        return self._pending_view

    # -- changing -----------------------------------------------------------------------------------------------------

    def admit(self, job: Job, event: Admitted) -> None:
        """Begin a sequence with a run, or add the run to the job's sequence."""
        self._jobs[job.name] = job
        self.apply(job.name, event)

    def resume(self, job: Job, failed: RunRecord, event: Resumed) -> None:
        """Continue the sequence of another daemon, whose last failed run is ``failed``."""
        self._jobs[job.name] = job
        self._failures[job.name] = failed
        self.apply(job.name, event)

    def redefine(self, job: Job) -> RetrySequence:
        """Let the job's sequence go on with this definition, and return the sequence."""
        self._jobs[job.name] = job
        self.apply(job.name, Edited(read_policy(job)))
        return self._sequences[job.name]

    def fail(self, name: str, record: RunRecord) -> None:
        """Plan the attempt that follows the failed run ``record``, or end the sequence if none is left."""
        self._failures[name] = fit_into_queue(record, self._failures.values())
        self.apply(name, Failed(record.key, record.retry_after or 0.0, record.exit_code, record.end_cause))

    def forget_failure(self, name: str) -> None:
        """Forget the last failed run, so that the end of the sequence does not report it."""
        self._failures.pop(name, None)

    def apply(self, name: str, event: RetryEvent) -> Action:
        """Apply an event to the job's sequence. The caller starts the attempt if the action is ``Relaunch``."""
        before = self._sequences.get(name)
        failed = self._failures.get(name)
        sequence, action = step(before, event, self._clock.now().boot)
        keeps_place = isinstance(action, Relaunch) or isinstance(event, Edited)
        if not keeps_place and self._reservations.cancel(name):
            self.wake()
        if sequence is not None:
            self._keep(name, sequence, event)
        elif before is not None:
            self._remove(name, event)
        self._update_pending(name, sequence)
        self._log_action(name, before, action, failed)
        return action

    def _keep(self, name: str, sequence: RetrySequence, event: RetryEvent) -> None:
        self._sequences[name] = sequence
        # An edit leaves the saved attempt alone. Saving it again would revoke a launch that is under way.
        if sequence.waiting is not None and not isinstance(event, Edited):
            job = self._jobs[name]
            failed = self._failures[name]
            self._saved.save(job, sequence, failed, is_owner=self._job_checks.is_owner(job))

    def _remove(self, name: str, event: RetryEvent) -> None:
        if (why := _STORED_REASONS.get(type(event))) is not None:
            self._closing.close(name, why, None, is_owner=True)
        del self._sequences[name], self._jobs[name]
        self._failures.pop(name, None)
        is_passed_on = isinstance(event, SequenceEnded) and event.is_passed_on
        self._claims.forget_retries(name, is_passed_on=is_passed_on)

    def _update_pending(self, name: str, sequence: RetrySequence | None) -> None:
        wait = sequence.waiting if sequence is not None else None
        now = self._clock.now()
        if sequence is None or wait is None:
            if self._pending.pop(name, None) is None:
                return
        else:
            shown = self._pending.get(name)
            number = sequence.policy.count_retries(wait.attempt)
            at = now.wall + (wait.due - now.boot)
            maximum = sequence.policy.attempts
            if shown is not None and (shown.attempt, shown.maximum) == (number, maximum) and abs(shown.at - at) < 1e-3:
                return
            self._pending[name] = PendingRetry(number, maximum, at, wait.delay, sequence.first.nominal_time)
        self._pending_view = None
        self.wake()
        self._observers.notify(RunObserver.on_retry_changed, name)

    def _log_action(self, name: str, before: RetrySequence | None, action: Action, failed: RunRecord | None) -> None:
        extra = None if failed is None else about_run(failed.key)
        match action:
            case Arm(wait):
                self._log.info("job %s: failed; retry %d in %g s", name, wait.attempt, wait.delay, extra=extra)
            case Defer(wait, again):
                level = logging.DEBUG if again else logging.INFO
                self._log.log(
                    level, "job %s: retry %d may not start yet and is deferred", name, wait.attempt, extra=extra
                )
            case GiveUp() if before is not None and (count := before.policy.count_retries(before.attempt)):
                unit = "retry" if count == 1 else "retries"
                self._log.warning("job %s: failed for good after %d %s", name, count, unit, extra=extra)
            case Abandon() | GiveUp() | Nothing() | Relaunch():
                pass
            case _:
                assert_never(action)

    # -- the timer's sleep --------------------------------------------------------------------------------------------

    async def wait_for_change(self, timeout: Seconds) -> None:
        """Return when a waiting attempt changes, when ``wake`` is called, or after ``timeout``."""
        with anyio.CancelScope() as self._sleep:
            await self._clock.sleep(timeout)

    def wake(self) -> None:
        """End the current ``wait_for_change``."""
        self._sleep.cancel()

"""Executes operator commands (start, cancel, pause, resume, shut down) and logs who gave each one."""

from __future__ import annotations

import logging
from collections.abc import Callable

from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import Trigger
from cronstable.plugin.contract.commands import (
    Actor,
    CancelRun,
    Command,
    CommandOutcome,
    Done,
    NoSuchJob,
    Pause,
    Refused,
    Resume,
    Shutdown,
    StartRun,
)
from cronstable.runs.launcher import Launcher
from cronstable.scheduler.scheduler import Scheduler

_MANUAL = Decision(Verdict.RUN, Reason.MANUAL)


class Commands:
    """Executes commands on the running daemon."""

    def __init__(
        self,
        *,
        scheduler: Scheduler,
        launcher: Launcher,
        log: logging.Logger,
        shutdown: Callable[[], None],
        set_pause: Callable[[str, Pause | None], None] | None = None,
        cancel_retry: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._scheduler = scheduler
        self._launcher = launcher
        self._log = log
        self._shutdown = shutdown
        self._set_pause = set_pause or scheduler.set_pause
        self._cancel_retry = cancel_retry

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Execute ``command`` on behalf of ``by``."""
        outcome = self._shut_down() if isinstance(command, Shutdown) else self._apply_to_job(command)
        self._log.info("%s by %s (%s): %s", command, by.label, by.channel, outcome)
        return outcome

    def _shut_down(self) -> CommandOutcome:
        self._shutdown()
        return Done()

    def _apply_to_job(self, command: StartRun | CancelRun | Pause | Resume) -> CommandOutcome:
        job = self._scheduler.jobs.get(command.job)
        if job is None:
            return NoSuchJob(command.job)
        # Record deferred run ends first, so that the command sees those runs as finished.
        self._launcher.ends.flush(job.name)
        match command:
            case StartRun():
                return self._start(job)
            case CancelRun():
                return self._cancel(job.name)
            case Pause():
                self._set_pause(job.name, command)
                return Done()
            case Resume():
                self._set_pause(job.name, None)
                return Done()

    def _start(self, job: Job) -> CommandOutcome:
        """Start a run by hand. The job's own rules apply, but leadership is not required."""
        if not job.options.enabled:
            return Refused("the job is disabled")
        if self._launcher.stopping:
            return Refused("the daemon is stopping")
        started = self._launcher.start(
            job, _MANUAL, scheduled_at=None, trigger=Trigger.MANUAL, recheck=self._recheck_manual
        )
        if isinstance(started, Decision):
            if started.reason is Reason.QUEUE_FULL:
                return Refused("the job is running, and one run of it waits already")
            return Refused("the job is already running and its concurrencyPolicy is Forbid")
        return Done(started)

    def _cancel(self, name: str) -> CommandOutcome:
        """Cancel the job's active runs and its pending retry."""
        had_retry, count = self._cancel_retry(name), self._launcher.cancel(name)
        return Done(count) if count or had_retry else Refused("the job is not running")

    def _recheck_manual(self) -> Decision:
        return Decision(Verdict.SKIP, Reason.STOPPING) if self._launcher.stopping else _MANUAL

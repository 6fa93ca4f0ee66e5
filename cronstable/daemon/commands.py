"""Executes operator commands (start, cancel, pause, resume, shut down) and logs who gave each one."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

import anyio

from cronstable.idempotency.starts import IdempotentStarts
from cronstable.model.clock import Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.reasons import because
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

SPAWN_WAIT: Seconds = 5.0
"""How long an idempotent start waits for a refusal, such as a slot that another node holds."""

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
        idempotent: IdempotentStarts | None = None,
    ) -> None:
        self._scheduler = scheduler
        self._launcher = launcher
        self._log = log
        self._shutdown = shutdown
        self._set_pause = set_pause or scheduler.set_pause
        self._cancel_retry = cancel_retry
        self._idempotent = idempotent

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Execute ``command`` on behalf of ``by``."""
        if isinstance(command, StartRun):
            outcome = await self._start(command)
        else:
            outcome = self._shut_down() if isinstance(command, Shutdown) else self._apply_to_job(command)
        note = ", a repeated delivery" if isinstance(outcome, Done) and outcome.duplicate else ""
        self._log.info("%s by %s (%s): %s%s", command, by.label, by.channel, outcome, note)
        return outcome

    def _shut_down(self) -> CommandOutcome:
        self._shutdown()
        return Done()

    def _apply_to_job(self, command: CancelRun | Pause | Resume) -> CommandOutcome:
        job = self._scheduler.jobs.get(command.job)
        if job is None:
            return NoSuchJob(command.job)
        # Record deferred run ends first, so that the command sees those runs as finished.
        self._launcher.ends.flush(job.name)
        match command:
            case CancelRun():
                return self._cancel(job.name)
            case Pause():
                self._set_pause(job.name, command)
                return Done()
            case Resume():
                self._set_pause(job.name, None)
                return Done()

    async def _start(self, command: StartRun) -> CommandOutcome:
        is_plain = command.idempotency_key is None and command.scheduled_at is None
        if is_plain or self._idempotent is None or command.job not in self._scheduler.jobs:
            return self._launch(command, self._recheck_manual)
        return await self._idempotent.start(command, partial(self._launch_and_wait, command))

    async def _launch_and_wait(self, command: StartRun, run_id: str) -> CommandOutcome:
        """Start a run, and wait briefly until it is spawned or refused."""
        decided, decisions = anyio.Event(), list[Decision]()

        def note(decision: Decision | None) -> None:
            decisions.append(decision or _MANUAL)
            decided.set()

        def recheck() -> Decision:
            note(decision := self._recheck_manual())
            return decision

        outcome = self._launch(command, recheck, run_id, note)
        if isinstance(outcome, Done) and not self._launcher.is_waiting(run_id):
            with anyio.move_on_after(SPAWN_WAIT):
                await decided.wait()
        if not decisions or decisions[0].verdict is Verdict.RUN:
            return outcome
        if holder := decisions[0].evidence.get("holder"):
            return Refused(f"{holder} runs the job, and its concurrencyScope is cluster")
        return Refused(f"not started: {because(decisions[0].reason.value)}")

    def _launch(
        self,
        command: StartRun,
        recheck: Callable[[], Decision],
        run_id: str | None = None,
        on_over: Callable[[Decision | None], None] | None = None,
    ) -> CommandOutcome:
        """Start a run by hand. The job's own rules apply, but leadership is not required."""
        job = self._scheduler.jobs.get(command.job)
        if job is None:
            return NoSuchJob(command.job)
        if not job.options.enabled:
            return Refused("the job is disabled")
        if self._launcher.stopping:
            return Refused("the daemon is stopping")
        started = self._launcher.start(
            job,
            _MANUAL,
            scheduled_at=None,
            trigger=Trigger.MANUAL,
            recheck=recheck,
            run_id=run_id,
            on_over=on_over,
            requested_for=command.scheduled_at,
        )
        if isinstance(started, Decision):
            if started.reason is Reason.QUEUE_FULL:
                return Refused("the job is running, and another run is already queued")
            return Refused("the job is already running and its concurrencyPolicy is Forbid")
        return Done(started)

    def _cancel(self, name: str) -> CommandOutcome:
        """Cancel the job's active runs and its pending retry."""
        had_retry, count = self._cancel_retry(name), self._launcher.cancel(name)
        return Done(count) if count or had_retry else Refused("the job is not running")

    def _recheck_manual(self) -> Decision:
        return Decision(Verdict.SKIP, Reason.STOPPING) if self._launcher.stopping else _MANUAL

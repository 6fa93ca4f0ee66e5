"""Executes one run in an external engine, such as Kubernetes: starts or finds it, follows it and builds its record."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.capture import LineBatch, LineSink
from cronstable.engine.journal.request import Cancellation, RunRequest
from cronstable.engine.runs.guarded_runner import CALL_TIMEOUT, GuardedRunner
from cronstable.engine.runs.lost_runs import LostRuns
from cronstable.engine.runs.masking import Secrets
from cronstable.engine.runs.prepare import read_secret_variables
from cronstable.engine.runs.rules.outcome import describe_timeout
from cronstable.engine.runs.rules.overlap import REPLACE_GRACE
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.engine.runs.supervisor import RunSupervisor, RunVerdict
from cronstable.model.clock import Instant, Seconds
from cronstable.model.runs import (
    EXECUTION_TIMEOUT,
    INTERRUPTED,
    LAUNCH_FAILED,
    LOST,
    Outcome,
    RunRecord,
    is_interruption,
)
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.runner import Occurrence, RunEnd, Runner, RunnerUnavailable, StartRefused, WriteOutput

END_TIMEOUT: Final[Seconds] = REPLACE_GRACE + 1
"""The wait for a cancelled run after its grace period. A replacing run gives up earlier, so the two do not overlap."""


def _interrupt(cause: str | None) -> RunVerdict:
    """Return the verdict on a run that may have done any part of its work. Its exit code would prove nothing."""
    return RunVerdict(Outcome.UNKNOWN, None, f"{INTERRUPTED}: {cause or 'the result is unknown'}")


class _FindingRunner:
    """A ``Runner`` that looks up the handle before it uses it. Timeouts and cancellations thus cover the search."""

    def __init__(self, runner: GuardedRunner, occurrence: Occurrence, on_handle: Callable[[str], None]) -> None:
        self._runner = runner
        self._occurrence = occurrence
        self._on_handle = on_handle
        self._searched = anyio.Event()
        self._handle: str | None = None
        self.start, self.find = runner.start, runner.find

    @property
    def is_unknown(self) -> bool:
        """Whether the engine has answered that it has no such run."""
        return self._searched.is_set() and self._handle is None

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        while not self._searched.is_set():
            try:
                self._handle = await self.find(self._occurrence)
                self._searched.set()
            except RunnerUnavailable as error:
                await self._runner.wait_after(error)
        if self._handle is None:
            return RunEnd(LAUNCH_FAILED)
        self._on_handle(self._handle)
        return await self._runner.follow(self._handle, write)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        await self._searched.wait()
        if self._handle is not None:
            await self._runner.cancel(self._handle, grace)


class _LostRunner:
    """A ``Runner`` that asks once more for the result of a lost run, without retries."""

    def __init__(self, runner: GuardedRunner) -> None:
        self.start, self.follow, self.cancel, self.find = runner.start, runner.follow_lost, runner.cancel, runner.find


class _NoSink:
    """Drops lines. The live output of a recorded run is closed, and each recheck would repeat it."""

    def write(self, batch: LineBatch) -> None:
        pass

    def draw(self, run_id: str, stream: str, text: str | None, at: float) -> None:
        pass

    async def ready(self, run_id: str) -> None:
        pass


@define(eq=False, repr=False, slots=False)
class RemoteRun:
    """One run in an engine. Call either ``start`` or ``resume``, once. ``on_handle`` receives the run's handle."""

    _runner: GuardedRunner
    _request: RunRequest
    _host: Host
    _sink: LineSink
    _secrets: Secrets
    _lost: LostRuns
    _on_handle: Callable[[str], None]
    _is_interrupted_if_unknown: bool

    def __attrs_post_init__(self) -> None:
        self._handle = ""
        self._has_timed_out = False

    def _set_handle(self, handle: str) -> None:
        self._handle = handle
        self._on_handle(handle)

    async def start(self) -> RunRecord:
        """Start the run and return its record."""
        request, started = self._request, self._host.clock.now()
        try:
            handle = await self._runner.start(request.to_start_request())
        except (StartRefused, RunnerUnavailable) as error:
            now = self._host.clock.now().wall
            reason = await self._secrets.open(request).apply_to_error(str(error))
            outcome = Outcome.CANCELLED if request.cancellation.requested else Outcome.FAILURE
            result = RunVerdict(outcome, LAUNCH_FAILED, f"launch failed: {reason}")
            if self._is_interrupted_if_unknown and outcome is Outcome.FAILURE and isinstance(error, RunnerUnavailable):
                result = _interrupt(reason)
            return RunRecord(request.key, result.outcome, result.exit_code, None, now, None, result.reason)
        self._set_handle(handle)
        return await self._supervise(self._runner, handle, started, self._compute_time_left(started))

    async def resume(self, handle: str | None, started_at: float) -> RunRecord | None:
        """Follow a run that another daemon started. Return its record, or None if the engine does not know it."""
        now = self._host.clock.now()
        started = Instant(started_at, now.boot - max(0.0, now.wall - started_at))
        # The run may have ended in time while nobody followed it, so the engine gets a moment to say so.
        left = self._compute_time_left(started, CALL_TIMEOUT)
        if handle is not None:
            self._set_handle(handle)
            return await self._supervise(self._runner, handle, started, left)
        finder = _FindingRunner(self._runner, self._request.to_start_request().occurrence, self._set_handle)
        record = await self._supervise(finder, "", started, left)
        return None if finder.is_unknown and record.outcome is not Outcome.CANCELLED else record

    def _compute_time_left(self, started: Instant, at_least: Seconds = 0.0) -> Seconds | None:
        limit = self._request.job.options.execution_timeout
        return None if limit is None else max(at_least, started.boot + limit - self._host.clock.now().boot)

    async def _supervise(self, runner: Runner, handle: str, started: Instant, left: Seconds | None) -> RunRecord:
        request = self._request
        host, job, cancellation = self._host, request.job, request.cancellation
        supervisor = RunSupervisor(runner, request, host.clock, self._sink, self._secrets, host.log, END_TIMEOUT)
        end = await supervisor.follow(handle, left)
        self._has_timed_out = supervisor.timed_out
        must_end = cancellation.requested or self._has_timed_out
        if must_end and (end is None or end.lost) and self._handle and not self._runner.has_accepted_cancel:
            self._lost.keep_cancelling(partial(self._runner.cancel, self._handle, job.options.kill_timeout))
        if cancellation.requested and not self._is_timeout(end):
            result = self._judge_cancelled(end)
        elif end is None or end.lost:
            result = self._judge_unknown(end)
            if self._handle:
                self._lost.add(request.key.run_id, partial(self._recheck, started))
        else:
            result = self._judge(supervisor, end)
        record = supervisor.make_record(result, started)
        return record if end is None or end.duration is None else dataclasses.replace(record, duration=end.duration)

    @property
    def _limit(self) -> Seconds:
        return self._request.job.options.execution_timeout or 0

    def _is_timeout(self, end: RunEnd | None) -> bool:
        """Return True if the timeout has expired, unless the engine says that the run had ended before."""
        return self._has_timed_out and (end is None or end.duration is None or end.duration > self._limit)

    def _add_doubt(self, reason: str) -> str:
        return f"{reason}; {self._request.job.runner} did not confirm the end, so the run may still be going"

    def _judge(self, supervisor: RunSupervisor, end: RunEnd) -> RunVerdict:
        if self._is_timeout(end):
            return RunVerdict(Outcome.FAILURE, EXECUTION_TIMEOUT, describe_timeout(self._limit))
        return _interrupt(end.failure) if end.interrupted else supervisor.judge(end)

    def _judge_cancelled(self, end: RunEnd | None) -> RunVerdict:
        key, reason = self._request.key, self._request.cancellation.reason
        if end is None or end.lost:
            reason = self._add_doubt(reason)
            if not is_interruption(reason):
                # A cancelled run is not reported, and its log line has no reason.
                self._host.log.warning("job %s: %s (run %s)", key.job, reason, key.run_id)
        return RunVerdict(Outcome.CANCELLED, None if end is None else end.exit_code, reason)

    def _judge_unknown(self, end: RunEnd | None) -> RunVerdict:
        """Judge a run that is lost, or whose end the engine has not confirmed after a timeout."""
        if end is None or self._is_timeout(end):
            failure = RunVerdict(Outcome.FAILURE, EXECUTION_TIMEOUT, self._add_doubt(describe_timeout(self._limit)))
        else:
            failure = RunVerdict(Outcome.FAILURE, end.exit_code, LOST + (end.failure or "no result"), end.retry_after)
        is_interrupted = self._is_interrupted_if_unknown or (end is not None and end.interrupted)
        return _interrupt(failure.reason) if is_interrupted else failure

    async def _recheck(self, started: Instant) -> RunRecord | None:
        """Return the real record of a lost run, or None if it is still lost."""
        host, request = self._host, replace(self._request, cancellation=Cancellation())
        supervisor = RunSupervisor(_LostRunner(self._runner), request, host.clock, _NoSink(), self._secrets, host.log)
        # A run that was only cut off is still going, so its timeout applies.
        left = self._compute_time_left(started, CALL_TIMEOUT) if self._is_interrupted_if_unknown else None
        end = await supervisor.follow(self._handle, left)
        self._has_timed_out |= supervisor.timed_out
        return None if end is None or end.lost else supervisor.make_record(self._judge(supervisor, end), started)


@define(kw_only=True, eq=False, repr=False, slots=False)
class RemoteRuns:
    """Creates the ``RemoteRun`` of each run whose job has a runner."""

    _factories: RunnerFactories
    _active: ActiveRuns
    _lost: LostRuns
    _host: Host
    _sink: LineSink
    _secrets: Secrets

    async def prepare_start(self, request: RunRequest) -> RemoteRun:
        """Do what ``prepare`` does, and read the job's secret files. Raise ``SpawnFailed`` if one is unusable.

        Only a start needs the files, so a node without them can still follow the run.
        """
        if request.job.options.secret_files and self._factories.takes_secret_variables(request.job):
            secrets = await read_secret_variables(request.job, self._host.threads)
            request = replace(request, variables={**secrets, **request.variables})
        return await self.prepare(request)

    async def prepare(self, request: RunRequest) -> RemoteRun:
        """Load the job's runner and return the run, which has not started yet. Raise ``PluginError`` on failure."""
        job = request.job
        assert job.runner is not None
        runner = await self._factories.create(job.runner, job.runner_settings)
        request = replace(request, variables={**dict(job.options.environment), **request.variables})
        is_idempotent = self._factories.is_idempotent(job)
        guarded = GuardedRunner(runner, request, self._host, self._secrets, idempotent=is_idempotent)
        on_handle = partial(self._active.set_handle, request.key)
        interrupts = self._factories.is_interrupted_if_unknown(job)
        return RemoteRun(guarded, request, self._host, self._sink, self._secrets, self._lost, on_handle, interrupts)

"""Executes one run in an external engine, such as Kubernetes: starts or finds it, follows it and builds its record."""

import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Instant, Seconds
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import (
    EXECUTION_TIMEOUT,
    LAUNCH_FAILED,
    Outcome,
    RunRecord,
)
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.runner import Occurrence, RunEnd, Runner, RunnerUnavailable, StartRefused, WriteOutput
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.capture import LineSink
from cronstable_daemon.engine.memory.request import START_TIMEOUT, RunRequest
from cronstable_daemon.engine.runs.guarded_runner import CALL_TIMEOUT, RETRY_DELAY, GuardedRunner
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.engine.runs.prepare import add_date, read_secret_variables
from cronstable_daemon.engine.runs.rules.outcome import make_timeout_cause
from cronstable_daemon.engine.runs.rules.overlap import REPLACE_GRACE
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.runs.supervisor import RunSupervisor, RunVerdict
from cronstable_daemon.model.log_fields import about_run

END_TIMEOUT: Final[Seconds] = REPLACE_GRACE + 1
"""How long an engine may be silent after a run's grace period. A replacing run gives up earlier."""
STUCK_SILENCE: Final[Seconds] = 300.0
"""How long an engine may be silent once the run is known to have outlived its grace period."""
STUCK_INTERVAL: Final[Seconds] = 10.0
"""How often the engine is asked about such a run."""


def _interrupt(why: str | None) -> RunVerdict:
    """Return the verdict on a run that may have done any part of its work. Its exit code would prove nothing."""
    return RunVerdict(Outcome.UNKNOWN, None, EndCause(EndKind.INTERRUPTED, why or "the result is unknown"))


class _FindingRunner:
    """A ``Runner`` that looks up the handle before it uses it. Timeouts and cancellations thus cover the search."""

    def __init__(self, runner: GuardedRunner, occurrence: Occurrence, on_handle: Callable[[str], None]) -> None:
        self._runner = runner
        self._occurrence = occurrence
        self._on_handle = on_handle
        self._searched = anyio.Event()
        self._handle: str | None = None
        self.start = runner.start
        self.find = runner.find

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


@define(eq=False, repr=False, slots=False)
class RemoteRun:
    """One run in an engine. Call either ``start`` or ``resume``, once."""

    runner: GuardedRunner
    request: RunRequest
    _active: ActiveRuns
    _host: Host
    _sink: LineSink
    _secrets: SecretReader
    _is_interrupted_if_unknown: bool
    _read_site: Callable[[], Awaitable[str]]

    def __attrs_post_init__(self) -> None:
        self.handle = ""
        self.started = self._host.clock.now()
        self.is_lost = False
        """Whether the run was given up without a known end."""
        self._timeout_from = self.started.boot
        self._has_timed_out = False

    def _set_handle(self, handle: str) -> None:
        self.handle = handle
        self._active.set_handle(self.request.key, handle)

    async def start(self) -> RunRecord:
        """Start the run and return its record."""
        request = self.request
        try:
            handle = await self.runner.start(dataclasses.replace(request.to_start_request(), read_site=self._read_site))
        except (StartRefused, RunnerUnavailable) as error:
            now = self._host.clock.now().wall
            reason = await self._secrets.open(request).apply_to_error(str(error))
            outcome = Outcome.CANCELLED if request.cancellation.requested else Outcome.FAILURE
            result = RunVerdict(outcome, LAUNCH_FAILED, EndCause(EndKind.LAUNCH_FAILED, reason))
            if self._is_interrupted_if_unknown and outcome is Outcome.FAILURE and isinstance(error, RunnerUnavailable):
                result = _interrupt(reason)
            return make_unstarted_row(
                request.key, result.outcome, at=now, reason=result.cause.format(), exit_code=result.exit_code
            )
        self._set_handle(handle)
        self._timeout_from = self._host.clock.now().boot
        return await self._supervise(self.runner, self._compute_time_left(0.0))

    async def resume(self, handle: str | None, started_at: float, *, is_enforced: bool) -> RunRecord | None:
        """Follow a run that another daemon started. Return its record, or None if the engine does not know it.

        ``is_enforced``: the engine enforces the timeout. It counts from the end of the start, which only it knows.
        """
        now = self._host.clock.now()
        self.started = Instant(started_at, now.boot - max(0.0, now.wall - started_at))
        self._timeout_from = self.started.boot + (START_TIMEOUT if is_enforced else 0.0)
        if handle is not None:
            self._set_handle(handle)
            return await self.follow()
        finder = _FindingRunner(self.runner, self.request.to_start_request().occurrence, self._set_handle)
        record = await self._supervise(finder, self._compute_time_left())
        return None if finder.is_unknown and record.outcome is not Outcome.CANCELLED else record

    async def follow(self) -> RunRecord:
        """Follow an adopted run whose handle is known, and return its record."""
        return await self._supervise(self.runner, self._compute_time_left())

    def _compute_time_left(self, at_least: Seconds = CALL_TIMEOUT) -> Seconds | None:
        """Return the seconds until the run's ``executionTimeout``, or None if it has none.

        The run may have ended in time while no daemon followed it. So the engine gets ``at_least`` seconds to say so.
        """
        limit = self.request.job.options.execution_timeout
        return None if limit is None else max(at_least, self._timeout_from + limit - self._host.clock.now().boot)

    async def _supervise(self, runner: Runner, left: Seconds | None) -> RunRecord:
        request = self.request
        clock = self._host.clock
        log = self._host.log
        mask = self._secrets.open(request)
        supervisor = RunSupervisor(runner, request, clock, self._sink, mask, log, self._wait_for_silence)
        end = await supervisor.follow(self.handle, left)
        self._has_timed_out |= supervisor.timed_out
        self.is_lost = end is None or end.lost
        if request.cancellation.requested and not self._is_timeout(end):
            result = self._judge_cancelled(end)
        elif end is None or end.lost:
            result = self._judge_unknown(end)
        else:
            result = self._judge(supervisor, end)
        record = supervisor.make_record(result, self.started)
        return record if end is None or end.duration is None else dataclasses.replace(record, duration=end.duration)

    async def _wait_for_silence(self) -> None:
        """Return once nothing shows any more that a run lives after its grace period. Until then, it is stuck."""
        clock = self._host.clock
        written = self.runner.bytes_written
        stuck_at = anyio.current_time() + END_TIMEOUT
        delay = RETRY_DELAY / 2
        with anyio.move_on_after(END_TIMEOUT) as silence:
            while True:
                await clock.sleep(delay)
                is_alive = await self.runner.is_run_alive(self.handle)
                has_output = self.runner.bytes_written > written
                written = self.runner.bytes_written
                if is_alive or has_output:
                    silence.deadline = anyio.current_time() + STUCK_SILENCE
                    delay = STUCK_INTERVAL
                    # A run that has ended may still have output to send.
                    if is_alive is not False and anyio.current_time() >= stuck_at:
                        self._active.set_stuck(self.request.key, clock.now().wall)

    # -- a lost run ---------------------------------------------------------------------------------------------------

    async def repeat_cancel(self) -> None:
        """If the run has to end, ask for that until the engine accepts."""
        if (self.request.cancellation.requested or self._has_timed_out) and not self.runner.has_accepted_cancel:
            await self.runner.cancel(self.handle, self.request.job.options.kill_timeout)

    async def has_result(self) -> bool:
        """Return True if the engine has the run's end. A run that makes the runner wait is ended at its timeout."""
        is_limited = self._is_interrupted_if_unknown and not (self._has_timed_out or self.runner.supports_liveness)
        with anyio.move_on_after(self._compute_time_left() if is_limited else None):
            return await self.runner.has_result(self.handle)
        self._has_timed_out = True
        await self.repeat_cancel()
        return False

    # -- the verdict --------------------------------------------------------------------------------------------------

    @property
    def _limit(self) -> Seconds:
        return self.request.job.options.execution_timeout or 0

    def _is_timeout(self, end: RunEnd | None) -> bool:
        """Return True if the timeout has expired, unless the engine says that the run had ended before."""
        if end is not None and end.timed_out and not self.request.cancellation.requested:
            return True
        return self._has_timed_out and (end is None or end.duration is None or end.duration > self._limit)

    def _add_doubt(self, cause: EndCause) -> EndCause:
        doubt = f"{self.request.job.runner} did not confirm the end, so the run may still be going"
        return dataclasses.replace(cause, detail=f"{cause.detail}; {doubt}")

    def _judge(self, supervisor: RunSupervisor, end: RunEnd) -> RunVerdict:
        if self._is_timeout(end):
            return RunVerdict(Outcome.FAILURE, EXECUTION_TIMEOUT, make_timeout_cause(self._limit))
        return _interrupt(end.failure) if end.interrupted else supervisor.judge(end)

    def _judge_cancelled(self, end: RunEnd | None) -> RunVerdict:
        key = self.request.key
        cause = self.request.cancellation.cause
        if end is None or end.lost:
            cause = self._add_doubt(cause)
            if not cause.is_interruption:
                # A cancelled run is not reported, and its log line has no reason.
                self._host.log.warning(
                    "job %s: %s (run %s)", key.job, cause.explain(), key.run_id, extra=about_run(key)
                )
        return RunVerdict(Outcome.CANCELLED, None if end is None else end.exit_code, cause)

    def _judge_unknown(self, end: RunEnd | None) -> RunVerdict:
        """Judge a run that is lost, or whose end the engine has not confirmed after a timeout."""
        if end is None or self._is_timeout(end):
            failure = RunVerdict(Outcome.FAILURE, EXECUTION_TIMEOUT, self._add_doubt(make_timeout_cause(self._limit)))
        else:
            lost = EndCause(EndKind.LOST, end.failure or "no result")
            failure = RunVerdict(Outcome.FAILURE, end.exit_code, lost, end.retry_after)
        is_interrupted = self._is_interrupted_if_unknown or (end is not None and end.interrupted)
        return _interrupt(failure.cause.format()) if is_interrupted else failure


@define(kw_only=True, eq=False, repr=False, slots=False)
class RemoteRuns:
    """Creates the ``RemoteRun`` of each run whose job has a runner."""

    _factories: RunnerFactories
    _active: ActiveRuns
    _host: Host
    _sink: LineSink
    _secrets: SecretReader
    _read_site: Callable[[], Awaitable[str]]

    def __attrs_post_init__(self) -> None:
        self._runs: dict[str, RemoteRun] = {}

    def take(self, run_id: str) -> RemoteRun | None:
        """Return a run that is no longer active, and forget it."""
        return self._runs.pop(run_id, None)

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
        request = replace(
            request, variables={**add_date({}, request), **dict(job.options.environment), **request.variables}
        )
        is_idempotent = self._factories.is_idempotent(job)
        guarded = GuardedRunner(runner, request, self._host, self._secrets, idempotent=is_idempotent)
        interrupts = self._factories.is_interrupted_if_unknown(job)
        run = RemoteRun(
            guarded, request, self._active, self._host, self._sink, self._secrets, interrupts, self._read_site
        )
        self._runs[request.key.run_id] = run
        return run

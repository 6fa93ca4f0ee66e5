"""Executes one run: spawns the command, reads its output, enforces timeouts and builds the record."""

from __future__ import annotations

import logging
import signal
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum
from types import MappingProxyType

import anyio
from msgspec import Struct, field

from cronstable.model.clock import Clock, Instant, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import EXECUTION_TIMEOUT, LAUNCH_FAILED, LiveRun, Outcome, RunKey, RunRecord
from cronstable.plugin.contract.system import Threads
from cronstable.process.spawn import Process, Spawner, SpawnFailed, Stream
from cronstable.runs.capture import LineBatch, LineSink, StreamCapture, format_prefix
from cronstable.runs.prepare import prepare
from cronstable.runs.rules.outcome import LineCounts, describe_timeout, find_fail_reason

OUTPUT_GRACE: Seconds = 1.0
"""How long output from background children is still read after the command has exited."""
START_TIMEOUT: Seconds = 30.0
"""How long the exec helper may take to start the command."""
FORCED_KILL_GRACE: Seconds = 1.0
"""The grace period between SIGTERM and SIGKILL in a forced shutdown."""
SIGKILL_TIMEOUT: Seconds = 5.0
"""How long a process group may survive SIGKILL before a warning is logged."""

MAX_SLEEP: Seconds = 60.0

NICE = MappingProxyType({"idle": 19, "below-normal": 10, "above-normal": -5, "high": -10})
"""The nice value of each ``priority``. ``normal`` inherits the daemon's value."""

_CONTINUE = getattr(signal, "SIGCONT", None)


class Cancellation:
    """A request to end one run. It may be made before, during or after the run."""

    def __init__(self) -> None:
        self._requested = False
        self._interrupt: Callable[[], None] | None = None
        self._on_grace: Callable[[Seconds], None] = lambda grace: None
        self.reason = ""
        self.grace: Seconds | None = None

    @property
    def requested(self) -> bool:
        """True once the end of the run has been requested."""
        return self._requested

    def request(self, reason: str, *, grace: Seconds | None = None) -> None:
        """Request the end of the run. The first request's reason is kept.

        ``grace`` limits the seconds until SIGKILL, counted from now or from SIGTERM, whichever is later. None allows
        the full ``killTimeout``. With several requests, the earliest deadline applies.
        """
        if grace is not None and (self.grace is None or grace < self.grace):
            self.grace = grace
        if not self._requested:
            self.reason = reason
            self._requested = True
            if self._interrupt is not None:
                self._interrupt()
        if grace is not None:
            self._on_grace(grace)

    @contextmanager
    def scope(self) -> Iterator[None]:
        """Cancel the enclosed block when the end is requested, or at once if it already was. For one task only."""
        with anyio.CancelScope() as scope:
            self.on_request(scope.cancel)
            yield
        self._interrupt = None

    def on_request(self, call: Callable[[], None]) -> None:
        """Set the one callback for the request. It is called at once if the request was already made."""
        self._interrupt = call
        if self._requested:
            call()

    def on_new_grace(self, call: Callable[[Seconds], None]) -> None:
        """Set the callback that receives the ``grace`` of later requests while the run is being ended."""
        self._on_grace = call


class RunRequest(Struct, frozen=True):
    """A run to execute.

    ``variables`` override every other source of environment variables. For a retry, ``first_run_id`` is the run id of
    attempt 0.
    """

    key: RunKey
    job: Job
    cancellation: Cancellation = field(default_factory=Cancellation)
    variables: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    first_run_id: str | None = None


class RunTools(Struct, frozen=True):
    """The dependencies that all runs share. ``environ`` is the daemon's environment, which jobs inherit."""

    spawner: Spawner
    clock: Clock
    threads: Threads
    sink: LineSink
    log: logging.Logger
    environ: Mapping[str, str]


async def run_job(
    request: RunRequest,
    tools: RunTools,
    *,
    on_started: Callable[[LiveRun], None] | None = None,
    permit: Callable[[], None] | None = None,
) -> RunRecord:
    """Run a job's command once and return the record. Failures of the command are recorded, not raised.

    ``on_started`` is called when the process runs. ``permit`` is called right before the spawn, with no await in
    between, so its check of the lease cannot go stale. An exception from it prevents the spawn and propagates.
    Cancelling this coroutine kills the whole process group.
    """
    return await _Run(request, tools).execute(on_started or (lambda run: None), permit)


class _End(Enum):
    """The reason why the wait for a command ended."""

    EXIT = "exit"
    TIMEOUT = "timeout"
    CANCELLED = "cancelled"


class _Run:
    """The state of one active run."""

    def __init__(self, request: RunRequest, tools: RunTools) -> None:
        self._request = request
        self._tools = tools
        self._job = request.job
        options = request.job.options
        captured: list[Stream] = []
        if options.capture_stdout:
            captured.append("stdout")
        if options.capture_stderr:
            captured.append("stderr")
        self._captures = {stream: StreamCapture(options.save_limit, options.max_line_length) for stream in captured}
        self._pumping = 0
        self._drained: anyio.Event
        self._congested: list[anyio.CancelScope] = []
        self._output_over = False
        self._lines = 0
        self._started: Instant | None = None
        self._ended: Instant | None = None

    async def execute(self, on_started: Callable[[LiveRun], None], permit: Callable[[], None] | None) -> RunRecord:
        cancellation, tools = self._request.cancellation, self._tools
        try:
            spec = await prepare(self._job, self._request.variables, environ=tools.environ, threads=tools.threads)
            if cancellation.requested:
                return self._record(Outcome.CANCELLED, None, cancellation.reason)
            if permit is not None:
                permit()
            self._started = tools.clock.now()
            process = tools.spawner.spawn(spec)
        except SpawnFailed as error:
            return self._record_launch_failure(error)
        try:
            return await self._supervise(process, self._started, on_started)
        finally:
            await self._clean_up(process)

    async def _supervise(self, process: Process, started: Instant, on_started: Callable[[LiveRun], None]) -> RunRecord:
        try:
            if not process.direct:
                with anyio.fail_after(START_TIMEOUT):
                    await process.wait_started()
        except SpawnFailed as error:
            return self._record_launch_failure(error)
        except TimeoutError:
            return self._record_launch_failure(SpawnFailed(f"the command did not start within {START_TIMEOUT:g} s"))
        on_started(LiveRun(self._request.key, process.pid, started.wall))
        self._renice(process)
        if not self._captures:
            end, code = await self._wait_or_terminate(process)
            return self._evaluate(end, code)
        async with anyio.create_task_group() as tasks:
            self._pumping = len(self._captures)
            self._drained = anyio.Event()
            for stream in self._captures:
                tasks.start_soon(self._pump, process, stream)
            end, code = await self._wait_or_terminate(process)
            await self._finish_output(process)
        return self._evaluate(end, code)

    async def _wait_or_terminate(self, process: Process) -> tuple[_End, int | None]:
        """Wait for the command, and end it on timeout or cancellation. Return the reason and the exit code."""
        end = await self._await_end(process)
        if end is not _End.EXIT:
            await self._end_group(process)
        code = await process.wait()
        self._ended = self._tools.clock.now()
        return end, code

    async def _await_end(self, process: Process) -> _End:
        limit, cancellation = self._job.options.execution_timeout, self._request.cancellation
        with cancellation.scope():
            if limit is None:
                await process.wait()
                return _End.EXIT
            return _End.EXIT if await self._wait_at_most(limit, process.wait) else _End.TIMEOUT
        return _End.CANCELLED  # type: ignore[unreachable]  # the scope swallows the cancellation

    async def _sleep_through(self, seconds: Seconds) -> None:
        """Sleep until ``seconds`` have passed on the boot clock, which keeps counting during suspend."""
        clock = self._tools.clock
        deadline = clock.now().boot + seconds
        while (left := deadline - clock.now().boot) > 0:
            # Sleep in steps, because the event loop's clock may stop during suspend.
            await clock.sleep(min(left, MAX_SLEEP))

    async def _wait_at_most(self, seconds: Seconds, wait: Callable[[], Awaitable[object]]) -> bool:
        """Await ``wait()`` for at most ``seconds``. Return True if it finished."""
        done = False
        async with anyio.create_task_group() as tasks:

            async def limit() -> None:
                await self._sleep_through(seconds)
                tasks.cancel_scope.cancel()

            tasks.start_soon(limit)
            await wait()
            done = True
            tasks.cancel_scope.cancel()
        return done

    def _renice(self, process: Process) -> None:
        nice = NICE.get(self._job.options.priority)
        if nice is None:
            return
        try:
            process.renice(nice)
        except OSError as error:
            self._tools.log.warning(
                "job %s: priority %s was not set: %s", self._job.name, self._job.options.priority, error.strerror
            )

    # -- output -------------------------------------------------------------------------------------------------------

    async def _pump(self, process: Process, stream: Stream) -> None:
        capture = self._captures[stream]
        prefix = format_prefix(self._job.options.stream_prefix, self._job.name, stream)
        while data := await process.read(stream):
            self._forward(stream, prefix, capture.feed(data))
            await self._wait_for_sink()
        self._forward(stream, prefix, capture.finish())
        if capture.overlong:
            self._tools.log.warning(
                "job %s: %d lines of %s were longer than maxLineLength (%d) and are left out",
                self._job.name,
                capture.overlong,
                stream,
                self._job.options.max_line_length,
            )
        self._pumping -= 1
        if self._pumping == 0:
            self._drained.set()

    def _forward(self, stream: Stream, prefix: str, texts: list[str]) -> None:
        if texts:
            at = self._tools.clock.now().wall
            self._tools.sink.write(LineBatch(self._request.key, stream, prefix, self._lines + 1, texts, at))
            self._lines += len(texts)

    async def _wait_for_sink(self) -> None:
        # Yield between chunks, so that a job that writes fast cannot starve other tasks.
        await anyio.lowlevel.checkpoint()
        if self._output_over:
            return
        with anyio.CancelScope() as scope:
            self._congested.append(scope)
            try:
                await self._tools.sink.ready()
            finally:
                self._congested.remove(scope)

    async def _finish_output(self, process: Process) -> None:
        """Wait briefly for the output to end. A background child that holds the pipe must not keep the run open."""
        # The pipes usually close with the command. Let their readers finish before starting a timer.
        await anyio.lowlevel.checkpoint()
        if self._pumping == 0:
            return
        if await self._wait_at_most(OUTPUT_GRACE, self._drained.wait):
            return
        process.end_output()
        self._output_over = True
        for scope in self._congested:
            scope.cancel()
        await self._drained.wait()

    # -- the end ------------------------------------------------------------------------------------------------------

    async def _end_group(self, process: Process) -> None:
        """Send SIGTERM to the process group, wait up to ``killTimeout``, then always send SIGKILL."""
        process.signal_group(signal.SIGTERM)
        if _CONTINUE is not None:
            # A stopped process handles SIGTERM only after it continues.
            process.signal_group(_CONTINUE)
        await self._wait_for_grace(process)
        process.signal_group(signal.SIGKILL)
        if not await self._wait_at_most(SIGKILL_TIMEOUT, lambda: self._wait_for_group(process)):
            self._tools.log.warning(
                "job %s: processes of group %d are still there %g s after SIGKILL: stuck in the kernel, or not ours",
                self._job.name,
                process.pid,
                SIGKILL_TIMEOUT,
            )

    async def _wait_for_grace(self, process: Process) -> None:
        """Wait until the process group exits or its grace period ends. A later request may shorten the period."""
        clock, cancellation, timeout = self._tools.clock, self._request.cancellation, self._job.options.kill_timeout
        end = clock.now().boot + (timeout if cancellation.grace is None else min(timeout, cancellation.grace))
        sleep = anyio.CancelScope()

        def shorten(grace: Seconds) -> None:
            nonlocal end
            end = min(end, clock.now().boot + grace)
            sleep.cancel()

        async with anyio.create_task_group() as tasks:

            async def limit() -> None:
                nonlocal sleep
                while (left := end - clock.now().boot) > 0:
                    with anyio.CancelScope() as sleep:
                        await clock.sleep(min(left, MAX_SLEEP))
                tasks.cancel_scope.cancel()

            cancellation.on_new_grace(shorten)
            tasks.start_soon(limit)
            await self._wait_for_group(process)
            tasks.cancel_scope.cancel()

    async def _wait_for_group(self, process: Process) -> None:
        await process.wait()
        pause = 0.01
        while process.is_group_alive():
            await self._tools.clock.sleep(pause)
            pause = min(2 * pause, 0.2)

    async def _clean_up(self, process: Process) -> None:
        """Release the process. If it is still running, kill its group first."""
        try:
            if self._ended is None:
                with anyio.move_on_after(FORCED_KILL_GRACE + SIGKILL_TIMEOUT, shield=True):
                    process.signal_group(signal.SIGTERM)
                    await self._wait_at_most(min(FORCED_KILL_GRACE, self._job.options.kill_timeout), process.wait)
                    process.signal_group(signal.SIGKILL)
                    await self._wait_for_group(process)
        finally:
            process.release()

    # -- the record ---------------------------------------------------------------------------------------------------

    def _evaluate(self, end: _End, code: int | None) -> RunRecord:
        options = self._job.options
        if end is _End.CANCELLED:
            return self._record(Outcome.CANCELLED, code, self._request.cancellation.reason)
        detail = None
        if end is _End.TIMEOUT and options.execution_timeout is not None:
            code, detail = EXECUTION_TIMEOUT, describe_timeout(options.execution_timeout)
        elif code is None:
            return self._record(Outcome.UNKNOWN, None, "another part of this process took the exit code")
        produced = LineCounts(**{stream: capture.produced for stream, capture in self._captures.items()})
        reason = find_fail_reason(options.fails_when, code, produced, detail)
        return self._record(Outcome.SUCCESS if reason is None else Outcome.FAILURE, code, reason)

    def _record_launch_failure(self, error: SpawnFailed) -> RunRecord:
        self._tools.log.error("job %s: launch failed: %s", self._job.name, error)
        reason = find_fail_reason(self._job.options.fails_when, LAUNCH_FAILED, LineCounts(), f"launch failed: {error}")
        return self._record(Outcome.FAILURE, LAUNCH_FAILED, reason)

    def _record(self, outcome: Outcome, exit_code: int | None, reason: str | None) -> RunRecord:
        started, ended = self._started, self._ended or self._tools.clock.now()
        captured = {stream: capture.text() for stream, capture in self._captures.items()}
        # Free the lines now. The traceback of a cancelled timer keeps this object until the next garbage collection.
        self._captures.clear()
        return RunRecord(
            key=self._request.key,
            outcome=outcome,
            exit_code=exit_code,
            started_at=None if started is None else started.wall,
            finished_at=ended.wall,
            duration=None if started is None else ended.boot - started.boot,
            fail_reason=reason,
            stdout=captured.get("stdout"),
            stderr=captured.get("stderr"),
        )

"""Executes one run through a ``Runner``: starts or finds it, follows it, ends it on request and builds the record."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.runs import EXECUTION_TIMEOUT, INTERRUPTED, LAUNCH_FAILED, Outcome, RunKey, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.runner import Occurrence, RunEnd, Runner, RunnerUnavailable, StartRefused, StartRequest
from cronstable.runs.capture import LineBatch, LineSink, StreamCapture, format_prefix
from cronstable.runs.launcher import REPLACE_GRACE
from cronstable.runs.rules.outcome import LineCounts, describe_timeout, find_fail_reason
from cronstable.runs.runner import START_TIMEOUT, Cancellation, RunRequest

START_TRIES: Final = 3
CALL_TIMEOUT: Final[Seconds] = 5.0
RETRY_DELAY: Final[Seconds] = 2.0
END_TIMEOUT: Final[Seconds] = REPLACE_GRACE + 1
"""The wait for a cancelled run after its grace period. A replacing run gives up earlier, so the two do not overlap."""


def _describe(error: Exception) -> str:
    """Describe a runner's error. Only the texts of the protocol's own errors are known to hold no secret."""
    if isinstance(error, RunnerUnavailable | StartRefused):
        return str(error)
    return "no answer in time" if isinstance(error, TimeoutError) else type(error).__name__


class _Output:
    """The captured streams of a run. Output that a runner writes a second time is dropped."""

    def __init__(self, job: Job, key: RunKey, sink: LineSink, host: Host) -> None:
        self._job, self._key, self._sink, self._clock = job, key, sink, host.clock
        options = job.options
        wanted = {"stdout": options.capture_stdout, "stderr": options.capture_stderr}
        self._captures = {s: StreamCapture(options.save_limit, options.max_line_length) for s in wanted if wanted[s]}
        self._received = dict.fromkeys(wanted, 0)
        self._to_skip = dict(self._received)
        self._lines = 0

    def rewind(self) -> None:
        self._to_skip = dict(self._received)

    async def write(self, stream: str, data: bytes) -> None:
        if stream in self._captures:
            new = data[self._to_skip[stream] :]
            self._to_skip[stream] -= len(data) - len(new)
            self._received[stream] += len(new)
            self._forward(stream, self._captures[stream].feed(new))
            await self._sink.ready()
        await anyio.lowlevel.checkpoint()

    def finish(self) -> tuple[dict[str, str], LineCounts]:
        """Return the text and the number of lines of each captured stream."""
        captures, self._captures = self._captures, {}
        for stream, capture in captures.items():
            self._forward(stream, capture.finish())
        return {s: c.text() for s, c in captures.items()}, LineCounts(**{s: c.produced for s, c in captures.items()})

    def _forward(self, stream: str, texts: list[str]) -> None:
        if texts:
            prefix = format_prefix(self._job.options.stream_prefix, self._job.name, stream)
            self._sink.write(LineBatch(self._key, stream, prefix, self._lines + 1, texts, self._clock.now().wall))
            self._lines += len(texts)


class RemoteRun:
    """One run in an engine. Call either ``start`` or ``resume``, once. ``on_handle`` receives the run's handle."""

    def __init__(
        self, runner: Runner, request: RunRequest, host: Host, sink: LineSink, on_handle: Callable[[str], None]
    ) -> None:
        job, key = request.job, request.key
        self._runner, self._job, self._key, self._host, self._on_handle = runner, job, key, host, on_handle
        occurrence = Occurrence(job.name, request.variables["CRONSTABLE_OCCURRENCE_ID"], key.attempt, key.nominal_time)
        self._request = StartRequest(occurrence, request.variables)
        self._output = _Output(job, key, sink, host)
        self._started_at, self._started_boot = host.clock.now()
        self._timed_out = False
        self._warned = False

    async def find(self) -> str | None:
        """Ask the engine for the run's handle. Raise ``RunnerUnavailable`` if it cannot say."""
        try:
            with anyio.fail_after(CALL_TIMEOUT):
                return await self._runner.find(self._request.occurrence)
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            raise RunnerUnavailable(_describe(error)) from None

    async def start(self, cancellation: Cancellation, *, idempotent: bool) -> RunRecord:
        """Start the run and return its record."""
        try:
            handle = await self._hand_over(cancellation, START_TRIES if idempotent else 1)
        except (StartRefused, RunnerUnavailable) as error:
            outcome = Outcome.CANCELLED if cancellation.requested else Outcome.FAILURE
            now = self._host.clock.now().wall
            return RunRecord(self._key, outcome, LAUNCH_FAILED, None, now, None, f"launch failed: {error}")
        return await self._supervise(handle, cancellation, 0.0)

    async def _hand_over(self, cancellation: Cancellation, tries: int) -> str:
        doubt = None
        for left in reversed(range(tries)):
            try:
                with anyio.fail_after(START_TIMEOUT):
                    return await self._runner.start(self._request)
            except Exception as error:
                # A refusal says nothing about an earlier try.
                if isinstance(error, StartRefused) and doubt is None:
                    raise
                doubt = _describe(error)
            if left:
                await self._host.clock.sleep(RETRY_DELAY)
            if cancellation.requested:
                break
        with suppress(RunnerUnavailable):
            if (handle := await self.find()) is not None:
                return handle
        raise RunnerUnavailable(f"{self._job.runner} did not confirm the start ({doubt}); the run may have started")

    async def resume(self, handle: str | None, started_at: float, cancellation: Cancellation) -> RunRecord:
        """Follow a run that another daemon started, and return its record. Without a handle, find it first."""
        self._started_boot -= max(0.0, self._started_at - started_at)
        self._started_at = started_at
        while handle is None and not cancellation.requested:
            try:
                handle = await self.find()
                break
            except RunnerUnavailable as error:
                if self._compute_time_left() <= 0:
                    break
                await self._wait_after(error)
        if handle is None:
            now = self._host.clock.now().wall
            return RunRecord(self._key, Outcome.UNKNOWN, None, started_at, now, None, INTERRUPTED)
        # The run may have ended in time while nobody followed it, so the engine gets a moment to say so.
        return await self._supervise(handle, cancellation, CALL_TIMEOUT)

    def _compute_time_left(self) -> Seconds:
        limit = self._job.options.execution_timeout or float("inf")
        return self._started_boot + limit - self._host.clock.now().boot

    async def _supervise(self, handle: str, cancellation: Cancellation, at_least: Seconds) -> RunRecord:
        self._on_handle(handle)
        end: RunEnd | None = None
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._end_when_due, handle, cancellation, at_least, tasks.cancel_scope)
            end = await self._follow(handle)
            tasks.cancel_scope.cancel()
        return self._evaluate(end, cancellation)

    async def _follow(self, handle: str) -> RunEnd:
        while True:
            self._output.rewind()
            try:
                return await self._runner.follow(handle, self._output.write)
            except OSError as error:
                await self._wait_after(error)
            except Exception as error:  # noqa: BLE001 - a plugin can raise anything
                return RunEnd(1, f"the runner {self._job.runner} failed: {_describe(error)}")

    async def _wait_after(self, error: Exception) -> None:
        if not self._warned:
            self._warned = True
            message = "job %s: %s is unavailable, trying again: %s (run %s)"
            self._host.log.warning(message, self._job.name, self._job.runner, _describe(error), self._key.run_id)
        await self._host.clock.sleep(RETRY_DELAY)

    async def _end_when_due(
        self, handle: str, cancellation: Cancellation, at_least: Seconds, following: anyio.CancelScope
    ) -> None:
        """Wait for the timeout or a cancellation, then end the run. A later request may shorten the grace period."""
        with cancellation.scope(), anyio.move_on_after(max(at_least, self._compute_time_left())):
            await anyio.sleep_forever()
        self._timed_out = not cancellation.requested
        timeout = self._job.options.kill_timeout
        while True:
            grace = timeout if cancellation.grace is None else min(timeout, cancellation.grace)
            following.deadline = min(following.deadline, anyio.current_time() + grace + END_TIMEOUT)
            await self._cancel_until_new_grace(handle, grace, cancellation)

    async def _cancel_until_new_grace(self, handle: str, grace: Seconds, cancellation: Cancellation) -> None:
        changed = anyio.Event()
        cancellation.on_new_grace(lambda grace: changed.set())
        try:
            with anyio.fail_after(CALL_TIMEOUT):
                await self._runner.cancel(handle, grace)
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            await self._wait_after(error)
        else:
            await changed.wait()

    def _evaluate(self, end: RunEnd | None, cancellation: Cancellation) -> RunRecord:
        options, now = self._job.options, self._host.clock.now()
        texts, produced = self._output.finish()
        code = None if end is None else end.exit_code
        reason: str | None
        if self._timed_out:
            outcome, code, reason = Outcome.FAILURE, EXECUTION_TIMEOUT, describe_timeout(options.execution_timeout or 0)
        elif end is None or cancellation.requested:
            outcome, reason = Outcome.CANCELLED, cancellation.reason
        else:
            reason = end.failure or find_fail_reason(options.fails_when, end.exit_code, produced)
            outcome = Outcome.SUCCESS if reason is None else Outcome.FAILURE
        if end is None:
            reason = f"{reason}; {self._job.runner} did not confirm the end, so the run may still be going"
        times = (self._started_at, now.wall, now.boot - self._started_boot)
        stdout, stderr = texts.get("stdout"), texts.get("stderr")
        return RunRecord(self._key, outcome, code, *times, reason, stdout=stdout, stderr=stderr)

"""Follows a started run through its ``Runner``, captures its output, and ends it on a timeout or a cancellation."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.model.clock import Clock, Instant, Seconds
from cronstable.model.end_cause import EndCause
from cronstable.model.error_line import find_error_line
from cronstable.model.job import only_shows_stdout
from cronstable.model.output import WITHHELD, needs_raw_output
from cronstable.model.printable import format_count
from cronstable.model.runs import Outcome, RunRecord, name_skip_reason
from cronstable.plugin.contract.runner import RunEnd, Runner
from cronstable_daemon.engine.memory.capture import LineBatch, LineSink, StreamCapture, format_prefix
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.masking import RunMask
from cronstable_daemon.engine.runs.rules.outcome import choose_outcome, find_cause
from cronstable_daemon.engine.runs.rules.output_search import OutputSearch
from cronstable_daemon.model.log_fields import about_run

MAX_SLEEP: Final[Seconds] = 60.0
"""Long waits are made in steps, because the event loop's clock may stop while the machine is suspended."""
LONGEST_UNFINISHED: Final = 2_000
"""The most characters that readers see of a line while it is being redrawn."""


class RunVerdict(Struct, frozen=True):
    """How a run has ended, as its record will show it."""

    outcome: Outcome
    exit_code: int | None
    cause: EndCause
    retry_after: Seconds | None = None


@define(eq=False, repr=False, slots=False)
class RunSupervisor:
    """Supervises one run of any runner.

    ``wait_for_silence`` is awaited after the grace period of a cancelled run. If it returns, the run is given up.
    ``cancel_nowait`` is a form of the runner's ``cancel`` that needs no task, if it has one.
    """

    _runner: Runner
    _request: RunRequest
    _clock: Clock
    _sink: LineSink
    _mask: RunMask
    _log: logging.Logger
    _wait_for_silence: Callable[[], Awaitable[None]] = anyio.sleep_forever
    _cancel_nowait: Callable[[Seconds], None] | None = None

    def __attrs_post_init__(self) -> None:
        options = self._options = self._request.job.options
        streams = ["stdout"] if options.capture_stdout else []
        if options.capture_stderr:
            streams.append("stderr")
        capture = partial(StreamCapture, options.save_limit, options.max_line_length)
        self._captures = {stream: capture(self._mask.apply) for stream in streams}
        self._unmasked = {stream: capture(self._mask.params.apply) for stream in streams if needs_raw_output(options)}
        self._only_shows_stdout = only_shows_stdout(options)
        if self._only_shows_stdout:
            self._captures = {"stdout": capture(self._mask.apply), **self._captures}
        texts = options.fails_when.output_contains
        self._search = OutputSearch(texts) if texts else None
        self._lines = 0
        self._only_notice: str | None = None  # the stream to which only the host has written
        self._drawing: set[str] = set()  # the streams that have redrawn a line
        self._kill_at: float | None = None
        self.timed_out = False

    async def follow(self, handle: str, timeout: Seconds | None) -> RunEnd | None:
        """Wait for the run, and end it after ``timeout``. Return None if the runner did not confirm a requested end."""
        end: RunEnd | None
        if timeout is None and (cancel := self._cancel_nowait) is not None:
            # A task group would add a tenth to the CPU time of a short command.
            with self._request.cancellation.watch(lambda: cancel(self._choose_grace())):
                end = await self._runner.follow(handle, self._write)
        else:
            end = await self._follow_with_tasks(handle, timeout)
        self._finish_output()
        if end is not None and end.missing_output and self._captures:
            self._note_missing_output(end.missing_output)
        if self._lines or (end is not None and end.failure):
            await self._mask.refresh(0)
        if end is not None and end.failure:
            masked = self._mask.apply(end.failure)
            if masked != end.failure:
                return replace(end, failure=masked)
        return end

    async def _follow_with_tasks(self, handle: str, timeout: Seconds | None) -> RunEnd | None:
        end = None
        # Tasks are started only when needed, because each one delays the other starts of a burst.
        async with anyio.create_task_group() as tasks:
            if timeout is not None:
                tasks.start_soon(self._time_out, tasks, handle, self._clock.now().boot + timeout)
            with self._request.cancellation.watch(partial(self._end, tasks, handle)):
                end = await self._runner.follow(handle, self._write)
            if timeout is not None or self._kill_at is not None:
                tasks.cancel_scope.cancel()
        return end

    def judge(self, end: RunEnd, known: EndCause | None = None) -> RunVerdict:
        """Apply ``failsWhen`` and ``skipExitCodes``. A ``known`` cause, such as a timeout, always fails the run."""
        produced = {stream for stream, capture in self._captures.items() if capture.produced}
        produced -= self._request.only_shown
        if self._only_notice is not None:
            produced.discard(self._only_notice)
        matching = None if self._search is None else self._search.stream
        if end.failure:
            cause = EndCause.parse(end.failure)
        else:
            cause = find_cause(self._options, end.exit_code, produced, known, matching_stream=matching)
        outcome = choose_outcome(self._options, end.exit_code, cause)
        return RunVerdict(outcome, end.exit_code, cause, end.retry_after)

    def make_record(self, result: RunVerdict, started: Instant | None, ended: Instant | None = None) -> RunRecord:
        """Return the run's record with its output. Call this once. ``ended`` defaults to now."""
        ended = ended or self._clock.now()
        # The last read may have found a secret that is newer than the lines.
        texts = {stream: self._mask.apply(capture.text()) for stream, capture in self._captures.items()}
        if self._mask.unreadable:
            texts = {stream: WITHHELD if text else "" for stream, text in texts.items()}
        raw_output = []
        for stream, capture in self._unmasked.items():
            unmasked = capture.text()
            if unmasked != texts[stream]:
                raw_output.append((stream, unmasked))
        shown_stdout = texts.pop("stdout") if self._only_shows_stdout else None
        error_line = None
        if result.outcome is Outcome.FAILURE:
            error_line = self._format_matching_line() or _find_error_on_stdout(shown_stdout, texts.get("stderr"))
        # Free the lines now. The traceback of a cancelled timer keeps this object until the next garbage collection.
        self._captures = {}
        self._unmasked = {}
        self._search = None
        return RunRecord(
            key=self._request.key,
            outcome=result.outcome,
            exit_code=result.exit_code,
            started_at=None if started is None else started.wall,
            finished_at=ended.wall,
            duration=None if started is None else ended.boot - started.boot,
            fail_reason=result.cause.format() or None,
            skip_reason=name_skip_reason(result.outcome),
            stdout=texts.get("stdout"),
            stderr=texts.get("stderr"),
            retry_after=result.retry_after,
            raw_output=tuple(raw_output),
            is_silent=not self._lines,
            error_line=error_line,
            shown_stdout=shown_stdout,
        )

    def _format_matching_line(self) -> str | None:
        """Return the first line with a text of ``outputContains``, unless the mask may lack one of its secrets."""
        if self._search is None or self._mask.unreadable:
            return None
        return self._search.format_line(self._mask.apply)

    # -- ending the run -----------------------------------------------------------------------------------------------

    async def _time_out(self, tasks: TaskGroup, handle: str, deadline: float) -> None:
        while (left := deadline - self._clock.now().boot) > 0:
            await self._clock.sleep(min(left, MAX_SLEEP))
        self.timed_out = not self._request.cancellation.requested
        self._end(tasks, handle)

    def _choose_grace(self) -> Seconds:
        asked = self._request.cancellation.grace
        timeout = self._options.kill_timeout
        return timeout if asked is None else min(timeout, asked)

    def _end(self, tasks: TaskGroup, handle: str) -> None:
        """Ask the runner to end the run, unless it already has an earlier deadline."""
        grace = self._choose_grace()
        kill_at = self._clock.now().boot + grace
        if self._kill_at is None or kill_at < self._kill_at:
            self._kill_at = kill_at
            tasks.start_soon(self._runner.cancel, handle, grace)
            tasks.start_soon(self._give_up_if_silent, tasks.cancel_scope, grace)

    async def _give_up_if_silent(self, following: anyio.CancelScope, grace: Seconds) -> None:
        with anyio.move_on_after(grace):
            await anyio.sleep_forever()
        await self._wait_for_silence()
        following.cancel()

    # -- output -------------------------------------------------------------------------------------------------------

    async def _write(self, stream: str, data: bytes) -> None:
        if stream in self._captures:
            await self._mask.refresh()
            if self._search is not None and stream not in self._request.only_shown:
                self._search.feed(stream, data)
            self._forward(stream, self._captures[stream].feed(data))
            self._draw(stream)
            if stream in self._unmasked:
                self._unmasked[stream].feed(data)
            await self._sink.ready(self._request.key.run_id)
        # Yield between pieces, so that a job that writes fast cannot starve other tasks.
        await anyio.lowlevel.checkpoint()

    def _forward(self, stream: str, texts: list[str]) -> None:
        if texts:
            key = self._request.key
            prefix = format_prefix(self._options.stream_prefix, self._request.job.name, stream)
            now = self._clock.now().wall
            is_private = bool(self._mask.unreadable)
            # A command's runner relays such lines without a prefix. Another runner's are not printed.
            is_only_shown = stream == "stdout" and self._only_shows_stdout
            batch = LineBatch(key, stream, prefix, self._lines + 1, texts, now, is_private, not is_only_shown)
            self._sink.write(batch)
            self._lines += len(texts)

    def _note_missing_output(self, cause: str) -> None:
        """End the output with a line that ``failsWhen`` does not count."""
        stream = [*self._captures][-1]
        line = f"[... output may be missing: {cause} ...]\n".encode()
        self._only_notice = None if self._captures[stream].produced else stream
        self._forward(stream, self._captures[stream].feed(line))
        if stream in self._unmasked:
            self._unmasked[stream].feed(line)

    def _draw(self, stream: str) -> None:
        text = None if self._mask.unreadable else self._captures[stream].format_unfinished(LONGEST_UNFINISHED)
        if text is not None or stream in self._drawing:
            self._drawing.add(stream)
            self._sink.draw(self._request.key.run_id, stream, text, self._clock.now().wall)

    def _finish_output(self) -> None:
        for capture in self._unmasked.values():
            capture.finish()
        for stream, capture in self._captures.items():
            self._forward(stream, capture.finish())
            self._draw(stream)
            if capture.overlong:
                self._log.warning(
                    "job %s: cut the start of %s of %s for being longer than maxLineLength (%d)",
                    self._request.job.name,
                    format_count(capture.overlong, "line"),
                    stream,
                    self._options.max_line_length,
                    extra=about_run(self._request.key),
                )
        if self._mask.unreadable and self._lines:
            name = self._request.job.name
            self._log.warning(
                "job %s: only this log gets the output: %s cannot be read",
                name,
                self._mask.unreadable,
                extra=about_run(self._request.key),
            )


def _find_error_on_stdout(stdout: str | None, stderr: str | None) -> str | None:
    """Return the error line if it is on stdout. A report finds one on stderr by itself."""
    if not stdout:
        return None
    line = find_error_line(stdout, stderr)
    return None if line == find_error_line(None, stderr) else line

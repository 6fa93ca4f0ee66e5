"""The built-in ``command`` runner, which executes a job in a local process group."""

import logging
import math
import signal
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, nullcontext
from functools import partial
from types import MappingProxyType
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import Clock, Instant, Seconds
from cronstable.model.job import only_shows_stdout
from cronstable.model.runs import LiveRun
from cronstable.plugin.contract.runner import RunEnd, StartRefused, StartRequest, WriteOutput
from cronstable.plugin.contract.system import Threads
from cronstable.process.process_tree import kill, terminate
from cronstable.process.spawn import Process, Spawner, SpawnFailed, SpawnSpec, Stream, abort_start
from cronstable_daemon.engine.memory.capture import LineBatch, LineSink
from cronstable_daemon.engine.memory.request import FORCED_KILL_GRACE, RunRequest
from cronstable_daemon.engine.runs.helper_starts import HelperStartLimiter
from cronstable_daemon.engine.runs.line_relay import LineRelay
from cronstable_daemon.engine.runs.masking import MaskedRelay, RunMask, SecretReader
from cronstable_daemon.engine.runs.prepare import add_date, needs_lookups, prepare, select_inherited
from cronstable_daemon.engine.runs.process_group import SIGKILL_TIMEOUT, GroupRunner, OnStuck
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.system.standard_stream import StandardStream

OUTPUT_GRACE: Final[Seconds] = 1.0
"""How long output from background children is still read after the command has exited."""
QUICK_START: Final[Seconds] = 1.0
"""How long a run waits for its command to start before it counts as active anyway, so that its guards apply."""
SLOW_START: Final[Seconds] = 4.0
"""How much longer it waits before the start counts as hung, and is logged."""
START_TIMEOUT: Final[Seconds] = 300.0
"""How long the start may take in a job without ``executionTimeout``. It outlasts the restart of an NFS server."""

NICE: Final = MappingProxyType({"idle": 19, "below-normal": 10, "above-normal": -5, "high": -10})
"""The nice value of each ``priority``. ``normal`` inherits the daemon's value."""

EXIT_CODE_LOST: Final = RunEnd(1, "the exit code is unknown, because other code in the daemon reaped the process")


class RunTools(Struct, frozen=True):
    """The dependencies that all commands share. ``environ`` and ``streams`` are the daemon's, which jobs inherit."""

    spawner: Spawner
    clock: Clock
    threads: Threads
    sink: LineSink
    secrets: SecretReader
    log: logging.Logger
    environ: Mapping[str, str]
    streams: Sequence[StandardStream]
    on_stuck: OnStuck
    render_uncaptured: Callable[[LineBatch], str] | None
    """Formats the output that a job does not capture. With None, that output stays as it is."""
    relay_tasks: TaskGroup | None
    """Relays the uncaptured output of background programs after their runs. With None, that output is discarded."""
    helper_starts: HelperStartLimiter = field(default_factory=HelperStartLimiter)


class CancelledBeforeSpawn(Exception):
    """The run was cancelled before it had a process."""


class CommandRunner(GroupRunner):
    """A ``Runner`` for one command. It is not durable: cancelling ``follow`` kills its processes."""

    def __init__(self, request: RunRequest, tools: RunTools, mask: RunMask) -> None:
        super().__init__(request, tools.clock, tools.log, tools.on_stuck)
        self._tools = tools
        self._mask = mask
        self._only_shows_stdout = only_shows_stdout(request.job.options)
        self._planned: SpawnSpec | None = None
        self._process: Process | None = None
        self._piped: list[Stream] = []
        self._relayed: dict[Stream, StandardStream] = {}
        self._masked: dict[Stream, MaskedRelay | LineRelay] = {}
        self._is_starting = False
        self.started: Instant | None = None
        self.awaited: str | None = None
        """What the start was still waiting for when the run was ended."""
        self.start_error: str | None = None
        """Why a start has failed after ``spawn`` has returned."""

    async def plan(self) -> None:
        """Do the work of ``spawn`` that can be done early, for the variables of the request.

        Files and accounts are looked up at the start, so that a change counts until then.
        """
        if not needs_lookups(self._job.options):
            spec = await self._prepare(self._request.variables)
            self._planned = replace(spec, launch=spec.encode())

    async def start(self, request: StartRequest) -> str:
        """Spawn the command. Of the request, it needs only the variables."""
        return await self.spawn(request.variables, permit=lambda: None, on_started=lambda run: None)

    async def spawn(
        self, variables: Mapping[str, str], permit: Callable[[], None], on_started: Callable[[LiveRun], None]
    ) -> str:
        """Spawn the command, and return its pid as the handle.

        ``permit`` is called with no await between it and the spawn, so its check of the lease cannot go stale.
        """
        try:
            spec = self._planned or await self._prepare(variables)
            self._planned = None  # A long run does not keep a copy of its environment.
            slots = await self._take_slot(spec)
            try:
                return await self._spawn_now(self._choose_pipes(spec), permit, on_started)
            finally:
                if slots is not None:
                    slots.release()
        except SpawnFailed as error:
            raise StartRefused(str(error)) from error

    async def _spawn_now(
        self, spec: SpawnSpec, permit: Callable[[], None], on_started: Callable[[LiveRun], None]
    ) -> str:
        if self._request.cancellation.requested:
            raise CancelledBeforeSpawn
        permit()
        self.started = self._clock.now()
        process = self._process = self._tools.spawner.spawn(spec)
        try:
            if not process.direct:
                self._is_starting = True
                with self._request.cancellation.scope():
                    await self._wait_started(process, QUICK_START)
            on_started(LiveRun(self._request.key, process.pid, self.started.wall))
            self._renice(process)
        except BaseException:
            await self._clean_up(process)
            raise
        return str(process.pid)

    async def _take_slot(self, spec: SpawnSpec) -> anyio.Semaphore | None:
        """Wait for the turn of a start through the exec helper. Return what the caller must release."""
        starts = self._tools.helper_starts
        may_hang = self._tools.spawner.may_hang(spec)
        if not may_hang and spec.identity is None:
            return None
        slots = starts.on_shares if may_hang else starts.as_users
        with self._request.cancellation.scope():
            await slots.acquire()
            return slots
        raise CancelledBeforeSpawn

    async def _prepare(self, variables: Mapping[str, str]) -> SpawnSpec:
        environ = add_date(select_inherited(self._job.options, self._tools.environ), self._request)
        with self._request.cancellation.scope() if needs_lookups(self._job.options) else nullcontext():
            return await prepare(self._job, variables, environ=environ, threads=self._tools.threads)
        raise CancelledBeforeSpawn

    async def _wait_started(self, process: Process, timeout: Seconds) -> str | None:
        """Wait for the command's start. If it takes longer than ``timeout``, return what it waits for."""
        with anyio.move_on_after(timeout):
            await process.wait_started()
            self._is_starting = False
        return process.describe_wait()

    async def _wait_for_slow_start(self, process: Process) -> None:
        """Wait for as long as the job allows, because a share may only be slow. Raise ``SpawnFailed``."""
        if (awaited := await self._wait_started(process, SLOW_START)) is None:
            return
        name = self._job.name
        limit = START_TIMEOUT if self._job.options.execution_timeout is None else math.inf
        with self._tools.helper_starts.count_hung(name, awaited):
            self._log.warning(
                "job %s: the start waits for an answer from %s (run %s)",
                name,
                awaited,
                self._run_id,
                extra=about_run(self._request.key),
            )
            if (awaited := await self._wait_started(process, limit - QUICK_START - SLOW_START)) is not None:
                raise SpawnFailed(f"no answer within {limit:g} s from {awaited}")

    async def _settle_start(self, process: Process) -> bool:
        """Wait until a slow start succeeds, fails or is cancelled. Return False if its process is left behind."""
        try:
            with self._until_cancelled():
                await self._wait_for_slow_start(process)
        except SpawnFailed as error:
            self.start_error = str(error)
        self.awaited = process.describe_wait()
        if self.awaited is None:
            return True
        self._tree = process.open_tree(self._run_id)
        if is_stuck := await abort_start(process):
            self.ended = self._clock.now()
        return not is_stuck

    def _choose_pipes(self, spec: SpawnSpec) -> SpawnSpec:
        """Give the command a pipe for each captured stream, and in place of a stream of the daemon that has a fault.

        A stream whose output must be masked, shown or formatted is not inherited either.
        """
        is_captured: dict[Stream, bool] = {"stdout": spec.capture_stdout, "stderr": spec.capture_stderr}
        streams = {stream.name: stream for stream in self._tools.streams}
        for stream in streams.values():
            if is_captured[stream.name]:
                continue
            relay = self._make_relay(stream.name)
            if relay is not None or not stream.may_inherit():
                # Formatted lines name their stream. On stderr, many of them would crowd out the daemon's messages.
                self._relayed[stream.name] = streams["stdout"] if isinstance(relay, LineRelay) else stream
                if relay is not None:
                    self._masked[stream.name] = relay
        is_read = {**is_captured, "stdout": spec.capture_stdout or self._only_shows_stdout}
        self._piped = [name for name in is_read if is_read[name] or name in self._relayed]
        return replace(spec, capture_stdout="stdout" in self._piped, capture_stderr="stderr" in self._piped)

    def _make_relay(self, stream: Stream) -> MaskedRelay | LineRelay | None:
        """Return what converts a stream that is not captured, or None if its bytes may pass unchanged."""
        tools = self._tools
        if tools.render_uncaptured is not None:
            return LineRelay(self._request, stream, self._mask, tools.render_uncaptured, tools.clock)
        is_shown = stream == "stdout" and self._only_shows_stdout
        if is_shown or self._job.options.secret_params:
            return MaskedRelay(self._mask)
        return None

    async def _relay(self, write: WriteOutput, stream: Stream, data: bytes) -> None:
        """Pass output to ``write``. The daemon's stream also gets what the job does not capture, without a prefix."""
        if stream not in self._relayed:
            await write(stream, data)
            return
        relayed = await self._masked[stream].feed(data) if stream in self._masked else data
        if relayed:
            self._relayed[stream].write(relayed, self._request.key)
        # Both have the data before the first wait, because the end of the command cancels that wait.
        await write(stream, data)
        await self._tools.sink.ready(self._run_id)

    async def _write_to_daemon(self, stream: Stream, data: bytes) -> None:
        if data:
            self._relayed[stream].write(data, self._request.key)
        await self._tools.sink.ready(self._run_id)
        await anyio.lowlevel.checkpoint()

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Copy the captured streams until the command has exited."""
        if (process := self._process) is None:
            return RunEnd(1, "this runner has started no process")
        if self._relayed:
            write = partial(self._relay, write)
        # The job has not asked for these pipes, so a kill of the daemon must not end it with SIGPIPE.
        for stream in self._masked:
            process.share_output(stream)
        try:
            if self._is_starting and not await self._settle_start(process):
                return RunEnd(-signal.SIGKILL)
            if self._piped:
                code = await self._wait_and_copy(process, write)
                self._keep_relaying(process)
            else:
                code = await self._wait(process)
        finally:
            for stream, masked in self._masked.items():
                if rest := masked.finish():
                    self._relayed[stream].write(rest, self._request.key)
            await self._clean_up(process)
        return EXIT_CODE_LOST if code is None else RunEnd(code)

    def _keep_relaying(self, process: Process) -> None:
        """Move the relay of each stream that a background program still holds to a task that outlives the run."""
        if (tasks := self._tools.relay_tasks) is None:
            return
        for stream in tuple(self._masked):
            if (output := process.detach_output(stream)) is not None:
                tasks.start_soon(self._relay_after_run, stream, output, self._masked.pop(stream))

    async def _relay_after_run(
        self, stream: Stream, output: AsyncGenerator[bytes], relay: MaskedRelay | LineRelay
    ) -> None:
        try:
            async with aclosing(output):
                async for data in output:
                    await self._write_to_daemon(stream, await relay.feed(data))
        finally:
            if rest := relay.finish():
                self._relayed[stream].write(rest, self._request.key)

    def _renice(self, process: Process) -> None:
        priority = self._job.options.priority
        if priority in NICE:
            try:
                process.renice(NICE[priority])
            except OSError as error:
                self._tools.log.warning(
                    "job %s: priority %s was not set: %s",
                    self._job.name,
                    priority,
                    error.strerror,
                    extra=about_run(self._request.key),
                )

    async def _wait_and_copy(self, process: Process, write: WriteOutput) -> int | None:
        """Return the exit code. Readers get tasks only if they may have to wait, because tasks slow down a burst."""
        streams: Sequence[Stream] = self._piped
        with self._until_cancelled():
            streams = await process.wait_for_output(streams)
        if not streams:
            return await self._note_exit(process)
        # After the exit, neither a background child that holds a pipe nor a congested log may keep the run open.
        if process.is_over:
            code = await self._note_exit(process)
            with anyio.move_on_after(OUTPUT_GRACE) as copying:
                for stream in streams:
                    await _copy(process, stream, write)
        else:
            async with anyio.create_task_group() as readers:
                for stream in streams:
                    readers.start_soon(_copy, process, stream, write)
                code = await self._wait(process)
                copying = readers.cancel_scope
                copying.deadline = anyio.current_time() + OUTPUT_GRACE
        if copying.cancel_called:
            process.end_output()
            for stream in streams:
                while data := await process.read(stream):
                    with anyio.move_on_after(0):
                        await write(stream, data)
        return code

    async def _clean_up(self, process: Process) -> None:
        """Release the process. If it is still running, kill its processes first."""
        try:
            if self.ended is None:
                with anyio.move_on_after(FORCED_KILL_GRACE + SIGKILL_TIMEOUT, shield=True):
                    tree = self._tree or process.open_tree(self._run_id)
                    await terminate(tree)
                    with anyio.move_on_after(min(FORCED_KILL_GRACE, self._job.options.kill_timeout)):
                        await process.wait()
                    await kill(tree)
                    await self._wait_for_killed(process, tree)
        finally:
            if process.release() and self.awaited is None:
                self._tools.log.info(
                    "job %s: a background program is still running; its further captured output is discarded (run %s)",
                    self._job.name,
                    self._run_id,
                    extra=about_run(self._request.key),
                )


async def _copy(process: Process, stream: Stream, write: WriteOutput) -> None:
    while data := await process.read(stream):
        await write(stream, data)

"""Runs programs for plugins, using the same spawner as jobs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType

import anyio

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import ProcessEnd
from cronstable.process.os_text import to_os_variables
from cronstable.process.process_tree import kill, terminate, wait_until_gone
from cronstable.process.spawn import Process, Spawner, SpawnFailed, SpawnSpec, Stream, abort_start

OUTPUT_TAIL_BYTES = 4096
"""The number of trailing output bytes that are kept."""
OUTPUT_GRACE: Seconds = 1.0
"""Seconds to wait for more output after the program exits. Its children may still hold the pipes."""
KILL_TIMEOUT: Seconds = 2.0
"""Seconds between SIGTERM and SIGKILL."""
EXIT_TIMEOUT: Seconds = 5.0

_STREAMS: tuple[Stream, ...] = ("stdout", "stderr")


class HostProcesses:
    """Implements ``cronstable.api.Processes``. ``environ``: the daemon's own environment."""

    def __init__(self, spawner: Spawner, clock: Clock, environ: Mapping[str, str]) -> None:
        self._spawner = spawner
        self._clock = clock
        self._environ = environ

    async def run(
        self, argv: Sequence[str], *, env: Mapping[str, str] = MappingProxyType({}), timeout: Seconds
    ) -> ProcessEnd:
        """Run ``argv`` for at most ``timeout`` seconds. Raise OSError if it cannot be started."""
        variables = {**self._environ, **dict(to_os_variables(env.items()))}
        spec = SpawnSpec(tuple(argv), variables, capture_stdout=True, capture_stderr=True)
        try:
            process = self._spawner.spawn(spec)
        except SpawnFailed as error:
            raise OSError(str(error)) from error
        try:
            deadline = anyio.current_time() + timeout
            await _wait_started(process, timeout)
            return await self._supervise(process, deadline - anyio.current_time())
        except BaseException:
            # The shield cannot hang, because _end_all has timeouts.
            with anyio.CancelScope(shield=True):
                await self._end_all(process)
            raise
        finally:
            process.release()

    async def _supervise(self, process: Process, timeout: Seconds) -> ProcessEnd:
        output = _OutputTail()
        code: int | None = None
        async with anyio.create_task_group() as tasks:
            for stream in _STREAMS:
                tasks.start_soon(output.collect, process, stream)
            with anyio.move_on_after(timeout) as limit:
                code = await process.wait()
            if limit.cancelled_caught:
                await self._end_all(process)
                # This returns at once, unless the process is stuck in the kernel.
                with anyio.move_on_after(EXIT_TIMEOUT):
                    code = await process.wait()
            with anyio.move_on_after(OUTPUT_GRACE):
                await output.closed.wait()
            process.end_output()
        return ProcessEnd(code, timed_out=limit.cancelled_caught, output=bytes(output.tail))

    async def _end_all(self, process: Process) -> None:
        """Send SIGTERM and then SIGKILL to the program's processes, waiting a limited time after each."""
        if process.describe_wait() is not None and await abort_start(process):
            return
        tree = process.open_tree(None)
        for send, timeout in ((terminate, KILL_TIMEOUT), (kill, EXIT_TIMEOUT)):
            await send(tree)
            with anyio.move_on_after(timeout):
                await wait_until_gone(tree, self._clock, is_killed=send is kill)
                await process.wait()


async def _wait_started(process: Process, timeout: Seconds) -> None:
    try:
        with anyio.move_on_after(timeout):
            await process.wait_started()
    except SpawnFailed as error:
        raise OSError(str(error)) from error
    if (awaited := process.describe_wait()) is not None:
        raise OSError(f"no answer within {timeout:g} s from {awaited}")


class _OutputTail:
    """The last bytes of a program's combined stdout and stderr."""

    def __init__(self) -> None:
        self.tail = bytearray()
        self.closed = anyio.Event()
        self._streams = len(_STREAMS)

    async def collect(self, process: Process, stream: Stream) -> None:
        """Read one stream to its end."""
        while data := await process.read(stream):
            self.tail += data
            del self.tail[:-OUTPUT_TAIL_BYTES]
        self._streams -= 1
        if self._streams == 0:
            self.closed.set()

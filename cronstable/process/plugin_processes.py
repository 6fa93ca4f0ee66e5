"""Runs programs for plugins, using the same spawner as jobs."""

import os
from collections.abc import Mapping, Sequence
from functools import partial
from types import MappingProxyType

import anyio

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import ProcessEnd, Threads
from cronstable.process.clean_environment import make_clean_environment
from cronstable.process.os_text import to_os_variables
from cronstable.process.process_tree import kill, terminate, wait_until_gone
from cronstable.process.spawn import Process, Spawner, SpawnFailed, SpawnSpec, Stream, abort_start
from cronstable.process.user import ProcessUser, UserSwitchError, read_own_variables, resolve_process_user

OUTPUT_TAIL_BYTES = 4096
"""The number of trailing output bytes that are kept."""
OUTPUT_GRACE: Seconds = 1.0
"""Seconds to wait for more output after the program exits. Its children may still hold the pipes."""
KILL_TIMEOUT: Seconds = 2.0
"""Seconds between SIGTERM and SIGKILL."""
EXIT_TIMEOUT: Seconds = 5.0
LOOKUP_TIMEOUT: Seconds = 10.0

_STREAMS: tuple[Stream, ...] = ("stdout", "stderr")


class HostProcesses:
    """Implements ``Processes`` and ``UserProcesses``. ``environ``: the daemon's own environment."""

    def __init__(self, spawner: Spawner, clock: Clock, threads: Threads, environ: Mapping[str, str]) -> None:
        self._spawner = spawner
        self._clock = clock
        self._threads = threads
        self._environ = environ

    async def run(
        self, argv: Sequence[str], *, env: Mapping[str, str] = MappingProxyType({}), timeout: Seconds
    ) -> ProcessEnd:
        """Run ``argv`` for at most ``timeout`` seconds. Raise OSError if it cannot be started."""
        variables = {**self._environ, **dict(to_os_variables(env.items()))}
        return await self._run(SpawnSpec(tuple(argv), variables, capture_stdout=True, capture_stderr=True), timeout)

    async def run_as(
        self, user: str | int | None, argv: Sequence[str], *, env: Mapping[str, str], timeout: Seconds
    ) -> ProcessEnd:
        """Run ``argv`` as ``user``, without the daemon's variables. Raise OSError if it cannot be started."""
        identity, of_account = await self._threads.run(partial(_look_up, user), timeout=LOOKUP_TIMEOUT, lane="spawn")
        variables = {**make_clean_environment(self._environ), **of_account, **dict(to_os_variables(env.items()))}
        spec = SpawnSpec(tuple(argv), variables, "/", capture_stdout=True, capture_stderr=True, identity=identity)
        return await self._run(spec, timeout)

    async def _run(self, spec: SpawnSpec, timeout: Seconds) -> ProcessEnd:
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


def _look_up(user: str | int | None) -> tuple[ProcessUser | None, dict[str, str]]:
    """Return the ids to switch to, if any, and the variables of the account."""
    if user is None:
        return None, read_own_variables()
    try:
        found = resolve_process_user(user, None, effective_uid=os.geteuid(), effective_gid=os.getegid())
    except UserSwitchError as error:
        raise OSError(str(error)) from error
    return found if found.needs_switch else None, dict(found.variables)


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

"""Spawns processes, reads their output, waits for them and signals them.

The event loop watches a pidfd and the pipes of each child, so no threads are needed. An exited process stays a zombie
until ``release``. The kernel cannot reuse its pid before then, so a late signal cannot hit another process.
"""

import asyncio
import contextlib
import errno
import os
import select
import signal
import socket
import sys
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, Protocol

import anyio
from msgspec import Struct

from cronstable.process import setpriv
from cronstable.process.drain import PipeDrain, has_writer, poll_pipe
from cronstable.process.exec_paths import ExecPaths
from cronstable.process.libc import open_pidfd
from cronstable.process.os_text import to_os_text
from cronstable.process.plan_file import HELPER, PlanFile
from cronstable.process.posix_spawn import Launch, prepare_launch, start_process
from cronstable.process.process_scan import ProcessScanner, make_pipe_mark, make_run_mark
from cronstable.process.process_tree import ProcessTree, SessionTree
from cronstable.process.user import ProcessUser

type Stream = Literal["stdout", "stderr"]

READ_BYTES = 256 * 1024
"""Bytes per read. This is large enough to make the cost of system calls negligible."""
MAX_DRAIN_BYTES = 2 * 1024 * 1024
"""The most bytes read from a stream after ``end_output``. This empties a pipe but cuts off an endless writer."""
FIRST_POLL_INTERVAL = 0.002
MAX_POLL_INTERVAL = 0.1
"""Seconds between checks for the exit of a process that has no pidfd. The interval doubles up to this."""
SHARE_DELAY = 1.0
"""Seconds until ``share_output`` takes effect. Most commands have ended by then, and need no drain helper."""
ABORT_TIMEOUT = 1.0
PATHS_MAX_AGE = 0.25
"""Seconds for which the starts of a burst share one look at the mounts and at their programs."""
_RUN_VARIABLES = ("CRONSTABLE_RUN_ID", "CRONSTABLE_OCCURRENCE_ID", "CRONSTABLE_JOB_NAME", "CRONSTABLE_NODE")
"""The exec helper has these too, so that the next daemon finds a start that still waits."""


class SpawnFailed(Exception):
    """The command could not be started. The message goes into the run record."""


class SpawnSpec(Struct, frozen=True):
    """A command to start, with its complete environment.

    The process inherits the daemon's streams unless captured, and its ``cwd`` and ``identity`` if those are None.
    ``launch`` can hold the result of ``encode``, so that the start need not compute it.
    """

    argv: tuple[str, ...]
    env: Mapping[str, str]
    cwd: str | None = None
    capture_stdout: bool = False
    capture_stderr: bool = False
    identity: ProcessUser | None = None
    launch: Launch | None = None

    def encode(self) -> Launch:
        """Return the command in the form of the system call."""
        return self.launch or prepare_launch(tuple(map(to_os_text, self.argv)), self.env, self.cwd)


class Process(Protocol):
    """A spawned process that leads its own session and process group."""

    @property
    def pid(self) -> int:
        """The id of the process and of its group."""

    @property
    def direct(self) -> bool:
        """True if the command is already running, so that there is no need to await ``wait_started``."""

    async def wait_started(self) -> None:
        """Wait until the exec helper has executed the command. Raise SpawnFailed if it could not."""

    def describe_wait(self) -> str | None:
        """Name the path that the exec helper waits for. Return None once the command runs or the helper is gone."""

    async def wait(self) -> int | None:
        """Wait for the exit code. Return -N after signal N, and None if other code reaped the process."""

    async def wait_for_output(self, streams: Sequence[Stream]) -> Sequence[Stream]:
        """Wait for the first output or the exit. Call this once, before ``read``. It reads nothing itself.

        Return those of the captured ``streams`` that may have output, in the order in which it has arrived.
        If there are none, the process has exited.
        """

    @property
    def is_over(self) -> bool:
        """True if the process has exited and no other has its pipes, so that no ``read`` waits any more."""

    async def read(self, stream: Stream) -> bytes:
        """Read the next bytes of a captured stream, or empty bytes at its end. Use one reader per stream."""

    def end_output(self) -> None:
        """End the streams once their buffered output is read, even if other processes keep them open."""

    def share_output(self, stream: Stream) -> None:
        """Let the writers of a stream survive a kill of the daemon, from ``SHARE_DELAY`` seconds after this call."""

    def detach_output(self, stream: Stream) -> AsyncGenerator[bytes] | None:
        """Return a stream's further output, which outlasts ``release``. Return None at its end or at a limit."""

    def open_tree(self, run_id: str | None) -> ProcessTree:
        """Return the command's processes, to end them. ``run_id`` is that in their environment, if they are a run."""

    def renice(self, nice: int) -> None:
        """Set the nice value of the process group. Raise OSError if that is not permitted."""

    def release(self) -> bool:
        """Give up the pipes and reap the process once it has exited. This must be the last call, also to its tree.

        Return True if some process still has a captured stream. It can go on writing, and that output is discarded.
        """


async def abort_start(process: Process) -> bool:
    """Kill a process whose command has not started. Return True if it is stuck in the kernel even so.

    Such a process dies before it runs any code, so there is no need to wait for it.
    """
    process.open_tree(None).send(signal.SIGKILL)
    with anyio.move_on_after(ABORT_TIMEOUT):
        await process.wait()
    return process.describe_wait() is not None


class Spawner(Protocol):
    """Starts processes."""

    def may_hang(self, spec: SpawnSpec) -> bool:
        """Return True if the start may touch a share. It then goes through the exec helper."""

    def spawn(self, spec: SpawnSpec) -> Process:
        """Start a process without waiting for it. Raise SpawnFailed on failure."""


class PosixSpawner:
    """Starts real processes. If ``pidfd_open`` raises OSError, it polls for the exit."""

    def __init__(self, scanner: ProcessScanner, pidfd_open: Callable[[int], int] = open_pidfd) -> None:
        self._scanner = scanner
        self._pidfd_open = pidfd_open
        self._unreaped: dict[int, PosixProcess] = {}
        self._drain = PipeDrain(self._start_drain_helper)
        self._paths: ExecPaths | None = None
        self._paths_read_at = 0.0
        self._trials: dict[tuple[str, ...], PosixProcess] = {}

    def get_owned_pids(self) -> frozenset[int]:
        """Return the pids that this spawner will reap itself."""
        return frozenset(self._unreaped)

    def spawn(self, spec: SpawnSpec) -> PosixProcess:
        pipes: dict[Stream, tuple[int, int]] = {}
        try:
            if spec.capture_stdout:
                pipes["stdout"] = os.pipe()
            if spec.capture_stderr:
                pipes["stderr"] = os.pipe()
            if spec.identity is not None:
                _give_pipes(pipes.values(), spec.identity)
            outputs = {stream: writing for stream, (_, writing) in pipes.items()}
            pid, start = self._start(
                spec, partial(start_process, stdout=outputs.get("stdout"), stderr=outputs.get("stderr"))
            )
        except Exception as error:
            for reading, _ in pipes.values():
                os.close(reading)
            raise SpawnFailed(_explain_failure(error, spec)) from error
        finally:
            for _, writing in pipes.values():
                os.close(writing)
        return self._watch(pid, {stream: reading for stream, (reading, _) in pipes.items()}, start)

    def _start(self, spec: SpawnSpec, start: Callable[..., int]) -> tuple[int, _HelperStart | None]:
        """Choose the cheapest way that is safe. The exec helper can do any start, and explains a user's failure."""
        if self.may_hang(spec):
            return _start_helper(spec, start)
        user = spec.identity
        if user is None:
            return start(spec.encode()), None
        with contextlib.suppress(OSError, ValueError):
            if user.is_current():
                return start(spec.encode()), None
            command = setpriv.make_command(user)
            if self._has_worked(command) and (script := setpriv.make_script(spec.argv, spec.env, spec.cwd)):
                return _start_script(command, script, _select_run_variables(spec.env), start)
        return _start_helper(spec, start)

    def _has_worked(self, command: tuple[str, ...]) -> bool:
        """Return True if a ``setpriv`` command has succeeded without a job. The first call starts that trial."""
        if command not in self._trials:
            with open(os.devnull, "wb") as null:
                pid = start_process(prepare_launch(command, {}), stdout=null.fileno(), stderr=null.fileno())
            self._trials[command] = self._watch(pid, {}, None)
            self._trials[command].release()
        return self._trials[command].has_succeeded

    def may_hang(self, spec: SpawnSpec) -> bool:
        now = asyncio.get_running_loop().time()
        try:
            if self._paths is None or now >= self._paths_read_at + PATHS_MAX_AGE:
                self._paths = ExecPaths()
                self._paths_read_at = now
            return self._paths.may_hang(to_os_text(spec.argv[0]), spec.env, spec.cwd)
        except OSError, ValueError:
            return True

    def _watch(self, pid: int, ends: Mapping[Stream, int], start: _HelperStart | None) -> PosixProcess:
        process = self._unreaped[pid] = PosixProcess(pid, ends, start, self._unreaped, self._scanner, self._drain)
        # The other starts of a burst come first. By then, a short command has exited and needs no watching.
        asyncio.get_running_loop().call_soon(process.watch, self._pidfd_open)
        return process

    def _start_drain_helper(self, channel: int) -> None:
        argv, env = _make_helper_command("drain_helper.py", channel)
        # The helper may outlive the daemon, so it must not keep the daemon's streams open.
        with open(os.devnull, "wb") as null:
            pid = start_process(prepare_launch(argv, env), stdout=null.fileno(), stderr=null.fileno(), keep=(channel,))
        self._watch(pid, {}, None).release()


def _start_helper(spec: SpawnSpec, start: Callable[..., int]) -> tuple[int, _HelperStart]:
    with contextlib.ExitStack() as on_failure:
        plan = on_failure.enter_context(contextlib.closing(PlanFile(spec.argv, spec.env, spec.cwd, spec.identity)))
        status, theirs = os.pipe()
        on_failure.callback(os.close, status)
        try:
            argv, env = _make_helper_command("exec_helper.py", plan.fd, theirs)
            pid = start(prepare_launch(argv, env | _select_run_variables(spec.env)), keep=(plan.fd, theirs))
        finally:
            os.close(theirs)
        on_failure.pop_all()
    return pid, _HelperStart(status, plan)


def _start_script(
    argv: tuple[str, ...], script: bytes, env: Mapping[str, str], start: Callable[..., int]
) -> tuple[int, _HelperStart]:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        ours.sendall(script)
        return start(prepare_launch(argv, env), stdin=theirs.fileno()), _HelperStart(ours.detach(), None)


def _select_run_variables(env: Mapping[str, str]) -> dict[str, str]:
    return {name: env[name] for name in _RUN_VARIABLES if name in env}


def _give_pipes(pipes: Iterable[tuple[int, int]], user: ProcessUser) -> None:
    """Make ``user`` the owner of the pipes, because only the owner can open them as /dev/stdout or /dev/stderr."""
    for _, writing in pipes:
        with contextlib.suppress(OSError):  # Without CAP_CHOWN, the job still has its descriptors.
            os.fchown(writing, -1 if user.uid is None else user.uid, -1)


def _make_helper_command(script: str, *descriptors: int) -> tuple[tuple[str, ...], dict[str, str]]:
    """Return the arguments and the environment for a script of this folder."""
    argv = (sys.executable, "-I", "-S", str(Path(__file__).with_name(script)), *map(str, descriptors))
    # Some builds of Python find their shared library only through the daemon's LD_LIBRARY_PATH.
    return argv, {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}


def clean_signal_state() -> None:
    """Unblock all signals and stop ignoring SIGCHLD. Call once at startup, on the main thread.

    The daemon can inherit both settings. While SIGCHLD is ignored, the kernel discards exit codes.
    """
    if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _explain_failure(error: Exception, spec: SpawnSpec) -> str:
    if not isinstance(error, OSError):
        return f"cannot start {spec.argv[0]!r}: {error} ({type(error).__name__})"
    reason = error.strerror or str(error)
    if spec.cwd is not None and error.filename == spec.cwd:
        return f"cannot enter the working directory {spec.cwd!r}: {reason}"
    if error.errno == errno.ENOENT:
        return f"cannot start {spec.argv[0]!r}: {reason} (the command, or the interpreter in its first line)"
    return f"cannot start {spec.argv[0]!r}: {reason}"


class PosixProcess:
    """A real ``Process``. Create and use it on the event loop's thread."""

    def __init__(
        self,
        pid: int,
        ends: Mapping[Stream, int],
        start: _HelperStart | None,
        unreaped: dict[int, PosixProcess],
        scanner: ProcessScanner,
        drain: PipeDrain,
    ) -> None:
        self.pid = pid
        self._drain = drain
        self._scanner = scanner
        self._loop = asyncio.get_running_loop()
        self._pipes = {stream: _Pipe(self._loop, fd) for stream, fd in ends.items()}
        self._holds: dict[Stream, socket.socket] = {}
        self._start = start
        self._unreaped = unreaped
        self._exited = asyncio.Event()
        self._has_written_or_exited = asyncio.Event()
        self._code: int | None = None
        self._reaped = False
        self._released = False

    def watch(self, pidfd_open: Callable[[int], int]) -> None:
        """Watch for the exit with a pidfd, unless the process has exited already. Without a pidfd, poll."""
        if self._check_exit():
            return
        pidfd: int | None = None
        try:
            pidfd = pidfd_open(self.pid)
            self._loop.add_reader(pidfd, self._on_pidfd_ready, pidfd)
        except OSError:
            if pidfd is not None:
                os.close(pidfd)
            self._poll(FIRST_POLL_INTERVAL)

    def _check_exit(self) -> bool:
        """If the process has exited, record that and return True."""
        code, reaped = _peek_exit_code(self.pid)
        has_exited = code is not None or reaped
        if has_exited:
            self._on_exit(code, reaped)
        return has_exited

    def _poll(self, interval: float) -> None:
        if not self._check_exit():
            self._loop.call_later(interval, self._poll, min(2 * interval, MAX_POLL_INTERVAL))

    def _on_pidfd_ready(self, pidfd: int) -> None:
        self._loop.remove_reader(pidfd)
        os.close(pidfd)
        self._on_exit(*_peek_exit_code(self.pid))

    def _on_exit(self, code: int | None, reaped: bool) -> None:
        self._code = code
        self._reaped = reaped
        self._exited.set()
        self._has_written_or_exited.set()
        if self._released:
            self._reap()

    async def wait(self) -> int | None:
        await self._exited.wait()
        return self._code

    def _reap(self) -> None:
        if not self._reaped:
            # Other code may have reaped it. The exit code has already been read.
            with contextlib.suppress(ChildProcessError):
                os.waitpid(self.pid, os.WNOHANG)
        self._reaped = True
        self._unreaped.pop(self.pid, None)

    def release(self) -> bool:
        if self._released:
            return False
        self._released = True
        if self._start is not None:
            self._start.close()
        if self._exited.is_set():
            self._reap()
        for hold in self._holds.values():
            hold.close()
        has_writers = False
        for pipe in self._pipes.values():
            fd = pipe.detach()
            if fd is not None and self._drain.take(fd):
                has_writers = True
        return has_writers

    @property
    def direct(self) -> bool:
        return self._start is None

    @property
    def has_succeeded(self) -> bool:
        """True once the process has exited with the code 0."""
        return self._code == 0

    async def wait_started(self) -> None:
        if self._start is not None:
            await self._start.wait()

    def describe_wait(self) -> str | None:
        return None if self._start is None else self._start.describe_wait()

    async def wait_for_output(self, streams: Sequence[Stream]) -> Sequence[Stream]:
        # As in `_watch`, the other starts of a burst come first. By then, a short command's pipes need no watching.
        await asyncio.sleep(0)
        written: list[Stream] = []

        def note_output(stream: Stream) -> None:
            written.append(stream)
            self._has_written_or_exited.set()

        for stream in streams:
            self._pipes[stream].watch_first_output(partial(note_output, stream))
        await self._has_written_or_exited.wait()
        silent = [stream for stream in streams if stream not in written]
        still_open = [stream for stream in silent if self._pipes[stream].fd is not None]
        return [*written, *still_open]

    @property
    def is_over(self) -> bool:
        open_pipes = (pipe.fd for pipe in self._pipes.values() if pipe.fd is not None)
        return self._exited.is_set() and not any(map(has_writer, open_pipes))

    async def read(self, stream: Stream) -> bytes:
        return await self._pipes[stream].read()

    def end_output(self) -> None:
        for pipe in self._pipes.values():
            pipe.end()

    def share_output(self, stream: Stream) -> None:
        self._loop.call_later(SHARE_DELAY, self._share_now, stream)

    def _share_now(self, stream: Stream) -> None:
        fd = self._pipes[stream].fd
        # In a burst, the daemon can still have the pipe of a command that has long exited.
        if fd is None or not has_writer(fd):
            return
        if (hold := self._drain.share(fd)) is None:
            self.share_output(stream)  # The end of another run can make room.
        else:
            self._holds[stream] = hold

    def detach_output(self, stream: Stream) -> AsyncGenerator[bytes] | None:
        if (fd := self._pipes[stream].fd) is None:
            return None
        hold = self._holds.pop(stream, None) or self._drain.share(fd)
        if hold is None:
            return None
        self._pipes[stream].detach()
        return _read_to_end(_Pipe(self._loop, fd), hold)

    def open_tree(self, run_id: str | None) -> ProcessTree:
        if self._released:
            raise RuntimeError("the process was released, so its pid may have been reused")
        marks = [make_pipe_mark(pipe.fd) for pipe in self._pipes.values() if pipe.fd is not None]
        return SessionTree(self._scanner, self.pid, None, marks if run_id is None else [*marks, make_run_mark(run_id)])

    def renice(self, nice: int) -> None:
        os.setpriority(os.PRIO_PGRP, self.pid, nice)


async def _read_to_end(pipe: _Pipe, hold: socket.socket) -> AsyncGenerator[bytes]:
    with hold, contextlib.closing(pipe):
        while data := await pipe.read():
            yield data


def _peek_exit_code(pid: int) -> tuple[int | None, bool]:
    """Return a child's exit code and whether it has been reaped. With ``waitid``, it stays a zombie."""
    try:
        if not hasattr(os, "waitid"):
            exited, status = os.waitpid(pid, os.WNOHANG)
            return (os.waitstatus_to_exitcode(status), True) if exited else (None, False)
        result = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG)
    except ChildProcessError:
        return None, True
    if result is None:
        return None, False
    return result.si_status if result.si_code == os.CLD_EXITED else -result.si_status, False


class _HelperStart:
    """Follows the exec helper or the shell of ``setpriv`` until ``status`` ends, at its exec or at its exit."""

    def __init__(self, status: int, plan: PlanFile | None) -> None:
        self._status = _Pipe(asyncio.get_running_loop(), status)
        self._plan = plan
        self._answer = b""

    async def wait(self) -> None:
        """Raise SpawnFailed if the helper has failed. The call may be cancelled and repeated."""
        while data := await self._status.read():
            self._answer += data
        self.close()
        if self._answer != b"ok":
            error = self._answer.removeprefix(b"ok").decode("utf-8", "replace")
            raise SpawnFailed(error or f"{HELPER} ended without an answer")

    def describe_wait(self) -> str | None:
        if self._status.fd is None or not has_writer(self._status.fd):
            return None
        return HELPER if self._plan is None else self._plan.describe_wait()

    def close(self) -> None:
        self._status.close()
        if self._plan is not None:
            self._plan.close()
            self._plan = None


class _Pipe:
    """The reading end of a pipe, owned by the event loop. One reader at a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop, fd: int) -> None:
        os.set_blocking(fd, False)
        self._loop = loop
        self.fd: int | None = fd
        self._waiter: asyncio.Future[None] | None = None
        self._armed = False
        self._bytes_left: int | None = None
        self._on_first_output: Callable[[], None] | None = None

    def watch_first_output(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once there is output, unless a reader comes first. Close a pipe that ends without any."""
        if (fd := self.fd) is None:
            return
        events = poll_pipe(fd)
        if events & select.POLLIN:
            callback()
        elif events & select.POLLHUP:
            self.close()
        else:
            self._on_first_output = callback
            self._arm(fd)

    async def read(self) -> bytes:
        """Wait for the next bytes, or return empty bytes at the end. A pipe that ``end`` has cut off stays open."""
        self._on_first_output = None
        while self.fd is not None and (self._bytes_left is None or self._bytes_left > 0):
            try:
                data = os.read(self.fd, READ_BYTES)
            except BlockingIOError:
                if self._bytes_left is not None:
                    break
                await self._wait_readable(self.fd)
                continue
            except OSError:
                data = b""
            if not data:
                self.close()
            elif self._bytes_left is not None:
                self._bytes_left -= len(data)
            return data
        self._bytes_left = 0
        return b""

    async def _wait_readable(self, fd: int) -> None:
        self._waiter = self._loop.create_future()
        self._arm(fd)
        try:
            await self._waiter
        finally:
            self._waiter = None

    def _arm(self, fd: int) -> None:
        if not self._armed:
            self._loop.add_reader(fd, self._on_readable)
            self._armed = True

    def _on_readable(self) -> None:
        if self._waiter is not None:
            self._wake()
        elif (callback := self._on_first_output) is not None:
            self._on_first_output = None
            self.watch_first_output(callback)
        elif self.fd is not None and self._armed:
            # No reader is waiting. Stop watching until there is one, or the loop would spin.
            self._loop.remove_reader(self.fd)
            self._armed = False

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def end(self) -> None:
        """End the stream once the buffered bytes have been read."""
        if self._bytes_left is None:
            self._bytes_left = MAX_DRAIN_BYTES
            self._wake()

    def close(self) -> None:
        """Close the descriptor; a waiting reader sees the end."""
        if (fd := self.detach()) is not None:
            os.close(fd)

    def detach(self) -> int | None:
        """Return the descriptor, unless it is closed. The caller now owns it, and a waiting reader sees the end."""
        self._on_first_output = None  # It refers to the process, which would need the garbage collector.
        fd, self.fd = self.fd, None
        if fd is not None and self._armed:
            self._loop.remove_reader(fd)
            self._armed = False
        self._wake()
        return fd

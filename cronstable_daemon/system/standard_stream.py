"""Checks whether the daemon's stdout or stderr takes output, without writing to it. Commands inherit these streams."""

import asyncio
import errno
import os
import select
import stat
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.runs import RunKey
from cronstable.plugin.contract.system import Threads
from cronstable.process.spawn import Stream
from cronstable_daemon.system.blocked_writers import count_wakeups, find_blocked_sessions, have_all_woken

STALL_TIMEOUT: Final[Seconds] = 10.0
"""How long a stream must take no output to count as stalled."""
SEARCH_TIMEOUT: Final[Seconds] = 5.0

STALLED: Final = "is stalled"
CLOSED: Final = "is closed"


class StandardStream(Protocol):
    """The daemon's stdout or stderr."""

    @property
    def name(self) -> Stream: ...

    def write(self, data: bytes, run: RunKey) -> None:
        """Queue a run's output without blocking. It is dropped if too much is queued."""

    def may_inherit(self) -> bool:
        """Return False if a command that starts now would hang or fail when it writes to the stream."""

    async def check(self, *, has_runs: bool) -> str | None:
        """Return the stream's fault, such as ``STALLED``, or None. A stall takes ``STALL_TIMEOUT`` to find."""

    async def find_blocked_sessions(self) -> set[int] | None:
        """Return the sessions in which a process or a descendant may hang on the stream, or None if that is unknown."""


class StreamWriter(Protocol):
    """The part of ``system.console.Console`` that a stream needs."""

    @property
    def fd(self) -> int: ...

    @property
    def error(self) -> OSError | None: ...

    def write(self, data: bytes, run: RunKey) -> None: ...


class PosixStream:
    """A ``StandardStream`` that is a pipe, a socket, a terminal or a file."""

    def __init__(self, name: Stream, writer: StreamWriter, threads: Threads) -> None:
        self.name: Stream = name
        self._writer = writer
        self._threads = threads
        self._is_file = stat.S_ISREG(os.fstat(writer.fd).st_mode)
        self._poll = select.poll()
        self._poll.register(writer.fd, select.POLLOUT)
        self._fault: str | None = None
        self._was_inherited = False
        self._is_known_open = False  # in this iteration of the event loop

    def write(self, data: bytes, run: RunKey) -> None:
        self._writer.write(data, run)

    def may_inherit(self) -> bool:
        self._was_inherited = True
        if self._fault is not None or self._writer.error is not None:
            return False
        # A poll releases the GIL, which delays a burst while threads work. One poll serves the starts of an iteration.
        if not (self._is_file or self._is_known_open):
            if self._find_error() is not None:
                return False
            self._is_known_open = True
            asyncio.get_running_loop().call_soon(self._forget_poll)
        return True

    def _forget_poll(self) -> None:
        self._is_known_open = False

    async def check(self, *, has_runs: bool) -> str | None:
        is_used = has_runs or self._was_inherited
        self._was_inherited = False
        fault = self._find_error()
        if fault is None and not self._poll.poll(0):
            fault = self._find_error() if await self._is_read() else STALLED
        elif fault is None and self._is_file and (is_used or self._fault is not None):
            fault = await self._check_disk()
        self._fault = fault
        return fault

    def _find_error(self) -> str | None:
        for _, events in self._poll.poll(0):
            if events & (select.POLLERR | select.POLLHUP):
                return CLOSED
        if (error := self._writer.error) is None:
            return None
        return CLOSED if error.errno == errno.EPIPE else f"cannot be written: {error.strerror}"

    async def _is_read(self) -> bool:
        """Return True if the reader of a full stream takes some output within ``STALL_TIMEOUT``."""
        if self._fault == STALLED:
            return await self._wait_writable(STALL_TIMEOUT)
        if await self._wait_writable(0.1 * STALL_TIMEOUT):
            return True
        # A blocked writer can fill the room that a slow reader makes before this process sees it.
        counters = await self._search(partial(count_wakeups, self._writer.fd))
        if await self._wait_writable(0.9 * STALL_TIMEOUT):
            return True
        return bool(counters and await self._search(partial(have_all_woken, counters)))

    async def _wait_writable(self, timeout: Seconds) -> bool:
        loop = asyncio.get_running_loop()
        writable = asyncio.Event()
        loop.add_writer(self._writer.fd, writable.set)
        try:
            with anyio.move_on_after(timeout):
                await writable.wait()
        finally:
            loop.remove_writer(self._writer.fd)
        return writable.is_set() or bool(self._poll.poll(0))

    async def _check_disk(self) -> str | None:
        """Ask the file system, because a file always polls as writable."""
        try:
            disk = await self._threads.run(partial(os.fstatvfs, self._writer.fd), timeout=STALL_TIMEOUT, lane="streams")
        except TimeoutError as error:
            # A RuntimeError means that no thread could start.
            return self._fault if isinstance(error.__cause__, RuntimeError) else STALLED
        except OSError:
            return None
        free = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
        return f"cannot be written: {os.strerror(errno.ENOSPC)}" if disk.f_blocks and not free else None

    async def find_blocked_sessions(self) -> set[int] | None:
        return await self._search(partial(find_blocked_sessions, self._writer.fd))

    async def _search[T](self, call: Callable[[], T]) -> T | None:
        with suppress(OSError):
            return await self._threads.run(call, timeout=SEARCH_TIMEOUT, lane="blocked-writers")
        return None

"""Keeps a reader on the pipes of background programs, and on the pipes that a killed daemon would leave without one.

A program that writes to a pipe without a reader dies of SIGPIPE. The reader is a process of its own, so it costs the
daemon no descriptor per pipe, and it outlives the daemon.
"""

import asyncio
import os
import resource
import select
import socket
import weakref
from collections.abc import Callable
from typing import Final

from cronstable.model.clock import Seconds

RESERVED_DESCRIPTORS: Final = 16
"""The part of a helper's limit of open files that it needs for itself."""
MAX_PIPES: Final = 10_000
"""The most pipes that one helper gets."""
MAX_WAITING: Final = 64
"""The most pipes that the daemon keeps open while no helper can start."""
MAX_SHARED: Final = 64
"""The most pipes that the daemon reads while a helper has a copy. Each costs it two descriptors."""
RETRY_INTERVAL: Final[Seconds] = 1.0


class PipeDrain:
    """Passes pipes to ``drain_helper.py``. ``start_helper`` starts one with a channel's descriptor, or raises."""

    def __init__(self, start_helper: Callable[[int], None]) -> None:
        self._start_helper = start_helper
        self._channel: _Channel | None = None
        self._waiting: list[int] = []
        self._holds: list[socket.socket] = []

    def take(self, pipe: int) -> bool:
        """Take over the reading end of a pipe. Return True if it still has a writer, whose output is now discarded."""
        if not has_writer(pipe):
            os.close(pipe)
            return False
        if self._send(pipe) or len(self._waiting) >= MAX_WAITING:
            os.close(pipe)
            return True
        if not self._waiting:
            asyncio.get_running_loop().call_later(RETRY_INTERVAL, self._retry)
        self._waiting.append(pipe)
        return True

    def share(self, pipe: int) -> socket.socket | None:
        """Give a helper a copy of a pipe that the caller goes on reading. Return the hold, or None on failure.

        The helper starts to read once the hold is closed, which also happens if the daemon is killed.
        """
        self._holds = [hold for hold in self._holds if hold.fileno() != -1]
        if len(self._holds) >= MAX_SHARED:
            return None
        try:
            hold, theirs = socket.socketpair()
        except OSError:
            return None
        with theirs:
            if not self._send(pipe, theirs.fileno()):
                hold.close()
                return None
        self._holds.append(hold)
        return hold

    def _retry(self) -> None:
        waiting, self._waiting = self._waiting, []
        for pipe in waiting:
            self.take(pipe)

    def _send(self, *fds: int) -> bool:
        """Send a pipe and any hold to the latest helper, or else to a new one. Return False if that fails too."""
        if self._channel is not None:
            if self._channel.send(*fds):
                return True
            self._channel.close()
            self._channel = None
        try:
            self._channel = _Channel(self._start_helper)
        except OSError:
            return False
        return self._channel.send(*fds)


class _Channel:
    """The socket to one helper. Closing it leaves the helper to finish its pipes."""

    def __init__(self, start_helper: Callable[[int], None]) -> None:
        self._socket, theirs = socket.socketpair()
        self._close_socket = weakref.finalize(self, self._socket.close)
        with theirs:
            start_helper(theirs.fileno())
        self._socket.setblocking(False)
        # The helper inherits this limit. The kernel would close a pipe that arrives beyond it.
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._room = min(MAX_PIPES, limit - RESERVED_DESCRIPTORS)
        self._loop = asyncio.get_running_loop()
        # The helper never writes, so the socket becomes readable only when the helper exits.
        self._loop.add_reader(self._socket, self.close)

    def close(self) -> None:
        """Close the socket, unless it is closed already."""
        if self._close_socket.alive:
            self._loop.remove_reader(self._socket)
            self._close_socket()

    def send(self, *fds: int) -> bool:
        """Return False if the helper is full, has exited, or is too far behind."""
        if self._room < len(fds):
            return False
        try:
            socket.send_fds(self._socket, [b"p"], fds)
        except OSError:
            return False
        self._room -= len(fds)
        return True


def has_writer(pipe: int) -> bool:
    """Return True if some process has the writing end of a pipe."""
    return not poll_pipe(pipe) & select.POLLHUP


def poll_pipe(pipe: int) -> int:
    """Return the flags of a pipe's reading end: ``POLLIN`` if it has output, and ``POLLHUP`` if it has no writer."""
    poll = select.poll()
    poll.register(pipe, select.POLLIN)
    found = poll.poll(0)
    return found[0][1] if found else 0

"""Limits the number of open connections by closing excess ones as soon as they are accepted.

Connections and the pipes of jobs share the daemon's file descriptors. Opening a connection needs no token, so without a
limit any client could leave the jobs without descriptors.
"""

import logging
import socket
import sys
import weakref
from collections.abc import Container
from typing import Any, Final
lazy import resource  # not available on Windows

from cronstable.api import Clock
from cronstable_daemon.builtin.web.server.throttled_warning import ThrottledWarning
from cronstable_daemon.builtin.web.server.users import MAX_PER_USER, read_peer_uid

MAX_CONNECTIONS: Final = 1024
REFUSALS_PER_TURN: Final = 128
"""Number of connections refused in a row before the event loop runs other work."""


def compute_max_connections() -> int:
    """Return the connection limit: ``MAX_CONNECTIONS``, but at most half of the open file limit."""
    if sys.platform == "win32":
        return MAX_CONNECTIONS

    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(1, min(MAX_CONNECTIONS, soft // 2))


class ConnectionLimit:
    """Counts the open connections of some listeners, including those in a TLS handshake."""

    def __init__(self, limit: int, clock: Clock, log: logging.Logger) -> None:
        self._limit = limit
        self._warning = ThrottledWarning(clock, log)
        # Weak references, because asyncio may drop a socket without closing it when its handshake fails.
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()

    @property
    def count(self) -> int:
        """The number of open connections."""
        return len(self._sockets)

    def admit(self, accepted: socket.socket) -> socket.socket | None:
        """Return a counted socket in place of ``accepted``. At the limit, close it and return None."""
        if self.count < self._limit:
            return _CountedSocket(self._sockets, accepted)
        accepted.close()
        self._warning.log(f"web: refused a connection, the limit of {self._limit} is reached")
        return None


class UserConnectionLimit(ConnectionLimit):
    """Also limits the connections of each user in ``known``.

    All other users count as one. They only get a refusal, and one person can have thousands of subordinate IDs.
    """

    def __init__(self, limit: int, clock: Clock, log: logging.Logger) -> None:
        super().__init__(limit, clock, log)
        self.known: Container[int] = ()
        self._users: weakref.WeakKeyDictionary[socket.socket, int | None] = weakref.WeakKeyDictionary()

    def admit(self, accepted: socket.socket) -> socket.socket | None:
        """Act like ``ConnectionLimit.admit``."""
        uid = read_peer_uid(accepted)
        user = uid if uid in self.known else None
        if sum(self._users[each] == user for each in self._sockets) >= MAX_PER_USER:
            accepted.close()
            self._warning.log(f"web: refused a connection of uid {uid}, the limit of {MAX_PER_USER} is reached")
            return None
        if (counted := super().admit(accepted)) is not None:
            self._users[counted] = user
        return counted


class _CountedSocket(socket.socket):
    """An accepted socket that is a member of ``open_sockets`` until it is closed."""

    def __init__(self, open_sockets: weakref.WeakSet[socket.socket], accepted: socket.socket) -> None:
        super().__init__(accepted.family, accepted.type, accepted.proto, fileno=accepted.detach())
        self._open_sockets = open_sockets
        open_sockets.add(self)

    def close(self) -> None:
        super().close()
        self._open_sockets.discard(self)


class LimitedSocket(socket.socket):
    """A listening socket that enforces the connection limit. It takes over the descriptor of ``listening``."""

    def __init__(self, limit: ConnectionLimit, listening: socket.socket) -> None:
        super().__init__(listening.family, listening.type, listening.proto, fileno=listening.detach())
        self._limit = limit

    def accept(self) -> tuple[socket.socket, Any]:
        """Return the next connection within the limit. Raises ``BlockingIOError`` if there is none."""
        for _ in range(REFUSALS_PER_TURN):
            accepted, address = super().accept()
            if (admitted := self._limit.admit(accepted)) is not None:
                return admitted, address
        raise BlockingIOError

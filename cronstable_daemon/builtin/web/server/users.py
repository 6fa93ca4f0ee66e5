"""Names the callers on the users' socket, and gives each the jobs of her own crontab.

The kernel says which user has connected, so no token is needed, and none counts.
"""

import socket
import struct
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final
lazy import pwd  # not available on Windows

from aiohttp import web

from cronstable.api import Host, Seconds
from cronstable_daemon.builtin.web.server.responses import fail

MAX_PER_USER: Final = 16
"""The connections of one user, and her requests in progress."""
LOOKUP_TIMEOUT: Final[Seconds] = 10.0
_CREDENTIALS: Final = struct.Struct("iII")
"""The process, user and group in ``struct ucred``."""


def read_peer_uid(connected: socket.socket) -> int:
    """Return the ID of the user who has connected to a Unix socket."""
    packed = connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    _, uid, _ = _CREDENTIALS.unpack(packed)
    return int(uid)


class OfUser:
    """Marks a connection of the users' socket. The mark outlasts the transport, which ends when the client leaves."""

    uid: int


def find_uid(request: web.Request) -> int | None:
    """Return the ID of the user who has sent a request, or None if it has not come through the users' socket."""
    connection = request.protocol
    return connection.uid if isinstance(connection, OfUser) else None


class UserDirectory:
    """Knows the users who have jobs here.

    A lookup can wait for a directory server, so no request causes one. A change of an account counts from the next
    ``refresh``.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._requests = Counter[int]()
        self.names: Mapping[int, str] = {}
        """The name of each such user, by her ID."""

    async def refresh(self) -> None:
        """Look the users up. After a timeout, their last IDs stay."""
        users = [*self._host.snapshot().user_jobs]
        if not users:
            self.names = {}
            return
        try:
            self.names = await self._host.threads.run(lambda: _look_up(users), timeout=LOOKUP_TIMEOUT, lane="users")
        except TimeoutError:
            self._host.log.warning("web: the accounts of the users cannot be looked up; trying again in 60 s")

    def find(self, uid: int) -> tuple[str, tuple[str, ...]]:
        """Return a user's name and her jobs. Fail with 403 if she has none."""
        name = self.names.get(uid)
        jobs = () if name is None else self._host.snapshot().user_jobs.get(name, ())
        if name is None or not jobs:
            fail(403, "no job on this server came from your crontab; use sudo for the other jobs")
        return name, jobs

    @contextmanager
    def count_request(self, request: web.Request) -> Iterator[None]:
        """Fail with 429 if the sender is a user who has too many requests in progress.

        A handler goes on after its client has left, so the limit on connections would let her take all streams.
        """
        if (uid := find_uid(request)) is None:
            yield
            return
        if self._requests[uid] >= MAX_PER_USER:
            fail(429, f"you have {MAX_PER_USER} requests in progress; try again in 30 s")
        self._requests[uid] += 1
        try:
            yield
        finally:
            self._requests -= Counter([uid])  # This also removes a count of 0.


def _look_up(users: Iterable[str]) -> dict[int, str]:
    names: dict[int, str] = {}
    for user in users:
        with suppress(KeyError):  # The account has been removed.
            names.setdefault(pwd.getpwnam(user).pw_uid, user)
    return names

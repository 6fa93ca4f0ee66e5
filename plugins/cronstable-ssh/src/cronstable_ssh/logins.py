"""Logs in for all runs of a daemon, and keeps below the number of logins at which sshd drops new ones."""

import itertools
import math
import os
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final

import anyio
from anyio.abc import TaskGroup

from cronstable.api import Host, RunnerUnavailable, Seconds
from cronstable_ssh.connection import AUTHENTICATED, READY, Connection

MAX_LOGINS: Final = 8
"""The most logins in progress to one host. The default ``MaxStartups`` of sshd is 10."""
SHELL_TIMEOUT: Final[Seconds] = 3.0
"""The least time that a shell gets to answer after the authentication."""
RETRY_DELAY: Final[Seconds] = 0.25
CLEANUP_INTERVAL: Final[Seconds] = 600.0

_DROPPED: Final = re.compile("(read: |banner exchange: )?Connection (closed|reset|to .*: Broken pipe)")


class ForcedCommand(RunnerUnavailable):
    """A login has ended with 0, but no shell answered. Another program has run in its place."""


class _Queue:
    """The logins to one host."""

    def __init__(self) -> None:
        self._slots = anyio.Semaphore(MAX_LOGINS)
        self._waiting: dict[anyio.CancelScope, Seconds] = {}
        self.cleaned_at = -math.inf

    @asynccontextmanager
    async def take_turn(self, scope: anyio.CancelScope, timeout: Seconds) -> AsyncIterator[None]:
        """Hold a slot. During the wait for it, each successful login gives ``scope`` its ``timeout`` again.

        Logins thus wait for a busy host, and give up together on a silent one.
        """
        self._waiting[scope] = timeout
        try:
            await self._slots.acquire()
        finally:
            del self._waiting[scope]
        try:
            yield
        finally:
            self._slots.release()

    def note_success(self) -> None:
        now = anyio.current_time()
        for scope, timeout in self._waiting.items():
            scope.deadline = now + timeout


class Logins:
    """The connections of a daemon. ``tasks`` is for requests that outlast the call that made them."""

    def __init__(self, host: Host, tasks: TaskGroup, environ: Mapping[str, str]) -> None:
        self.tasks = tasks
        self._host = host
        self._environ = environ
        self._queues = defaultdict[tuple[str, str | None], _Queue](_Queue)
        self._open: set[Connection] = set()

    async def open(
        self, target: str, config_file: str | None, timeout: Seconds, limit: Seconds, *, has_fallback: bool
    ) -> Connection:
        """Return a connection whose shell is ready within ``limit`` seconds, or raise ``RunnerUnavailable``.

        The host may be silent for ``timeout``. Its shell may take longer, unless there is another host to ask.
        """
        deadline = anyio.current_time() + limit
        connection = await self._authenticate(target, config_file, timeout, limit - SHELL_TIMEOUT)
        try:
            wait = min(deadline - anyio.current_time(), timeout if has_fallback else math.inf)
            with anyio.move_on_after(wait) as silence:
                if (await connection.expect(READY))[0]:
                    return connection
            if silence.cancelled_caught:
                raise RunnerUnavailable(f"it accepted the key, but no shell answered within {wait:.0f} s")
            if (code := await connection.wait()) == 0:
                raise ForcedCommand(
                    f"{target} accepted the login, but no shell answered; keys with a forced command are not supported"
                )
            how = "ended" if code is None else f"ended with exit code {code}"
            raise RunnerUnavailable(f"the login {how}: {await connection.read_error()}")
        except BaseException:
            await self.close(connection)
            raise

    async def _authenticate(self, target: str, config_file: str | None, timeout: Seconds, limit: Seconds) -> Connection:
        queue, connection, reason = self._queues[target, config_file], None, f"no login within {timeout:.0f} s"
        try:
            with anyio.move_on_after(limit) as overall, anyio.move_on_after(timeout) as silence:
                for tries in itertools.count(1):
                    async with queue.take_turn(silence, timeout):
                        self._open.add(connection := await Connection.open(target, config_file, self._environ))
                        if (await connection.expect(AUTHENTICATED))[0]:
                            queue.note_success()
                            return connection
                        reason = await connection.read_error()
                        await self.close(connection)
                        connection = None
                        if not _DROPPED.match(reason):
                            raise RunnerUnavailable(reason)
                        # Other clients, or other names of this host, have used up the logins that sshd allows.
                        await self._host.clock.sleep(tries * RETRY_DELAY)
            raise RunnerUnavailable("the time for the login ran out" if overall.cancel_called else reason)
        except BaseException:
            if connection is not None:
                await self.close(connection)
            raise

    def take_cleanup(self, target: str, config_file: str | None) -> bool:
        """Return True if this start is to remove old runs. That reads all their folders, so few starts do it."""
        queue, now = self._queues[target, config_file], self._host.clock.now().boot
        if is_due := now - queue.cleaned_at >= CLEANUP_INTERVAL:
            queue.cleaned_at = now
        return is_due

    async def close(self, connection: Connection) -> None:
        """End a connection. Its run goes on."""
        self._open.discard(connection)
        await connection.close()

    async def close_all(self) -> None:
        """End the connections that are still open."""
        while self._open:
            await self._open.pop().close()


@asynccontextmanager
async def open_logins(host: Host, environ: Mapping[str, str] = os.environ) -> AsyncIterator[Logins]:
    """The runner's lifespan."""
    async with anyio.create_task_group() as tasks:
        logins = Logins(host, tasks, environ)
        try:
            yield logins
        finally:
            tasks.cancel_scope.cancel()
            await logins.close_all()

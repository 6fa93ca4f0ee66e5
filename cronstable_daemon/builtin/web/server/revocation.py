"""Ends the access of a token whose file has changed, and of a person whom a proxy should check again.

It does not wait for a reload, because any mistake in any file makes a reload fail.
"""

from typing import Final, cast

import anyio
from aiohttp import web

from cronstable.api import Host, InvalidSettings, Seconds, SecretSource
from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.server.connection import Connection
from cronstable_daemon.builtin.web.server.declining import decline_unless_ready
from cronstable_daemon.builtin.web.server.responses import ApiError
from cronstable_daemon.builtin.web.server.streams import StreamSender
from cronstable_daemon.builtin.web.settings import STATE, Token

CHECK_INTERVAL: Final[Seconds] = 30.0
MAX_PROXIED_AGE: Final[Seconds] = 300.0
"""How long a stream of a caller with ``userHeader`` lasts at most."""


class AccessRevoker:
    """Reads the token files again, and ends the streams that have lost their access."""

    def __init__(self, host: Host, guard: AccessControl, streams: StreamSender) -> None:
        self._host = host
        self._guard = guard
        self._streams = streams
        self._lock = anyio.Lock()

    async def run(self) -> None:
        """Check until cancelled, in step with the daemon's other timers."""
        clock = self._host.clock
        while True:
            await clock.sleep(CHECK_INTERVAL - clock.now().boot % CHECK_INTERVAL)
            await self.check()

    async def check(self) -> None:
        """Read the files at the same time, so that one that hangs delays no other."""
        async with self._lock, anyio.create_task_group() as tasks:
            self.end_streams()
            for token in self._guard.list_tokens():
                if token.file:
                    tasks.start_soon(self._read, token)

    async def _read(self, token: Token) -> None:
        secret = b""
        change = "has a new value"
        try:
            secret = (await SecretSource(from_file=token.file).reveal(self._host)).encode()
        except InvalidSettings as error:
            change = f"is revoked ({error.problems[0].message})"
        # A reload may have changed or removed the token during the read.
        if secret != token.secret and token in self._guard.list_tokens():
            self._guard.set_secret(token, secret)
            self.end_streams()
            log = self._host.log.info if secret else self._host.log.warning
            log("web: token %r from %s %s", token.label, token.file, change)

    def end_streams(self) -> None:
        """End each stream whose request would now get another answer."""
        self._streams.end_where(self._must_end)

    def _must_end(self, request: web.Request, age: Seconds) -> bool:
        try:
            caller = self._guard.find_caller(request)
            self._guard.authorize(caller, STATE, token_needed=False)
            if request.path == "/events":  # A node can take hours to stop, and has left the cluster by then.
                decline_unless_ready(self._host, request)
        except ApiError:
            return True
        admitted = cast("Connection", request.protocol).caller
        if admitted is None or (caller.jobs, caller.may_view) != (admitted.jobs, admitted.may_view):
            return True
        return bool(caller.user) and age > MAX_PROXIED_AGE - CHECK_INTERVAL  # The next check would be too late.

"""Ends the access of a token whose file has changed, and of a person whom a proxy should check again.

It does not wait for a reload, because any mistake in any file makes a reload fail.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import anyio
from aiohttp import web

from cronstable.api import Host, InvalidSettings, Seconds, SecretSource
from cronstable_builtin.web.server.auth import AccessControl
from cronstable_builtin.web.server.responses import ApiError
from cronstable_builtin.web.server.streams import Streams
from cronstable_builtin.web.settings import Token

CHECK_INTERVAL: Final[Seconds] = 30.0
MAX_PROXIED_AGE: Final[Seconds] = 300.0
"""How long a stream of a caller with ``userHeader`` lasts at most."""


class Revocation:
    """Reads the token files again, and ends the streams that have lost their access."""

    def __init__(self, host: Host, tokens: Iterable[Token], guard: AccessControl, streams: Streams) -> None:
        self._host = host
        self._tokens = [token for token in tokens if token.file or token.user_header]
        self._secrets = {token.label: token.secret for token in self._tokens}
        self._guard = guard
        self._streams = streams
        self._lock = anyio.Lock()

    async def run(self) -> None:
        """Check until cancelled, in step with the daemon's other timers."""
        clock = self._host.clock
        while self._tokens:
            await clock.sleep(CHECK_INTERVAL - clock.now().boot % CHECK_INTERVAL)
            await self.check()

    async def check(self) -> None:
        """Read the files at the same time, so that one that hangs delays no other."""
        async with self._lock, anyio.create_task_group() as tasks:
            self._streams.end_where(self._must_end)
            for token in self._tokens:
                if token.file:
                    tasks.start_soon(self._read, token)

    async def _read(self, token: Token) -> None:
        secret, change = b"", "has a new value"
        try:
            secret = (await SecretSource(from_file=token.file).reveal(self._host)).encode()
        except InvalidSettings as error:
            change = f"is revoked ({error.problems[0].message})"
        if secret != self._secrets[token.label]:
            self._secrets[token.label] = secret
            self._guard.set_secret(token, secret)
            self._streams.end_where(self._must_end)
            log = self._host.log.info if secret else self._host.log.warning
            log("web: token %r from %s %s", token.label, token.file, change)

    def _must_end(self, request: web.Request, age: Seconds) -> bool:
        try:
            return bool(self._guard.find_caller(request).user) and age > MAX_PROXIED_AGE - CHECK_INTERVAL
        except ApiError:
            return True

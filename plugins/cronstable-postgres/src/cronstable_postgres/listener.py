"""Waits for notifications on a connection of its own."""

import math
from contextlib import suppress
from typing import Final

import anyio
import psycopg

from cronstable.api import Seconds, StoreUnavailable
from cronstable_postgres.connection import Connection, connect
from cronstable_postgres.settings import Settings
lazy from cronstable.api import Host

RETRY_AFTER_FAILURE: Final[Seconds] = 5.0
RETRY_BEHIND_POOLER: Final[Seconds] = 600.0


class Listener:
    """Listens on one channel. It raises no store errors, because the caller can always poll."""

    def __init__(self, settings: Settings, host: Host, channel: str) -> None:
        self._settings = settings
        self._host = host
        self._channel = channel
        self._connection: Connection | None = None
        self._retry_at = -math.inf

    async def wait(self, timeout: Seconds) -> bool:
        """Wait until a change is possible, at most ``timeout`` seconds. Return False if the caller must poll."""
        if self._connection is None and self._host.clock.now().boot < self._retry_at:
            return False
        works = False
        try:
            with anyio.move_on_after(timeout), suppress(psycopg.Error, OSError, StoreUnavailable):
                if self._connection is None:
                    # Return after subscribing, because an earlier change sent no notification to this connection.
                    works = await self._subscribe()
                else:
                    async for _ in self._connection.driver.notifies(stop_after=1):
                        works = True
        finally:
            # Every renewal notifies, so silence can mean that the connection is dead.
            if not works:
                await self.aclose()
        return True

    async def aclose(self) -> None:
        """Stop listening until the next ``wait``."""
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.driver.close()

    async def _subscribe(self) -> bool:
        now = self._host.clock.now().boot
        self._retry_at = now + RETRY_AFTER_FAILURE
        self._connection = await connect(self._settings, self._host)
        if not self._connection.is_direct:
            # A pooler would deliver the notifications to its other clients.
            self._retry_at = now + RETRY_BEHIND_POOLER
            return False
        await self._connection.run(f"LISTEN {self._channel}")
        self._retry_at = now
        return True

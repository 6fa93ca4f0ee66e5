"""Sends commands to Redis, with rotated credentials and without resending a write."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from typing import Any

import anyio
from redis.asyncio import Connection, ConnectionPool, Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import MovedError, ResponseError

from cronstable.api import Host, Seconds, TlsFiles, TlsLoader
from cronstable_redis.settings import Settings


class Client:
    """A connection pool for one key slot. It follows the redirection of a Redis Cluster."""

    def __init__(self, host: Host, settings: Settings) -> None:
        self._home = settings.address
        self._endpoint = _Endpoint(host, settings)
        self._pool = ConnectionPool(
            connection_class=_Connection,
            endpoint=self._endpoint,
            db=settings.database,
            username=settings.username,
            protocol=2,
            retry=Retry(NoBackoff(), 0),
            socket_timeout=None,
            socket_connect_timeout=None,
        )
        self._redis: Any = Redis(connection_pool=self._pool)

    async def execute(self, *command: str | bytes | int, timeout: Seconds) -> Any:
        """Return the answer to a command. Raise ``RedisError`` or ``TimeoutError`` if it fails."""
        try:
            with anyio.fail_after(timeout):
                try:
                    return await self._redis.execute_command(*command)
                except ResponseError as error:
                    # Older versions of redis-py raise MovedError only in their cluster client.
                    code, _, target = str(error).partition(" ")
                    moved = MovedError(target) if code == "MOVED" else error
                    if not isinstance(moved, MovedError):
                        raise
                    # The server has not run the command.
                    await self._switch_to((moved.host or self._home[0], moved.port))
                    return await self._redis.execute_command(*command)
        except BaseException:
            # Idle connections may lead to the same silent or demoted server.
            await self._switch_to(self._home)
            raise

    async def aclose(self) -> None:
        """Close all connections."""
        await self._pool.disconnect()

    async def _switch_to(self, address: tuple[str, int]) -> None:
        self._endpoint.address = address
        with anyio.move_on_after(1, shield=True):
            await self._pool.disconnect(inuse_connections=False)


class _Endpoint:
    """The address and credentials for the next connection."""

    def __init__(self, host: Host, settings: Settings) -> None:
        self.address = settings.address
        self._host = host
        self._settings = settings
        self._tls = TlsLoader(settings.tls or TlsFiles(), host, "cluster.redis")
        self._system_tls: ssl.SSLContext | None = None

    async def read_password(self) -> str | None:
        source = self._settings.password
        return await source.reveal(self._host) if source else None

    async def load_tls(self) -> ssl.SSLContext | None:
        if self._settings.tls == TlsFiles() and self._system_tls is None:
            self._system_tls = await self._host.threads.run(ssl.create_default_context, timeout=5, lane="tls")
        return self._system_tls or await self._tls.get_context()


class _Connection(Connection):
    """A connection that asks its endpoint whenever it connects.

    It needs three private members. redis-py has no public way to change the address at every connect (``_connect``),
    to pass a ready TLS context (``_connection_arguments``) or to abort a socket (``_writer``).
    """

    def __init__(self, *, endpoint: _Endpoint, **options: Any) -> None:
        super().__init__(**options)
        self._endpoint = endpoint
        self._tls: ssl.SSLContext | None = None

    async def _connect(self) -> None:
        self.password = await self._endpoint.read_password()
        self._tls = await self._endpoint.load_tls()
        self.host, self.port = self._endpoint.address
        await super()._connect()  # type: ignore[no-untyped-call]  # redis-py does not annotate it

    def _connection_arguments(self) -> Mapping[str, object]:
        return {**super()._connection_arguments(), "ssl": self._tls}

    async def disconnect(self, *args: Any, **options: Any) -> None:
        """Close at once. An orderly close would wait for a server that may never answer."""
        if self._writer is not None:
            self._writer.transport.abort()
        await super().disconnect(nowait=True)

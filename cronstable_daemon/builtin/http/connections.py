"""The resources that all HTTP jobs share: the connections, their limits, and the TLS contexts."""

import os
import ssl
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, cast
from weakref import WeakValueDictionary

import anyio

from cronstable.api import (
    Host,
    HttpConnection,
    HttpConnections,
    Seconds,
    TlsFiles,
    TlsLoader,
    load_system_cas,
    with_proxy,
)

MAX_CONNECTIONS: Final = 800
SERVER_SHARES: Final = 8
"""One server gets an eighth of the connections, so that its hanging requests leave room for other servers."""
CA_LOAD_TIMEOUT: Final[Seconds] = 10.0


class _ServerQueue:
    """The runs that call one server. ``spare`` holds the connections that finished runs left for ``waiting`` ones."""

    def __init__(self, limit: int) -> None:
        self.slots = anyio.Semaphore(limit, fast_acquire=True)
        self.waiting = 0
        self.spare: list[HttpConnection] = []


class ConnectionPool:
    """Allows ``limit`` open connections, and caches the TLS contexts."""

    def __init__(self, host: Host, limit: int) -> None:
        self._host = host
        self._all = anyio.Semaphore(limit, fast_acquire=True)
        self._server_limit = max(1, limit // SERVER_SHARES)
        self._by_server = WeakValueDictionary[tuple[str, bool], _ServerQueue]()
        self._loading = defaultdict[TlsFiles, anyio.Lock](anyio.Lock)
        self._loaders: dict[TlsFiles, TlsLoader] = {}
        self._system_tls: ssl.SSLContext | None = None

    @asynccontextmanager
    async def reserve(self, server: str, *, reuse: bool, use_proxy: bool) -> AsyncIterator[HttpConnection]:
        """Wait for a connection to ``server``. With ``reuse``, it may still be open from another run.

        A connection stays open only for a run that is already waiting. A server may close an idle one at any time.
        """
        http = cast(HttpConnections, with_proxy(self._host.http) if use_proxy else self._host.http)
        route = server, use_proxy
        queue = self._by_server.get(route) or self._by_server.setdefault(route, _ServerQueue(self._server_limit))
        connection = None
        queue.waiting += 1
        try:
            async with queue.slots, self._all:
                connection = queue.spare.pop() if queue.spare else http.create_connection()
                queue.waiting -= 1
                if not reuse:
                    await connection.close()
                yield connection
                queue.spare.append(connection)
        except BaseException:
            if connection is None:
                queue.waiting -= 1
            else:
                await connection.close()
            raise
        finally:
            # At the overall limit, the freed slot may go to another server.
            while len(queue.spare) > (queue.waiting if self._all.value else 0):
                await queue.spare.pop().close()

    async def load_tls(self, files: TlsFiles) -> ssl.SSLContext | None:
        """Return the context for ``files``, or for the system's CAs. Raise ``PluginError`` or ``OSError``."""
        async with self._loading[files]:
            if files:
                return await self._loaders.setdefault(files, TlsLoader(files, self._host, "http")).get_context()
            if self._system_tls is None:
                self._system_tls = await self._host.threads.run(load_system_cas, timeout=CA_LOAD_TIMEOUT, lane="tls")
            return self._system_tls


@asynccontextmanager
async def share_connections(host: Host) -> AsyncIterator[ConnectionPool]:
    """Yield the runner's shared state. It uses at most a quarter of the open file limit."""
    open_files = os.sysconf("SC_OPEN_MAX")
    yield ConnectionPool(host, min(MAX_CONNECTIONS, open_files // 4) if open_files > 0 else MAX_CONNECTIONS)

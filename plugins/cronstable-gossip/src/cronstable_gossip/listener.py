"""An aiohttp server with connection limits, whose certificates can be replaced while the port stays open."""

import asyncio
import logging
import os
import ssl
import sys
from collections.abc import Awaitable, Callable
from typing import Final, cast

from aiohttp import web
from aiohttp.http import HttpProcessingError

from cronstable.api import Seconds
from cronstable_gossip.settings import Address

MAX_CONNECTIONS: Final = 256
"""Maximum number of authenticated connections. Further ones are closed after their handshake."""
MAX_HANDSHAKES: Final = 128
"""Maximum number of unfinished handshakes. A new one evicts the oldest, so idle clients cannot lock a peer out."""
MAX_HANDSHAKE_TIMEOUT: Final[Seconds] = 10.0
CLOSE_TIMEOUT: Final[Seconds] = 1.0

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


class Listener:
    """A server that performs each TLS handshake and then passes the connection to aiohttp.

    ``create_server(ssl=...)`` cannot do this: it has a fixed context and no limit on unfinished handshakes.
    """

    def __init__(self, handler: Handler, context: ssl.SSLContext, timeout: Seconds, keepalive: Seconds) -> None:
        self._handler = handler
        self._context = context
        self._handshake_timeout = min(timeout, MAX_HANDSHAKE_TIMEOUT)
        self._handshakes: dict[asyncio.Task[None], asyncio.Transport] = {}
        self._tcp: asyncio.Server | None = None
        self._http = web.Server(
            self._handle,
            access_log=None,
            auto_decompress=False,  # Peers never compress requests.
            logger=_ServerLog(logging.getLogger("aiohttp.server")),
            keepalive_timeout=keepalive,
            lingering_time=1.0,
        )

    async def open(self, address: Address, section: str) -> None:
        """Start listening. On failure, raise an ``OSError`` that names the address and its configuration key."""
        host = None if address.host in ("", "*") else address.host
        try:
            self._tcp = await asyncio.get_running_loop().create_server(
                lambda: _NewConnection(self._accept), host, address.port, backlog=MAX_HANDSHAKES, start_serving=False
            )
            await self._tcp.start_serving()
        except OSError as error:
            reason = error.strerror or error
            if error.errno and error.errno > 0:
                reason = os.strerror(error.errno)
            raise OSError(f"{section}.listen {address}: {reason}") from error

    def replace_context(self, context: ssl.SSLContext) -> None:
        """Use ``context`` for new connections and close the existing ones."""
        self._context = context
        self._disconnect()

    async def close(self) -> None:
        """Close the port and then the connections, so that a peer that reconnects at once is refused."""
        if self._tcp is not None:
            self._tcp.close()
        while self._handshakes:
            self._abort_oldest_handshake()
        self._disconnect()
        await self._http.shutdown(CLOSE_TIMEOUT)

    def _disconnect(self) -> None:
        for connection in self._http.connections:
            connection.force_close()

    def _accept(self, transport: asyncio.Transport, connection: _NewConnection) -> None:
        if self._tcp is None or not self._tcp.is_serving():
            transport.abort()
            return
        if len(self._handshakes) >= MAX_HANDSHAKES:
            self._abort_oldest_handshake()
        transport.pause_reading()  # The first bytes belong to the TLS layer.
        task = asyncio.create_task(self._start_tls(transport, connection))
        self._handshakes[task] = transport
        task.add_done_callback(lambda _: self._handshakes.pop(task, None))

    def _abort_oldest_handshake(self) -> None:
        task = next(iter(self._handshakes))
        task.cancel()
        self._handshakes.pop(task).abort()

    async def _start_tls(self, transport: asyncio.Transport, connection: _NewConnection) -> None:
        try:
            secured = await asyncio.get_running_loop().start_tls(
                transport,
                connection,
                self._context,
                server_side=True,
                ssl_handshake_timeout=self._handshake_timeout,
                ssl_shutdown_timeout=CLOSE_TIMEOUT,
            )
        except OSError:
            return  # Not logged, because any client could fill the log.
        if secured is None or connection.lost:
            return
        if len(self._http.connections) >= MAX_CONNECTIONS:
            secured.close()
            return
        protocol = self._http()
        secured.set_protocol(protocol)
        protocol.connection_made(secured)
        if connection.received:
            protocol.data_received(connection.received)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        response = await self._handler(request)
        if request.get_extra_info("sslcontext") is not self._context:
            response.force_close()  # The certificates were replaced during this connection's handshake.
        return response


class _NewConnection(asyncio.Protocol):
    """The protocol of a connection until aiohttp takes over. It buffers data that arrives with the handshake."""

    def __init__(self, accept: Callable[[asyncio.Transport, _NewConnection], None]) -> None:
        self._accept = accept
        self.received = b""
        self.lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._accept(cast("asyncio.Transport", transport), self)

    def data_received(self, data: bytes) -> None:
        self.received += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True


class _ServerLog(logging.LoggerAdapter[logging.Logger]):
    """A logger that reports malformed requests at DEBUG level, so that a faulty peer cannot fill the disk."""

    def exception(self, msg: object, *args: object, exc_info: object = True, **options: object) -> None:
        error = exc_info if isinstance(exc_info, BaseException) else sys.exception()
        if isinstance(error, HttpProcessingError):
            self.debug("refused a request that is not HTTP: %s", type(error).__name__)
        else:
            self.error(msg, *args, exc_info=error)

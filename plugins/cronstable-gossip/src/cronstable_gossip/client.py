"""The HTTP client for requests to peers: aiohttp with limits on size, time and concurrency.

``host.http`` does not fit here. An election must tell a closed port from a TLS failure, and must notice when a peer
closes an idle connection.
"""

import asyncio
import os
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from msgspec import Struct

from cronstable.api import Seconds, list_keepalive_options
from cronstable_gossip.payload import MAX_BODY_BYTES, BadReport
from cronstable_gossip.settings import Address
from cronstable_gossip.wire import Untrusted

MAX_REQUESTS: Final = 32
"""Maximum number of requests in progress to all peers together."""
MAX_REQUESTS_PER_PEER: Final = 2


class Response(Struct, frozen=True):
    """A complete HTTP response. ``body`` has not been decompressed."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class PeerClient:
    """One connection pool per peer. ``on_hangup`` receives the index of a peer that closed an idle connection."""

    def __init__(self, peers: Sequence[Address], keepalive: Seconds, on_hangup: Callable[[int], None]) -> None:
        self._peers = peers
        self._limit = asyncio.Semaphore(MAX_REQUESTS)
        self._peer_limits = [asyncio.Semaphore(MAX_REQUESTS_PER_PEER) for _ in peers]
        self._sessions = [
            aiohttp.ClientSession(
                connector=_WatchingConnector(keepalive, partial(on_hangup, index)),
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(),
                auto_decompress=False,
                max_headers=32,
                max_field_size=2048,
            )
            for index in range(len(peers))
        ]

    async def request(self, method: str, index: int, path: str, timeout: Seconds, **options: Any) -> Response:
        """Send a request with aiohttp's ``options`` to peer ``index``. Raise ``OSError`` or ``BadReport`` on failure.

        Time spent queued behind other requests does not count towards ``timeout``.
        """
        url = f"https://{self._peers[index]}{path}"
        try:
            async with self._peer_limits[index], self._limit, asyncio.timeout(timeout):
                if self._sessions[index].closed:
                    raise OSError("closed")
                async with self._sessions[index].request(method, url, allow_redirects=False, **options) as response:
                    return Response(response.status, response.headers, await read_body(response.content))
        except TimeoutError as error:
            raise TimeoutError("no answer in time") from error
        except (aiohttp.InvalidURL, UnicodeError) as error:
            raise OSError(f"{self._peers[index].host} is not a valid host name") from error
        except (aiohttp.ClientError, aiohttp.http.HttpProcessingError) as error:
            raise _translate(error) from error

    async def close(self) -> None:
        """Close all connections."""
        await asyncio.gather(*(session.close() for session in self._sessions))


async def read_body(stream: aiohttp.StreamReader) -> bytes:
    """Read a request or response body. Raise ``BadReport`` as soon as it exceeds the size limit."""
    body = bytearray()
    async for chunk in stream.iter_any():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise BadReport(f"the body is longer than {MAX_BODY_BYTES} bytes")
    return bytes(body)


def _translate(error: Exception) -> OSError:
    """Convert an aiohttp error to one of the errors that ``Transport`` documents."""
    cause = error.__cause__
    if isinstance(cause, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError):
        return ConnectionError(str(cause))  # A broken connection is not a trust failure.
    if isinstance(cause, ssl.SSLError):
        return Untrusted(str(cause))
    if isinstance(error, aiohttp.ClientConnectorError):
        return type(error.os_error)(_explain_connect_error(error.os_error))
    if isinstance(error, aiohttp.ClientConnectionError):
        # asyncio sends no TLS alert when it rejects a client certificate.
        return ConnectionError("disconnected without an answer; perhaps it does not trust our certificate")
    if isinstance(error, aiohttp.ClientPayloadError):
        return ConnectionError("the answer is incomplete")
    return OSError("the answer is not valid HTTP, or its headers are too long")


def _explain_connect_error(error: OSError) -> str:
    """Return the system's words for the cause. The text of asyncio has only a number and the address."""
    if isinstance(error, socket.gaierror):
        return f"its name cannot be resolved: {error.strerror}"
    if error.errno is None:
        return str(error)  # The addresses of one name have failed in different ways.
    return os.strerror(error.errno).lower()


def _create_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Return a socket with keepalive. With a long ``interval``, a firewall would forget it between two polls."""
    sock = socket.socket(*address[:3])
    for option in list_keepalive_options():
        sock.setsockopt(*option)
    return sock


class _WatchingConnector(aiohttp.TCPConnector):
    """A connection pool that attaches an ``_IdleWatcher`` to each connection between requests."""

    def __init__(self, keepalive: Seconds, on_hangup: Callable[[], None]) -> None:
        # A large `interleave` tries all addresses of a name in one pass. Otherwise aiohttp reports only the error of
        # the last address, and "connection refused" from there would make a running peer count as stopped.
        resolver = aiohttp.ThreadedResolver()
        super().__init__(
            keepalive_timeout=keepalive,
            use_dns_cache=False,
            resolver=resolver,
            interleave=1024,
            socket_factory=_create_socket,
        )
        self._on_hangup = on_hangup

    async def connect(self, *args: Any, **options: Any) -> Connection:
        connection = await super().connect(*args, **options)
        transport, handler = connection.transport, connection.protocol
        if transport is not None and handler is not None:
            transport.set_protocol(handler)
            connection.add_callback(partial(transport.set_protocol, _IdleWatcher(handler, self._on_hangup)))
        return connection


class _IdleWatcher(asyncio.Protocol):
    """The protocol of an idle connection. It reports a close by the peer and disconnects on unrequested data."""

    def __init__(self, handler: ResponseHandler, on_hangup: Callable[[], None]) -> None:
        self._handler = handler
        self._on_hangup = on_hangup

    def data_received(self, data: bytes) -> None:
        self._handler.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        closed_by_peer = self._handler.transport is not None
        self._handler.connection_lost(exc)
        if closed_by_peer:
            self._on_hangup()

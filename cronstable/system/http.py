"""The HTTP client that the host shares with plugins. httpx is imported at the first request."""

from __future__ import annotations

import logging
import ssl
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import HttpByteStream, HttpResponse, HttpStream
from cronstable.plugin.keepalive import PROBES, list_keepalive_options

if TYPE_CHECKING:
    import httpx

LONGEST_LINE: Final = 1 << 20
"""The most bytes in one line of a streamed response."""

LARGEST_PIECE: Final = 1 << 16
"""The most bytes that are decompressed at once."""

CONTEXTS_KEPT: Final = 16
"""The number of TLS contexts that keep a connection pool. The least recently used pool is closed first."""

MAX_IDLE: Final[Seconds] = 1.0
"""A ``SingleConnection`` reconnects after this idle time. Some servers close an idle socket after two seconds."""

PATIENT_PROBES: Final = 120
"""A ``SingleConnection`` outlasts half an hour without a network, because a job's request cannot be sent again."""


class HttpxClient:
    """Implements ``cronstable.api.Http``, ``HttpStreams`` and ``HttpConnections``.

    It verifies TLS, ignores proxy variables and does not follow redirects. Connections are pooled per TLS context.
    """

    def __init__(self) -> None:
        self._clients: dict[ssl.SSLContext | None, httpx.AsyncClient] = {}
        # Plain HTTP uses an empty TLS context, because loading the system's CAs is slow.
        self._empty_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def _choose_context(self, url: str, tls: ssl.SSLContext | None) -> ssl.SSLContext | None:
        return self._empty_context if tls is None and url.startswith("http://") else tls

    async def _client(self, url: str, tls: ssl.SSLContext | None) -> httpx.AsyncClient:
        tls = self._choose_context(url, tls)
        client = self._clients.pop(tls) if tls in self._clients else _create_client(tls)
        self._clients[tls] = client
        if len(self._clients) > CONTEXTS_KEPT:
            await self._clients.pop(next(iter(self._clients))).aclose()
        return client

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:
        """Send a request. Raise ``OSError`` if no complete response arrives within ``timeout`` seconds."""
        import anyio
        import httpx

        try:
            with anyio.fail_after(timeout):
                client = await self._client(url, tls)
                response = await client.request(method, url, headers=dict(headers), content=content, timeout=timeout)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise _to_os_error(error) from error
        # The stream points back at the response. That cycle would keep both bodies until a garbage collection.
        response.stream = httpx.ByteStream(b"")
        return HttpResponse(response.status_code, dict(response.headers.items()), response.content)

    def stream(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> AbstractAsyncContextManager[HttpStream]:
        """Send a request and stream the response line by line. ``timeout`` limits the wait for the headers."""

        async def send() -> httpx.Response:
            client = await self._client(url, tls)
            # The caller decides how long to wait for lines.
            request = client.build_request(method, url, headers=dict(headers), content=content, timeout=None)
            # httpx remembers cookies, and one job's session must not reach another job's request.
            if "cookie" not in map(str.lower, headers):
                request.headers.pop("cookie", None)
            return await client.send(request, stream=True)

        return _open_stream(send, timeout)

    def create_connection(self) -> SingleConnection:
        """Return a connection outside the pools."""
        return SingleConnection(self._choose_context)

    async def close(self) -> None:
        """Close all connections."""
        clients, self._clients = list(self._clients.values()), {}
        for client in clients:
            await client.aclose()


class SingleConnection:
    """Implements ``cronstable.api.HttpConnection`` with an httpx transport, which is cheaper than a client."""

    def __init__(self, choose_context: Callable[[str, ssl.SSLContext | None], ssl.SSLContext | None]) -> None:
        self._choose_context = choose_context
        self._tls: ssl.SSLContext | None = None
        self._transport: httpx.AsyncHTTPTransport | None = None

    def stream(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> AbstractAsyncContextManager[HttpStream]:
        """See ``HttpStreams.stream``."""

        async def send() -> httpx.Response:
            import httpx

            request = httpx.Request(method, url, headers=dict(headers), content=content)
            if request.url.userinfo:
                request = next(httpx.BasicAuth(request.url.username, request.url.password).auth_flow(request))
            await _guard_handshake(request)
            transport = await self._get_transport(self._choose_context(url, tls))
            return await transport.handle_async_request(request)

        return _open_stream(send, timeout)

    async def _get_transport(self, tls: ssl.SSLContext | None) -> httpx.AsyncHTTPTransport:
        import httpx

        if tls is not self._tls:
            await self.close()
            self._tls = tls
        if self._transport is None:
            limits = httpx.Limits(max_connections=1, keepalive_expiry=MAX_IDLE)
            self._transport = _create_transport(tls, PATIENT_PROBES, limits=limits)
        return self._transport

    async def close(self) -> None:
        """See ``HttpConnection.close``. httpcore shields this call from cancellation."""
        transport, self._transport = self._transport, None
        if transport is not None:
            await transport.aclose()


@asynccontextmanager
async def _open_stream(send: Callable[[], Awaitable[httpx.Response]], timeout: Seconds) -> AsyncIterator[HttpStream]:
    import anyio
    import httpx

    try:
        with anyio.fail_after(timeout):
            response = await send()
    except (httpx.HTTPError, httpx.InvalidURL) as error:
        raise _to_os_error(error) from error
    lines, pieces = _read_lines(response), _read_pieces(response)
    try:
        yield HttpByteStream(response.status_code, dict(response.headers.items()), lines, pieces)
    finally:
        if response.is_closed:
            await lines.aclose()
            await pieces.aclose()
        else:
            # Closing drops the connection without reading the rest of the body.
            with anyio.move_on_after(timeout, shield=True):
                await lines.aclose()
                await pieces.aclose()
                await response.aclose()


def _silence_loggers() -> None:
    """Keep httpx from logging each request's URL, which may be a secret."""
    logging.getLogger("httpx").addFilter(_reject_record)
    if (core := logging.getLogger("httpcore")).level != logging.INFO:
        core.setLevel(logging.INFO)  # this empties the cache of every logger


def _create_transport(tls: ssl.SSLContext | None, probes: int, **options: Any) -> httpx.AsyncHTTPTransport:
    import httpx

    _silence_loggers()
    return httpx.AsyncHTTPTransport(
        verify=tls or True, trust_env=False, socket_options=list_keepalive_options(probes), **options
    )


def _create_client(tls: ssl.SSLContext | None) -> httpx.AsyncClient:
    import httpx

    transport = _create_transport(tls, PROBES)
    client = httpx.AsyncClient(transport=transport, trust_env=False, follow_redirects=False)
    client.event_hooks["request"].append(_guard_handshake)
    return client


async def _guard_handshake(request: httpx.Request) -> None:
    """Close the socket if the TLS handshake is cancelled. httpcore leaves it to the garbage collector."""
    opened = []

    async def trace(event: str, info: Mapping[str, Any]) -> None:
        if event == "connection.connect_tcp.complete":
            opened.append(info["return_value"])
        elif event == "connection.start_tls.failed":
            await opened.pop().aclose()  # It closes before its first wait, so it needs no shield.

    if request.url.scheme == "https":
        request.extensions["trace"] = trace


async def _read_lines(response: httpx.Response) -> AsyncGenerator[bytes, None]:
    import httpx

    rest = b""
    try:
        async for piece in response.aiter_bytes():
            *whole, rest = (rest + piece).split(b"\n")
            for line in whole:
                yield line
            if len(rest) > LONGEST_LINE:
                raise OSError(f"a line of the answer is longer than {LONGEST_LINE} bytes")
    except httpx.HTTPError as error:
        raise _to_os_error(error) from error
    if rest:
        yield rest


async def _read_pieces(response: httpx.Response) -> AsyncGenerator[bytes, None]:
    """Implement ``HttpByteStream.pieces``. httpx accepts a cut gzip stream, and stops reading at a damaged one."""
    import httpx

    encoding = response.headers.get("content-encoding", "").strip().lower()
    inflater = _Inflater(encoding) if encoding in ("gzip", "x-gzip", "deflate") else None
    try:
        async for piece in response.aiter_bytes() if inflater is None else response.aiter_raw():
            for part in (piece,) if inflater is None else inflater.add(piece):
                yield part
    except httpx.HTTPError as error:
        raise _to_os_error(error) from error
    if inflater is not None:
        inflater.finish()


class _Inflater:
    """Decompresses gzip or deflate. It ignores the input after an error or after the end of the stream."""

    def __init__(self, encoding: str) -> None:
        self._encoding = encoding
        self._stream: zlib._Decompress | None = None
        self._damaged = False

    def add(self, piece: bytes) -> Iterator[bytes]:
        """Yield the content of a non-empty piece."""
        if self._stream is None:
            # Some servers send deflate without the header of zlib. Adding 32 accepts that header and gzip's.
            is_bare = self._encoding == "deflate" and piece[0] & 0x0F != zlib.DEFLATED
            self._stream = zlib.decompressobj(-zlib.MAX_WBITS if is_bare else zlib.MAX_WBITS + 32)
        try:
            while not (self._damaged or self._stream.eof) and (part := self._stream.decompress(piece, LARGEST_PIECE)):
                yield part
                piece = self._stream.unconsumed_tail
        except zlib.error:
            self._damaged = True

    def finish(self) -> None:
        """Raise ``ValueError`` if the stream was damaged, and ``ConnectionResetError`` if its end is missing."""
        if self._damaged:
            raise ValueError("the answer cannot be decompressed")
        if self._stream is not None and not self._stream.eof:
            raise ConnectionResetError("the compressed answer is incomplete")


def _to_os_error(error: Exception) -> OSError:
    import httpx

    text = f"{type(error).__name__}: {error}"
    if isinstance(error, httpx.TimeoutException):
        return TimeoutError(text)
    broke = httpx.ReadError | httpx.WriteError | httpx.RemoteProtocolError
    return ConnectionResetError(text) if isinstance(error, broke) else OSError(text)


def _reject_record(record: logging.LogRecord) -> bool:
    return False

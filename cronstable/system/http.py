"""The HTTP client that the host shares with plugins. httpx is imported at the first request."""

import logging
import os
import ssl
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from types import MappingProxyType
from typing import Any, Final

lazy import anyio
lazy import httpx

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import HttpByteStream, HttpResponse, HttpStream
from cronstable.system.keepalive import PROBES, list_keepalive_options
from cronstable.system.network import explain_connection_error
from cronstable.system.proxies import Proxy, fall_back_on_http_proxy, find_proxy
from cronstable.system.tls.trust import load_system_cas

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

type _ChooseContext = Callable[[str, ssl.SSLContext | None], ssl.SSLContext]


class HttpxClient:
    """Implements ``cronstable.api.Http``, ``HttpStreams`` and ``HttpConnections``.

    It verifies TLS, ignores proxy variables and does not follow redirects. Connections are pooled per TLS context.
    """

    def __init__(self) -> None:
        self._clients: dict[ssl.SSLContext, httpx.AsyncClient] = {}
        # Plain HTTP uses an empty TLS context, because loading the system's CAs is slow.
        self._empty_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._system_context: ssl.SSLContext | None = None

    def _choose_context(self, url: str, tls: ssl.SSLContext | None) -> ssl.SSLContext:
        if tls is not None:
            return tls
        if url.startswith("http://"):
            return self._empty_context
        self._system_context = self._system_context or load_system_cas(with_certifi=True)
        return self._system_context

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
        with _raise_os_errors(), anyio.fail_after(timeout):
            client = await self._client(url, tls)
            response = await client.request(method, url, headers=dict(headers), content=content, timeout=timeout)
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
            with anyio.fail_after(timeout):
                return await client.send(request, stream=True)

        return _open_stream(send, timeout)

    def create_connection(self) -> SingleConnection:
        """Return a connection outside the pools."""
        return SingleConnection(self._choose_context, {})

    def with_proxy(self, *, use_http_proxy_for_https: bool) -> ProxyClient:
        """Implement ``cronstable.api.with_proxy``."""
        environ = fall_back_on_http_proxy(os.environ) if use_http_proxy_for_https else os.environ
        return ProxyClient(self._choose_context, environ)

    async def close(self) -> None:
        """Close all connections."""
        clients = list(self._clients.values())
        self._clients = {}
        for client in clients:
            await client.aclose()


class ProxyClient:
    """Implements ``Http`` and ``HttpConnections`` with the proxies that ``environ`` names.

    Each request has its own connection. A pool of httpcore never frees a tunnel whose TLS handshake has failed.
    """

    def __init__(self, choose_context: _ChooseContext, environ: Mapping[str, str]) -> None:
        self._choose_context = choose_context
        self._environ = environ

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
        """See ``HttpxClient.request``."""
        headers = {"user-agent": "cronstable", "accept": "*/*"} | {key.lower(): each for key, each in headers.items()}
        connection = self.create_connection()
        deadline = anyio.current_time() + timeout
        stream = connection.stream(method, url, headers=headers, content=content, timeout=timeout, tls=tls)
        try:
            async with stream as answer:
                with anyio.fail_after(deadline - anyio.current_time()):
                    body = b"".join([piece async for piece in answer.pieces])
        except ValueError as error:
            raise OSError(type(error).__name__) from error
        finally:
            await connection.close()
        return HttpResponse(answer.status, answer.headers, body)

    def create_connection(self) -> SingleConnection:
        """See ``HttpConnections.create_connection``."""
        return SingleConnection(self._choose_context, self._environ)


class SingleConnection:
    """Implements ``cronstable.api.HttpConnection`` with an httpx transport, which is cheaper than a client.

    It uses the proxies that ``environ`` names.
    """

    def __init__(self, choose_context: _ChooseContext, environ: Mapping[str, str]) -> None:
        self._choose_context = choose_context
        self._environ = environ
        self._route: tuple[ssl.SSLContext, Proxy | None] | None = None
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
    ) -> AbstractAsyncContextManager[HttpByteStream]:
        """See ``HttpStreams.stream``."""

        async def send() -> httpx.Response:
            request = httpx.Request(method, url, headers=dict(headers), content=content)
            if request.url.userinfo:
                request = next(httpx.BasicAuth(request.url.username, request.url.password).auth_flow(request))
            proxy = _choose_proxy(request.url, self._environ) if self._environ else None
            transport = await self._get_transport(self._choose_context(url, tls), proxy)
            if proxy is None:
                await _guard_handshake(request)
                with anyio.fail_after(timeout):
                    return await transport.handle_async_request(request)
            try:
                return await _send_to_proxy(transport, request, proxy, timeout)
            except BaseException:
                await self.close()  # A failed tunnel would keep the only place in the transport.
                raise

        return _open_stream(send, timeout)

    async def _get_transport(self, tls: ssl.SSLContext, proxy: Proxy | None) -> httpx.AsyncHTTPTransport:
        if (tls, proxy) != self._route:
            await self.close()
            self._route = tls, proxy
        if self._transport is None:
            limits = httpx.Limits(max_connections=1, keepalive_expiry=MAX_IDLE)
            via = None
            if proxy is not None:
                is_encrypted = proxy.url.lower().startswith("https:")
                via = httpx.Proxy(
                    proxy.url, ssl_context=self._choose_context(proxy.url, None) if is_encrypted else None
                )
            self._transport = _create_transport(tls, PATIENT_PROBES, limits=limits, proxy=via)
        return self._transport

    async def close(self) -> None:
        """See ``HttpConnection.close``. httpcore shields this call from cancellation."""
        transport, self._transport = self._transport, None
        if transport is not None:
            await transport.aclose()


def _choose_proxy(url: httpx.URL, environ: Mapping[str, str]) -> Proxy | None:
    return find_proxy(url.scheme, url.host, url.port or (443 if url.scheme == "https" else 80), environ)


async def _send_to_proxy(
    transport: httpx.AsyncHTTPTransport, request: httpx.Request, proxy: Proxy, timeout: Seconds
) -> httpx.Response:
    """Send a request through a proxy. Raise ``ProxyFault`` for a failure before the proxy could pass it on."""
    is_at_proxy = False
    opened = []

    async def trace(event: str, info: Mapping[str, Any]) -> None:
        nonlocal is_at_proxy
        if event == "connection.connect_tcp.started":
            is_at_proxy = True
        elif event == "connection.connect_tcp.complete":
            opened.append(info["return_value"])
            # httpcore does not apply the transport's options to the socket of a proxy.
            for option in list_keepalive_options(PATIENT_PROBES):
                opened[-1].get_extra_info("socket").setsockopt(*option)
        elif event == "connection.start_tls.failed":
            await opened.pop().aclose()  # See `_guard_handshake`.
        elif event == "proxy.start_tls.started":
            is_at_proxy = False
        elif event == "http11.send_request_headers.started":
            is_at_proxy = info["request"].method == b"CONNECT"

    request.extensions["trace"] = trace
    try:
        with anyio.fail_after(timeout):
            response = await transport.handle_async_request(request)
    except httpx.ProxyError as error:
        # The rest of the message is the proxy's own text.
        raise proxy.blame_for_status(int(str(error).split()[0])) from None
    except (httpx.HTTPError, OSError) as error:
        if not is_at_proxy:
            raise
        if isinstance(error, TimeoutError):
            raise proxy.blame(f"has not connected within {timeout:g} s") from None
        if isinstance(_to_os_error(error), ConnectionResetError):
            raise proxy.blame("has closed the connection without an answer") from None
        raise proxy.blame(f"fails: {explain_connection_error(error)}") from error
    if response.status_code == 407:
        raise proxy.blame_for_status(407)
    return response


@asynccontextmanager
async def _open_stream(
    send: Callable[[], Awaitable[httpx.Response]], timeout: Seconds
) -> AsyncIterator[HttpByteStream]:
    """Yield the response of ``send``, which applies the timeout itself. Here, ``timeout`` limits the cleanup."""
    with _raise_os_errors():
        response = await send()
    lines = _read_lines(response)
    pieces = _read_pieces(response)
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


def _create_transport(tls: ssl.SSLContext, probes: int, **options: Any) -> httpx.AsyncHTTPTransport:
    _silence_loggers()
    return httpx.AsyncHTTPTransport(
        verify=tls, trust_env=False, socket_options=list_keepalive_options(probes), **options
    )


def _create_client(tls: ssl.SSLContext) -> httpx.AsyncClient:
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


async def _read_lines(response: httpx.Response) -> AsyncGenerator[bytes]:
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


async def _read_pieces(response: httpx.Response) -> AsyncGenerator[bytes]:
    """Implement ``HttpByteStream.pieces``. httpx accepts a cut gzip stream, and stops reading at a damaged one."""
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
            while not (self._damaged or self._stream.eof):
                part = self._stream.decompress(piece, LARGEST_PIECE)
                if not part:
                    break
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


@contextmanager
def _raise_os_errors() -> Iterator[None]:
    """Turn the failure of a request into an ``OSError``. The first request imports httpx, which may be away then."""
    try:
        yield
    except ImportError as error:
        raise OSError(f"the library {error.name} cannot be imported") from error
    except (httpx.HTTPError, httpx.InvalidURL) as error:
        raise _to_os_error(error) from error


def _to_os_error(error: Exception) -> OSError:
    text = f"{type(error).__name__}: {error}"
    if isinstance(error, httpx.TimeoutException):
        return TimeoutError(text)
    broke = httpx.ReadError | httpx.WriteError | httpx.RemoteProtocolError
    return ConnectionResetError(text) if isinstance(error, broke) else OSError(text)


def _reject_record(record: logging.LogRecord) -> bool:
    return False

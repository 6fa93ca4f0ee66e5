"""The HTTP client that the host shares with plugins. httpx is imported at the first request."""

from __future__ import annotations

import logging
import ssl
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from importlib import import_module
from importlib.util import find_spec
from types import MappingProxyType, ModuleType
from typing import TYPE_CHECKING, Final

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import HttpResponse, HttpStream

if TYPE_CHECKING:
    import httpx

LONGEST_LINE: Final = 1 << 20
"""The most bytes in one line of a streamed response."""

CONTEXTS_KEPT: Final = 16
"""The number of TLS contexts that keep a connection pool. The least recently used pool is closed first."""


_COMMAND_LINE: Final = "httpx._main"
_OPTIONAL_MODULE: Final = "sniffio"
"""A module that httpcore tries to import for every request. Marking it as missing saves a quarter of the CPU."""


def import_httpx() -> ModuleType:
    """Import httpx without its optional command line, which loads click, rich and pygments (5 MiB, 0.1 s of CPU).

    A None entry in ``sys.modules`` makes the import of that module fail, which httpx tolerates.
    """
    loaded = sys.modules.get("httpx")
    if loaded is not None:
        return loaded
    sys.modules[_COMMAND_LINE] = None  # type: ignore[assignment]  # see above
    if find_spec(_OPTIONAL_MODULE) is None:
        sys.modules[_OPTIONAL_MODULE] = None  # type: ignore[assignment]
    try:
        return import_module("httpx")
    finally:
        del sys.modules[_COMMAND_LINE]


class HttpxClient:
    """Implements ``cronstable.api.Http`` and ``HttpStreams``.

    It verifies TLS, ignores proxy variables and does not follow redirects. Connections are pooled per TLS context.
    """

    def __init__(self) -> None:
        self._clients: dict[ssl.SSLContext | None, httpx.AsyncClient] = {}
        # Plain HTTP uses an empty TLS context, because loading the system's CAs is slow.
        self._empty_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    async def _client(self, url: str, tls: ssl.SSLContext | None) -> httpx.AsyncClient:
        httpx = import_httpx()
        if tls is None and url.startswith("http://"):
            tls = self._empty_context
        client = self._clients.pop(tls, None)
        if client is None:
            # These loggers record each request's URL, which may be a secret.
            logging.getLogger("httpx").addFilter(_reject_record)
            logging.getLogger("httpcore").setLevel(logging.INFO)
            verify: ssl.SSLContext | bool = tls if tls is not None else True
            client = httpx.AsyncClient(verify=verify, trust_env=False, follow_redirects=False)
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

        httpx = import_httpx()
        try:
            with anyio.fail_after(timeout):
                client = await self._client(url, tls)
                response = await client.request(method, url, headers=dict(headers), content=content, timeout=timeout)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise _to_os_error(error) from error
        return HttpResponse(response.status_code, dict(response.headers.items()), response.content)

    @asynccontextmanager
    async def stream(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> AsyncIterator[HttpStream]:
        """Send a request and stream the response line by line. ``timeout`` limits the wait for the headers."""
        import anyio

        httpx = import_httpx()
        try:
            with anyio.fail_after(timeout):
                client = await self._client(url, tls)
                # The caller decides how long to wait for lines.
                limits = httpx.Timeout(timeout, read=None)
                request = client.build_request(method, url, headers=dict(headers), content=content, timeout=limits)
                # httpx remembers cookies, and one job's session must not reach another job's request.
                if "cookie" not in map(str.lower, headers):
                    request.headers.pop("cookie", None)
                response = await client.send(request, stream=True)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise _to_os_error(error) from error
        lines = _read_lines(response)
        try:
            yield HttpStream(response.status_code, dict(response.headers.items()), lines)
        finally:
            # Closing drops the connection without reading the rest of the body.
            with anyio.CancelScope(shield=True), anyio.move_on_after(timeout):
                await lines.aclose()
                await response.aclose()

    async def close(self) -> None:
        """Close all connections."""
        clients, self._clients = list(self._clients.values()), {}
        for client in clients:
            await client.aclose()


async def _read_lines(response: httpx.Response) -> AsyncGenerator[bytes, None]:
    httpx = import_httpx()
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


def _to_os_error(error: Exception) -> OSError:
    httpx = import_httpx()
    text = f"{type(error).__name__}: {error}"
    if isinstance(error, httpx.TimeoutException):
        return TimeoutError(text)
    broke = httpx.ReadError | httpx.WriteError | httpx.RemoteProtocolError
    return ConnectionResetError(text) if isinstance(error, broke) else OSError(text)


def _reject_record(record: logging.LogRecord) -> bool:
    return False

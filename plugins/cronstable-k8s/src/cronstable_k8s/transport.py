"""The transport interface for apiserver requests, and its implementation over the host's HTTP client."""

import socket
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final, Protocol

from cronstable.api import Host, HttpResponse, HttpStream, HttpStreams, Seconds, list_keepalive_options
from cronstable_k8s.access import Access

UNAUTHORIZED: Final = 401


def list_socket_options() -> list[tuple[int, int, int]]:
    """Return the arguments of each ``setsockopt`` call, for connections outside the host's HTTP client."""
    return [(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1), *list_keepalive_options()]


async def split_lines(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the lines of an answer, without their endings."""
    rest = b""
    async for piece in pieces:
        *lines, rest = (rest + piece).split(b"\n")
        for line in lines:
            yield line
    if rest:
        yield rest


def build_headers(method: str) -> dict[str, str]:
    """Return the headers that name the media types of a request."""
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    return {"accept": "application/json", "content-type": content_type}


class Transport(Protocol):
    """A connection to one apiserver. Paths start with ``/api``, and failures raise ``OSError``.

    ``TimeoutError``, ``ConnectionResetError`` and ``ssl.SSLError`` mean that a request may have been executed.
    """

    async def request(self, method: str, path: str, content: bytes = b"", *, timeout: Seconds) -> HttpResponse:
        """Send one request with the configured credentials."""
        ...

    def stream(self, path: str, *, timeout: Seconds, duration: Seconds) -> AbstractAsyncContextManager[HttpStream]:
        """Stream a GET response for up to ``duration`` seconds. It must start within ``timeout``."""
        ...


class HttpTransport:
    """A ``Transport`` over ``host.http``, with credentials that may rotate. ``streams`` replaces it for streams."""

    def __init__(self, host: Host, access: Access, streams: HttpStreams | None = None) -> None:
        self._host = host
        self._access = access
        self._streams = streams

    async def request(self, method: str, path: str, content: bytes = b"", *, timeout: Seconds) -> HttpResponse:
        """Send one request. After a 401, retry once if another token is available."""
        used = self._access.token
        answer = await self._send(method, path, content, timeout)
        # A concurrent request may have switched already, and a second switch would go back to the rejected token.
        if answer.status == UNAUTHORIZED and (self._access.token != used or await self._access.switch_token()):
            answer = await self._send(method, path, content, timeout)
        return answer

    async def _send(self, method: str, path: str, content: bytes, timeout: Seconds) -> HttpResponse:
        url, headers, tls = self._access.target.server + path, self._build_headers(method), self._access.context
        return await self._host.http.request(method, url, headers=headers, content=content, timeout=timeout, tls=tls)

    @asynccontextmanager
    async def stream(self, path: str, *, timeout: Seconds, duration: Seconds) -> AsyncIterator[HttpStream]:
        """See ``Transport.stream``."""
        http = self._streams or self._host.http
        if not isinstance(http, HttpStreams):
            raise OSError("this host's HTTP client has no streams")
        url, headers, tls = self._access.target.server + path, self._build_headers("GET"), self._access.context
        async with http.stream("GET", url, headers=headers, timeout=timeout, tls=tls) as stream:
            yield stream

    def _build_headers(self, method: str) -> dict[str, str]:
        headers = build_headers(method)
        token = self._access.token
        return headers if token is None else {**headers, "authorization": f"Bearer {token}"}

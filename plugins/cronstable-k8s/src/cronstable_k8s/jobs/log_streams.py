"""Streams logs with aiohttp. The apiserver sends them in small chunks, for which httpx needs twice the CPU time."""

import socket
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, contextmanager
from types import MappingProxyType
from typing import Final

import aiohttp
import anyio

from cronstable.api import HttpByteStream, HttpStream, Seconds
from cronstable_k8s.transport import list_socket_options, split_lines

CLOSE_TIMEOUT: Final[Seconds] = 2.0


@asynccontextmanager
async def open_log_streams() -> AsyncIterator[LogStreams]:
    """Provide a pool of connections. Its users limit their number."""
    session = aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, socket_factory=_create_socket),
        timeout=aiohttp.ClientTimeout(),
        cookie_jar=aiohttp.DummyCookieJar(),
    )
    try:
        yield LogStreams(session)
    finally:
        with anyio.move_on_after(CLOSE_TIMEOUT, shield=True):
            await session.close()


class LogStreams:
    """Implements ``HttpStreams`` for requests without a body."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self._session = session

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
        """See ``HttpStreams.stream``."""
        with _convert_errors(), anyio.fail_after(timeout):
            answer = await self._session.request(method, url, headers=headers, ssl=tls or True, allow_redirects=False)
        async with answer, aclosing(_read_pieces(answer)) as pieces:
            yield HttpByteStream(answer.status, answer.headers, split_lines(pieces), pieces)


async def _read_pieces(answer: aiohttp.ClientResponse) -> AsyncGenerator[bytes]:
    with _convert_errors():
        while piece := await answer.content.readany():
            yield piece


def _create_socket(target: aiohttp.AddrInfoType) -> socket.socket:
    created = socket.socket(*target[:3])
    for option in list_socket_options():
        created.setsockopt(*option)
    return created


@contextmanager
def _convert_errors() -> Iterator[None]:
    try:
        yield
    except (aiohttp.ClientError, aiohttp.http.HttpProcessingError, ValueError) as error:
        # The text may quote the request's headers.
        raise ConnectionResetError(type(error).__name__) from None

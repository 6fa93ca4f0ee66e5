"""Sends server-sent event streams and downloads, and limits their number."""

import json
import logging
import math
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from typing import Final, Protocol

import anyio
from aiohttp import web

from cronstable.api import Clock, Seconds
from cronstable_daemon.builtin.web.server.responses import fail
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.http_api.common import Answer

MAX_STREAMS: Final = 512
PING_INTERVAL: Final = 15.0
"""Seconds of silence after which a comment is sent, so that proxies keep the connection open."""
SEND_TIMEOUT: Final = 30.0
"""Seconds for a client to read a chunk before it is disconnected."""
CHUNK_INTERVAL: Final = 0.05
"""Seconds between two chunks of a stream. With chunks of 64 KiB, this allows more than 1 MB per second."""
FULL_RATE_STREAMS: Final = 40
"""Number of streams that run at the full rate. With more, all slow down, so that they cannot starve other work."""
RETRY_FIELD: Final = b"retry: 2000\n\n"
"""The event field that tells a browser to wait 2 seconds before it reconnects."""


class StreamSource(Protocol):
    """The producer of one stream's bytes."""

    async def take(self) -> bytes | None:
        """Wait for the next chunk and return it, or None at the end. Cancelling the call loses no data."""
        ...


def encode_event(event: str, data: Answer, event_id: str = "") -> bytes:
    """Encode one server-sent event with ``data`` as a single line of JSON."""
    head = f"id: {event_id}\n" if event_id else ""
    return f"{head}event: {event}\ndata: {json.dumps(data, separators=(',', ':'))}\n\n".encode()


class StreamSender:
    """Sends the streams and downloads of the web service, counts them, and ends them."""

    def __init__(self, clock: Clock, log: logging.Logger, tls_contexts: TlsContexts, max_connections: int) -> None:
        # Reserve a quarter of the connections for other requests, such as health checks.
        self._limit = min(MAX_STREAMS, max(1, max_connections - max_connections // 4))
        self._clock = clock
        self._log = log
        self._tls_contexts = tls_contexts
        self._scopes: dict[anyio.CancelScope, tuple[web.Request, Seconds]] = {}  # with the boot time of the start
        self._ended = False

    @property
    def count(self) -> int:
        """The number of open streams."""
        return len(self._scopes)

    def end(self) -> None:
        """End all streams, so that they do not delay shutdown."""
        self._ended = True
        self.end_where(lambda _request, _age: True)

    def end_where(self, must_end: Callable[[web.Request, Seconds], bool]) -> None:
        """End the streams that ``must_end`` selects by request and age. A download cannot resume, so it has no age."""
        now = self._clock.now().boot
        for scope, (request, started) in tuple(self._scopes.items()):
            if must_end(request, max(0.0, now - started)):
                scope.cancel()

    def check_capacity(self) -> None:
        """Fail with 503 if the service is stopping or the stream limit is reached."""
        if self._ended:
            fail(503, "the service is stopping")
        if self.count >= self._limit:
            fail(503, f"the limit of {self._limit} streams is reached")

    async def serve(self, request: web.Request, source: StreamSource) -> web.StreamResponse:
        """Stream ``source`` until it ends, the client disconnects or stops reading, or the service stops.

        A stream whose certificate was replaced ends within ``PING_INTERVAL``. Its client can reconnect and resume.
        """
        headers = {"Content-Type": "text/event-stream", "X-Accel-Buffering": "no"}
        if request.method == "HEAD":
            return web.Response(headers=headers)
        self.check_capacity()
        response = web.StreamResponse(headers=headers)
        response.force_close()
        with anyio.CancelScope() as scope:
            self._scopes[scope] = request, self._clock.now().boot
            try:
                await response.prepare(request)
                await self._send_chunks(request, response, source)
            except ConnectionError:
                self._log.debug("web: the client of %s disconnected", request.rel_url.raw_path)
            finally:
                del self._scopes[scope]
        return response

    async def download(
        self, request: web.Request, headers: Mapping[str, str], chunks: AsyncGenerator[bytes]
    ) -> web.StreamResponse:
        """Send ``chunks`` as fast as the client reads. Break the connection if any is missing, so that it notices."""
        if request.method == "HEAD":
            return web.Response(headers=headers)
        self.check_capacity()
        response = web.StreamResponse(headers=headers)
        is_sent = False
        with anyio.CancelScope() as scope:
            self._scopes[scope] = request, math.inf  # With this start, ``end_where`` always finds the age 0.
            try:
                await response.prepare(request)
                async with aclosing(chunks):
                    async for chunk in chunks:
                        with anyio.fail_after(SEND_TIMEOUT):
                            await response.write(chunk)
                        await anyio.lowlevel.checkpoint()
                is_sent = True
            except OSError as error:
                self._log.info("web: the download of %s has failed: %r", request.rel_url.raw_path, error)
            finally:
                del self._scopes[scope]
                if not is_sent and request.transport is not None:
                    request.transport.abort()
        return response

    async def _send_chunks(self, request: web.Request, response: web.StreamResponse, source: StreamSource) -> None:
        chunk: bytes | None = RETRY_FIELD
        while chunk is not None and not self._tls_contexts.is_outdated(request.transport):
            with anyio.move_on_after(SEND_TIMEOUT) as deadline:
                await response.write(chunk)
            if deadline.cancelled_caught:
                self._log.info("web: %s does not read its stream and is dropped", request.remote or "a client")
                if request.transport is not None:
                    request.transport.abort()
                return
            chunk = b": ping\n\n"
            with anyio.move_on_after(PING_INTERVAL):
                await self._clock.sleep(CHUNK_INTERVAL * max(1.0, len(self._scopes) / FULL_RATE_STREAMS))
                chunk = await source.take()

"""Adds a deadline for request heads to aiohttp's connection handler, which has none."""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Callable
from typing import Any, Final, cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

HEAD_TIMEOUT: Final = 10.0
"""Seconds for a request head to arrive, counted from the connect or, for a later request, from its first byte."""
KEEP_ALIVE_TIMEOUT: Final = 75.0
"""Seconds after which an idle connection is closed."""
LINGER_TIMEOUT: Final = 1.0
"""Seconds spent reading the rest of a refused request's body, so that the client receives the response."""


class Connection(web.RequestHandler):
    """One client connection. The middleware calls ``begin_request`` and ``end_request`` around each request."""

    def __init__(self, server: web.Server, log: logging.Logger, is_stopped: Callable[[], bool]) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=cast("logging.Logger", None),  # aiohttp documents None as "disabled", but does not annotate it
            keepalive_timeout=KEEP_ALIVE_TIMEOUT,
            lingering_time=LINGER_TIMEOUT,
        )
        self._service_log = log
        self._is_stopped = is_stopped
        self._between_requests = False
        self._head_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the deadline for the first request, or close the connection if the service has stopped."""
        super().connection_made(transport)
        self._start_head_timer()
        if self._is_stopped():
            # aiohttp's shutdown misses connections in a TLS handshake. They would keep accepting the old tokens.
            self.force_close()
            cast("asyncio.Transport", transport).abort()
        elif transport.get_extra_info("sslcontext") is not None:
            # TLS hides a full socket buffer. With these limits the next write blocks, so the write timeout applies.
            cast("asyncio.Transport", transport).set_write_buffer_limits(high=1, low=0)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Cancel the deadline when the connection closes."""
        self._cancel_head_timer()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Pass ``data`` to aiohttp, and start the deadline if it begins a new request."""
        if data and self._between_requests:
            self._start_head_timer()
        super().data_received(data)

    def begin_request(self) -> None:
        """Cancel the deadline, because a complete request head has arrived."""
        self._between_requests = False
        self._cancel_head_timer()

    def end_request(self) -> None:
        """Record that the response was sent, so that the next byte starts a new deadline."""
        self._between_requests = True

    def log_exception(self, *args: Any, **options: Any) -> None:
        """Log malformed requests at DEBUG and without a traceback, so that a port scanner cannot fill the disk."""
        error = options.get("exc_info") or sys.exception()
        if isinstance(error, HttpProcessingError):
            self.logger.debug("refused a request that is not HTTP: %s", type(error).__name__)
        else:
            super().log_exception(*args, **options)

    def _start_head_timer(self) -> None:
        self._between_requests = False
        self._head_timer = asyncio.get_running_loop().call_later(HEAD_TIMEOUT, self._abort_for_late_head)

    def _cancel_head_timer(self) -> None:
        if self._head_timer is not None:
            self._head_timer.cancel()

    def _abort_for_late_head(self) -> None:
        if self.transport is not None:
            self._service_log.debug("web: closing a connection that sent no request within %g s", HEAD_TIMEOUT)
            self.transport.abort()

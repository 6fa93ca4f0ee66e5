"""Adds deadlines for request heads and responses to aiohttp's connection handler, which has none."""

import asyncio
import logging
import sys
from collections.abc import Callable
from typing import Any, Final, cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from cronstable_daemon.builtin.web.server.auth import Caller
from cronstable_daemon.builtin.web.server.locality import HasPeer
from cronstable_daemon.builtin.web.server.users import OfUser, read_peer_uid

HEAD_TIMEOUT: Final = 10.0
"""Seconds for a request head to arrive, counted from the connect or, for a later request, from its first byte."""
KEEP_ALIVE_TIMEOUT: Final = 75.0
"""Seconds after which an idle connection is closed."""
LINGER_TIMEOUT: Final = 1.0
"""Seconds spent reading the rest of a refused request's body, so that the client receives the response."""


class Connection(web.RequestHandler, HasPeer):
    """One client connection. The middleware calls ``begin_request`` and ``end_request`` around each request."""

    def __init__(
        self, server: web.Server, log: logging.Logger, is_stopped: Callable[[], bool], on_progress: Callable[[], None]
    ) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=cast("logging.Logger", None),  # aiohttp documents None as "disabled", but does not annotate it
            keepalive_timeout=KEEP_ALIVE_TIMEOUT,
            lingering_time=LINGER_TIMEOUT,
        )
        self._service_log = log
        self._is_stopped = is_stopped
        self._on_progress = on_progress  # after each response, and at the end
        self._between_requests = False
        self._deadline = _Deadline()
        self.has_answered = False
        self.caller: Caller | None = None
        """The caller as it was when the current request was admitted."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the deadline for the first request, or close the connection if the service has stopped."""
        super().connection_made(transport)
        self._await_head()
        if self._is_stopped():
            # aiohttp's shutdown misses connections in a TLS handshake. They would keep accepting the old tokens.
            self.force_close()
            cast("asyncio.Transport", transport).abort()
        elif transport.get_extra_info("sslcontext") is not None:
            # TLS hides a full socket buffer. With these limits the next write blocks, so the write timeout applies.
            cast("asyncio.Transport", transport).set_write_buffer_limits(high=1, low=0)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Cancel the deadline when the connection closes."""
        self._deadline.close()
        super().connection_lost(exc)
        self._on_progress()

    def data_received(self, data: bytes) -> None:
        """Pass ``data`` to aiohttp, and start the deadline if it begins a new request."""
        if data and self._between_requests:
            self._await_head()
        super().data_received(data)

    def begin_request(self) -> None:
        """Cancel the deadline, because a complete request head has arrived."""
        self._between_requests = False
        self._deadline.clear()

    def begin_response(self, timeout: float, on_timeout: Callable[[], None]) -> None:
        """Call ``on_timeout`` unless the request ends within ``timeout`` seconds."""
        self._deadline.start(timeout, on_timeout)

    def end_request(self) -> None:
        """Record that the response was sent, so that the next byte starts a new deadline."""
        self._between_requests = self.has_answered = True
        self._on_progress()
        self._deadline.clear()

    def log_exception(self, *args: Any, **options: Any) -> None:
        """Log malformed requests at DEBUG and without a traceback, so that a port scanner cannot fill the disk."""
        error = options.get("exc_info") or sys.exception()
        if isinstance(error, HttpProcessingError):
            self.logger.debug("refused a request that is not HTTP: %s", type(error).__name__)
        else:
            super().log_exception(*args, **options)

    def _await_head(self) -> None:
        self._between_requests = False
        self._deadline.start(HEAD_TIMEOUT, self._abort_for_late_head)

    def _abort_for_late_head(self) -> None:
        if self.transport is not None:
            self._service_log.debug("web: closing a connection that sent no request within %g s", HEAD_TIMEOUT)
            self.transport.abort()


class UserConnection(Connection, OfUser):
    """A connection of the users' socket."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Ask the kernel who has connected."""
        self.uid = read_peer_uid(transport.get_extra_info("socket"))
        super().connection_made(transport)


class _Deadline:
    """A deadline that reuses its timer, because two new timers per request slow down cached responses."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._at = 0.0
        self._on_expiry: Callable[[], None] | None = None

    def start(self, seconds: float, on_expiry: Callable[[], None]) -> None:
        at = self._loop.time() + seconds
        if self._timer is None or at < self._timer.when():
            self.close()
            self._timer = self._loop.call_at(at, self._check, at)
        self._at = at
        self._on_expiry = on_expiry

    def clear(self) -> None:
        self._on_expiry = None

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._on_expiry = None

    def _check(self, now: float) -> None:
        self._timer = None
        if self._on_expiry is None:
            return
        if now < self._at:
            self._timer = self._loop.call_at(self._at, self._check, self._at)
        else:
            self._on_expiry()

"""The interface between the election and the network."""

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct

from cronstable.api import Seconds


class Untrusted(OSError):
    """TLS verification failed on either side of a connection."""


class Reply(Struct, frozen=True):
    """A response to ``GET /peer``. ``body`` is decompressed, or None for a 304. ``stats`` is the stats header."""

    status: int
    etag: str | None
    body: bytes | None
    stats: str | None = None


class Caller(Struct, frozen=True):
    """The sender of a ``GET /peer``: the ETag it has cached and its instance id, if it sent them.

    ``is_follower``: it says that it is neither the leader nor a candidate.
    """

    etag: str | None
    instance_id: str | None
    is_follower: bool = False
    job_set_id: str | None = None


class Responder(Protocol):
    """The receiver of incoming requests. Its methods run on the event loop and must not block."""

    def handle_poll(self, caller: Caller) -> Reply:
        """Return the response to ``GET /peer``."""
        ...

    def handle_push(self, body: bytes) -> bool:
        """Process a ``POST /reboot-ran``. Return False if it is malformed."""
        ...

    def prepare_decisions(self, job: str, limit: int) -> Callable[[], bytes]:
        """Capture the decisions for ``GET /decisions``, and return a thread-safe function that encodes them."""
        ...

    def handle_hangup(self, index: int) -> None:
        """React to peer ``index`` closing an idle connection, which may mean that it has stopped."""
        ...


class Transport(Protocol):
    """A node's network connections. Requests raise ``BadReport`` for an invalid body, and otherwise ``OSError``."""

    async def rehearse(self) -> None:
        """Check that the certificates load. Raise ``OSError`` if they do not."""
        ...

    async def open(self, responder: Responder) -> None:
        """Start serving requests. Raise ``OSError`` on failure."""
        ...

    async def close(self) -> None:
        """Stop serving requests immediately."""
        ...

    async def poll(
        self,
        index: int,
        etag: str | None,
        timeout: Seconds,
        *,
        is_follower: bool = False,
        job_set_id: str | None = None,
    ) -> Reply:
        """Send ``GET /peer``. Raise ``Untrusted`` for a TLS failure, ``ConnectionRefusedError`` for a closed port."""
        ...

    async def push(self, index: int, body: bytes, timeout: Seconds) -> None:
        """Send ``POST /reboot-ran`` to peer ``index``."""
        ...

    async def fetch_decisions(self, index: int, job: str, limit: int, timeout: Seconds) -> bytes:
        """Send ``GET /decisions`` without delaying polls."""
        ...

    async def exchange(self, index: int, body: bytes, timeout: Seconds) -> bytes:
        """Send ``POST /runs`` without delaying polls."""
        ...

    async def rotate(self) -> None:
        """Switch to changed certificate files, if they load."""
        ...


MakeTransport = Callable[[str], Transport]
"""A function that creates the transport for this node's instance id."""

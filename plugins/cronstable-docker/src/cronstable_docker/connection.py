"""One HTTP request on a connection of its own.

Docker sends each line of a log as an HTTP chunk, and h11 and httpx spend about 75 microseconds on each. So h11 does
everything here but the chunks, which are decoded in batches.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final
from urllib.parse import urlsplit

import anyio
import h11
from anyio.abc import ByteStream

from cronstable.api import RunnerUnavailable, Seconds
from cronstable_docker.address import Address

CONNECT_TIMEOUT: Final[Seconds] = 4.0
READ_SIZE: Final = 65_536
_MAX_SIZE_LINE: Final = 1024


class NotSent(RunnerUnavailable):
    """The request has not reached the engine."""


class ConnectionBroke(RunnerUnavailable):
    """The connection has failed. The request may have reached the engine."""


class Chunks:
    """Decodes a chunked body. ``is_complete`` is set by its last chunk."""

    def __init__(self) -> None:
        self._rest = b""
        self.is_complete = False

    def feed(self, data: bytes) -> bytes:
        """Return the content of the chunks that ``data`` completes. Raise ``ValueError`` for a wrong size."""
        data, at, contents = self._rest + data, 0, []
        while not self.is_complete and (line_end := data.find(b"\r\n", at)) >= 0:
            size = int(data[at:line_end].partition(b";")[0], 16)
            end = line_end + 2 + size
            if end + 2 > len(data):
                break
            if size < 0 or (size and data[end] != ord("\r")):
                raise ValueError("a chunk has the wrong size")
            contents.append(data[line_end + 2 : end])
            self.is_complete, at = not size, end + 2
        self._rest = data[at:]
        if len(self._rest) > _MAX_SIZE_LINE and b"\r\n" not in self._rest:
            raise ValueError("a chunk has no size")
        return b"".join(contents)


class Exchange:
    """A request and its response. ``send`` sets ``status`` and ``headers``. Methods raise ``ConnectionBroke``."""

    def __init__(self, stream: ByteStream, address: Address) -> None:
        self._stream, self._address = stream, address
        self._http = h11.Connection(h11.CLIENT)
        self._chunks: Chunks | None = None
        self._unread = b""
        self._is_over = False
        self.status = 0
        self.headers: dict[str, str] = {}

    async def send(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> None:
        """Send the request, and read the head of the response."""
        url = urlsplit(self._address.url)
        fields = {"Host": url.netloc, "Content-Length": str(len(body)), **headers}
        with self._report_break():
            request = h11.Request(method=method, target=url.path + target, headers=[*fields.items()])
            await self._stream.send(self._http.send(request) + body)
            while not isinstance(head := await self._receive_event(), h11.Response):
                continue
        self.status = head.status_code
        self.headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
        if "transfer-encoding" in self.headers and self.status not in (204, 304):
            self._chunks, self._unread = Chunks(), self._http.trailing_data[0]

    async def receive(self) -> bytes:
        """Return the next piece of the body, or nothing at its end."""
        with self._report_break():
            if self._chunks is None:
                event = None if self._is_over else await self._receive_event()
                self._is_over = not isinstance(event, h11.Data)
                return bytes(event.data) if isinstance(event, h11.Data) else b""
            piece, self._unread = self._chunks.feed(self._unread), b""
            while not piece and not self._chunks.is_complete:
                piece = self._chunks.feed(await self._stream.receive(READ_SIZE))
            return piece

    async def read(self) -> bytes:
        """Return the whole body."""
        pieces = []
        while piece := await self.receive():
            pieces.append(piece)
        return b"".join(pieces)

    async def read_lines(self) -> AsyncIterator[bytes]:
        """Yield the body's lines as they arrive."""
        rest = b""
        while piece := await self.receive():
            *lines, rest = (rest + piece).split(b"\n")
            for line in lines:
                yield line
        yield rest

    async def _receive_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            data = b""
            # The end of the connection is the regular end of an exec's output.
            with suppress(anyio.EndOfStream):
                data = await self._stream.receive(READ_SIZE)
            self._http.receive_data(data)
        return event

    @contextmanager
    def _report_break(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, anyio.BrokenResourceError, anyio.EndOfStream, h11.ProtocolError) as error:
            cause = type(error).__name__
            raise ConnectionBroke(f"the connection to the engine at {self._address} broke ({cause})") from None


async def connect(address: Address, context: ssl.SSLContext | None) -> ByteStream:
    """Connect to an engine, with TLS if there is a context. Raise ``NotSent``."""
    try:
        with anyio.fail_after(CONNECT_TIMEOUT):
            if address.socket is not None:
                return await anyio.connect_unix(address.socket)
            url = urlsplit(address.url)
            name, port = url.hostname or "", url.port or 0
            if context is None:
                return await anyio.connect_tcp(name, port)
            return await anyio.connect_tcp(name, port, ssl_context=context, tls_standard_compatible=False)
    except (OSError, ValueError, anyio.BrokenResourceError, anyio.EndOfStream) as error:
        raise NotSent(explain_connection(address, error)) from None


def explain_connection(address: Address, error: BaseException) -> str:
    """Return the cause of a failed connection with its remedy."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, FileNotFoundError):
            return f"there is no socket {address}; start Docker, mount its socket, or set DOCKER_HOST or `host`"
        if isinstance(cause, PermissionError) and address.socket:
            remedy = "add it to the socket's group, in Compose with `group_add`"
            return f"the daemon's user may not open {address}; {remedy}"
        if isinstance(cause, ssl.SSLCertVerificationError):
            remedy = "name its CA in `tls.ca`, or set DOCKER_CERT_PATH"
            return f"the certificate of {address} is not trusted ({cause.verify_message}); {remedy}"
        if isinstance(cause, ssl.SSLError):
            return f"TLS with {address} failed ({cause.reason}); check its port and the client certificate"
        cause = cause.__cause__ or cause.__context__
    return f"cannot connect to the engine at {address}; check that it runs and listens there"

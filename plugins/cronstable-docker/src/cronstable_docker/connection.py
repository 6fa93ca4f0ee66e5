"""One HTTP request on a connection of its own.

Docker sends each line of a log as an HTTP chunk. aiohttp decodes chunks in C, and httpx needs 75 microseconds for each.
"""

import socket
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import Final

import aiohttp
import anyio
from yarl import URL

from cronstable.api import RunnerUnavailable, Seconds, list_keepalive_options
from cronstable_docker.address import Address

CONNECT_TIMEOUT: Final[Seconds] = 4.0
KEEPALIVE_PROBES: Final = 120
"""An exec's only stream must outlast a long outage."""


class NotSent(RunnerUnavailable):
    """The request has not reached the engine."""


class ConnectionBroke(RunnerUnavailable):
    """The connection has failed. The request may have reached the engine."""


class Response:
    """A response whose body is unread. Its methods raise ``ConnectionBroke``."""

    def __init__(self, response: aiohttp.ClientResponse, address: Address) -> None:
        self._body, self._address = response.content, address
        self.status = response.status
        self.headers: Mapping[str, str] = response.headers

    async def receive(self) -> bytes:
        """Return the next piece of the body, or nothing at its end."""
        with _explain_errors(self._address):
            return await self._body.readany()

    async def read(self) -> bytes:
        """Return the whole body."""
        with _explain_errors(self._address):
            return await self._body.read()

    async def read_lines(self) -> AsyncIterator[bytes]:
        """Yield the body's lines as they arrive."""
        with _explain_errors(self._address):
            async for line in self._body:
                yield line


@asynccontextmanager
async def send(
    address: Address, context: ssl.SSLContext | None, method: str, target: str, headers: Mapping[str, str], body: bytes
) -> AsyncIterator[Response]:
    """Send a request, with TLS if there is a context. Raise ``NotSent`` or ``ConnectionBroke``."""
    timeout = aiohttp.ClientTimeout(connect=CONNECT_TIMEOUT)
    session = aiohttp.ClientSession(connector=_create_connector(address, context), timeout=timeout)
    url = URL(address.url + target, encoded=True)
    try:
        with _explain_errors(address):
            response = await session.request(method, url, headers=headers, data=body or None, allow_redirects=False)
        try:
            yield Response(response, address)
        finally:
            response.close()
    finally:
        with anyio.move_on_after(CONNECT_TIMEOUT, shield=True):
            await session.close()


def _create_connector(address: Address, context: ssl.SSLContext | None) -> aiohttp.BaseConnector:
    if address.socket:
        return aiohttp.UnixConnector(address.socket)
    return aiohttp.TCPConnector(ssl=context or True, socket_factory=_create_socket)


def _create_socket(target: aiohttp.AddrInfoType) -> socket.socket:
    created = socket.socket(*target[:3])
    for option in list_keepalive_options(KEEPALIVE_PROBES):
        created.setsockopt(*option)
    return created


@contextmanager
def _explain_errors(address: Address) -> Iterator[None]:
    try:
        yield
    except (aiohttp.ClientConnectorError, aiohttp.ServerTimeoutError) as error:
        raise NotSent(explain_connection(address, error.__cause__ or error)) from None
    except (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError, ValueError) as error:
        raise ConnectionBroke(f"the connection to the engine at {address} broke ({type(error).__name__})") from None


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
            fault = f"the certificate of {address} is not trusted ({cause.verify_message})"
            return "; ".join([fault, *getattr(cause, "__notes__", ()), remedy])  # A note names the trusted CAs.
        if isinstance(cause, ssl.SSLError):
            return f"TLS with {address} failed ({cause.reason}); check its port and the client certificate"
        cause = cause.__cause__ or cause.__context__
    return f"cannot connect to the engine at {address}; check that it runs and listens there"

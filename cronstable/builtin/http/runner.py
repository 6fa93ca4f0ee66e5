"""Runs a job as one HTTP request. The run lasts as long as its request, so no other daemon can follow it."""

from __future__ import annotations

import os
import socket
import ssl
from base64 import b64encode
from http.client import responses
from typing import Final, Literal
from urllib.parse import unquote, urlsplit

import anyio

from cronstable.api import (
    Host,
    HttpStream,
    InvalidSettings,
    Occurrence,
    PluginError,
    RunEnd,
    Seconds,
    SecretSource,
    StartRefused,
    StartRequest,
    WriteOutput,
)
from cronstable.builtin.http.body import list_escaped_forms, render_body
from cronstable.builtin.http.connections import Connections
from cronstable.builtin.http.settings import HEADER_VALUE, NEEDS_HTTPS, NOT_A_URL, HttpSettings, find_server

MIN_SECRET_LENGTH: Final = 4


class HttpRunner:
    """One request, which ``start`` builds and ``follow`` sends. Reasons show only the host and port of the URL."""

    def __init__(self, settings: HttpSettings, host: Host, connections: Connections) -> None:
        self._settings = settings
        self._host = host
        self._connections = connections
        self._url = ""
        self._server = ""
        self._tls: ssl.SSLContext | None = None
        self._headers = {
            "user-agent": "cronstable",
            "accept": "*/*",
            "connection": "keep-alive" if settings.keep_alive else "close",
            "accept-encoding": "identity",  # One piece of a compressed answer can unpack to 64 MiB.
        }
        self._content = b""
        self._hidden: list[bytes] = []
        self._sending = anyio.CancelScope()

    async def start(self, request: StartRequest) -> str:
        """Read the secrets and certificates, and render the body. The handle is the request's ``Idempotency-Key``."""
        settings = self._settings
        self._url = (await self._reveal("url", settings.url)).strip()
        self._server = settings.public_server or find_server(self._url) or ""
        if not self._server:
            raise StartRefused(f"`url` {NOT_A_URL}")
        secrets = {name: await self._reveal(f"secrets.{name}", source) for name, source in settings.secrets.items()}
        parts = urlsplit(self._url)
        if parts.scheme == "https":
            self._tls = await self._load_tls()
        elif settings.tls:
            raise StartRefused(f"`tls` {NEEDS_HTTPS}")
        hidden = [parts.path, parts.query]
        if parts.username is not None:
            password = parts.password or ""
            basic_auth = b64encode(unquote(f"{parts.username}:{password}").encode()).decode()
            hidden += [password, unquote(password), basic_auth]
        for secret in secrets.values():
            hidden += list_escaped_forms(secret)
        for name, source in settings.headers.items():
            value = self._headers[name.lower()] = (await self._reveal(f"headers.{name}", source)).strip()
            if not HEADER_VALUE.fullmatch(value):
                raise StartRefused(f"`headers.{name}` must be one line of printable ASCII")
            hidden += [value, value.split()[-1]]
        lines = (line for text in hidden for line in text.encode("utf-8", "replace").splitlines())
        self._hidden = sorted((line for line in lines if len(line) >= MIN_SECRET_LENGTH), key=len, reverse=True)
        self._headers["idempotency-key"] = request.occurrence.id
        if settings.body is not None:
            self._headers["content-type"] = settings.content_type
            self._content = render_body(settings.body, settings.content_type, request, secrets)
        return request.occurrence.id

    async def _load_tls(self) -> ssl.SSLContext | None:
        try:
            return await self._connections.load_tls(self._settings.tls)
        except PluginError as error:
            raise StartRefused(str(error)) from None
        except TimeoutError:
            raise StartRefused("the system's certificates could not be read in time") from None

    async def _reveal(self, key: str, source: SecretSource) -> str:
        try:
            return await source.reveal(self._host)
        except InvalidSettings as error:
            raise StartRefused(f"`{key}`: {error}") from None

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Send the request. This raises no ``OSError``, because the host would then have it sent again."""
        failure: str | None = "the request was cancelled"
        with self._sending:
            failure = await self._send(write)
        return RunEnd() if failure is None else RunEnd(1, f"{self._server} {failure}")

    async def _send(self, write: WriteOutput) -> str | None:
        settings = self._settings
        missing = "was not called: too many requests are open, and no connection became free"
        broken = "closed the connection without an answer"
        try:
            with anyio.fail_after(settings.timeout) as limit:
                async with self._connections.reserve(self._server, reuse=settings.keep_alive) as connection:
                    # The wait for a connection must not shorten the server's time.
                    limit.deadline = anyio.current_time() + settings.timeout
                    missing = "did not answer"
                    async with connection.stream(
                        settings.method,
                        self._url,
                        headers=self._headers,
                        content=self._content,
                        timeout=settings.timeout,
                        tls=self._tls,
                    ) as response:
                        missing = f"answered {response.status}, but did not finish the answer"
                        broken = f"answered {response.status}, but the answer broke off"
                        failure = _check_status(response.status, settings.expected)
                        await self._copy(response, "stdout" if failure is None else "stderr", write)
                    if response.status >= 400:
                        await connection.close()  # After an error, some servers close it without notice.
                    return failure
        except TimeoutError:
            return f"{missing} within {settings.timeout:g} s"
        except ConnectionResetError:
            return f"{broken}; the request may have been executed"
        except OSError as error:
            return f"cannot be reached: {_explain(error)}"

    async def _copy(self, response: HttpStream, stream: Literal["stdout", "stderr"], write: WriteOutput) -> None:
        try:
            async for line in response.lines:
                # Error pages often quote the request.
                for secret in self._hidden:
                    line = line.replace(secret, b"[redacted]")
                await write(stream, line + b"\n")
        except (TimeoutError, ConnectionResetError):
            raise
        except OSError:
            await write(stream, b"[.... the rest of the answer has too long a line or cannot be decoded ...]\n")

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Close the connection."""
        self._sending.cancel()

    async def find(self, occurrence: Occurrence) -> str | None:
        """Return None, because HTTP has no way to ask about an earlier request."""
        return None


def _check_status(status: int, expected: tuple[int, ...]) -> str | None:
    if status in (expected or range(200, 300)):
        return None
    answer = f"answered {status} {responses.get(status, '')}".rstrip()
    if 300 <= status < 400:
        return f"{answer}; redirects are not followed"
    return f"{answer}; expected {' or '.join(map(str, expected))}" if expected else answer


def _explain(error: BaseException) -> str:
    """Name the cause of a failed connection. The client's own message may contain the URL."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({error.verify_message}); for a private CA, set `tls.ca`"
        case ssl.SSLError():
            return f"the TLS handshake failed ({error.reason})"
        case socket.gaierror():
            return "its name cannot be resolved"
        case OSError(errno=int(number)):
            return os.strerror(number)
        case BaseExceptionGroup():
            return _explain(error.exceptions[0])
    cause = error.__cause__ or error.__context__
    return type(error).__name__ if cause is None else _explain(cause)

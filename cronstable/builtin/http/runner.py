"""Runs a job as one HTTP request. The run lasts as long as its connection, so no other daemon can follow it."""

from __future__ import annotations

import os
import socket
import ssl
from http.client import responses
from typing import Final, Literal, cast
from urllib.parse import urlsplit

import anyio
from anyio.lowlevel import RunVar

from cronstable.api import (
    Host,
    HttpStream,
    HttpStreams,
    InvalidSettings,
    Occurrence,
    RunEnd,
    Seconds,
    SecretSource,
    StartRefused,
    StartRequest,
    WriteOutput,
)
from cronstable.builtin.http.body import render_body
from cronstable.builtin.http.settings import HEADER_VALUE, NOT_A_URL, HttpSettings, find_server

MAX_REQUESTS: Final = 100
"""The size of the client's connection pool. Further requests wait here, because the pool's own queue is slow."""
MIN_SECRET_LENGTH: Final = 4

_TLS: Final = ssl.create_default_context()
"""The host keeps a connection pool per context. With their own, hanging jobs cannot delay a lease renewal."""
_SLOTS: Final = RunVar[anyio.Semaphore]("http_slots")


def _get_slots() -> anyio.Semaphore:
    if _SLOTS.get(None) is None:
        _SLOTS.set(anyio.Semaphore(MAX_REQUESTS))
    return _SLOTS.get()


class HttpRunner:
    """One request, which ``start`` builds and ``follow`` sends. Reasons show only the host and port of the URL."""

    def __init__(self, settings: HttpSettings, host: Host) -> None:
        self._settings = settings
        self._host = host
        self._url = ""
        # A kept connection may be closed by the server just as the next run uses it.
        self._headers = {"user-agent": "cronstable", "connection": "close"}
        self._content = b""
        self._hidden: list[bytes] = []
        self._sending = anyio.CancelScope()

    async def start(self, request: StartRequest) -> str:
        """Read the secrets and render the body."""
        settings = self._settings
        self._url = await self._reveal("url", settings.url)
        if find_server(self._url) is None:
            raise StartRefused(f"`url` {NOT_A_URL}")
        secrets = {name: await self._reveal(f"secrets.{name}", source) for name, source in settings.secrets.items()}
        parts = urlsplit(self._url)
        hidden = [*secrets.values(), parts.path, parts.query, parts.password or ""]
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
        return f"{request.occurrence.id}-{request.occurrence.attempt}"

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
        return RunEnd() if failure is None else RunEnd(1, f"{find_server(self._url)} {failure}")

    async def _send(self, write: WriteOutput) -> str | None:
        settings, http = self._settings, cast(HttpStreams, self._host.http)
        missing = f"was not called: none of {MAX_REQUESTS} connections became free"
        broken = "closed the connection without an answer"
        try:
            with anyio.fail_after(settings.timeout):
                async with _get_slots():
                    missing = "did not answer"
                    async with http.stream(
                        settings.method,
                        self._url,
                        headers=self._headers,
                        content=self._content,
                        timeout=settings.timeout,
                        tls=_TLS,
                    ) as response:
                        missing = f"answered {response.status}, but did not finish the answer"
                        broken = f"answered {response.status}, but the answer broke off"
                        failure = _check_status(response.status, settings.expected)
                        await self._copy(response, "stdout" if failure is None else "stderr", write)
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
            return f"its certificate is not trusted ({error.verify_message})"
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

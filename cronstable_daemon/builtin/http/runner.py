"""Runs a job as one HTTP request. The run lasts as long as its request, so no other daemon can follow it."""

import json
import math
import ssl
from base64 import b64encode
from collections.abc import Iterator
from functools import partial
from http.client import responses
from typing import Literal
from urllib.parse import unquote, urlsplit

import anyio

from cronstable.api import (
    Host,
    InvalidSettings,
    Occurrence,
    PluginError,
    RunEnd,
    Seconds,
    SecretSource,
    StartRefused,
    StartRequest,
    WriteOutput,
    explain_connection_error,
    is_secret_variable,
    list_secret_parts,
    parse_retry_after,
)
from cronstable_daemon.builtin.http.answer import copy_answer
from cronstable_daemon.builtin.http.body import render_body
from cronstable_daemon.builtin.http.connections import ConnectionPool
from cronstable_daemon.builtin.http.preview import format_request
from cronstable_daemon.builtin.http.settings import HEADER_VALUE, NEEDS_HTTPS, NOT_A_URL, HttpSettings, find_server


class HttpRunner:
    """One request, which ``start`` builds and ``follow`` sends. Reasons show only the host and port of the URL."""

    def __init__(self, settings: HttpSettings, host: Host, connections: ConnectionPool) -> None:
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
            "accept-encoding": "identity",
        }
        self._content = b""
        self._secrets: list[str] = []
        self._retry_after: Seconds | None = None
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
        self._secrets += secrets.values()
        for name, source in settings.headers.items():
            value = self._headers[name.lower()] = (await self._reveal(f"headers.{name}", source)).strip()
            if not HEADER_VALUE.fullmatch(value):
                raise StartRefused(f"`headers.{name}` must be one line of printable ASCII")
        key = request.occurrence.id
        self._headers["idempotency-key"] = f'"{key}"' if settings.quote_key else key
        if request.params:
            self._headers["cronstable-params"] = json.dumps(dict(request.params), separators=(",", ":"))
        if settings.body is not None:
            variables = [*request.variables.items(), *((name, value) for _, name, value in settings.body.variables)]
            self._secrets += (value for name, value in variables if is_secret_variable(name, value))
            self._headers["content-type"] = settings.content_type
            self._content = render_body(settings.body, settings.content_type, request, secrets)
        return key

    async def preview(self, request: StartRequest) -> str:
        """Return the request as text without secrets, and send nothing. Raise ``StartRefused`` as a start would."""
        await self.start(request)
        return format_request(self._settings, self._url, self._headers, request)

    def _list_hidden(self) -> Iterator[str]:
        """Yield the strings to mask in the answer. Ordinary words of a non-secret URL or header stay visible."""
        settings = self._settings
        url = urlsplit(self._url)
        for text in (url.path, url.query):
            yield from list_secret_parts(text, keep_words=settings.public_server is not None)
        if url.username is not None:
            login = f"{url.username}:{url.password or ''}"
            yield b64encode(unquote(login).encode()).decode()
            yield from list_secret_parts(login, keep_words=False)
        for name in settings.headers:
            value = self._headers[name.lower()]
            is_secret = name in settings.secret_headers or is_secret_variable(name, value)
            yield value.split()[-1]
            yield from list_secret_parts(value, keep_words=not is_secret)
        for secret in self._secrets:
            yield from list_secret_parts(secret, keep_words=False)

    async def _load_tls(self) -> ssl.SSLContext | None:
        try:
            return await self._connections.load_tls(self._settings.tls)
        except PluginError as error:
            raise StartRefused(str(error)) from None
        except TimeoutError:
            raise StartRefused("the system's certificates could not be read in time") from None
        except OSError as error:
            raise StartRefused(f"the system's certificates cannot be read: {error.strerror}") from None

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
        return RunEnd() if failure is None else RunEnd(1, f"{self._server} {failure}", self._retry_after)

    async def _send(self, write: WriteOutput) -> str | None:
        settings = self._settings
        missing = "was not called: too many requests are open, and no connection became free"
        status = None
        reservation = self._connections.reserve(self._server, reuse=settings.keep_alive, use_proxy=settings.use_proxy)
        try:
            with anyio.fail_after(settings.timeout) as limit:
                async with reservation as connection:
                    # The wait for a connection must not shorten the server's time. Until the answer begins, the
                    # client's own timeout applies, because the client can tell a silent proxy from a silent server.
                    deadline = anyio.current_time() + settings.timeout
                    limit.deadline = math.inf
                    missing = "did not answer"
                    async with connection.stream(
                        settings.method,
                        self._url,
                        headers=self._headers,
                        content=self._content,
                        timeout=settings.timeout,
                        tls=self._tls,
                    ) as response:
                        limit.deadline = deadline
                        missing = f"answered {response.status}, but did not finish the answer"
                        status = response.status
                        self._retry_after = parse_retry_after(response.headers, self._host.clock.now().wall)
                        failure = _check_status(status, settings.expected)
                        stream: Literal["stdout", "stderr"] = "stdout" if failure is None else "stderr"
                        await copy_answer(response, self._list_hidden(), partial(write, stream))
                    if response.status >= 400:
                        await connection.close()  # After an error, some servers close it without notice.
                    return failure
        except TimeoutError:
            return f"{missing} within {settings.timeout:g} s"
        except OSError as error:
            if status is not None:
                return f"answered {status}, but the answer broke off; the request may have been executed"
            if isinstance(error, ConnectionResetError):
                return "closed the connection without an answer; the request may have been executed"
            return f"cannot be reached: {explain_connection_error(error, '`tls.ca`')}"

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

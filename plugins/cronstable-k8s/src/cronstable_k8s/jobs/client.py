"""Sends the runner's requests to one apiserver, and limits how many are in flight."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final
from urllib.parse import urlencode

import anyio
import msgspec

from cronstable.api import Clock, HttpByteStream, HttpResponse, HttpStream, RunnerUnavailable, Seconds
from cronstable_k8s.answers import decode_status, find_missing_permission, parse_retry_after
from cronstable_k8s.transport import Transport

TIMEOUT: Final[Seconds] = 15.0
STREAM_DURATION: Final = 120
"""The seconds after which a watch or a silent log is opened again. A dead connection is noticed by then."""
MAX_REQUESTS: Final = 4
"""The limit for each of creations, other requests and reads of logs. None of them waits for another kind."""
MAX_LOG_STREAMS: Final = 32
TRIES: Final = 6
PAGE_SIZE: Final = 250


class Forbidden(RunnerUnavailable):
    """HTTP 403. It can be temporary while the apiserver starts."""


class NotFound(RunnerUnavailable):
    """HTTP 404 from the apiserver itself."""


class NotSent(RunnerUnavailable):
    """The request has certainly not reached the apiserver."""


class _Page(msgspec.Struct):
    metadata: dict[str, object]
    items: list[msgspec.Raw]


def check(answer: HttpResponse) -> bytes:
    """Return the content of a successful answer, or raise ``RunnerUnavailable``.

    The error leaves out the server's message, which may quote a Job's secrets. It keeps only a missing permission.
    """
    if 200 <= answer.status < 300:
        return answer.content
    text = f"the apiserver answered {answer.status}"
    if answer.status == 401:
        text = "the apiserver does not accept the credentials (401)"
    elif permission := find_missing_permission(answer):
        text += f": {permission}"
    if answer.status == 404 and decode_status(answer):
        raise NotFound(text)
    raise Forbidden(text) if answer.status == 403 else RunnerUnavailable(text)


def decode[T](content: bytes | msgspec.Raw, kind: type[T]) -> T:
    """Decode an object, or raise ``RunnerUnavailable``."""
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.DecodeError, UnicodeError:
        raise RunnerUnavailable("the apiserver's answer cannot be understood") from None


def find_delay(answer: HttpResponse) -> Seconds | None:
    """Return the wait after which the apiserver wants a request repeated, or None if it does not."""
    # Concurrent creations conflict when they update a quota.
    conflict = answer.status == 409 and decode_status(answer).get("reason") == "Conflict"
    if not conflict and answer.status != 429:
        return None
    return min(parse_retry_after(answer.headers.get("retry-after")), TIMEOUT)


def describe_error(error: OSError) -> str:
    """Describe a failed request."""
    if isinstance(error, RunnerUnavailable):
        return str(error)
    return f"no answer from the apiserver ({str(error) or type(error).__name__})"


class Client:
    """Streams have transports of their own, because a pool with many open connections slows every request."""

    def __init__(self, clock: Clock, requests: Transport, watches: Transport, logs: Transport) -> None:
        self._clock, self._requests, self._watches, self._logs = clock, requests, watches, logs
        self._others = anyio.Semaphore(MAX_REQUESTS)
        self.creations = anyio.Semaphore(MAX_REQUESTS)
        self.log_reads = anyio.Semaphore(MAX_REQUESTS)
        self.log_streams = anyio.Semaphore(MAX_LOG_STREAMS)

    async def send(self, method: str, path: str, body: object = None) -> HttpResponse:
        """Send one request, or raise ``RunnerUnavailable``. The caller limits concurrency."""
        content = b"" if body is None else msgspec.json.encode(body)
        try:
            return await self._requests.request(method, path, content, timeout=TIMEOUT)
        except (TimeoutError, ConnectionResetError, ssl.SSLError) as error:
            raise RunnerUnavailable(describe_error(error)) from None
        except OSError as error:
            raise NotSent(f"the apiserver cannot be reached ({str(error) or type(error).__name__})") from None

    async def call(self, method: str, path: str, body: object = None) -> bytes:
        """Return a request's content, or raise ``RunnerUnavailable``. Repeat it while the apiserver asks for that."""
        async with self._others:
            for left in reversed(range(TRIES)):
                answer = await self.send(method, path, body)
                if not left or (delay := find_delay(answer)) is None:
                    break
                await self._clock.sleep(delay)
            return check(answer)

    async def get[T](self, path: str, kind: type[T]) -> T | None:
        """Read an object. Return None if it does not exist."""
        try:
            return decode(await self.call("GET", path), kind)
        except NotFound:
            return None

    async def list_all[T](self, path: str, kind: type[T], **query: str) -> tuple[list[T], str]:
        """Read all pages of a list. Return its items and its resourceVersion."""
        items: list[T] = []
        while True:
            page = decode(await self.call("GET", f"{path}?{urlencode(query)}&limit={PAGE_SIZE}"), _Page)
            items += (decode(item, kind) for item in page.items)
            if not page.metadata.get("continue"):
                return items, str(page.metadata.get("resourceVersion", ""))
            query["continue"] = str(page.metadata["continue"])

    @asynccontextmanager
    async def stream(self, path: str, **query: object) -> AsyncIterator[AsyncIterator[bytes]]:
        """Stream the lines of a watch. Failures raise ``OSError``."""
        async with _open(self._watches, f"{path}?{urlencode(query)}") as stream:
            yield stream.lines

    @asynccontextmanager
    async def stream_log(self, path: str, **query: object) -> AsyncIterator[AsyncIterator[bytes]]:
        """Stream the pieces of a log as they arrive. Failures raise ``OSError``."""
        async with _open(self._logs, f"{path}?{urlencode(query)}") as stream:
            assert isinstance(stream, HttpByteStream)
            yield stream.pieces


@asynccontextmanager
async def _open(transport: Transport, url: str) -> AsyncIterator[HttpStream]:
    async with transport.stream(url, timeout=TIMEOUT, duration=STREAM_DURATION) as stream:
        if stream.status >= 300:
            with anyio.fail_after(TIMEOUT):
                check(HttpResponse(stream.status, stream.headers, b"".join([line async for line in stream.lines])))
        yield stream

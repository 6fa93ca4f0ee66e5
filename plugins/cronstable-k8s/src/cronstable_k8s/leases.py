"""A client for one ``coordination.k8s.io/v1`` Lease: sends the requests and interprets the apiserver's answers."""

import json
import math
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Final
from urllib.parse import quote, urlencode

from msgspec import Struct, ValidationError

from cronstable.api import Host, HttpResponse, Json, Seconds, StoreFull, StoreUnavailable
from cronstable_k8s.answers import decode_status, extract_message, parse_retry_after
from cronstable_k8s.record import Lease, parse_http_date
from cronstable_k8s.transport import Transport

MAX_RETRY_AFTER: Seconds = 10.0
"""Longest ``Retry-After`` that is honoured, in seconds. A longer pause would lose the lease."""

WRITE_METHODS: Final = frozenset({"POST", "PUT"})

TOO_LARGE: Final = ("metadata.annotations: Too long", "request is too large", "message larger than max")
"""Parts of the messages with which the apiserver or its etcd refuses an object for its size."""
NO_SPACE: Final = "database space exceeded"


class Absent(Struct, frozen=True):
    """The Lease does not exist. ``at`` is the server's Unix time, if known."""

    at: float | None = None


class Conflict(Struct, frozen=True):
    """The write was rejected because the Lease changed after it was read."""


type ReadResult = Lease | Absent


class Denied(StoreUnavailable):
    """HTTP 401. An immediate retry would not help."""


class NotAllowed(StoreUnavailable):
    """HTTP 403. It can be temporary while the apiserver starts."""


class LeaseClient:
    """Reads and writes one Lease, allowing ``timeout`` seconds per request. Failures raise ``StoreUnavailable``."""

    def __init__(self, host: Host, name: str, *, timeout: Seconds) -> None:
        self._host = host
        self._timeout = timeout
        self.name = name
        self.namespace = ""
        self._transport: Transport | None = None
        self._collection_path = self._lease_path = ""
        self._retry_at = -math.inf

    def connect(self, transport: Transport, namespace: str) -> None:
        """Set the transport and the namespace. Call this before any request."""
        self._transport = transport
        self.namespace = namespace
        self._collection_path = f"/apis/coordination.k8s.io/v1/namespaces/{quote(namespace, safe='')}/leases"
        self._lease_path = f"{self._collection_path}/{quote(self.name, safe='')}"

    async def get(self) -> ReadResult:
        """Read the Lease."""
        answer = await self._request("GET", self._lease_path)
        if _is_absent(answer, self.name):
            return Absent(parse_http_date(answer.headers.get("date")))
        if answer.status != 200:
            raise self._build_error("GET", answer)
        return _decode_lease(answer)

    async def create(self, body: Mapping[str, Json]) -> Lease | Conflict:
        """Create the Lease, or return ``Conflict`` if it exists."""
        answer = await self._request("POST", self._collection_path, body)
        if answer.status == 409:
            return Conflict()
        if answer.status != 201:
            raise self._build_error("POST", answer)
        return _decode_lease(answer)

    async def replace(self, body: Mapping[str, Json]) -> Lease | Conflict:
        """Replace the Lease whose uid and resourceVersion ``body`` carries."""
        answer = await self._request("PUT", self._lease_path, body)
        if answer.status == 409 or _is_absent(answer, self.name):
            return Conflict()
        if answer.status == 500 and NO_SPACE in (message := extract_message(answer)):
            # etcd applies the write that exceeds its quota, and reports the error anyway. Only a read can tell.
            found = await self.get()
            if isinstance(found, Absent) or found.version != Lease.of(body).version:
                return Conflict()
            raise StoreFull(f"PUT: {message[:300]}; compact and defragment the cluster's etcd, and disarm its alarm")
        if answer.status != 200:
            # 201 is an error too: it would mean a new object, not the one that was read.
            raise self._build_error("PUT", answer)
        return _decode_lease(answer)

    @asynccontextmanager
    async def watch(self, version: str, duration: Seconds) -> AsyncIterator[AsyncIterator[ReadResult]]:
        """Stream the Lease's changes after ``version`` for up to ``duration`` seconds."""
        query = {
            "watch": "true",
            "fieldSelector": f"metadata.name={self.name}",
            "resourceVersion": version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(max(1, math.ceil(duration))),
        }
        await self._wait_for_retry()
        try:
            async with self._connected.stream(
                f"{self._collection_path}?{urlencode(query)}", timeout=self._timeout, duration=duration
            ) as stream:
                if stream.status == 403:
                    raise NotAllowed("a watch is not allowed")
                if stream.status != 200:
                    raise StoreUnavailable(f"a watch was answered with HTTP {stream.status}")
                async with aclosing(_decode_events(stream.lines)) as events:
                    yield events
        except OSError as error:
            raise StoreUnavailable(f"the watch broke: {_describe(error)}") from None

    @property
    def _connected(self) -> Transport:
        if self._transport is None:
            raise StoreUnavailable("not connected yet")
        return self._transport

    async def _request(self, method: str, path: str, body: Mapping[str, Json] | None = None) -> HttpResponse:
        content = b"" if body is None else json.dumps(body).encode()
        await self._wait_for_retry()
        ambiguous = method in WRITE_METHODS
        try:
            answer = await self._connected.request(method, path, content, timeout=self._timeout)
        except TimeoutError:
            raise StoreUnavailable(
                f"{method}: no answer from the apiserver within {self._timeout:g} s", ambiguous=ambiguous
            ) from None
        except OSError as error:
            raise StoreUnavailable(f"{method}: {_describe(error)}", ambiguous=ambiguous) from None
        if answer.status == 429 or (answer.status >= 500 and "retry-after" in answer.headers):
            pause = min(parse_retry_after(answer.headers.get("retry-after")), MAX_RETRY_AFTER)
            self._retry_at = self._host.clock.now().boot + pause
        return answer

    async def _wait_for_retry(self) -> None:
        """Wait until the last ``Retry-After`` has passed. The wait counts against the caller's deadline."""
        pause = self._retry_at - self._host.clock.now().boot
        if pause > 0:
            await self._host.clock.sleep(pause)

    def _build_error(self, method: str, answer: HttpResponse) -> StoreUnavailable:
        message = " ".join(extract_message(answer).split())[:300]
        text = f"{method}: the apiserver says {answer.status}: {message}"
        if answer.status == 401:
            return Denied(f"{method}: the apiserver does not accept our credentials (401): {message}")
        if answer.status == 403:
            return NotAllowed(f"{method}: not allowed (403): {message}")
        is_too_large = answer.status == 413 or any(part in message for part in TOO_LARGE)
        if method in WRITE_METHODS and is_too_large:
            return StoreFull(f"{text}; remove other annotations from the Lease, or raise the limit of the server")
        if answer.status == 404 and self.namespace in message:
            text = f"{method}: is there a namespace {self.namespace}? {message}"
        # A write may have succeeded despite a 504, or despite any 5xx from a proxy.
        return StoreUnavailable(text, ambiguous=method in WRITE_METHODS and answer.status >= 500)


async def _decode_events(lines: AsyncIterator[bytes]) -> AsyncGenerator[ReadResult]:
    async for line in lines:
        try:
            event = json.loads(line)
            kind, document = event["type"], event["object"]
            if kind in ("ADDED", "MODIFIED"):
                yield Lease.of(document)
            elif kind == "DELETED":
                yield Absent()
            elif kind != "BOOKMARK":
                # An ERROR event, such as 410 for an expired version. The caller reads the Lease again.
                return
        except ValueError, KeyError, TypeError, RecursionError, ValidationError:
            raise StoreUnavailable("a watch was answered with something else") from None


def _decode_lease(answer: HttpResponse) -> Lease:
    try:
        return Lease.of(json.loads(answer.content), parse_http_date(answer.headers.get("date")))
    except ValueError, RecursionError, ValidationError:
        raise StoreUnavailable("the apiserver answered with something that is not a Lease", ambiguous=True) from None


def _is_absent(answer: HttpResponse, name: str) -> bool:
    """Return True for a 404 about this Lease. A 404 about the namespace or from a proxy does not count."""
    details = decode_status(answer).get("details") if answer.status == 404 else None
    return isinstance(details, Mapping) and details.get("kind") == "leases" and details.get("name") == name


def _describe(error: OSError) -> str:
    return str(error) or type(error).__name__

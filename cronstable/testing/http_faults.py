"""Fault injection for stores that use HTTP.

    host = FakeHost(clock, http=FaultyHttp(real, {("POST", 3): Status(401)}, clock))

A plan counts the requests of each method from 1. A callable plan receives the method, the URL and that number.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final, assert_never
lazy import ssl

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import Http, HttpResponse


@dataclass(frozen=True, slots=True)
class Status:
    """The caller receives this response instead of the real one. If ``committed``, the server applies the request."""

    status: int
    content: bytes = b""
    headers: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    committed: bool = False


@dataclass(frozen=True, slots=True)
class Refused:
    """The connection is refused, so the request is not sent."""


@dataclass(frozen=True, slots=True)
class Reset:
    """The connection is reset after sending. If ``committed``, the server applies the request."""

    committed: bool = False


@dataclass(frozen=True, slots=True)
class Silence:
    """The request times out. If ``committed``, the server applies it."""

    committed: bool = False


@dataclass(frozen=True, slots=True)
class Late:
    """The request is delayed by ``before`` seconds and the response by ``after``. The timeout still applies."""

    before: Seconds = 0.0
    after: Seconds = 0.0


@dataclass(frozen=True, slots=True)
class Twice:
    """The request reaches the server twice. The second response is discarded."""


@dataclass(frozen=True, slots=True)
class Cut:
    """The response body is truncated to ``after`` bytes, without an error."""

    after: int = 0


@dataclass(frozen=True, slots=True)
class Page:
    """A proxy answers with status 200 and its own HTML page."""

    content: bytes = b"<html><body>Please log in</body></html>"


HttpFault = Status | Refused | Reset | Silence | Late | Twice | Cut | Page

type HttpPlan = Mapping[tuple[str, int], HttpFault] | Callable[[str, str, int], HttpFault | None]
"""The fault to inject, by HTTP method and request number."""

STATUSES: Final = (401, 403, 409, 429, 500, 502, 503, 504)
"""The error statuses that every HTTP store must handle."""

WITHOUT_AN_ANSWER: Final[tuple[HttpFault, ...]] = (
    *(Status(status) for status in STATUSES),
    Refused(),
    Reset(),
    Reset(committed=True),
    Silence(),
    Silence(committed=True),
    Cut(),
    Page(),
)
"""Faults without a usable response. A store must raise ``StoreUnavailable`` or report a known state, never ``Held``."""


class FaultyHttp:
    """An ``Http`` that wraps another one and injects the faults of a plan. ``requests`` records (method, URL)."""

    def __init__(self, http: Http, plan: HttpPlan, clock: Clock) -> None:
        self.http = http
        self.plan = plan
        self.clock = clock
        self.requests: list[tuple[str, str]] = []

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] = MappingProxyType({}),
        content: bytes = b"",
        timeout: Seconds,
        tls: ssl.SSLContext | None = None,
    ) -> HttpResponse:

        async def send() -> HttpResponse:
            return await self.http.request(method, url, headers=headers, content=content, timeout=timeout, tls=tls)

        match self._next_fault(method, url):
            case None:
                return await send()
            case Status(status, text, extra, committed):
                if committed:
                    await send()
                return HttpResponse(status, dict(extra), text)
            case Refused():
                raise ConnectionRefusedError(f"injected: {method} {url}: connection refused")
            case Reset(committed):
                if committed:
                    await send()
                raise ConnectionResetError(f"injected: {method} {url}: the connection broke")
            case Silence(committed):
                if committed:
                    await send()
                await self.clock.sleep(timeout)
                raise TimeoutError(f"injected: {method} {url}: no answer")
            case Late(before, after):
                return await self._send_late(send, before, after, timeout)
            case Twice():
                answer = await send()
                await send()
                return answer
            case Cut(after):
                answer = await send()
                return HttpResponse(answer.status, answer.headers, answer.content[:after])
            case Page(page):
                return HttpResponse(200, {"content-type": "text/html"}, page)
            case other:
                assert_never(other)

    async def _send_late(
        self, send: Callable[[], Awaitable[HttpResponse]], before: Seconds, after: Seconds, timeout: Seconds
    ) -> HttpResponse:
        await self.clock.sleep(min(before, timeout))
        if before > timeout:
            raise TimeoutError("injected: the request is still on its way")
        answer = await send()
        await self.clock.sleep(min(after, timeout - before))
        if before + after > timeout:
            raise TimeoutError("injected: the answer is still on its way")
        return answer

    def _next_fault(self, method: str, url: str) -> HttpFault | None:
        self.requests.append((method, url))
        number = sum(1 for earlier, _ in self.requests if earlier == method)
        if isinstance(self.plan, Mapping):
            return self.plan.get((method, number))
        return self.plan(method, url, number)

"""Harnesses for a ``CasStore``. They need no code that is specific to the store."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager

from cronstable.election.cas.layout import COUNTERS, LEASE, decode_lease
from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import LeaseRecord, Seen
from cronstable.system.clock import SystemClock
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost, RealHttp
from cronstable.testing.proxy import TcpProxy


class CasHarness:
    """The harness of a ``CasStore`` for all suites. Add ``outage`` in a subclass, or use ``CasServerHarness``.

    ``make_store`` returns a new handle on one election, which must be empty at first. The kit closes the handles.
    """

    def __init__(self, make_store: Callable[[FakeHost], CasStore]) -> None:
        self._make_store = make_store
        self._clock = VirtualClock(time=lambda: SystemClock().now().boot)
        self._handles = 0

    def store(self) -> CasStore:
        return self._open()

    async def record(self) -> LeaseRecord | None:
        _, current = decode_lease((await self._read(LEASE))[LEASE])
        return current.record if isinstance(current, Seen) else None

    async def delete(self) -> None:
        await self._overwrite({LEASE: None})

    async def garble(self) -> None:
        await self._overwrite({LEASE: b"not a lease"})

    @asynccontextmanager
    async def rollback(self) -> AsyncIterator[None]:
        before = await self._read(LEASE, COUNTERS)
        yield
        await self._overwrite(before)

    async def pass_time(self, seconds: Seconds) -> None:
        self._clock.advance(seconds)

    def _open(self) -> CasStore:
        self._handles += 1
        return self._make_store(FakeHost(self._clock, f"node-{self._handles}", http=RealHttp()))

    async def _read(self, *keys: str) -> dict[str, bytes | None]:
        async with aclosing(self._open()) as store:
            return {**dict.fromkeys(keys), **await store.get(keys)}

    async def _overwrite(self, values: dict[str, bytes | None]) -> None:
        async with aclosing(self._open()) as store:
            assert await store.swap(f"test/{self._handles}", None, b"edit", values), "swap did not create a new key"


class CasServerHarness(CasHarness):
    """The harness of a ``CasStore`` on a real server. ``make_store`` must connect to ``proxy.port``."""

    def __init__(self, make_store: Callable[[FakeHost], CasStore], proxy: TcpProxy) -> None:
        super().__init__(make_store)
        self._proxy = proxy

    def outage(self) -> AbstractAsyncContextManager[None]:
        return self._proxy.outage()

    def silence(self) -> AbstractAsyncContextManager[None]:
        return self._proxy.silence()

    def cut_connection(self, after: int) -> AbstractAsyncContextManager[Callable[[], bool]]:
        return self._proxy.cut(after)

    def connections(self) -> int:
        return self._proxy.connections()

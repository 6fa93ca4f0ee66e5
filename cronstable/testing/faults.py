"""Fault injection for any lease or state store: lost requests and answers, delays, stale reads and tampering."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import assert_never

import anyio

from cronstable.model.clock import Clock, Seconds
from cronstable.model.lease import Grant, Holder, Observation, Seen, StoreUnavailable
from cronstable.plugin.contract.lease_store import LeaseStore, SupportsClose
from cronstable.plugin.contract.state_store import Document, StateStore, StoredRecord, StoreInfo


@dataclass(frozen=True, slots=True)
class LoseRequest:
    """The call raises ``StoreUnavailable`` at once and does not reach the store."""


@dataclass(frozen=True, slots=True)
class LoseAnswer:
    """The store applies the request, but the call raises an ambiguous ``StoreUnavailable``."""


@dataclass(frozen=True, slots=True)
class Hang:
    """The call never returns. If ``committed``, the store still applies the request."""

    committed: bool = False


@dataclass(frozen=True, slots=True)
class Delay:
    """The request is delayed by ``before`` seconds and its answer by ``after`` seconds."""

    before: Seconds = 0.0
    after: Seconds = 0.0


@dataclass(frozen=True, slots=True)
class Stale:
    """``observe`` repeats its previous answer, if there is one. Other calls are not affected."""


@dataclass(frozen=True, slots=True)
class Raise:
    """The call raises ``error``. Use it to test unexpected exception types."""

    error: Exception


@dataclass(frozen=True, slots=True)
class Tamper:
    """``act`` runs just before the request reaches the store, for example to delete or edit the record."""

    act: Callable[[], object]


Fault = LoseRequest | LoseAnswer | Hang | Delay | Stale | Raise | Tamper

type Plan = Mapping[tuple[str, int], Fault] | Callable[[str, int], Fault | None]
"""The fault to inject, by method name and call number. The calls of each method are counted from 1."""


class Faulty:
    """The base class of stores that inject faults. While ``down`` is True, every call fails at once.

    ``calls`` records the boot time and the method name of each call.
    """

    def __init__(self, plan: Plan, clock: Clock) -> None:
        self.plan = plan
        self.clock = clock
        self.down = False
        self.calls: list[tuple[float, str]] = []

    def count(self, operation: str) -> int:
        """Return how often the method ``operation`` was called."""
        return sum(1 for _, name in self.calls if name == operation)

    def _next_fault(self, operation: str) -> Fault | None:
        self.calls.append((self.clock.now().boot, operation))
        if self.down:
            return LoseRequest()
        number = self.count(operation)
        if isinstance(self.plan, Mapping):
            return self.plan.get((operation, number))
        return self.plan(operation, number)

    async def _call[T](self, operation: str, call: Callable[[], Awaitable[T]]) -> T:
        return await self._apply(self._next_fault(operation), call)

    async def _apply[T](self, fault: Fault | None, call: Callable[[], Awaitable[T]]) -> T:
        match fault:
            case None | Stale():
                return await call()
            case LoseRequest():
                raise StoreUnavailable("injected: the request was lost")
            case LoseAnswer():
                await call()
                raise StoreUnavailable("injected: the answer was lost", ambiguous=True)
            case Hang(committed):
                if committed:
                    await call()
                await anyio.sleep_forever()
            case Delay(before, after):
                await self.clock.sleep(before)
                answer = await call()
                await self.clock.sleep(after)
                return answer
            case Raise(error):
                raise error
            case Tamper(act):
                act()
                return await call()
            case _:
                assert_never(fault)
        raise StoreUnavailable("injected: the request hung")


class FaultyStore(Faulty):
    """A ``LeaseStore`` that wraps another one and injects the faults of a plan."""

    def __init__(self, store: LeaseStore, plan: Plan, clock: Clock) -> None:
        super().__init__(plan, clock)
        self.store = store
        self._last_read: Observation | None = None

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        return await self._call("acquire", lambda: self.store.acquire(me, ttl, nonce=nonce, over=over))

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        return await self._call("renew", lambda: self.store.renew(grant, nonce=nonce))

    async def observe(self) -> Observation:
        fault = self._next_fault("observe")
        if isinstance(fault, Stale) and self._last_read is not None:
            return self._last_read
        self._last_read = await self._apply(fault, self.store.observe)
        return self._last_read

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        await self._call("release", lambda: self.store.release(grant, returned))

    async def aclose(self) -> None:
        """Close the wrapped store, if it can be closed. No fault applies to this call."""
        if isinstance(self.store, SupportsClose):
            await self.store.aclose()


class FaultyStateStore(Faulty):
    """A ``StateStore`` that wraps another one and injects the faults of a plan, also into its leases.

    ``Stale`` does not affect streams and documents.
    """

    def __init__(self, store: StateStore, plan: Plan, clock: Clock) -> None:
        super().__init__(plan, clock)
        self.store = store

    async def open(self) -> StoreInfo:
        return await self._call("open", self.store.open)

    async def aclose(self) -> None:
        """Close the wrapped store. No fault applies to this call."""
        await self.store.aclose()

    async def append(self, stream: str, data: bytes) -> str:
        return await self._call("append", lambda: self.store.append(stream, data))

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        return await self._call("read", lambda: self.store.read(stream, limit=limit, after=after))

    async def trim(self, stream: str, keep: int) -> None:
        await self._call("trim", lambda: self.store.trim(stream, keep))

    async def put_aside(self, stream: str, name: str) -> None:
        await self._call("put_aside", lambda: self.store.put_aside(stream, name))

    async def get(self, document: str) -> Document | None:
        return await self._call("get", lambda: self.store.get(document))

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        return await self._call("put", lambda: self.store.put(document, data, expect))

    async def delete(self, document: str, expect: str) -> bool:
        return await self._call("delete", lambda: self.store.delete(document, expect))

    async def streams(self, prefix: str = "") -> Sequence[str]:
        return await self._call("streams", lambda: self.store.streams(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        return await self._call("documents", lambda: self.store.documents(prefix))

    def lease(self, name: str) -> LeaseStore:
        return _FaultyLease(self.store.lease(name), self)


class _FaultyLease(FaultyStore):
    """A lease that shares the plan, the call counts and the outages of its ``FaultyStateStore``."""

    def __init__(self, store: LeaseStore, owner: FaultyStateStore) -> None:
        super().__init__(store, owner.plan, owner.clock)
        self._owner = owner

    def _next_fault(self, operation: str) -> Fault | None:
        return self._owner._next_fault(operation)

"""Tests state store leases used as locks."""

import logging
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import Mock

import anyio

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.model.lease import Grant, StoreUnavailable, Vacant
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.engine.state.locks import Busy, Lock, StoreLeases

TTL = 30.0


class Ids:
    def __init__(self, name: str) -> None:
        self._name, self._n = name, 0

    def token(self, nbytes: int = 6) -> str:
        self._n += 1
        return f"{self._name}{self._n}"


class Connection:
    """One process's store connection. If ``loses_answers`` is set, calls take effect but their answers are lost."""

    def __init__(self, store: MemoryStateStore, clock: VirtualClock, name: str) -> None:
        self.loses_answers = False
        self.open = True
        self._store = store
        self.leases = StoreLeases(
            find=self._find, clock=clock, ids=Ids(name), log=logging.getLogger("test"), loaded=Mock(node=name)
        )

    def _find(self, name: str) -> Any:
        if not self.open:
            return None
        lease, connection = self._store.lease(name), self

        class LeaseProxy:
            def __getattr__(self, what: str) -> Any:
                async def call(*args: Any, **more: Any) -> Any:
                    answer = await getattr(lease, what)(*args, **more)
                    if connection.loses_answers:
                        raise StoreUnavailable("lost", ambiguous=True)
                    return answer

                return call

        return LeaseProxy()

    async def lock(self) -> Lock | Busy | None:
        return await self.leases.lock("retry-claim/job", TTL)


def play(script: Callable[[Connection, Connection, VirtualClock], Awaitable[None]]) -> None:
    async def scenario() -> None:
        clock = VirtualClock.of_loop()
        store = MemoryStateStore(clock, Contents())
        await script(Connection(store, clock, "a"), Connection(store, clock, "b"), clock)

    run_virtual(scenario)


def test_a_lock_is_exclusive_and_its_ttl_starts_before_the_request() -> None:
    async def script(a: Connection, b: Connection, clock: VirtualClock) -> None:
        asked = clock.now().boot
        taken = await a.lock()
        assert isinstance(taken, Lock)
        assert taken.until == asked + TTL
        assert isinstance(await b.lock(), Busy)
        await a.leases.release(taken.name, taken.grant)
        assert isinstance(await b.lock(), Lock)

    play(script)


def test_an_unrenewed_lock_is_taken_over() -> None:
    async def script(a: Connection, b: Connection, clock: VirtualClock) -> None:
        assert isinstance(await a.lock(), Lock)
        for _ in range(6):
            assert isinstance(await b.lock(), Busy)
            await anyio.sleep(5)
        await anyio.sleep(2)
        assert isinstance(await b.lock(), Lock)

    play(script)


def test_a_lock_whose_answer_was_lost_is_found_again_by_its_own_process() -> None:
    async def script(a: Connection, b: Connection, clock: VirtualClock) -> None:
        a.loses_answers = True
        assert await a.lock() is None
        a.loses_answers = False
        assert isinstance(await b.lock(), Busy)
        assert isinstance(await a.lock(), Lock)

    play(script)


def test_a_store_that_is_not_open_answers_nothing() -> None:
    async def script(a: Connection, b: Connection, clock: VirtualClock) -> None:
        a.open = False
        assert await a.lock() is None
        assert await a.leases.renew("retry-claim/job", Grant(a_holder(), 1, "n", TTL)) is None
        await a.leases.release_own("retry-claim/job")

    def a_holder() -> Any:
        return None

    play(script)


def test_an_unconfirmed_lock_can_be_released_but_a_foreign_one_cannot() -> None:
    async def script(a: Connection, b: Connection, clock: VirtualClock) -> None:
        a.loses_answers = True
        assert await a.leases.acquire("slots/job", TTL) is None
        a.loses_answers = False
        await b.leases.release_own("slots/job")
        assert not isinstance(await b.leases.acquire("slots/job", TTL), Vacant)
        assert isinstance(await b.leases.lock("slots/job", TTL), Busy)
        await a.leases.release_own("slots/job")
        assert isinstance(await b.leases.lock("slots/job", TTL), Lock)

    play(script)

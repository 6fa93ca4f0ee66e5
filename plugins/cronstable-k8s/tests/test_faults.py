"""Injects each network fault into each request of each call, and checks the result against the stored state."""

from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import pytest

from cronstable.api import Fenced, Grant, Held, HttpResponse, Seen, StoreUnavailable, Taken, Vacant, Won
from cronstable.testing.clock import run_virtual
from cronstable.testing.http_faults import WITHOUT_AN_ANSWER, FaultyHttp, HttpFault, Twice

RECORD = b"record"
FAULTS = [*WITHOUT_AN_ANSWER, Twice()]
Call = Callable[[Any, Grant], Awaitable[object]]


async def renew(node: Any, grant: Grant) -> object:
    return await node.store.renew(grant, nonce="n2")


async def append(node: Any, grant: Grant) -> object:
    return await node.store.append(grant, 1, RECORD)


async def release(node: Any, grant: Grant) -> object:
    return await node.store.release(grant, ("run-1",))


async def mark(node: Any, grant: Grant) -> object:
    return await node.store.mark_reboot(grant, "set", "job", nonce="n2")


class FaultyTransport:
    """A transport that injects the fault into request ``number``, counted from now."""

    def __init__(self, node: Any, fault: HttpFault, number: int) -> None:
        self.http = FaultyHttp(node.line, self._plan, node.host.clock)
        self._fault, self._number = fault, number
        node.store._leases.connect(self, "default")

    def _plan(self, method: str, url: str, number: int) -> HttpFault | None:
        return self._fault if len(self.http.requests) == self._number else None

    async def request(self, method: str, path: str, content: bytes = b"", *, timeout: float) -> HttpResponse:
        return await self.http.request(method, path, content=content, timeout=timeout)


async def get_outcome(what: Awaitable[object]) -> object:
    try:
        with anyio.fail_after(60):
            return await what
    except StoreUnavailable as error:
        return error


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("fault", FAULTS, ids=repr)
def test_faulted_acquire_is_held_or_recoverable(server: Any, node: Any, fault: HttpFault, number: int) -> None:
    async def scenario() -> None:
        api = server()
        one = node(api, "a")
        was_injected = FaultyTransport(one, fault, number)
        answer = await get_outcome(one.store.acquire(one.me, 15.0, nonce="n1"))
        assert len(was_injected.http.requests) >= number
        found = await node(api, "b").store.observe()
        if isinstance(answer, Held):
            assert isinstance(found, Seen)
            assert (found.record.holder, found.record.nonce) == (one.me, "n1")
        elif isinstance(found, Seen):
            assert isinstance(answer, StoreUnavailable)
            assert answer.ambiguous, "it holds the lease, and was told that it cannot"
            assert found.record.nonce == "n1"

    run_virtual(scenario)


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("fault", FAULTS, ids=repr)
@pytest.mark.parametrize("call", [renew, append, release, mark])
def test_faulted_call_never_reports_a_false_result(
    server: Any, node: Any, call: Call, fault: HttpFault, number: int
) -> None:
    async def scenario() -> None:
        api = server()
        one = node(api, "a")
        grant = await one.win()
        FaultyTransport(one, fault, number)
        answer = await get_outcome(call(one, grant))
        other = node(api, "b").store
        found = await other.observe()
        if call is renew:
            assert isinstance(found, Seen), "a renewal ended the term"
            assert found.record.fence == grant.fence
            assert not isinstance(answer, Seen | Vacant), "a live term was reported as ended"
            if isinstance(answer, Held):
                assert found.record.nonce == "n2"
        elif call is append:
            current = await other.read(1)
            assert current in (None, RECORD)
            assert answer != Fenced()
            if isinstance(answer, Won | Taken):
                assert current == RECORD
            elif current is not None:
                assert isinstance(answer, StoreUnavailable)
                assert answer.ambiguous
        elif call is mark:
            is_marked = "job" in await other.reboot_marks("set")
            assert answer is not False
            assert is_marked or answer is not True
            if is_marked and answer is not True:
                assert isinstance(answer, StoreUnavailable)
                assert answer.ambiguous
        elif isinstance(found, Vacant):
            assert found.returned == ("run-1",)

    run_virtual(scenario)

"""Injects each network fault into each request of each call, and checks the result against the stored state."""

from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import pytest

from cronstable.api import Fenced, Grant, Held, Seen, StoreUnavailable, Taken, Vacant, Won
from cronstable.testing.clock import run_virtual
from cronstable.testing.http_faults import WITHOUT_AN_ANSWER, FaultyHttp, HttpFault, Twice

RECORD = b"record"
Call = Callable[[Any, Grant], Awaitable[object]]


async def renew(node: Any, grant: Grant) -> object:
    return await node.store.renew(grant, nonce="n2")


async def append(node: Any, grant: Grant) -> object:
    return await node.store.append(grant, 1, RECORD)


async def release(node: Any, grant: Grant) -> object:
    return await node.store.release(grant, ("run-1",))


async def mark(node: Any, grant: Grant) -> object:
    return await node.store.mark_reboot(grant, "set", "job", nonce="n2")


def inject_fault(node: Any, etcd: Any, fault: HttpFault, number: int) -> tuple[Any, FaultyHttp]:
    """Return a node whose request ``number``, counted from now, gets the fault."""
    one = node(etcd, "a")
    http = FaultyHttp(one.line, {("POST", number): fault}, one.host.clock)
    one.host.http = http
    return one, http


async def get_outcome(what: Awaitable[object]) -> object:
    try:
        with anyio.fail_after(60):
            return await what
    except StoreUnavailable as error:
        return error


@pytest.mark.parametrize("number", [1, 2, 3])
@pytest.mark.parametrize("fault", [*WITHOUT_AN_ANSWER, Twice()], ids=repr)
def test_faulted_acquire_is_held_or_recoverable(model: Any, node: Any, fault: HttpFault, number: int) -> None:
    async def scenario() -> None:
        etcd = model()
        one, http = inject_fault(node, etcd, fault, number)
        answer = await get_outcome(one.store.acquire(one.me, 15.0, nonce="n1"))
        assert len(http.requests) >= number
        found = await node(etcd, "b").store.observe()
        if isinstance(answer, Held):
            assert isinstance(found, Seen)
            assert (found.record.holder, found.record.nonce) == (one.me, "n1")
        elif isinstance(found, Seen):
            assert isinstance(answer, StoreUnavailable)
            assert answer.ambiguous, "it holds the lease, and was told that it cannot"
            assert found.record.nonce == "n1"

    run_virtual(scenario)


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("fault", [*WITHOUT_AN_ANSWER, Twice()], ids=repr)
@pytest.mark.parametrize("call", [renew, append, release, mark])
def test_faulted_call_never_reports_a_false_result(
    model: Any, node: Any, call: Call, fault: HttpFault, number: int
) -> None:
    async def scenario() -> None:
        etcd = model()
        one, http = inject_fault(node, etcd, fault, 1_000)
        grant = await one.win()
        http.plan = {("POST", len(http.requests) + number): fault}
        answer = await get_outcome(call(one, grant))
        other = node(etcd, "b").store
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

"""Tests the warnings that are logged when the claim log does not answer."""

from collections.abc import Sequence

import anyio
import pytest

from cronstable.election.claim_log_access import FencedClaimLog
from cronstable.model.lease import Appended, Grant, HeldTerm, Holder, Span, StoreUnavailable, Unknown, Won
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

TTL = 5.0


class FakeHolder:
    def __init__(self) -> None:
        self.grant: Grant | None = Grant(Holder("a", "t"), 1, "n", TTL, None)
        self.term: HeldTerm | None = HeldTerm(1)
        self.leads = True
        self.store_free = anyio.Lock()

    async def stand_down(self, seconds: float) -> None:
        self.grant = None


class FakeLog:
    """A claim log whose appends and note reads raise ``error`` if it is set, or block forever if ``hangs`` is."""

    def __init__(self) -> None:
        self.error: Exception | None = None
        self.hangs = False

    async def _inject_fault(self) -> None:
        if self.hangs:
            await anyio.sleep_forever()
        if self.error is not None:
            raise self.error

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        await self._inject_fault()
        return Won(None)

    async def read(self, number: int) -> bytes | None:
        return None

    async def span(self) -> Span:
        return Span(0, 0, None)

    async def trim(self, grant: Grant, first: int) -> None:
        return None

    async def put_entry(self, entry: bytes) -> None:
        return None

    async def entries(self) -> Sequence[bytes]:
        await self._inject_fault()
        return ()


class Case:
    def __init__(self) -> None:
        self.host = FakeHost(VirtualClock.of_loop(), "a")
        self.holder, self.log = FakeHolder(), FakeLog()
        self.claims = FencedClaimLog(self.log, self.holder, self.host, op_timeout=2.0, ttl=TTL, worst_handover=9.0)

    async def try_for(self, seconds: float) -> None:
        for _ in range(int(seconds)):
            await self.claims.append(1, b"x")
            await self.claims.entries()
            await anyio.sleep(1.0)

    def get_warnings(self) -> list[str]:
        return self.host.logged("has not answered")


def test_a_failing_log_is_reported_once_a_minute_while_leading() -> None:
    async def scenario() -> None:
        case = Case()
        case.log.error = StoreUnavailable("the etcd key x/log-low is damaged: put a number there")
        await case.try_for(4)
        assert case.get_warnings() == []
        await case.try_for(4)
        (text,) = case.get_warnings()
        assert text == (
            "cluster: this node leads, but its claim log has not answered (an append) for 5 s: "
            "the etcd key x/log-low is damaged: put a number there"
        )
        await case.try_for(60)
        assert len(case.get_warnings()) == 2

    run_virtual(scenario)


@pytest.mark.parametrize("hangs", [True, False])
def test_an_answer_restarts_the_delay_before_the_warning(hangs: bool) -> None:
    async def scenario() -> None:
        case = Case()
        case.log.hangs, case.log.error = hangs, StoreUnavailable("away")
        assert await case.claims.append(1, b"x") == Unknown()
        await anyio.sleep(3)
        case.log.hangs, case.log.error = False, None
        await case.claims.append(1, b"x")
        case.log.hangs, case.log.error = hangs, StoreUnavailable("away")
        await anyio.sleep(3)
        await case.claims.append(1, b"x")
        assert case.get_warnings() == []
        await case.try_for(8)
        (text,) = case.get_warnings()
        assert text.endswith("no answer within 2 s" if hangs else "away")

    run_virtual(scenario)


def test_a_failing_log_is_not_reported_without_leadership() -> None:
    async def scenario() -> None:
        case = Case()
        case.holder.leads = False
        case.log.error = StoreUnavailable("away")
        await case.try_for(20)
        assert case.get_warnings() == []

    run_virtual(scenario)

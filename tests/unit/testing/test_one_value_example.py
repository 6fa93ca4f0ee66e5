"""Tests the guide's base class for a server with one value."""

import random
import runpy
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from cronstable.api import StoreFull
from cronstable.leadership import LeaseTiming
from cronstable.testing import CasHarness, ClaimLogContract, LeaseStoreContract

OneValueStore = runpy.run_path(str(Path(__file__).parents[3] / "example/one-value/one_value.py"))["OneValueStore"]


class Store(OneValueStore):
    def __init__(self, host, server):
        super().__init__(host, LeaseTiming.for_ttl(15))
        self.server = server

    async def load(self):
        await self.server.reach()
        return self.server.value, self.server.revision

    async def save(self, value, revision):
        await self.server.reach()
        if revision != self.server.revision:
            return False
        self.server.value, self.server.revision = value, revision + 1
        return True


class Server(CasHarness):
    def __init__(self):
        super().__init__(lambda host: Store(host, self))
        self.value, self.revision, self.is_down = b"", 0, False

    async def reach(self):
        await anyio.lowlevel.checkpoint()
        if self.is_down:
            raise ConnectionRefusedError

    @asynccontextmanager
    async def outage(self):
        self.is_down = True
        yield
        self.is_down = False


@pytest.fixture
def harness():
    return Server()


class TestLease(LeaseStoreContract): ...


class TestClaims(ClaimLogContract): ...


@pytest.mark.anyio
async def test_a_full_value_has_room_for_a_small_record_and_then_for_the_lease(harness):
    store, noise = harness.store(), random.Random(0).randbytes
    store.max_size = 10_000
    assert await store.swap("lease", None, b"1", {"log/1": noise(7_500)})
    with pytest.raises(StoreFull):
        await store.swap("lease", b"1", b"2", {"log/2": noise(2_049)})
    assert await store.swap("lease", b"1", b"2", {"log/2": noise(1_000)})
    with pytest.raises(StoreFull):
        await store.swap("lease", b"2", b"3", {"log/3": noise(1_000)})
    assert await store.swap("lease", b"2", noise(1_000), {})

"""A state client over a store that can fail."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import anyio

from cronstable.config.model import StateConfig
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.plugin.contract.state_store import (
    Document,
    RecordsUnreadable,
    StoredRecord,
    StoreInfo,
    Topology,
)
from cronstable.plugin.descriptors import StateStoreBackend
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost, SeededRng
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind

RUNS, LOG = WriteKind.RUN_RECORD, WriteKind.LOG
BACKEND = StateStoreBackend(name="planted", factory="none:none")


class Store:
    """A store in memory that can be down, hang, or refuse to write."""

    def __init__(self, clock: VirtualClock) -> None:
        self.clock = clock
        self.streams_: dict[str, list[StoredRecord]] = {}
        self.documents_: dict[str, Document] = {}
        self.aside: list[str] = []
        self.asked: list[tuple[float, str]] = []
        self.trims: list[tuple[str, int]] = []
        self.down = self.hung = self.full = self.buggy = False
        self.unreadable: set[str] = set()
        self.slow = 0.0
        self.closed = 0
        self._serial = 0

    async def _ask(self, op: str) -> None:
        self.asked.append((self.clock.now().boot, op))
        if self.hung:
            await anyio.sleep_forever()
        await anyio.sleep(self.slow)
        if self.buggy:
            raise KeyError(op)
        if self.down or (self.full and op in ("append", "put")):
            raise StoreUnavailable("no space left" if self.full else "down")

    async def open(self) -> StoreInfo:
        await self._ask("open")
        return StoreInfo("planted", Topology.SHARED, "nowhere")

    async def aclose(self) -> None:
        self.closed += 1

    async def append(self, stream: str, data: bytes) -> str:
        await self._ask("append")
        self._serial += 1
        self.streams_.setdefault(stream, []).append(StoredRecord(f"{self._serial:08}", data))
        return f"{self._serial:08}"

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        await self._ask("read")
        found = [record for record in self.streams_.get(stream, []) if record.name > after]
        good = [record for record in found if record.name not in self.unreadable]
        asked = good if limit is None else good[-limit:]
        if len(good) < len(found):
            raise RecordsUnreadable("EIO", asked)
        return asked

    async def trim(self, stream: str, keep: int) -> None:
        await self._ask("trim")
        self.trims.append((stream, keep))
        self.streams_[stream] = self.streams_.get(stream, [])[-keep:] if keep else []

    async def put_aside(self, stream: str, name: str) -> None:
        await self._ask("put_aside")
        self.aside.append(name)
        self.streams_[stream] = [record for record in self.streams_[stream] if record.name != name]

    async def get(self, document: str) -> Document | None:
        await self._ask("get")
        return self.documents_.get(document)

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        await self._ask("put")
        old = self.documents_.get(document)
        if (None if old is None else old.version) != expect:
            return None
        self._serial += 1
        self.documents_[document] = Document(data, str(self._serial))
        return self.documents_[document]

    async def delete(self, document: str, expect: str) -> bool:
        await self._ask("delete")
        old = self.documents_.get(document)
        if old is None or old.version != expect:
            return False
        del self.documents_[document]
        return True

    async def streams(self, prefix: str = "") -> Sequence[str]:
        await self._ask("streams")
        return sorted(name for name in self.streams_ if name.startswith(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        await self._ask("documents")
        return sorted(name for name in self.documents_ if name.startswith(prefix))

    def lease(self, name: str) -> LeaseStore:
        return MemoryLeaseStore(MemoryLease())

    def of(self, stream: str) -> list[bytes]:
        return [record.data for record in self.streams_.get(stream, [])]


class World:
    """A state client with its store. A reload creates a new store."""

    def __init__(self, store: type[Store] = Store) -> None:
        self.clock = VirtualClock.of_loop()
        self.host = FakeHost(self.clock)
        self.stores = [store(self.clock)]
        self.created = 0
        self.client = StateClient(
            make=self._make, node_reserve=None, host=self.host, clock=self.clock, rng=SeededRng("s"), log=self.host.log
        )

    def _make(self, policy: StateConfig, host: object) -> Store:
        self.created += 1
        while len(self.stores) < self.created:
            self.stores.append(Store(self.clock))
        return self.stores[self.created - 1]

    @property
    def store(self) -> Store:
        return self.stores[max(self.created, 1) - 1]


def policy(**changes: Any) -> StateConfig:
    return StateConfig(BACKEND, changes.pop("settings", None), {}, **changes)


def play(
    scenario: Callable[[World], Awaitable[None]],
    config: StateConfig | None = None,
    *,
    settled: bool = True,
    store: type[Store] = Store,
) -> World:
    """Run a scenario while the state client runs."""

    async def main() -> World:
        world = World(store)
        world.client.configure(policy() if config is None else config)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(world.client.run)
            if settled:
                await world.client.wait_first_open(5.0)
            await scenario(world)
            tasks.cancel_scope.cancel()
        return world

    return run_virtual(main)

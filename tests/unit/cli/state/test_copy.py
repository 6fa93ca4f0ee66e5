"""Concurrency and failures while copying a store."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable

import anyio
import pytest

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.cli.state.archive import Item
from cronstable.cli.state.copy import MAX_BYTES, MAX_ITEMS, CopyResult, copy_all, iterate_async, read_items, verify
from cronstable.model.lease import StoreUnavailable
from cronstable.testing.clock import VirtualClock, run_virtual

ITEMS = [Item("stream", f"runs/{n}", tuple(b"%d" % i for i in range(n % 7 + 1))) for n in range(40)]
ITEMS += [Item("document", f"d{n}", (b"%d" % n,)) for n in range(5)]


class SlowStore(MemoryStateStore):
    """A store that takes a second per write and can fail. ``most`` is the peak number of concurrent writes."""

    def __init__(self, clock: VirtualClock, contents: Contents, writes: int = 10_000) -> None:
        super().__init__(clock, contents)
        self.clock, self.left = clock, writes
        self.inside = self.most = 0

    async def append(self, stream: str, data: bytes) -> str:
        self.inside += 1
        self.most = max(self.most, self.inside)
        await self.clock.sleep(1.0)
        self.inside -= 1
        self.left -= 1
        if self.left < 0:
            raise StoreUnavailable("down")
        return await super().append(stream, data)


def play(scenario: Callable[[VirtualClock], Awaitable[None]]) -> None:
    async def main() -> None:
        await scenario(VirtualClock.of_loop())

    run_virtual(main)


def test_items_are_copied_concurrently_with_records_in_order() -> None:
    async def scenario(clock: VirtualClock) -> None:
        store, copied, steps = SlowStore(clock, Contents()), CopyResult(), [0]
        started_at = clock.now().boot
        await copy_all(iterate_async(ITEMS), store, copied, lambda: steps.append(1), replace=False)
        records = sum(len(item.data) for item in ITEMS)
        assert (copied.written, copied.existing, copied.conflicts, sum(steps)) == (records, 0, [], len(ITEMS))
        assert store.most == MAX_ITEMS
        assert clock.now().boot - started_at < records / 4
        assert [item async for item in read_items(store)] == sorted(ITEMS, key=lambda i: (i.kind != "stream", i.name))
        assert await verify(copied, store, lambda: None) == []

    play(scenario)


def test_a_failing_target_raises_one_error_and_the_copy_can_resume() -> None:
    async def scenario(clock: VirtualClock) -> None:
        contents = Contents()
        with pytest.raises(StoreUnavailable, match="down"):
            await copy_all(
                iterate_async(ITEMS), SlowStore(clock, contents, 50), CopyResult(), lambda: None, replace=False
            )
        copied = CopyResult()
        store = SlowStore(clock, contents)
        await copy_all(iterate_async(ITEMS), store, copied, lambda: None, replace=False)
        assert copied.existing >= 50
        assert copied.written + copied.existing == sum(len(item.data) for item in ITEMS)
        assert await verify(copied, store, lambda: None) == []

    play(scenario)


def test_a_failing_source_raises_one_error() -> None:
    async def scenario(clock: VirtualClock) -> None:
        async def source() -> AsyncIterator[Item]:
            yield ITEMS[0]
            raise StoreUnavailable("the source is down")

        with pytest.raises(StoreUnavailable, match="the source is down"):
            await copy_all(source(), SlowStore(clock, Contents()), CopyResult(), lambda: None, replace=False)

    play(scenario)


def test_a_large_item_is_copied_alone() -> None:
    async def scenario(clock: VirtualClock) -> None:
        large = b"x" * (MAX_BYTES // 2 + 1)
        store = SlowStore(clock, Contents())
        found = [Item("stream", f"logs/{n}", (large,)) for n in range(4)]
        with anyio.fail_after(60):
            await copy_all(iterate_async(found), store, CopyResult(), lambda: None, replace=False)
        assert store.most == 1

    play(scenario)

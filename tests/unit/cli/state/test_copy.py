"""Concurrency and failures while copying a store."""

import itertools
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.model.lease import StoreUnavailable
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.cli.state.copy import MAX_ITEMS, CopyResult, copy_all, verify
from cronstable_daemon.cli.state.items import Item, list_items, read_records
from tests.state_items import make_item, read_all

DATA = {("stream", f"runs/{n}"): [b"%d" % i for i in range(n % 7 + 1)] for n in range(40)}
DATA |= {("document", f"d{n}"): [b"%d" % n] for n in range(5)}
ITEMS = [make_item(*key, records) for key, records in DATA.items()]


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
        await copy_all(ITEMS, store, copied, lambda: steps.append(1), replace=False)
        records = sum(map(len, DATA.values()))
        assert (copied.written, copied.existing, copied.conflicts, sum(steps)) == (records, 0, [], len(ITEMS))
        assert store.most == MAX_ITEMS
        assert clock.now().boot - started_at < records / 4
        assert await read_all(await list_items(store)) == DATA
        assert await verify(copied, store, lambda: None) == []

    play(scenario)


def test_a_failing_target_raises_one_error_and_the_copy_can_resume() -> None:
    async def scenario(clock: VirtualClock) -> None:
        contents = Contents()
        with pytest.raises(StoreUnavailable, match="down"):
            await copy_all(ITEMS, SlowStore(clock, contents, 50), CopyResult(), lambda: None, replace=False)
        copied = CopyResult()
        store = SlowStore(clock, contents)
        await copy_all(ITEMS, store, copied, lambda: None, replace=False)
        assert copied.existing >= 50
        assert copied.written + copied.existing == sum(map(len, DATA.values()))
        assert await verify(copied, store, lambda: None) == []

    play(scenario)


def test_a_failing_source_raises_one_error() -> None:
    async def scenario(clock: VirtualClock) -> None:
        async def read() -> AsyncIterator[bytes]:
            yield b"1"
            raise StoreUnavailable("the source is down")

        with pytest.raises(StoreUnavailable, match="the source is down"):
            await copy_all(
                [ITEMS[0], Item("stream", "s", read)],
                SlowStore(clock, Contents()),
                CopyResult(),
                lambda: None,
                replace=False,
            )

    play(scenario)


@pytest.mark.parametrize("sizes", [[3], [1], [99], [4, 1, 2], [2, 5]])
@pytest.mark.parametrize("keep", [20, 9, 0])
def test_a_stream_is_read_in_order_whatever_its_pages_are_while_it_is_trimmed_and_grows(sizes, keep) -> None:
    pages = itertools.cycle(sizes)

    class Paged(MemoryStateStore):
        async def read_before(self, stream, before=None):
            return [record for record in await self.read(stream) if record.name < (before or "~")][-next(pages) :]

    async def scenario(clock: VirtualClock) -> None:
        store, found = Paged(clock), []
        names = [await store.append("s", b"") for _ in range(20)]
        async for record in read_records(store, "s"):
            if not found:
                await store.trim("s", keep)
            found.append(record.name)
            await store.append("s", b"late")
        assert found == sorted(set(found) & set(names))
        assert found[0] == names[0]
        assert found[-max(keep, 1) :] == names[-max(keep, 1) :]

    play(scenario)

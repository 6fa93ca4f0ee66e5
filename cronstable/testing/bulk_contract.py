"""The contract of a state store that implements ``HasBulkCalls``. It takes the harness of ``StateStoreContract``."""

import anyio
import pytest

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import BATCH_BYTES, BATCH_STREAMS, Document, HasBulkCalls, StateStore
from cronstable.testing._state_races import race_puts
from cronstable.testing.blocking import forbid_blocking
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.rival import open_rival
from cronstable.testing.state_contract import ODD_NAMES, StateHarness, open_store


def _expect_bulk(store: StateStore) -> HasBulkCalls:
    assert isinstance(store, HasBulkCalls), "the store lacks read_many, get_many or put_many"
    return store


class BulkContract(AsyncContractKit, suite=True):
    """The tests that a store with ``read_many``, ``get_many`` and ``put_many`` must pass."""

    async def test_no_bulk_call_holds_up_the_daemon(self, harness: StateHarness) -> None:
        """The event loop that calls the store also starts the jobs and renews the lease."""
        bulk = _expect_bulk(await open_store(harness))
        with forbid_blocking(bulk, harness):
            await bulk.put_many({"d": (b"1", None)})
            await bulk.get_many(["d"])
            await bulk.read_many({"s": 1})

    async def test_a_bulk_read_equals_the_single_reads(self, harness: StateHarness) -> None:
        store, other = await open_store(harness), await open_store(harness)
        limits = {**dict.fromkeys(ODD_NAMES, 2), "s": 1, "s/t": 3, "st": 9}
        for number in range(4):
            for stream in (*limits, "other"):
                await store.append(stream, b"%d" % number)
        limits["nothing"] = 2
        found = await _expect_bulk(other).read_many(limits)
        expected = {stream: list(await store.read(stream, limit=limit)) for stream, limit in limits.items()}
        assert {stream: list(records) for stream, records in found.items()} == expected

    async def test_the_largest_bulk_write_gives_each_document_its_own_data(self, harness: StateHarness) -> None:
        store, other = await open_store(harness), await open_store(harness)
        names = [*ODD_NAMES, *(f"alerts/{number}" for number in range(BATCH_STREAMS - len(ODD_NAMES)))]
        data = {name: bytes([number]) * (BATCH_BYTES // BATCH_STREAMS) for number, name in enumerate(names)}
        written = await _expect_bulk(store).put_many({name: (data[name], None) for name in names})
        assert {name: document.data for name, document in written.items()} == data
        assert await _expect_bulk(other).get_many(names) == written

    async def test_a_bulk_write_compares_each_version(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        bulk = _expect_bulk(store)
        old = await bulk.put_many(dict.fromkeys(("current", "stale", "taken", "deleted"), (b"1", None)))
        newer = await store.put("stale", b"2", old["stale"].version)
        await store.delete("deleted", old["deleted"].version)
        updates: dict[str, tuple[bytes, str | None]] = {name: (b"3", each.version) for name, each in old.items()}
        written = await bulk.put_many(updates | {"taken": (b"3", None), "new": (b"4", None)})
        assert {name: each.data for name, each in written.items()} == {"current": b"3", "new": b"4"}
        assert await bulk.get_many([*old, "new"]) == {**written, "stale": newer, "taken": old["taken"], "deleted": None}
        assert await store.put("current", b"5", old["current"].version) is None

    async def test_a_bulk_write_and_a_put_never_both_win(self, harness: StateHarness) -> None:
        """``put_many`` checks each version and writes its document in one atomic step."""

        async def put(name: str, data: bytes, expect: str | None) -> Document | None:
            return (await _expect_bulk(one).put_many({name: (data, expect)})).get(name)

        async with open_rival(harness.store) as rival:
            one = await open_store(harness)
            await race_puts(one, rival, put)

    async def test_overlapping_bulk_writes_have_one_winner_for_each_document(self, harness: StateHarness) -> None:
        store, names = await open_store(harness), [*"abcdefgh"]
        old = await _expect_bulk(store).put_many(dict.fromkeys(names[::2], (b"old", None)))
        versions = {name: each.version for name, each in old.items()}
        wins: list[tuple[str, Document]] = []

        async def write(handle: StateStore, writer: int) -> None:
            updates = {name: (bytes([writer]), versions.get(name)) for name in names[writer:] + names[:writer]}
            written = await _expect_bulk(handle).put_many(updates)
            for name, update in updates.items():
                if document := written.get(name) or await handle.put(name, *update):
                    wins.append((name, document))

        handles = [await open_store(harness) for _ in range(4)]
        async with anyio.create_task_group() as tasks:
            for writer, handle in enumerate(handles):
                tasks.start_soon(write, handle, writer)
        assert sorted(name for name, _ in wins) == names
        assert dict(wins) == {name: await store.get(name) for name in names}

    async def test_no_bulk_call_is_answered_during_an_outage(self, harness: StateHarness) -> None:
        bulk = _expect_bulk(await open_store(harness))
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await bulk.read_many({"s": 1})
            with pytest.raises(StoreUnavailable):
                await bulk.get_many(["d"])
            with pytest.raises(StoreUnavailable):
                await bulk.put_many({"d": (b"1", None)})

"""The contract of a state store that implements ``HasBatches``. It takes the harness of ``StateStoreContract``."""

from collections.abc import Mapping

import anyio
import pytest

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import BATCH_BYTES, BATCH_STREAMS, HasBatches, StateStore, StoredRecord
from cronstable.testing._state_races import race_appends
from cronstable.testing.blocking import forbid_blocking
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.rival import open_rival
from cronstable.testing.state_contract import ODD_DATA, ODD_NAMES, StateHarness, clock_set_back, data_of, open_store


def expect_batches(store: StateStore) -> HasBatches:
    """Assert that the store implements ``HasBatches``, and return it."""
    assert isinstance(store, HasBatches), "the store lacks append_many or trim_many"
    return store


async def append_all(store: StateStore, records: Mapping[str, bytes]) -> dict[str, str]:
    """Append as the host does: a batch, and then each record that it left out."""
    names = dict(await expect_batches(store).append_many(records))
    assert names.keys() <= records.keys()
    for stream in records.keys() - names.keys():
        names[stream] = await store.append(stream, records[stream])
    return names


class BatchContract(AsyncContractKit, suite=True):
    """The tests that a store with ``append_many`` and ``trim_many`` must pass."""

    async def test_the_largest_batch_gives_each_stream_its_own_record(self, harness: StateHarness) -> None:
        store, other = await open_store(harness), await open_store(harness)
        streams = [*ODD_NAMES, *(f"runs/{number}" for number in range(BATCH_STREAMS - len(ODD_NAMES)))]
        records = {stream: bytes([number]) * (BATCH_BYTES // BATCH_STREAMS) for number, stream in enumerate(streams)}
        names = await append_all(store, records)
        for stream, data in records.items():
            assert list(await other.read(stream)) == [StoredRecord(names[stream], data)], stream
        assert list(await other.streams()) == sorted(streams)

    async def test_a_healthy_store_leaves_out_no_stream_of_a_small_batch(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        records = {f"s{number}": data for number, data in enumerate(ODD_DATA[:-1])}
        with forbid_blocking(store, harness):
            assert (await expect_batches(store).append_many(records)).keys() == records.keys()
            assert set(await expect_batches(store).trim_many(dict.fromkeys(records, 1))) == records.keys()
        assert {stream: data_of(await store.read(stream)) for stream in records} == {
            stream: [data] for stream, data in records.items()
        }

    async def test_names_rise_across_batches_appends_handles_and_deletions(self, harness: StateHarness) -> None:
        one, two = await open_store(harness), await open_store(harness)
        names = [(await append_all(one, {"s": b"1", "t": b"1"}))["s"], await two.append("s", b"2")]
        with clock_set_back(harness):
            names.append((await append_all(one, {"t": b"3", "s": b"3"}))["s"])
            await two.trim("s", 0)
            names.append((await append_all(one, {"s": b"4", "t": b"4"}))["s"])
            names.append(await one.append("s", b"5"))
        assert sorted(set(names)) == names
        assert data_of(await two.read("s")) == [b"4", b"5"]
        assert data_of(await two.read("t")) == [b"1", b"3", b"4"]

    async def test_a_batch_and_an_append_are_both_stored_in_order(self, harness: StateHarness) -> None:
        """``append_many`` chooses each name and writes its record in one atomic step."""

        async def append(stream: str, data: bytes) -> str:
            return (await append_all(one, {stream: data}))[stream]

        async with open_rival(harness.store) as rival:
            one = await open_store(harness)
            await race_appends(one, rival, append)

    async def test_overlapping_batches_lose_and_double_nothing(self, harness: StateHarness) -> None:
        """Handles name the same streams in different orders, and a reader goes on from its last record."""
        streams, reader, seen = ["a", "b", "c", "d"], await open_store(harness), list[StoredRecord]()

        async def write(writer: int) -> None:
            store, order = await open_store(harness), streams[writer:] + streams[:writer]
            for number in range(5):
                await append_all(store, dict.fromkeys(order, bytes([writer, number])))
                async with reading:
                    seen.extend(await reader.read("a", after=seen[-1].name if seen else ""))

        reading = anyio.Lock()
        async with anyio.create_task_group() as tasks:
            for writer in range(3):
                tasks.start_soon(write, writer)
        assert seen == list(await reader.read("a"))
        for stream in streams:
            by_writer = sorted(data_of(await reader.read(stream)), key=lambda data: data[0])
            assert by_writer == [bytes([writer, number]) for writer in range(3) for number in range(5)], stream

    async def test_each_stream_is_trimmed_to_its_own_number(self, harness: StateHarness) -> None:
        store, keep = await open_store(harness), {"s": 1, "s/t": 3, "st": 9, "gone": 0, "nothing": 2}
        for number in range(4):
            await append_all(store, dict.fromkeys(("s", "s/t", "st", "gone", "other"), b"%d" % number))
        for stream in keep.keys() - set(await expect_batches(store).trim_many(keep)):
            await store.trim(stream, keep[stream])
        found = {stream: b"".join(data_of(await store.read(stream))) for stream in await store.streams()}
        assert found == {"s": b"3", "s/t": b"123", "st": b"0123", "other": b"0123"}

    async def test_a_batch_is_not_acknowledged_during_an_outage(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        await append_all(store, {"s": b"1", "t": b"1"})
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await append_all(store, {"s": b"2", "t": b"2"})
        await store.open()
        await append_all(store, {"s": b"3", "t": b"3"})
        assert [data for data in data_of(await store.read("t")) if data != b"2"] == [b"1", b"3"]

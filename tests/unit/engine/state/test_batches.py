"""Tests how queued writes share store calls, on virtual time."""

import pytest

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import BATCH_BYTES, BATCH_STREAMS
from cronstable.testing.clock import until
from cronstable_daemon.engine.state import queue_writer
from cronstable_daemon.engine.state.rules.records import decode
from tests.unit.engine.state.world import RUNS, Store, play, policy


class BatchStore(Store):
    """It leaves ``shy`` streams out of batches, and refuses every call that names a ``broken`` one."""

    def __init__(self, clock):
        super().__init__(clock)
        self.batches, self.shy, self.broken = [], set(), set()

    async def append(self, stream, data):
        if stream in self.broken:
            raise StoreUnavailable("broken")
        return await super().append(stream, data)

    async def append_many(self, records):
        await self._ask("append_many")
        if self.broken & records.keys():
            raise StoreUnavailable("broken")
        self.batches.append(dict(records))
        return {stream: await self._quietly(Store.append, stream, records) for stream in records.keys() - self.shy}

    async def trim_many(self, keep):
        await self._ask("trim_many")
        return [stream for stream in keep.keys() - self.shy if await self._quietly(Store.trim, stream, keep) is None]

    async def _quietly(self, method, stream, values):
        inner = Store(self.clock)
        inner.streams_, inner._serial = self.streams_, self._serial
        self._serial += 1
        return await method(inner, stream, values[stream])

    def count(self, op):
        return [name for _, name in self.asked].count(op)

    def numbers(self, stream):
        return [decode(data)["n"] for data in self.of(stream)]


def play_batches(scenario, config=None):
    async def after_first_answer(world):
        await world.client.read("runs/a")
        await scenario(world)
        await until(lambda: all(stream in world.store.broken for stream in world.client._queue._streams), within=600)
        await world.clock.sleep(1)

    return play(after_first_answer, config, store=BatchStore)


def test_rows_that_trickle_in_share_calls_and_so_do_their_trims():
    async def scenario(world):
        for number in range(1000):
            world.client.write(RUNS, f"runs/{number}", {"n": 1}, keep=5)
            await world.clock.sleep(0.001)

    store = play_batches(scenario).store
    assert all(store.numbers(f"runs/{number}") == [1] for number in range(1000))
    assert store.count("trim_many")
    assert len(store.asked) < 50


def test_a_backlog_stays_in_order_and_is_written_without_pauses():
    async def scenario(world):
        began = world.clock.now().boot
        for number in range(100):
            for stream in "abc":
                world.client.write(RUNS, stream, {"n": number})
        await world.client.flush()
        assert world.clock.now().boot - began < 0.1

    store = play_batches(scenario).store
    assert [store.numbers(stream) for stream in "abc"] == [list(range(100))] * 3


@pytest.mark.parametrize("size", [1, 100_000, 600_000])
def test_no_batch_exceeds_the_limits_of_the_contract(size):
    streams = 300 if size == 1 else 12

    async def scenario(world):
        for number in range(streams):
            world.client.write(RUNS, f"runs/{number}", {"n": 1, "text": "x" * size})

    store = play_batches(scenario).store
    assert len(store.streams_) == streams
    assert bool(store.batches) == (size < BATCH_BYTES)
    for batch in store.batches:
        assert len(batch) <= BATCH_STREAMS
        assert sum(map(len, batch.values())) <= BATCH_BYTES


def test_what_a_batch_leaves_out_is_written_and_trimmed_singly():
    async def scenario(world):
        world.store.shy = {"b"}
        for stream in "abc":
            await world.client.append(RUNS, stream, {"n": 0})
        for stream in "abc":
            world.client.write(RUNS, stream, {"n": 1}, keep=1)

    store = play_batches(scenario).store
    assert [store.numbers(stream) for stream in "abc"] == [[1]] * 3
    assert store.trims == [("b", 1)]


def test_a_broken_stream_costs_the_others_in_its_batch_nothing():
    async def scenario(world):
        world.store.broken = {"b"}
        for number in range(5):
            for stream in "abc":
                world.client.write(RUNS, stream, {"n": number})

    world = play_batches(scenario)
    assert [world.store.numbers(stream) for stream in "abc"] == [list(range(5)), [], list(range(5))]
    assert (world.client.dropped, world.client.status().pending) == ({}, 5)


def test_a_stream_that_stays_broken_beside_working_ones_is_given_up_after_a_day(monkeypatch):
    monkeypatch.setattr(queue_writer, "KEEP_TRYING", 600.0)

    async def scenario(world):
        world.store.broken = {"b"}
        for number in range(80):
            for stream in "ab":
                world.client.write(RUNS, stream, {"n": number})
            if number in (59, 65):
                assert bool(world.client.dropped) == (number == 65)
            await world.clock.sleep(10)

    world = play_batches(scenario)
    assert world.store.numbers("a") == list(range(80))
    assert world.client.dropped[RUNS.value] + world.client.status().pending == 80


def test_a_hanging_batch_delays_no_awaited_write_and_loses_no_row():
    async def scenario(world):
        world.store.hung = True
        for stream in "ab":
            world.client.write(RUNS, stream, {"n": 1})
        await world.clock.sleep(1)
        world.store.hung, began = False, world.clock.now().boot
        assert await world.client.append(RUNS, "c", {"n": 1})
        assert world.clock.now().boot - began < 0.01

    store = play_batches(scenario).store
    assert [store.numbers(stream) for stream in "abc"] == [[1]] * 3


def test_a_rate_limit_still_counts_each_write():
    async def scenario(world):
        for number in range(20):
            world.client.write(RUNS, f"runs/{number}", {"n": 1})

    store = play_batches(scenario, policy(max_ops_per_second=5)).store
    assert (store.count("append"), store.count("append_many")) == (20, 0)

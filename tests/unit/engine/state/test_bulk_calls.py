"""Tests how concurrent reads and writes of many jobs share store calls, on virtual time."""

import anyio
import pytest

from cronstable.plugin.contract.state_store import BATCH_STREAMS, RecordsUnreadable, StoredRecord
from cronstable_daemon.engine.state.bulk_calls import BULK_RECORDS, MAX_DOCUMENT_BYTES
from cronstable_daemon.engine.state.call_batcher import DIRECT_CALLS
from cronstable_daemon.engine.state.client import Absent, Conflict, Stored, Unavailable
from cronstable_daemon.engine.state.rules.records import encode
from tests.unit.engine.state.world import Store, play, policy

NAMES = [f"alerts/{number}" for number in range(10)]


class BulkStore(Store):
    async def _begin(self, op, names):
        """Return a handle on the same data whose calls are not counted."""
        assert len(names) <= BATCH_STREAMS
        await self._ask(op)
        inner = Store(self.clock)
        inner.streams_, inner.documents_, inner.unreadable = self.streams_, self.documents_, self.unreadable
        inner._serial = self._serial
        self._serial += len(names)
        return inner

    async def read_many(self, limits):
        inner, found = await self._begin("read_many", limits), {}
        for stream, limit in limits.items():
            assert limit <= BULK_RECORDS
            try:
                found[stream] = await inner.read(stream, limit=limit)
            except RecordsUnreadable:
                continue
        return found

    async def get_many(self, documents):
        inner = await self._begin("get_many", documents)
        return {name: await inner.get(name) for name in documents}

    async def put_many(self, updates):
        inner = await self._begin("put_many", updates)
        return {name: written for name, update in updates.items() if (written := await inner.put(name, *update))}

    def count(self, *ops):
        return [[name for _, name in self.asked].count(op) for op in ops]


def play_bulk(scenario, config=None):
    async def after_first_answer(world):
        await world.client.streams()
        world.store.slow = 0.01
        await scenario(world)

    return play(after_first_answer, config, store=BulkStore)


async def gather(call, items):
    answers = {}

    async def ask(number, item):
        answers[number] = await call(item)

    async with anyio.create_task_group() as tasks:
        for number, item in enumerate(items):
            tasks.start_soon(ask, number, item)
    return [answers[number] for number in range(len(items))]


@pytest.mark.parametrize(
    ("count", "rate", "calls"),
    [(DIRECT_CALLS, 0, [DIRECT_CALLS, 0]), (DIRECT_CALLS + BATCH_STREAMS + 1, 0, [DIRECT_CALLS, 2]), (10, 99, [10, 0])],
    ids=["a few", "many", "maxOpsPerSecond"],
)
def test_only_the_calls_of_many_jobs_are_shared(count, rate, calls):
    async def scenario(world):
        names = [f"alerts/{number}" for number in range(count)]
        written = await gather(lambda name: world.client.put(name, {"name": name}, None), names)
        assert [each.data["name"] for each in written] == names
        assert await gather(world.client.get, names) == written
        assert world.store.count("put", "put_many") == world.store.count("get", "get_many") == calls

    play_bulk(scenario, policy(max_ops_per_second=rate))


def test_each_read_gets_the_rows_that_a_call_of_its_own_would():
    lengths = {"none": 0, "short": 3, "full": BULK_RECORDS, "long": BULK_RECORDS + 9, "unreadable": 2}
    requests = [*[("short", 1)] * DIRECT_CALLS, *((job, 1000) for job in lengths), ("short", 2)]

    async def scenario(world):
        for job, length in lengths.items():
            rows = [StoredRecord(f"{job}{number:03}", encode({"n": number})) for number in range(length)]
            world.store.streams_[f"results/{job}"] = rows
        world.store.unreadable.add("unreadable000")

        async def read(request):
            return await world.client.read(f"results/{request[0]}", limit=request[1])

        assert await gather(read, requests) == [await read(request) for request in requests]
        assert world.store.count("read_many") == [1]

    play_bulk(scenario)


def test_a_conflict_a_repeated_name_and_a_long_document_each_get_their_own_answer():
    async def scenario(world):
        await world.client.put("alerts/taken", {}, None)
        texts = {"alerts/long": "x" * MAX_DOCUMENT_BYTES}
        names = [*NAMES, "alerts/taken", "alerts/long", "alerts/twice", "alerts/twice"]
        answers = await gather(lambda name: world.client.put(name, {"text": texts.get(name)}, None), names)
        *_, taken, long, first, second = map(type, answers)
        assert (taken, long, {first, second}) == (Conflict, Stored, {Stored, Conflict})

    play_bulk(scenario)


def test_a_cancelled_caller_costs_the_others_nothing():
    async def scenario(world):
        async def get(name):
            with anyio.move_on_after(0.005 if name == NAMES[DIRECT_CALLS] else 1):
                return await world.client.get(name)

        answers = await gather(get, NAMES)
        assert (answers.count(None), answers.count(Absent())) == (1, len(NAMES) - 1)

    play_bulk(scenario)


@pytest.mark.parametrize("fault", ["down", "hung", "buggy", "replaced"])
def test_no_caller_waits_on_if_the_store_fails(fault):
    async def scenario(world):
        if fault == "replaced":
            world.store.slow = 1
            world.client.configure(None)
        else:
            setattr(world.store, fault, True)
        names = [f"alerts/{number}" for number in range(3 * BATCH_STREAMS)]
        with anyio.fail_after(11):
            answers = await gather(lambda name: world.client.put(name, {}, None), names)
        assert set(answers[DIRECT_CALLS:]) == {Unavailable()}

    play_bulk(scenario)

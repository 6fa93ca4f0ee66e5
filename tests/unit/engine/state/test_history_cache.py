"""During a repair, a long history is fetched once, and each read still gives what the store has."""

import anyio
import pytest

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.plugin.contract.state_store import StoredRecord
from cronstable_daemon.engine.state import history_cache
from cronstable_daemon.engine.state.rules.records import decode_runs, encode, encode_run
from tests.unit.engine.state.world import Store, play

STREAM = "runs/a"


class CountingStore(Store):
    fetched = 0

    async def read(self, stream, **keys):
        found = await super().read(stream, **keys)
        self.fetched += len(found)
        return found


def make_row(world, night, by="ops"):
    key = RunKey(f"run{night}", "a", night, started_by=by)
    return encode(encode_run(RunRecord(key, Outcome.SUCCESS, 0, None, world.clock.now().wall, 1.0), "b"))


async def read(world, limit=1000):
    return decode_runs("a", await world.client.read(STREAM, limit=limit), world.clock.now().wall)


async def read_nights(world, limit=1000):
    return [row.key.scheduled_at for row in await read(world, limit)]


async def fill(world, by="ops"):
    for night in range(1, 51):
        await world.store.append(STREAM, make_row(world, night, by))
    assert await read_nights(world, 40) == [*range(11, 51)]
    assert await read_nights(world) == [*range(1, 51)]
    world.store.fetched = 0


def test_only_new_rows_are_fetched_and_parsed():
    async def scenario(world):
        await fill(world)
        for night in range(51, 61):
            await world.store.append(STREAM, make_row(world, night))
            assert await read_nights(world) == [*range(1, night + 1)]
        assert world.store.fetched == 2 * 10
        assert await read_nights(world, 2) == [59, 60]
        assert (await read(world))[0] is (await read(world))[0]
        world.store.down = True
        assert await world.client.read(STREAM, limit=1000) is None

    play(scenario, store=CountingStore)


@pytest.mark.parametrize(("keep", "nights"), [(3, [*range(1, 51), 7, 8]), (1, [8])])
def test_late_rows_are_seen_and_a_trim_leaves_no_failure_without_its_repair(keep, nights):
    async def scenario(world):
        await fill(world)
        for night in (7, 8):
            await world.store.append(STREAM, make_row(world, night))
        await world.store.trim(STREAM, keep)
        assert await read_nights(world) == nights

    play(scenario, store=CountingStore)


@pytest.mark.parametrize("name", ["00000046", "00000050", "00000051"])
def test_a_restored_store_is_read_anew(name):
    async def scenario(world):
        await fill(world)
        world.store.streams_[STREAM][45:] = [StoredRecord(name, make_row(world, 99))]
        assert await read_nights(world) == [*range(1, 46), 99]

    play(scenario, store=CountingStore)


@pytest.mark.parametrize(
    ("by", "wait", "room"), [(None, 0, 50), ("ops", history_cache.MAX_AGE + 1, 50), ("ops", 0, 49)]
)
def test_nothing_is_kept_without_a_repair_or_without_room(by, wait, room, monkeypatch):
    async def scenario(world):
        await fill(world, by)
        await anyio.sleep(wait)
        await read(world)
        assert world.store.fetched == 50

    monkeypatch.setattr(history_cache, "MAX_ROWS", room)
    play(scenario, store=CountingStore)

"""Tests the state client's queue, timeouts and outage handling, on virtual time."""

from typing import Any

import anyio
import pytest

from cronstable.api import InvalidSettings, Problem
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import (
    Document,
    LockCount,
)
from cronstable.testing.clock import run_virtual, until
from cronstable_daemon.engine.state import write_queue
from cronstable_daemon.engine.state.client import Absent, Conflict, Newest, Stored, Unavailable
from cronstable_daemon.engine.state.rules.records import WriteKind, encode
from cronstable_daemon.engine.state.write_queue import Write, WriteQueue
from tests.unit.engine.state.world import LOG, RUNS, Store, World, play, policy


def test_writes_are_stored_in_order() -> None:
    async def scenario(world: World) -> None:
        for number in range(20):
            world.client.write(RUNS, "runs/a", {"n": number})
            world.client.write(RUNS, "runs/b", {"n": -number})
        await world.client.flush()
        assert world.store.of("runs/a") == [encode({"n": n}) for n in range(20)]
        assert world.store.of("runs/b") == [encode({"n": -n}) for n in range(20)]
        assert await world.client.newest("runs/a") == Newest({"n": 19})
        assert await world.client.newest("runs/c") == Newest(None)
        assert [r["n"] for r in await world.client.read("runs/a", limit=2) or ()] == [18, 19]

    play(scenario)


def test_an_acknowledged_append_is_there_when_it_returns() -> None:
    async def scenario(world: World) -> None:
        world.client.write(RUNS, "runs/a", {"n": 1})
        assert await world.client.append(RUNS, "runs/a", {"n": 2})
        assert world.store.of("runs/a") == [encode({"n": 1}), encode({"n": 2})]

    play(scenario)


def test_without_a_section_nothing_is_kept_and_nothing_counts_as_dropped() -> None:
    async def main() -> None:
        world = World()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(world.client.run)
            world.client.write(RUNS, "runs/a", {})
            assert not await world.client.append(RUNS, "runs/a", {})
            assert await world.client.read("runs/a") is None
            assert world.client.status() is None
            assert not world.client.dropped
            assert world.created == 0
            tasks.cancel_scope.cancel()

    run_virtual(main)


def test_a_failing_store_is_retried_at_most_twice_a_second_and_gets_queued_writes() -> None:
    async def scenario(world: World) -> None:
        world.store.down = True
        for number in range(50):
            world.client.write(RUNS, f"runs/{number}", {"n": number})
        await anyio.sleep(0.1)
        first = len(world.store.asked)
        await anyio.sleep(60)
        assert len(world.store.asked) - first <= 120
        assert world.client.error == "down"
        assert await world.client.read("runs/1") is None
        assert world.client.lease("x") is None
        world.store.down = False
        await until(lambda: len(world.store.streams_) == 50, within=30)
        assert not world.client.dropped
        assert len(world.host.logged("the store failed")) == 1
        assert len(world.host.logged("answers again")) == 1

    play(scenario)


def test_writes_refused_by_a_full_disk_are_kept() -> None:
    async def scenario(world: World) -> None:
        world.store.full = True
        world.client.write(RUNS, "runs/a", {"n": 1})
        world.client.write(LOG, "logs/a", {"n": 1})
        start = len(world.store.asked)
        began = world.clock.now().boot
        await anyio.sleep(3600)
        assert world.client.status().write_error
        assert len(world.store.asked) - start <= 2 * (world.clock.now().boot - began) + 2
        world.store.full = False
        world.client.write(RUNS, "runs/a", {"n": 2})
        await until(lambda: not world.client.status().pending, within=60)
        assert world.store.of("runs/a") == [encode({"n": 1}), encode({"n": 2})]
        assert (world.store.of("logs/a"), world.client.dropped) == ([encode({"n": 1})], {})

    play(scenario)


@pytest.mark.parametrize("has_space", [True, False])
def test_shutdown_flushes_queued_writes_after_disk_space_is_freed(has_space: bool) -> None:
    async def scenario(world: World) -> None:
        world.store.down = True
        world.client.write(RUNS, "runs/a", {"n": 0})
        await anyio.sleep(300)
        world.client.write(RUNS, "runs/b", {"n": 1})
        await anyio.sleep(0.2)
        world.store.down = not has_space
        began = world.clock.now().boot
        await world.client.finish()
        assert world.clock.now().boot - began <= 5.0
        assert world.store.of("runs/b") == ([encode({"n": 1})] if has_space else [])
        assert bool(world.host.logged("are lost")) is not has_space

    play(scenario)


def test_a_hung_store_blocks_no_writer_and_readers_for_ten_seconds_at_most() -> None:
    async def scenario(world: World) -> None:
        world.store.hung = True
        began = world.clock.now().boot
        world.client.write(RUNS, "runs/a", {})
        assert world.clock.now().boot == began
        assert await world.client.newest("runs/a") is None
        assert not await world.client.append(RUNS, "runs/a", {})
        assert isinstance(await world.client.get("doc"), Unavailable)
        assert world.clock.now().boot - began <= 20.1
        world.store.hung = False
        await until(lambda: len(world.store.of("runs/a")) == 1, within=60)

    play(scenario)


def test_startup_waits_for_a_hung_store_until_the_timeout() -> None:
    async def scenario(world: World) -> None:
        world.store.hung = True
        began = world.clock.now().boot
        assert not await world.client.wait_first_open(5.0)
        assert world.clock.now().boot - began == pytest.approx(5.0)

    play(scenario, settled=False)


def test_writes_beyond_the_queue_limit_are_dropped_and_counted() -> None:
    async def scenario(world: World) -> None:
        world.store.down = True
        for number in range(write_queue.LIMIT + 8):
            world.client.write(RUNS, "runs/a", {"n": number})
        assert world.client.dropped == {"run-record": 8}
        assert len(world.host.logged("dropped")) == 1
        status = world.client.status()
        assert status is not None
        assert status.pending == write_queue.LIMIT

    play(scenario)


def test_a_corrupt_record_is_quarantined() -> None:
    async def scenario(world: World) -> None:
        bad = [b"", b"{", b"[]", b'{"schemaVersion":"v2","data":{}}', b'{"schemaVersion":"v1","data":3}']
        for raw in (encode({"n": 1}), *bad):
            await world.store.append("runs/a", raw)
        assert await world.client.newest("runs/a") == Newest({"n": 1})
        assert len(world.store.aside) == len(bad)
        assert await world.client.read("runs/a") == [{"n": 1}]

    play(scenario)


def test_an_io_error_fails_only_the_read_of_that_stream() -> None:
    async def scenario(world: World) -> None:
        client = world.client
        for stream in ("retries/a", "retries/b"):
            assert await client.append(WriteKind.RETRY, stream, {"n": 1})
            assert await client.append(WriteKind.RETRY, stream, {"n": 2})
        world.store.unreadable = {"00000002"}
        opened = [op for _, op in world.store.asked].count("open")
        for _ in range(3):
            assert await client.read("retries/a") is None
            assert await client.newest("retries/a") is None
            assert await client.read("retries/a", gaps=True) == [{"n": 1}]
            assert await client.newest("retries/a", gaps=True) == Newest({"n": 1})
        # The store stays available, and the record is kept for a later read.
        assert client.is_open
        assert await client.newest("retries/b") == Newest({"n": 2})
        assert [op for _, op in world.store.asked].count("open") == opened
        assert not world.store.aside
        world.store.unreadable = {"00000001", "00000002"}
        assert await client.read("retries/a", gaps=True) is None
        world.store.unreadable = set()
        assert await client.newest("retries/a") == Newest({"n": 2})

    world = play(scenario)
    assert world.host.logged("EIO") == ["state: EIO"]


def test_documents_change_only_as_expected() -> None:
    async def scenario(world: World) -> None:
        client = world.client
        assert isinstance(await client.get("d"), Absent)
        first = await client.put("d", {"n": 1}, None)
        assert isinstance(first, Stored)
        assert isinstance(await client.put("d", {"n": 2}, None), Conflict)
        second = await client.put("d", {"n": 2}, first.version)
        assert isinstance(second, Stored)
        assert await client.get("d") == second
        assert isinstance(await client.delete("d", first.version), Conflict)
        assert isinstance(await client.delete("d", second.version), Absent)
        assert isinstance(await client.put("d", {"n": float("inf")}, None), Unavailable)
        world.store.documents_["torn"] = Document(b"{", "1")
        assert isinstance(await client.get("torn"), Unavailable)

    play(scenario)


def test_streams_are_trimmed_periodically_to_their_retention() -> None:
    async def scenario(world: World) -> None:
        for number in range(100):
            world.client.write(RUNS, "runs/a", {"n": number}, keep=10)
        await world.client.flush()
        assert await world.client.append(RUNS, "runs/a", {"n": 100}, keep=10)
        assert 10 <= len(world.store.of("runs/a")) <= 18
        assert world.store.of("runs/a")[-1] == encode({"n": 100})
        assert len(world.store.trims) < 20

    play(scenario)


def test_lock_counts_are_reported_during_an_outage() -> None:
    class Counting(Store):
        def locks(self) -> LockCount:
            return LockCount(len(self.streams_), 0.5)

    async def scenario(world: World) -> None:
        store = world.store
        assert isinstance(store, Counting)
        reported = []
        for number in range(2):
            await world.client.append(RUNS, f"runs/{number}", {})
            status = world.client.status()
            assert status is not None
            reported.append(status.locks)
            store.down = True
        assert reported == [LockCount(1, 0.5)] * 2

    play(scenario, store=Counting)


def test_operations_are_rate_limited_and_counted() -> None:
    async def scenario(world: World) -> None:
        began = world.clock.now().boot
        for number in range(50):
            world.client.write(RUNS, f"runs/{number}", {})
        await until(lambda: len(world.store.streams_) == 50, within=60)
        assert 8 <= world.clock.now().boot - began <= 10
        status = world.client.status()
        assert status is not None
        assert status.operations["append"].count == 50
        assert status.throttled > 0
        assert status.throttle_wait > 0

    play(scenario, policy(max_ops_per_second=5.0))


def test_a_reload_that_names_another_store_flushes_the_old_one_and_opens_the_new() -> None:
    async def scenario(world: World) -> None:
        client, old = world.client, world.store
        old.slow = 0.5
        client.write(RUNS, "runs/a", {"n": 1})
        generation = client.generation
        client.configure(policy())
        await anyio.sleep(0.1)
        assert world.created == 1
        client.configure(policy(settings="elsewhere", fail_closed=True))
        await client.wait_open(generation)
        assert old.of("runs/a") == [encode({"n": 1})]
        assert old.closed == 1
        assert client.fail_closed
        assert client.shared
        assert await client.append(RUNS, "runs/a", {"n": 2})
        assert world.stores[1].of("runs/a") == [encode({"n": 2})]
        client.configure(None)
        await until(lambda: world.stores[1].closed == 1, within=10)
        assert await client.read("runs/a") is None
        assert client.info is None

    play(scenario)


def test_an_unreadable_secret_is_an_outage_that_names_its_cause(monkeypatch) -> None:
    async def refuse(*_, **__):
        raise InvalidSettings([Problem((), "the secret cannot be read")])

    async def scenario(world: World) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(world.store, "read", refuse)
            patch.setattr(world.store, "open", refuse)
            assert await world.client.read("runs/a") is None
            assert world.client.error == "the secret cannot be read"
            await anyio.sleep(5)
            assert world.client.error == "the secret cannot be read"
        assert not world.host.logged("unexpected store error")
        await until(lambda: world.client.error is None, within=60)

    play(scenario)


def test_a_store_exception_fails_the_call_and_logs_a_traceback() -> None:
    async def scenario(world: World) -> None:
        world.store.buggy = True
        assert await world.client.read("runs/a") is None
        assert world.host.logged("unexpected store error")
        world.store.buggy = False
        await until(lambda: world.client.error is None, within=10)
        assert await world.client.read("runs/a") == []

    play(scenario)


def test_a_record_that_is_too_long_or_no_json_is_dropped_at_once() -> None:
    async def scenario(world: World) -> None:
        world.client.write(LOG, "logs/a", {"text": "x" * (1 << 20)})
        world.client.write(LOG, "logs/a", {"number": float("nan")})
        assert world.client.dropped == {"log": 2}
        await world.client.flush()
        assert not world.store.streams_

    play(scenario)


def test_streams_are_written_concurrently() -> None:
    async def scenario(world: World) -> None:
        await world.client.streams()
        world.store.slow = 1.0
        began = world.clock.now().boot
        for number in range(16):
            world.client.write(RUNS, f"runs/{number}", {})
        await until(lambda: len(world.store.streams_) == 16, within=60)
        assert world.clock.now().boot - began < 4

    play(scenario)


@pytest.mark.anyio
async def test_the_next_write_of_a_stream_waits_for_the_one_before() -> None:
    queue = WriteQueue()
    first, second, other = (Write(RUNS, stream, b"") for stream in ("a", "a", "b"))
    for write in (first, second, other):
        assert queue.add(write)
    assert queue.take_batch(10, 10) == [first, other]
    queue.put_back(first)
    assert queue.take_batch(10, 10) == []
    assert queue.take() is first
    queue.settle(first, is_stored=True)
    assert queue.take_batch(10, 10) == [second]
    assert first.is_stored
    assert len(queue) == 2


def test_reads_from_a_full_store_are_no_recovery() -> None:
    async def scenario(world: World) -> None:
        world.store.full = True
        for _ in range(60):
            await world.client.read("runs/a")
            await world.client.put("a", {}, None)
            await world.clock.sleep(2)
            assert world.client.status().write_error == "no space left"
        assert (len(world.host.logged("the store failed")), len(world.host.logged("answers again"))) == (1, 0)
        world.store.full = False
        world.client.write(RUNS, "runs/a", {})
        await until(lambda: world.client.status().write_error is None, within=30)
        assert len(world.host.logged("answers again")) == 1

    play(scenario)


class WarningStore(Store):
    """A store whose ``find_warning`` returns or raises ``found``."""

    found: Any = None

    async def find_warning(self) -> str | None:
        await self._ask("find_warning")
        if isinstance(self.found, Exception):
            raise self.found
        return self.found


def test_a_warning_is_logged_once_and_shown_until_it_ends_or_the_store_is_replaced() -> None:
    async def scenario(world: Any) -> None:
        steps = [("60%", "60%"), (StoreUnavailable("down"), "60%"), ("61%", "61%"), (None, None), ("62%", "62%")]
        for world.store.found, shown in steps:
            await world.clock.sleep(31)
            assert (world.client.status().warning, world.client.is_open) == (shown, True)
        world.client.configure(policy(settings="other"))
        await world.client.wait_open(1)
        assert world.client.status().warning is None

    assert play(scenario, store=WarningStore).host.logged("%") == ["state: 60%", "state: 62%"]


def test_a_check_for_warnings_that_hangs_or_has_a_bug_leaves_the_store_open() -> None:
    async def scenario(world: Any) -> None:
        world.store.hung = True
        await world.clock.sleep(100)
        world.store.hung, world.store.found = False, KeyError("bug")
        await world.clock.sleep(100)
        assert await world.client.append(RUNS, "s", {})

    assert len(play(scenario, store=WarningStore).host.logged("error in find_warning")) == 1

"""Tests the event bus and the buffer of recent output."""

import logging

import anyio
import pytest

from cronstable.model.events import LeaderChanged, QuorumChanged
from cronstable.model.runs import Line, RunKey
from cronstable.system.event_bus import SUBSCRIBER_QUEUE_LIMIT, EventBus
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.recent_output import (
    BYTES_OF_FINISHED,
    CHARACTERS_PER_RUN,
    FINISHED_RUNS,
    LONGEST_LINE,
    RecentOutput,
)

pytestmark = pytest.mark.anyio


def quorum(n: float) -> QuorumChanged:
    return QuorumChanged(quorate=True, reason="test", at=n, node="a")


async def test_a_subscriber_gets_the_kinds_it_named_and_nothing_else() -> None:
    bus = EventBus(logging.getLogger("test"))
    events = bus.subscribe(QuorumChanged)
    async with anyio.create_task_group() as tasks:
        seen: list[object] = []

        async def read() -> None:
            async for event in events:
                seen.append(event)
                if len(seen) == 2:
                    return

        tasks.start_soon(read)
        await anyio.lowlevel.checkpoint()
        bus.emit(quorum(1))
        bus.emit(LeaderChanged(is_leader=True, leader="a", reason="test", at=1, node="a"))
        bus.emit(quorum(2))
    assert seen == [quorum(1), quorum(2)]


async def test_a_slow_subscriber_loses_the_oldest_and_that_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    bus = EventBus(logging.getLogger("test"))
    events = bus.subscribe()
    seen: list[float] = []

    async def read() -> None:
        async for event in events:
            seen.append(event.at if isinstance(event, QuorumChanged) else -1.0)
            if event == quorum(SUBSCRIBER_QUEUE_LIMIT + 10):
                break

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(read)
        await anyio.lowlevel.checkpoint()
        for n in range(SUBSCRIBER_QUEUE_LIMIT + 10):
            bus.emit(quorum(n))
        while len(seen) < SUBSCRIBER_QUEUE_LIMIT:
            await anyio.lowlevel.checkpoint()
        bus.emit(quorum(SUBSCRIBER_QUEUE_LIMIT + 10))
    assert seen[0] == 10
    assert "10 events dropped" in caplog.text


def batch(run: str, first: int, *texts: str) -> LineBatch:
    return LineBatch(RunKey(run, "job", None), "stdout", "", first, texts, 1.0)


async def test_a_reader_gets_old_lines_then_new_ones_then_the_end() -> None:
    hub = RecentOutput()
    hub.open("r")
    hub.extend("r", batch("r", 1, "one", "two"))
    got: list[str] = []

    async def read() -> None:
        async for line in hub.read("r", after=1):
            got.append(line.text)

    with anyio.fail_after(10):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(read)
            await anyio.lowlevel.checkpoint()
            hub.extend("r", batch("r", 3, "three"))
            await anyio.lowlevel.checkpoint()
            hub.extend("r", batch("r", 4, "four"))
            hub.close("r")
    assert got == ["two", "three", "four"]


async def test_an_unknown_run_has_no_output() -> None:
    assert [line async for line in RecentOutput().read("nobody")] == []


async def test_only_finished_runs_are_evicted() -> None:
    hub = RecentOutput()
    hub.open("alive")
    hub.extend("alive", batch("alive", 1, "still here"))
    for n in range(FINISHED_RUNS + 5):
        hub.open(str(n))
        hub.extend(str(n), batch(str(n), 1, "x"))
        hub.close(str(n))
    assert [line async for line in hub.read("0")] == []
    assert [line.text async for line in hub.read(str(FINISHED_RUNS + 4))] == ["x"]
    hub.close("alive")
    assert [line.text async for line in hub.read("alive")] == ["still here"]


async def collected(hub: RecentOutput, run: str, after: int = 0) -> list[Line]:
    return [line async for line in hub.read(run, after)]


async def test_output_is_limited_in_characters_but_keeps_the_last_line() -> None:
    hub = RecentOutput()
    hub.open("r")
    for number in range(1, 201):
        hub.extend("r", batch("r", number, "x" * 10_000))
    hub.extend("r", batch("r", 201, "y" * (LONGEST_LINE + 5)))
    hub.close("r")
    kept = await collected(hub, "r")
    assert sum(len(line.text) for line in kept) <= CHARACTERS_PER_RUN
    assert kept[-1].text == " [.... 5 characters more] ".join(["y" * (LONGEST_LINE // 2)] * 2)
    assert [line.number for line in kept] == list(range(kept[0].number, 202))
    assert kept[0].number > 50


async def test_the_total_size_limit_evicts_the_oldest_finished_runs() -> None:
    hub = RecentOutput()
    hub.open("lives")
    hub.extend("lives", batch("lives", 1, "here"))
    runs = [f"r{n}" for n in range(BYTES_OF_FINISHED // CHARACTERS_PER_RUN + 3)]
    for run in runs:
        hub.open(run)
        for number in range(1, 21):
            hub.extend(run, batch(run, number, "x" * (LONGEST_LINE - 1)))
        hub.close(run)
    sizes = [len(await collected(hub, run)) for run in runs]
    assert sizes[0] == 0
    assert sizes[-1] > 0
    assert sizes == sorted(sizes)
    hub.close("lives")
    assert [line.text for line in await collected(hub, "lives")] == ["here"]


async def test_a_reader_gets_all_lines_in_small_batches() -> None:
    hub = RecentOutput()
    hub.open("r")
    hub.extend("r", batch("r", 1, *[str(n) for n in range(1, 1_001)]))
    hub.close("r")
    assert [line.number for line in await collected(hub, "r", after=3)] == list(range(4, 1_001))
    assert await collected(hub, "r", after=1_000) == []
    assert await collected(hub, "r", after=5_000) == []
    assert await collected(hub, "unknown") == []

"""Tests the ordering, limits and logging of the delivery queue."""

import errno
import logging
from collections.abc import Awaitable, Callable

import anyio
import pytest

from cronstable.plugin.errors import NotDelivered
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.system.delivery_queue import MAX_CONCURRENT, QUEUE_LIMIT, DeliveryQueue


class Harness:
    def __init__(self, limit: int = 100) -> None:
        self.lines: list[tuple[str, str]] = []
        log = logging.Logger("test")
        log.addHandler(_LogCollector(self.lines))
        self.tasks = anyio.create_task_group()
        self.queue = DeliveryQueue(
            "check-in", tasks=self.tasks, clock=VirtualClock.of_loop(), log=log, deadline=5.0, limit=limit
        )
        self.done: list[str] = []

    def delivery(
        self, name: str, *, takes: float = 0.0, error: Exception | None = None
    ) -> Callable[[], Awaitable[None]]:
        async def run() -> None:
            await anyio.sleep(takes)
            if error is not None:
                raise error
            self.done.append(name)

        return run


class _LogCollector(logging.Handler):
    def __init__(self, into: list[tuple[str, str]]) -> None:
        super().__init__()
        self._into = into

    def emit(self, record: logging.LogRecord) -> None:
        self._into.append((record.levelname, record.getMessage()))


def play(script: Callable[[Harness], Awaitable[None]], limit: int = 100) -> Harness:
    async def scenario() -> Harness:
        bench = Harness(limit)
        async with bench.tasks:
            await script(bench)
            with anyio.fail_after(1000):
                await bench.queue.finish(2000)
        return bench

    return run_virtual(scenario)


def test_deliveries_are_ordered_per_job_and_concurrent_across_jobs() -> None:
    async def script(bench: Harness) -> None:
        bench.queue.submit("a", bench.delivery("a1", takes=3))
        bench.queue.submit("a", bench.delivery("a2"))
        bench.queue.submit("b", bench.delivery("b1", takes=1))

    assert play(script).done == ["b1", "a1", "a2"]


def test_a_hung_delivery_times_out_and_the_next_starts() -> None:
    async def script(bench: Harness) -> None:
        bench.queue.submit("a", bench.delivery("never", takes=1e6))
        bench.queue.submit("a", bench.delivery("next"))

    bench = play(script)
    assert bench.done == ["next"]
    assert bench.lines == [("WARNING", "check-in of job a: no answer in time")]


def test_overflow_is_dropped_and_logged_once() -> None:
    async def script(bench: Harness) -> None:
        for i in range(10):
            bench.queue.submit(f"job{i}", bench.delivery(str(i)))

    bench = play(script, limit=4)
    assert sorted(bench.done) == ["0", "1", "2", "3"]
    assert bench.queue.dropped == 6
    assert len(bench.lines) == 1


def test_a_burst_loses_no_delivery_and_opens_few_connections() -> None:
    at_once: list[int] = []
    under_way = 0

    async def script(bench: Harness) -> None:
        async def delivery() -> None:
            nonlocal under_way
            under_way += 1
            at_once.append(under_way)
            await anyio.sleep(0.2)
            under_way -= 1
            bench.done.append("")

        for i in range(500):
            for _ in ("start", "log", "success"):
                bench.queue.submit(f"job{i}", delivery)

    bench = play(script, limit=QUEUE_LIMIT)
    assert len(bench.done) == 1500
    assert bench.queue.dropped == 0
    assert max(at_once) == MAX_CONCURRENT


@pytest.mark.parametrize(
    ("error", "text"),
    [(OSError("https://hc.example/secret-uuid refused"), "OSError"), (NotDelivered("HTTP 404"), "HTTP 404")],
)
def test_a_failure_is_logged_once_per_episode_and_never_with_its_address(error: Exception, text: str) -> None:
    async def script(bench: Harness) -> None:
        for _ in range(3):
            bench.queue.submit("a", bench.delivery("x", error=error))
        bench.queue.submit("a", bench.delivery("well"))
        bench.queue.submit("a", bench.delivery("x", error=error))

    lines = play(script).lines
    assert [level for level, _ in lines] == ["WARNING", "DEBUG", "DEBUG", "WARNING"]
    assert {line for _, line in lines} == {f"check-in of job a: {text}"}
    assert "secret-uuid" not in str(lines)


@pytest.mark.parametrize(("number", "tries"), [(errno.EMFILE, 4), (errno.ECONNREFUSED, 1)])
def test_only_a_limit_of_the_machine_leads_to_another_try(number: int, tries: int) -> None:
    made: list[None] = []

    async def deliver() -> None:
        made.append(None)
        if len(made) < 4:
            raise OSError(number, "no")

    async def main() -> None:
        harness = Harness()
        async with harness.tasks:
            harness.queue.submit("job", deliver)

    run_virtual(main)
    assert len(made) == tries


@pytest.mark.parametrize(
    ("outage", "after", "newer_at", "tries"),
    [
        pytest.param(10, None, None, "a0 a1 a3 a7 a15", id="it backs off"),
        pytest.param(10, 30, None, "a0 a30", id="it follows Retry-After"),
        pytest.param(10, 7200, None, "a0", id="it waits for at most an hour"),
        pytest.param(2, None, 0, "a0 a1 a3 b3", id="a short failure loses nothing"),
        pytest.param(5, None, 0, "a0 a1 a3 b3 b4 b6", id="a newer delivery does not wait long"),
        pytest.param(9, None, 10, "a0 a1 a3 a7 a10 b10", id="a newer delivery ends the pause, and stays behind"),
        pytest.param(11, None, 10, "a0 a1 a3 a7 a10 b10 b11", id="the older delivery is given up"),
    ],
)
def test_retries_keep_the_order(outage, after, newer_at, tries):
    made = []

    async def script(bench):
        began = anyio.current_time()

        async def deliver(name):
            made.append(f"{name}{(now := round(anyio.current_time() - began))}")
            if now < outage:
                raise NotDelivered("HTTP 503", retry=True, after=after)

        bench.queue.submit("job", lambda: deliver("a"), retries=True)
        if newer_at is not None:
            await anyio.sleep(newer_at) if newer_at else None
            bench.queue.submit("job", lambda: deliver("b"), retries=True)
        await anyio.sleep(100)

    play(script)
    assert " ".join(made) == tries


def test_an_outage_neither_fills_the_queue_nor_delays_the_shutdown():
    async def script(bench):
        for _ in range(100):
            for _ in ("start", "success"):
                bench.queue.submit("job", bench.delivery("x", error=NotDelivered("HTTP 503", retry=True)), retries=True)
            await anyio.sleep(1)
        began = anyio.current_time()
        await bench.queue.finish()
        assert anyio.current_time() - began < 1

    assert play(script, limit=10).queue.dropped == 0

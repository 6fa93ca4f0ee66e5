"""Tests blocking calls in thread lanes, including calls that hang."""

import asyncio
import gc
import threading
import weakref
from functools import partial

import anyio
import pytest

from cronstable.system import threads as threads_module
from cronstable.system.mounts import FILE_LANE
from cronstable.system.threads import IDLE_EXIT, PROMPT_REPLACEMENTS, WORKERS_PER_LANE, ThreadLanes
from cronstable.testing.clock import until

pytestmark = pytest.mark.anyio


async def test_the_result_of_a_call_comes_back() -> None:
    assert await ThreadLanes().run(lambda: 6 * 7, timeout=10) == 42


async def test_an_error_of_a_call_comes_back_as_itself() -> None:
    def fail() -> None:
        raise FileNotFoundError("gone")

    with pytest.raises(FileNotFoundError, match="gone"):
        await ThreadLanes().run(fail, timeout=10)


async def test_a_hung_call_times_out_and_the_loop_goes_on_meanwhile(monkeypatch) -> None:
    release = threading.Event()
    ticks, start = 0, anyio.current_time()
    # Only ticks move the clock, so a stalled process cannot use up the timeout.
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: start + ticks / 1000)

    async def tick() -> None:
        nonlocal ticks
        while True:
            await anyio.lowlevel.checkpoint()
            ticks += 1

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(tick)
        with pytest.raises(TimeoutError):
            await ThreadLanes().run(lambda: release.wait(30), timeout=0.05)
        tasks.cancel_scope.cancel()
    release.set()
    assert ticks > 1


async def hang_calls(lanes, release, count=WORKERS_PER_LANE + PROMPT_REPLACEMENTS, lane="mount"):
    """Abandon ``count`` calls, each after it has started."""
    for _ in range(count):
        entered = threading.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(partial(lanes.run, lambda e=entered: e.set() or release.wait(60), timeout=30, lane=lane))
            await until(entered.is_set, within=30, every=0.001)
            tasks.cancel_scope.cancel()


async def test_hung_threads_are_replaced_at_once_and_then_slowly(monkeypatch) -> None:
    lanes, release = ThreadLanes(), threading.Event()
    await hang_calls(lanes, release)
    later = anyio.current_time() + PROMPT_REPLACEMENTS
    monkeypatch.setattr(anyio, "current_time", lambda: later)
    assert await lanes.run(lambda: "a new thread", timeout=10, lane="mount") == "a new thread"
    release.set()


async def test_abandoned_requests_add_no_threads_to_a_computing_lane() -> None:
    lanes, release = ThreadLanes(), threading.Event()
    await hang_calls(lanes, release, 1, "definitions")
    with pytest.raises(TimeoutError):
        await lanes.run(int, timeout=0.05, lane="definitions")
    release.set()


async def test_a_lane_full_of_hung_calls_refuses_by_timeout_and_never_starts_the_call() -> None:
    lanes, release, started = ThreadLanes(), threading.Event(), threading.Event()
    await hang_calls(lanes, release)
    with pytest.raises(TimeoutError):
        await lanes.run(started.set, timeout=0.01, lane="mount")
    release.set()
    assert await lanes.run(lambda: "healthy again", timeout=10, lane="mount") == "healthy again"
    assert not started.is_set()


async def test_a_hung_lane_does_not_touch_another_lane() -> None:
    lanes, release = ThreadLanes(), threading.Event()
    await hang_calls(lanes, release)
    with pytest.raises(TimeoutError):
        await lanes.run(int, timeout=0.01, lane="mount")
    assert await lanes.run(lambda: "fine", timeout=10, lane="config") == "fine"
    release.set()


async def test_a_rare_call_gets_a_short_lived_thread() -> None:
    class Probe:
        """A thread-local object that is freed when its thread ends."""

    lanes, local = ThreadLanes(), threading.local()

    def make_probe() -> weakref.ref[Probe]:
        local.probe = probe = Probe()
        return weakref.ref(probe)

    with anyio.fail_after(IDLE_EXIT * 0.9):
        for _ in range(2):
            seen = await lanes.run(make_probe, timeout=IDLE_EXIT, lane="config")
            while seen() is not None:
                await anyio.lowlevel.checkpoint()


async def test_long_calls_run_serially_and_block_no_other_lane() -> None:
    lanes, release, entered, second = ThreadLanes(), threading.Event(), threading.Event(), threading.Event()

    def long() -> None:
        entered.set()
        release.wait(30)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(partial(lanes.run, long, timeout=30, lane="definitions"))
        assert await lanes.run(lambda: entered.wait(10), timeout=10, lane="web")
        with pytest.raises(TimeoutError):
            await lanes.run(second.set, timeout=0.01, lane="definitions")
        assert await lanes.run(lambda: "packed", timeout=10, lane="web") == "packed"
        assert not second.is_set()
        release.set()
    assert await lanes.run(lambda: "next", timeout=10, lane="definitions") == "next"


def no_threads(*given: object) -> int:
    raise RuntimeError("can't start new thread")


@pytest.mark.parametrize("lane", ["config", "mount"])
async def test_a_lane_recovers_from_a_failed_thread_start(monkeypatch: pytest.MonkeyPatch, lane: str) -> None:
    lanes, ran = ThreadLanes(), threading.Event()
    with monkeypatch.context() as patch:
        patch.setattr("cronstable.system.threads.start_new_thread", no_threads)
        for _ in range(3):
            with pytest.raises(TimeoutError, match="can't start new thread"):
                await lanes.run(ran.set, timeout=10, lane=lane)
    for n in range(3):
        assert await lanes.run(partial(abs, -n), timeout=10, lane=lane) == n
    assert not ran.is_set(), "its caller has already received an error"


async def test_a_call_uses_an_existing_thread_if_none_can_be_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lanes, release, entered = ThreadLanes(), threading.Event(), threading.Event()
    results: list[int] = []

    def busy() -> bool:
        entered.set()
        return release.wait(30)

    async def second() -> None:
        results.append(await lanes.run(lambda: 7, timeout=10, lane="mount"))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(partial(lanes.run, busy, timeout=10, lane="mount"))
        while not entered.is_set():
            await anyio.lowlevel.checkpoint()
        with monkeypatch.context() as patch:
            patch.setattr("cronstable.system.threads.start_new_thread", no_threads)
            tasks.start_soon(second)
            await anyio.wait_all_tasks_blocked()
        release.set()
    assert results == [7]


async def test_many_calls_at_once_all_come_back() -> None:
    lanes, results = ThreadLanes(), []

    async def one(n: int) -> None:
        results.append(await lanes.run(lambda: n * n, timeout=30))

    async with anyio.create_task_group() as tasks:
        for n in range(200):
            tasks.start_soon(one, n)
    assert sorted(results) == [n * n for n in range(200)]


@pytest.mark.slow
async def test_a_queued_call_is_freed_when_its_caller_times_out() -> None:
    """Calls must not accumulate while a mount hangs for days."""

    class Payload:
        pass

    lanes, release = ThreadLanes(), threading.Event()
    await hang_calls(lanes, release)
    references = []
    for _ in range(5):
        payload = Payload()
        references.append(weakref.ref(payload))
        with pytest.raises(TimeoutError):
            await lanes.run(partial(id, payload), timeout=0.01, lane="mount")
    del payload
    gc.collect()
    # The last failure is remembered by the event loop until the next one.
    assert [ref() for ref in references[:-1]] == [None] * 4
    release.set()


def test_a_file_that_hangs_for_an_hour_takes_few_threads_and_is_still_tried(monkeypatch):
    lane, started = threads_module._make_lane(f"spawn{FILE_LANE}/share/env"), []

    def start_and_hang(*_):
        started.append(now)
        lane._running.add(lane._calls.get())

    monkeypatch.setattr(threads_module, "start_new_thread", start_and_hang)
    for now in range(3600):
        lane.submit(threads_module._Call(None), now)
    assert len(started) == 10
    assert started[-1] > 1800

"""The real clock's sleep, on a loop that skips its waits."""

import asyncio
from typing import Any

import anyio
import pytest

from cronstable.system.clock import SystemClock
from cronstable.testing.clock import Deadlock, run_virtual


def test_sleep_lasts_the_requested_time() -> None:
    async def scenario() -> float:
        await SystemClock().sleep(3600.0)
        return asyncio.get_running_loop().time()

    assert run_virtual(scenario) == 3600.0


@pytest.mark.parametrize("seconds", [0.0, -1.0])
def test_a_zero_sleep_yields_to_other_tasks(seconds: float) -> None:
    async def scenario() -> tuple[list[str], float]:
        reported: list[str] = []

        async def other() -> None:
            reported.append("other")

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(other)
            await SystemClock().sleep(seconds)
            reported.append("sleeper")
        return reported, asyncio.get_running_loop().time()

    assert run_virtual(scenario) == (["other", "sleeper"], 0.0)


def test_a_nan_sleep_returns_immediately() -> None:
    async def scenario() -> float:
        asyncio.get_running_loop().call_later(5.0, list)
        await SystemClock().sleep(float("nan"))
        return asyncio.get_running_loop().time()

    assert run_virtual(scenario) == 0.0


def test_a_sleep_that_is_cancelled_leaves_no_timer_behind() -> None:
    loops: list[asyncio.AbstractEventLoop] = []

    async def scenario() -> None:
        loops.append(asyncio.get_running_loop())
        with anyio.move_on_after(1.0):
            await SystemClock().sleep(1000.0)
        await anyio.Event().wait()

    with pytest.raises(Deadlock):
        run_virtual(scenario)
    assert loops[0].time() == 1.0


def test_a_sleep_that_is_cancelled_as_it_ends_is_no_error() -> None:
    loop_errors: list[dict[str, Any]] = []

    async def scenario() -> bool:
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: loop_errors.append(context))
        with anyio.move_on_after(5.0) as scope:
            await SystemClock().sleep(5.0)
        await SystemClock().sleep(1.0)
        return scope.cancelled_caught

    assert run_virtual(scenario)
    assert loop_errors == []

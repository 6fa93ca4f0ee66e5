"""Lets time pass for a store in each way that a test can, and checks the time that a store reports."""

import inspect
import os
import threading
import time  # noqa: TID251 - this module moves the clock, and reads no time for itself
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Protocol, runtime_checkable
from unittest.mock import patch

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.system.clock import SystemClock
from cronstable.testing.clock import _CLOCKS, step_all_clocks
from cronstable.testing.history import record_event

LONG_TIME: Seconds = 400 * 86400.0
"""Longer than an expiry that an author may think safe."""
MAX_CLOCK_ERROR: Seconds = 600.0
"""Less than the offset of any time zone."""


@runtime_checkable
class ClockHarness(Protocol):
    """A harness or ``ElectionWorld`` that can step the clock of its server."""

    def step_clock(self, seconds: Seconds) -> Awaitable[None] | None:
        """Step the store's wall clock forward or back. No time passes. This may be a coroutine."""


@runtime_checkable
class AgingHarness(Protocol):
    """A harness that can make stored data older."""

    async def pass_time(self, seconds: Seconds) -> None:
        """Make the store and all handles behave as if ``seconds`` had passed."""


@asynccontextmanager
async def stepped_clocks(harness: object, seconds: Seconds) -> AsyncIterator[None]:
    """Step all virtual wall clocks, and the server's clock if ``harness`` can, until the block ends."""

    async def step_server(by: Seconds) -> None:
        if isinstance(harness, ClockHarness) and inspect.isawaitable(stepping := harness.step_clock(by)):
            await stepping

    record_event(f"the wall clocks step by {seconds:+g} s")
    await step_server(seconds)
    try:
        with step_all_clocks(seconds):
            yield
    finally:
        await step_server(-seconds)


@asynccontextmanager
async def much_later(harness: object) -> AsyncIterator[None]:
    """Let ``LONG_TIME`` pass on each clock that a test can move. A store may ignore its host's and ask Python's."""
    if isinstance(harness, AgingHarness):
        await harness.pass_time(LONG_TIME)
    read_time = time.time
    async with stepped_clocks(harness, LONG_TIME):
        with patch.object(time, "time", lambda: read_time() + LONG_TIME):
            yield


def wait_in_real_time(seconds: Seconds) -> None:
    """Let time pass on a server whose clock no test can move."""
    # Blocking works on a virtual loop too.
    threading.Event().wait(seconds)
    record_event(f"{seconds:g} s pass")


@contextmanager
def outside_utc() -> Iterator[None]:
    """Give this process a time zone in which a UTC time without a zone converts to a wrong Unix time."""
    try:
        with patch.dict(os.environ, TZ="IST-5:30"):
            time.tzset()
            yield
    finally:
        time.tzset()


def expect_unix_time(at: float, store: object) -> None:
    """Assert that ``at`` is near the real time, or near a virtual time that a simulated server may have."""
    now = SystemClock().now().wall
    times = [now, *(clock.now().wall for clock in _CLOCKS)]
    if isinstance(store, CasStore):
        times.append(store.host.clock.now().wall)
    error = min(abs(at - each) for each in times)
    if not isinstance(store, CasStore) and _is_date_of_a_simulation(at, error):
        return
    assert error < MAX_CLOCK_ERROR, (
        f"The store's time is {at:.0f}, and ours is {now:.0f}. Return seconds since 1970 in UTC, and not milliseconds, "
        "a local time or an uptime. A wrong time makes the leader trim claims too early, or never."
    )


def _is_date_of_a_simulation(at: float, error: Seconds) -> bool:
    """A store with its own format brings its own harness. A simulated server there may have any date, or no clock."""
    return at == 0 or 86400 < error < 10 * 365 * 86400

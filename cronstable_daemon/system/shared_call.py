"""Merges many requests for the same background work into a few calls."""

import logging
import math
from collections.abc import Awaitable, Callable
from typing import Final

import anyio
from anyio.abc import TaskGroup

from cronstable.model.clock import Clock, Seconds

MIN_INTERVAL: Final[Seconds] = 0.4
MAX_WAIT: Final[Seconds] = 1.0
"""How long ``refresh`` waits, counted from the start of the call. A hung store must not hang the API."""

type Work = Callable[[], Awaitable[None]]


class SharedCall:
    """Runs ``work`` in the background, one call at a time and at most once per ``MIN_INTERVAL``."""

    def __init__(self, work: Work, *, tasks: TaskGroup, clock: Clock, log: logging.Logger) -> None:
        self._work = work
        self._tasks = tasks
        self._clock = clock
        self._log = log
        self._started = -math.inf
        self._requested = False
        self._active = False
        self._working = False
        self._finished = anyio.Event()

    @property
    def age(self) -> Seconds:
        """The time since the latest call began."""
        return self._clock.now().boot - self._started

    @property
    def is_slow(self) -> bool:
        """True if the call in progress has taken so long that answers are out of date."""
        return self._working and self.age > 2 * MAX_WAIT

    def request(self) -> None:
        """Make sure that another call begins."""
        self._requested = True
        if not self._active:
            self._active = True
            self._tasks.start_soon(self._run)

    async def refresh(self) -> None:
        """Begin a call unless one is recent, and wait briefly for the call in progress."""
        if not self._working and self.age >= MIN_INTERVAL:
            self.request()
            await self._wait(MAX_WAIT)
        else:
            await self._wait(MAX_WAIT - self.age)

    async def _wait(self, timeout: Seconds) -> None:
        """Wait for at most ``timeout`` seconds until the current call has ended, if there is one."""
        if self._active:
            with anyio.move_on_after(timeout):
                await self._finished.wait()

    async def _run(self) -> None:
        while self._requested:
            if self.age < MIN_INTERVAL:
                await self._clock.sleep(MIN_INTERVAL - self.age)
            self._requested = False
            self._started = self._clock.now().boot
            self._working = True
            try:
                await self._work()
            except Exception:  # noqa: BLE001 - data for display must never stop the daemon
                self._log.exception("cluster: sharing runs with other nodes failed")
            self._working = False
            self._finished.set()
            self._finished = anyio.Event()
        self._active = False

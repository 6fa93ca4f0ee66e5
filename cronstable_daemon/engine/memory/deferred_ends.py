"""Postpones the bookkeeping of finished runs during a burst of starts, so that it does not make other jobs late."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

import anyio
from msgspec import Struct

from cronstable.model.clock import Clock, Seconds

MAX_DELAY: Final[Seconds] = 0.5
"""The longest time for which the end of a run is deferred, unless it ``may_wait_long``."""
LONG_DELAY: Final[Seconds] = 2.0
MAX_JOBS: Final = 1000
"""The most jobs whose ends wait. Their runs stay in the run list, which has a limit."""
TICK: Final[Seconds] = 0.05


class _WaitingEnds(Struct):
    """The queued callbacks of one job. ``until`` is the boot time by which they must have run."""

    until: float
    callbacks: list[Callable[[], None]]


class DeferredEnds:
    """Runs callbacks at once, or queues them per job between ``defer`` and ``release``. Callers may overlap."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._callers: set[object] = set()
        self._waiting: OrderedDict[str, _WaitingEnds] = OrderedDict()
        self._queued: anyio.Event | None = None
        self._released: anyio.Event | None = None

    def submit(self, job: str, work: Callable[[], None], *, may_wait_long: bool = False) -> None:
        """Call ``work`` now. After ``defer``, call it at the last ``release``, but within its delay."""
        if not self._callers:
            work()
            return
        until = self._clock.now().boot + (LONG_DELAY if may_wait_long else MAX_DELAY)
        waiting = self._waiting.setdefault(job, _WaitingEnds(until, []))
        waiting.until = min(waiting.until, until)
        waiting.callbacks.append(work)
        if self._queued is not None:
            self._queued.set()

    def count(self, job: str) -> int:
        """Return the number of queued callbacks of a job."""
        return len(self._waiting[job].callbacks) if job in self._waiting else 0

    def defer(self, caller: object) -> None:
        """Queue callbacks from now on. The caller must call ``release``, also after an error."""
        self._callers.add(caller)
        self._flush_overdue()

    def release(self, caller: object) -> None:
        """Undo ``defer``. The last caller's release runs all queued callbacks."""
        self._callers.discard(caller)
        if not self._callers:
            if self._released is not None:
                self._released.set()
            self._released = None
            self.flush_all()

    async def wait_for_release(self) -> None:
        """Let other bookkeeping wait for the last ``release``, for at most ``MAX_DELAY``."""
        if self._callers:
            self._released = self._released or anyio.Event()
            with anyio.move_on_after(MAX_DELAY):
                await self._released.wait()

    def flush_all(self) -> None:
        """Run all queued callbacks."""
        while self._waiting:
            self.flush(next(iter(self._waiting)))

    def flush(self, job: str) -> None:
        """Run the queued callbacks of one job."""
        while job in self._waiting:
            # Take one at a time, so that the rest stay queued if one raises.
            waiting = self._waiting[job].callbacks
            work = waiting.pop(0)
            if not waiting:
                del self._waiting[job]
            work()

    async def run(self) -> None:
        """Run the callbacks that have waited long enough, until cancelled."""
        while True:
            self._queued = anyio.Event()
            await self._queued.wait()
            while self._waiting:
                await self._clock.sleep(TICK)
                self._flush_overdue()

    def _flush_overdue(self) -> None:
        """Run the callbacks that cannot wait for another tick, and the oldest beyond ``MAX_JOBS``."""
        next_tick = self._clock.now().boot + TICK
        for job in [job for job, waiting in self._waiting.items() if waiting.until < next_tick]:
            self.flush(job)
        while len(self._waiting) > MAX_JOBS:
            self.flush(next(iter(self._waiting)))

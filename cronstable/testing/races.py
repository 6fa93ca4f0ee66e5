"""Runs the blocking calls of a ``FakeHost`` in real threads, and interrupts one call with another.

Races are not left to chance. The first call is paused at one line of the store's code while its rival runs, and the
test is repeated for each line. A store that holds a lock at that line makes the rival wait.
"""

import sys
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Final

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.system import Threads
from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import real_time, until
from cronstable.testing.host import THREADS_OVERRIDE

MIN_ROUNDS: Final = 3
"""Rounds for a store that uses no threads of a ``FakeHost``. Its calls simply start together."""
MAX_ROUNDS: Final = 100
MIN_PAUSE: Seconds = 0.02
MAX_PAUSE: Seconds = 0.25


@contextmanager
def real_threads(threads: Threads | None = None) -> Iterator[None]:
    """Make every ``FakeHost`` run this task's blocking calls in ``threads``, by default as the daemon does."""
    token = THREADS_OVERRIDE.set(threads or _RealThreads())
    try:
        yield
    finally:
        THREADS_OVERRIDE.reset(token)


@contextmanager
def raise_alone() -> Iterator[None]:
    """Take a failed assertion out of the ``ExceptionGroup`` of a task group, so that pytest's summary has its text."""
    try:
        yield
    except ExceptionGroup as group:
        for error in group.exceptions:
            if isinstance(error, AssertionError):
                raise error from None
        raise


class _RealThreads(ThreadLanes):
    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        with real_time():
            return await super().run(call, timeout=timeout, lane=lane)


class _PausingThreads:
    """A ``Threads`` that pauses once, at the ``stop``-th line that its calls execute in ``packages``.

    Only the first ``visits`` executions of each line count.
    """

    def __init__(self, threads: Threads, packages: set[str], stop: int, pause: Seconds, visits: int) -> None:
        self._threads, self._packages, self._stop, self._pause = threads, packages, stop, pause
        self._visits = visits
        self._lines: Counter[tuple[str, int]] = Counter()
        self.used = self.paused = False
        self.resume = threading.Event()

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        def traced() -> T:
            before = sys.gettrace()
            sys.settrace(self._trace)
            try:
                return call()
            finally:
                sys.settrace(before)

        self.used = True
        return await self._threads.run(traced, timeout=timeout + self._pause, lane=lane)

    def _trace(self, frame: FrameType, event: str, argument: object) -> Any:
        if self.paused or frame.f_globals.get("__name__", "").partition(".")[0] not in self._packages:
            return None
        if event == "line":
            line = (frame.f_code.co_filename, frame.f_lineno)
            self._lines[line] = min(self._lines[line] + 1, self._visits)
            if self._lines.total() > self._stop:
                self.paused = True
                self.resume.wait(self._pause)
        return self._trace


class Races:
    """The rounds of one race on ``store``. Iterate over it, and call ``run`` once in each round.

    With ``visits=2``, a round also pauses at the second execution of a line, as in a loop over keys.
    """

    def __init__(self, store: object, *, visits: int = 1) -> None:
        self._visits = visits
        self._packages = {kind.__module__.partition(".")[0] for kind in type(store).__mro__}
        self._threads = _RealThreads()
        self._round = 0
        self._paused = False
        self._pause = MAX_PAUSE

    def __iter__(self) -> Iterator[int]:
        while self._round < (MAX_ROUNDS if self._paused else MIN_ROUNDS):
            self._round += 1
            yield self._round

    async def run[T, U](self, first: Awaitable[T], rival: Awaitable[U]) -> tuple[T | None, U | None]:
        """Interrupt ``first`` with ``rival``. A result is None for ``StoreUnavailable``, which a conflict may cause."""
        pausing = _PausingThreads(self._threads, self._packages, self._round - 1, self._pause, self._visits)
        results: list[T | None] = []
        answer: U | None = None

        async def run_first() -> None:
            results.append(await _attempt(first, pausing))

        async def run_rival() -> None:
            nonlocal answer
            await until(lambda: results or pausing.paused or not pausing.used, within=60, every=0.001)
            start = anyio.current_time()
            answer = await _attempt(rival, self._threads)
            pausing.resume.set()
            # A rival that takes much longer than in its fastest round is waiting for a lock.
            self._pause = min(self._pause, MIN_PAUSE + 3 * (anyio.current_time() - start))

        with raise_alone():
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(run_first)
                tasks.start_soon(run_rival)
        self._paused = pausing.paused
        return results[0], answer


async def _attempt[T](call: Awaitable[T], threads: Threads) -> T | None:
    with real_threads(threads), suppress(StoreUnavailable):
        return await call
    return None

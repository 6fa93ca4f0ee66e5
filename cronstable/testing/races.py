"""Interrupts one call of a store with another.

Races are not left to chance. The first call is paused at one stop while its rival runs, and the test is repeated for
each stop. A stop is an ``await`` of the store's code, or a line that it runs in a thread. A store that holds a lock at
that stop makes the rival wait.
"""

import asyncio
import sys
import threading
import types
from collections import Counter
from collections.abc import Awaitable, Callable, Generator, Hashable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final
from unittest.mock import patch

import anyio
import anyio.to_thread

from cronstable.model.clock import Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.system import Threads
from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import real_time, until
from cronstable.testing.host import THREADS_OVERRIDE

JOINT_STARTS: Final = 3
"""Rounds in which both calls simply start together. They are for an async driver, whose server may have the race."""
MAX_STOPS: Final = 100
MIN_PAUSE: Seconds = 0.02
MAX_PAUSE: Seconds = 0.25

NO_PROCESS_LOCK: Final = "A lock inside one process does not stop another process."

_PAUSE: ContextVar[_Pause | None] = ContextVar("pause", default=None)
"""Set while the first call of a race runs, and not for its rival."""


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


def list_packages(store: object) -> set[str]:
    """Return the top-level packages of the store's classes."""
    return {kind.__module__.partition(".")[0] for kind in type(store).__mro__}


def find_package(frame: FrameType) -> str:
    """Return the top-level package of the code that runs in ``frame``."""
    module: str = frame.f_globals.get("__name__", "")
    return module.partition(".")[0]


class _RealThreads(ThreadLanes):
    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        with real_time():
            return await super().run(_make_pausable(call), timeout=timeout, lane=lane)


class _Pause:
    """Pauses a call once, at its first stop that is not in ``used``, and adds that stop.

    Only the first ``visits`` visits of each place are stops.
    """

    def __init__(self, packages: set[str], used: set[Hashable], seconds: Seconds, visits: int) -> None:
        self._packages, self._used, self._seconds, self._visits = packages, used, seconds, visits
        self._places: Counter[Hashable] = Counter()
        self._blocking_calls = 0
        self._end_for_a_thread, self._end_for_a_task = threading.Event(), anyio.Event()
        self.has_begun = False
        self.has_seen_a_thread = False

    def end(self) -> None:
        self._end_for_a_thread.set()
        self._end_for_a_task.set()

    def _begins_at(self, place: Hashable) -> bool:
        if self.has_begun:
            return False
        self._places[place] += 1
        stop = (place, self._places[place])
        if self._places[place] > self._visits or stop in self._used:
            return False
        self._used.add(stop)
        self.has_begun = True
        return True

    def trace_lines[**P, T](self, call: Callable[P, T]) -> Callable[P, T]:
        """Wrap a blocking call, so that each of its lines in the store's packages is a stop."""
        # A helper that several calls share has new stops in each.
        self._blocking_calls += 1
        number = self._blocking_calls

        def trace(frame: FrameType, event: str, argument: object) -> Any:
            if self.has_begun or find_package(frame) not in self._packages:
                return None
            if event == "line":
                self.has_seen_a_thread = True
                if self._begins_at((number, frame.f_code, frame.f_lineno)):
                    self._end_for_a_thread.wait(self._seconds)
            return trace

        def traced(*args: P.args, **kwargs: P.kwargs) -> T:
            before = sys.gettrace()
            sys.settrace(trace)
            try:
                return call(*args, **kwargs)
            finally:
                sys.settrace(before)

        return traced

    @types.coroutine
    def trace_awaits[T](self, call: Awaitable[T]) -> Generator[Any, Any, T]:
        """Await ``call``. The end of each of its waits is a stop."""
        steps = call.__await__()
        try:
            waiting_for = next(steps)
            while True:
                try:
                    yield waiting_for
                    if self._begins_at(self._locate(call)):
                        yield from self._wait_for_the_end().__await__()
                except BaseException as error:  # noqa: BLE001 - the call gets it, as with a plain await
                    waiting_for = steps.throw(error)
                else:
                    waiting_for = next(steps)
        except StopIteration as end:
            result: T = end.value
            return result

    def _locate(self, call: object) -> Hashable:
        """Return where ``call`` waits in the store's code. All waits of one request to a driver have the same place."""
        place = []
        while isinstance(call, types.CoroutineType) and (frame := call.cr_frame):
            if find_package(frame) in self._packages:
                place.append((frame.f_code, frame.f_lasti))
            call = call.cr_await
        return tuple(place)

    async def _wait_for_the_end(self) -> None:
        with anyio.move_on_after(self._seconds):
            await self._end_for_a_task.wait()


def _make_pausable[**P, T](call: Callable[P, T]) -> Callable[P, T]:
    pause = _PAUSE.get()
    return call if pause is None else pause.trace_lines(call)


@contextmanager
def _pause_in_other_threads() -> Iterator[None]:
    """Reach the blocking calls that a store gives to asyncio or anyio, and not to ``host.threads``."""
    loop = asyncio.get_running_loop()
    run_in_executor, run_sync = loop.run_in_executor, anyio.to_thread.run_sync

    def run_in_asyncio(executor: Any, call: Callable[..., object], *args: object) -> object:
        return run_in_executor(executor, _make_pausable(call), *args)

    def run_in_anyio(call: Callable[..., object], *args: object, **options: Any) -> object:
        return run_sync(_make_pausable(call), *args, **options)

    with patch.object(loop, "run_in_executor", run_in_asyncio), patch.object(anyio.to_thread, "run_sync", run_in_anyio):
        yield


class Races:
    """The rounds of one race on ``store``. Iterate over it, and call ``run`` once in each round.

    With ``visits=2``, a round also pauses at the second execution of a line, as in a loop over keys.
    """

    def __init__(self, store: object, *, visits: int = 1) -> None:
        self._visits = visits
        self._packages = list_packages(store)
        self._threads = _RealThreads()
        self._used_stops: set[Hashable] = set()
        self._starts_together = False
        self._has_seen_a_thread = False
        self._pause = MAX_PAUSE

    def __iter__(self) -> Iterator[int]:
        for turn in range(1, MAX_STOPS + 1):
            yield turn
            if len(self._used_stops) < turn:
                break
        # A call without a stop never gives way, and one in a thread was paused at each line.
        if self._used_stops and not self._has_seen_a_thread:
            self._starts_together = True
            yield from range(turn + 1, turn + 1 + JOINT_STARTS)

    async def run[T, U](self, first: Awaitable[T], rival: Awaitable[U]) -> tuple[T | None, U | None]:
        """Interrupt ``first`` with ``rival``. A result is None for ``StoreUnavailable``, which a conflict may cause."""
        pause = _Pause(self._packages, self._used_stops, self._pause, self._visits)
        results: list[T | None] = []
        answer: U | None = None

        async def run_first() -> None:
            _PAUSE.set(pause)
            results.append(await self._attempt(pause.trace_awaits(first)))

        async def run_rival() -> None:
            nonlocal answer
            if not self._starts_together:
                await until(lambda: results or pause.has_begun, within=60, every=0.001)
            start = anyio.current_time()
            answer = await self._attempt(rival)
            pause.end()
            # A rival that takes much longer than in its fastest round is waiting for a lock.
            self._pause = min(self._pause, MIN_PAUSE + 3 * (anyio.current_time() - start))

        try:
            with raise_alone(), _pause_in_other_threads():
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(run_first)
                    tasks.start_soon(run_rival)
        finally:
            # If the first call has failed early, Python would warn that nobody has awaited the rival.
            if isinstance(rival, types.CoroutineType):
                rival.close()
        self._has_seen_a_thread |= pause.has_seen_a_thread
        return results[0], answer

    async def _attempt[T](self, call: Awaitable[T]) -> T | None:
        with real_threads(self._threads), suppress(StoreUnavailable):
            return await call
        return None

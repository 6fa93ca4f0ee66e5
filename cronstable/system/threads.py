"""Runs blocking calls in small, separate thread pools called lanes.

A hung mount blocks only its own lane. The pools of the standard library and anyio are not used, because a thread that
hangs in one of them keeps the process from exiting.
"""

import _thread
import asyncio
import sys
from _queue import Empty, SimpleQueue
from collections.abc import Callable
from typing import Any, Final

import anyio
from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.system.mounts import FILE_LANE

WORKERS_PER_LANE = 2
IDLE_EXIT: Seconds = 10.0
SINGLE_WORKER_LANES: Final = frozenset({"definitions", "node-files", "node-lock"})
"""Lanes with one worker, for slow calls that API clients can trigger repeatedly, or calls that must not overlap."""
RARELY_USED_LANES: Final = frozenset({"config", "instance-lock"})
"""Lanes that are used once a minute. Their threads exit at once instead of waiting for more work."""
FIXED_LANES: Final = frozenset({"config", "definitions", "node-files", "node-lock", "web"})
"""Lanes that never replace a thread. More threads would only add load, or let calls overlap that must not."""
PROMPT_REPLACEMENTS = 16
"""Hung threads per lane that are replaced at once. After that, the n-th replacement waits n seconds."""
MAX_REPLACEMENTS = 256
FILE_PAUSE: Seconds = 20.0
"""In a file's lane, the n-th replacement waits n times n of these, because one share can hold hundreds of files."""


def _find_unpatched(name: str) -> Any:
    """Return a function of ``_thread``. A program that opens a store may use gevent, whose threads are greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(_thread, name) if monkey is None else monkey.get_original("_thread", name)


start_new_thread: Final = _find_unpatched("start_new_thread")
allocate_lock: Final = _find_unpatched("allocate_lock")


class _Call(Struct, eq=False):
    """A queued call. ``run`` is cleared when the caller stops waiting, which frees the memory that it refers to."""

    run: Callable[[], None] | None


class _Lane:
    """A few daemon threads serving one queue. They end after a while without work.

    A thread whose call was abandoned may hang forever, for example on a dead connection, so it is replaced.
    """

    def __init__(self, workers: int, linger: Seconds, max_replaced: int, is_file: bool = False) -> None:
        self._workers = workers
        self._linger = linger
        self._is_file = is_file
        self._max_replaced = max_replaced
        self._calls: SimpleQueue[_Call] = SimpleQueue()  # gevent replaces the class in ``queue``
        self._lock = allocate_lock()
        self._alive = 0  # without replaced threads
        self._idle = 0
        self._running: set[_Call] = set()
        self._replaced: set[_Call] = set()
        self._replaced_at = 0.0

    def submit(self, call: _Call, now: float) -> None:
        """Queue a call. Raise ``TimeoutError`` if the lane has no thread and none can be started."""
        with self._lock:
            self._calls.put(call)
            if self._idle < self._calls.qsize() and (self._alive < self._workers or self._retire_hung_thread(now)):
                # Unlike ``threading``, this does not block until the thread runs. The thread is never joined.
                try:
                    start_new_thread(self._work, ())
                except RuntimeError as error:
                    # The system's thread limit is reached. An existing worker will take the call.
                    if not self._alive:
                        call.run = None
                        raise TimeoutError(str(error)) from error
                else:
                    self._alive += 1

    def _retire_hung_thread(self, now: float) -> bool:
        """Stop counting one hung thread, if the limits allow it. Return True if a new thread may replace it."""
        hung = next((call for call in self._running if call.run is None), None)
        count = len(self._replaced)
        if self._is_file:
            pause = FILE_PAUSE * count**2
        elif count >= PROMPT_REPLACEMENTS:
            pause = count
        else:
            pause = 0
        too_soon = pause > 0 and now < self._replaced_at + pause
        if hung is None or too_soon or count >= self._max_replaced:
            return False
        self._running.remove(hung)
        self._replaced.add(hung)
        self._replaced_at = now
        self._alive -= 1
        return True

    def _work(self) -> None:
        while True:
            with self._lock:
                self._idle += 1
            try:
                call: _Call | None = self._calls.get(timeout=self._linger)
            except Empty:
                call = None
            with self._lock:
                self._idle -= 1
                if call is None:
                    if not self._calls.empty():
                        continue
                    self._alive -= 1
                    return
                self._running.add(call)
            run = call.run
            if run is not None:
                run()
            with self._lock:
                if call in self._replaced:
                    self._replaced.remove(call)
                    return
                self._running.remove(call)
            # Free the call's memory before waiting for the next one.
            del call, run


def _make_lane(name: str) -> _Lane:
    if FILE_LANE in name:
        return _Lane(workers=WORKERS_PER_LANE, linger=0.0, max_replaced=MAX_REPLACEMENTS, is_file=True)
    return _Lane(
        workers=1 if name in SINGLE_WORKER_LANES else WORKERS_PER_LANE,
        linger=0.0 if name in RARELY_USED_LANES else IDLE_EXIT,
        max_replaced=0 if name in FIXED_LANES else MAX_REPLACEMENTS,
    )


class ThreadLanes:
    """Implements ``cronstable.api.Threads``."""

    def __init__(self) -> None:
        self._lanes: dict[str, _Lane] = {}

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        """Run ``call`` in a thread of ``lane``, and return its result.

        After ``timeout`` seconds, abandon the call and raise ``TimeoutError``. The same error is raised at once if no
        thread can be started.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()

        def work() -> None:
            try:
                result = call()
            except BaseException as error:  # noqa: BLE001 - it is handed to the waiting task, whatever it is
                _deliver(loop, future, None, error)
            else:
                _deliver(loop, future, result, None)

        entry = _Call(work)
        if lane not in self._lanes:
            self._lanes[lane] = _make_lane(lane)
        self._lanes[lane].submit(entry, anyio.current_time())
        try:
            with anyio.fail_after(timeout):
                return await future
        finally:
            # A call that has returned is not abandoned, so its thread is not replaced.
            if not future.done() or future.cancelled():
                entry.run = None


def _deliver[T](
    loop: asyncio.AbstractEventLoop, future: asyncio.Future[T], result: T | None, error: BaseException | None
) -> None:
    def settle() -> None:
        if future.done():
            return
        if error is not None:
            future.set_exception(error)
        else:
            future.set_result(result)  # type: ignore[arg-type]  # without an error, the result is a T

    try:
        loop.call_soon_threadsafe(settle)
    except RuntimeError:
        # The loop is closed, so no task waits for the result.
        return

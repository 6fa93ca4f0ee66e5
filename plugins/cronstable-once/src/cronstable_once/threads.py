"""The threads of calls. They keep working while the interpreter exits, and do not endanger a fork after their end.

They are threads of the system even if gevent has patched the process. The event loop of a greenlet would count as
running in all other greenlets, where Django then refuses queries. A busy greenlet would also stop the renewals.
"""

import _thread
import asyncio
import os
import sys
import threading
from _queue import Empty, SimpleQueue
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import Any, Final

import anyio

from cronstable.api import Seconds

EXIT_POLLS: Final = 5000
EXIT_POLL_INTERVAL: Final = 0.001
HUB_TIMER: Final[Seconds] = 60.0
"""gevent reports a deadlock if all greenlets wait without a timer."""
HUB_LINGER: Final[Seconds] = 0.1
"""How long a thread's hub runs on. It has to wake the waiters of the locks that it has released, such as a log's."""

_ending: Final[deque[int]] = deque(maxlen=64)
"""The system's IDs of the latest threads that have finished their work."""


def require_real_threads() -> None:
    """Raise ``RuntimeError`` if this process cannot use a thread of the system safely."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise RuntimeError(
            "Once needs a real thread, but eventlet has replaced this process's locks with ones that fail between "
            "real threads; use gevent or threads, or run the scheduler in a process of its own"
        )


def create_future() -> Future[Any]:
    """Return a future that stays usable when a task that waits for it is cancelled. Block on it with ``wait_for``."""
    future: Future[Any] = Future()
    future._condition = threading.Condition(_thread.RLock())  # gevent's lock belongs to the hub of one thread
    future.set_running_or_notify_cancel()
    return future


def wait_for[T](future: Future[T]) -> T:
    """Block until the future is done, and return its result. Under gevent, the other greenlets run meanwhile."""
    if (gevent := _find_gevent()) is not None:
        loop, done = gevent.get_hub().loop, import_module("gevent.event").Event()
        future.add_done_callback(lambda _: loop.run_callback_threadsafe(done.set))
        while not future.done():
            done.wait(HUB_TIMER)
    return future.result()


def run_in_thread[T](function: Callable[[], T]) -> Future[T]:
    """Call ``function`` in a new daemon thread."""
    require_real_threads()
    future: Future[T] = create_future()
    gevent = _find_gevent()

    def run() -> None:
        try:
            try:
                result = function() if gevent is None else _call_with_hub(gevent, function)
            finally:
                _ending.append(threading.get_native_id())
        except BaseException as error:  # noqa: BLE001  # the future passes it on
            future.set_exception(error)
        else:
            future.set_result(result)

    if gevent is None:
        threading.Thread(target=run, name="cronstable-once", daemon=True).start()
    else:
        # Two threads deadlock in gevent's imports if both create the first hub.
        gevent.get_hub()
        gevent.monkey.get_original("_thread", "start_new_thread")(run, ())
    return future


def run_loop[T](function: Callable[[], Awaitable[T]]) -> T:
    """Await ``function`` in a new event loop of this thread. Under gevent, the thread's hub runs while it waits."""
    if _find_gevent() is None:
        return anyio.run(function)
    selector = import_module("gevent.selectors").GeventSelector()
    return anyio.run(function, backend_options={"loop_factory": lambda: asyncio.SelectorEventLoop(selector)})


def _call_with_hub[T](gevent: ModuleType, function: Callable[[], T]) -> T:
    """Give this thread a hub while it calls ``function``, and close the hub's descriptors afterwards."""
    hub = gevent.get_hub()
    try:
        return function()
    finally:
        gevent.sleep(HUB_LINGER)
        hub.destroy(destroy_loop=True)


def _find_gevent() -> ModuleType | None:
    """Return gevent if it has patched this process. With ``--preload``, gunicorn patches after the imports."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey is not None and monkey.is_anything_patched() else None


class PlainThreads(ThreadPoolExecutor):
    """Starts a thread for each blocking call of an event loop, such as the lookup of a host name.

    The standard pool refuses work once the main thread has ended. But a server process that is exiting, such as a
    gunicorn worker, still finishes its job and has to store the result.
    """

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return run_in_thread(lambda: fn(*args, **kwargs))


def _wait_for_ending_threads() -> None:
    """Wait until the finished threads are gone, which can be later than ``Thread.join`` returns.

    An exiting thread takes a lock of OpenSSL. A process that is forked meanwhile would wait for that lock forever.
    """
    # Under gevent, any other wait would run greenlets in the middle of the fork.
    pause: SimpleQueue[None] = SimpleQueue()
    for thread in _ending.copy():
        for _ in range(EXIT_POLLS):
            if not os.path.exists(f"/proc/self/task/{thread}"):
                break
            with suppress(Empty):
                pause.get(timeout=EXIT_POLL_INTERVAL)
        # Another thread may fork at the same time.
        with suppress(ValueError):
            _ending.remove(thread)


os.register_at_fork(before=_wait_for_ending_threads)

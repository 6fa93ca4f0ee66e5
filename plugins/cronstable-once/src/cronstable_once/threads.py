"""The threads of calls. They keep working while the interpreter exits, and do not endanger a fork after their end."""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final, TypeVar

T = TypeVar("T")

EXIT_POLLS: Final = 5000
EXIT_POLL_INTERVAL: Final = 0.001

_ending: Final[deque[int]] = deque(maxlen=64)
"""The system's IDs of the latest threads that have finished their work."""


def create_future() -> Future[Any]:
    """Return a future that stays usable when a task that waits for it is cancelled."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


def run_in_thread(function: Callable[[], T]) -> Future[T]:
    """Call ``function`` in a new daemon thread."""
    future: Future[T] = create_future()

    def run() -> None:
        try:
            try:
                result = function()
            finally:
                _ending.append(threading.get_native_id())
        except BaseException as error:  # noqa: BLE001  # the future passes it on
            future.set_exception(error)
        else:
            future.set_result(result)

    threading.Thread(target=run, name="cronstable-once", daemon=True).start()
    return future


class PlainThreads(ThreadPoolExecutor):
    """Starts a thread for each blocking call of an event loop, such as the lookup of a host name.

    The standard pool refuses work once the main thread has ended. But a server process that is exiting, such as a
    gunicorn worker, still finishes its job and has to store the result.
    """

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return run_in_thread(lambda: fn(*args, **kwargs))


def _wait_for_ending_threads() -> None:
    """Wait until the finished threads are gone, which can be later than ``Thread.join`` returns.

    An exiting thread takes a lock of OpenSSL. A process that is forked meanwhile would wait for that lock forever.
    """
    pause = threading.Event()
    for thread in _ending.copy():
        for _ in range(EXIT_POLLS):
            if not os.path.exists(f"/proc/self/task/{thread}"):
                break
            pause.wait(EXIT_POLL_INTERVAL)
        # Another thread may fork at the same time.
        with suppress(ValueError):
            _ending.remove(thread)


os.register_at_fork(before=_wait_for_ending_threads)

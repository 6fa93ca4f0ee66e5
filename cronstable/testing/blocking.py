"""Finds the calls with which a store blocks the event loop.

A healthy server answers too fast for a timer to notice a blocked loop. So this watches what the loop's thread calls.
"""

import asyncio
import concurrent.futures
import fcntl
import os
import socket
import subprocess
import sys
import threading
import time  # noqa: TID251 - only to recognize `time.sleep`
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import CodeType, FrameType, FunctionType
from typing import Any, Final
lazy import sqlite3

from cronstable.system.clock import SystemClock
from cronstable.testing.races import find_package, list_packages, real_threads

REMEDY: Final = (
    "While that call waits, the daemon starts no job and renews no lease. "
    "Run it in `host.threads.run` or `CasStore.run_blocking`, or await an async driver."
)

_WAITS: Final = (
    time.sleep,
    fcntl.flock,
    fcntl.lockf,
    os.fsync,
    os.replace,
    os.rename,
    os.link,
    os.unlink,
    os.remove,
    subprocess.Popen.wait,
    concurrent.futures.Future.result,
)
_FILE_READS: Final = (open, os.open, os.listdir, os.scandir)
_SOCKET_CALLS: Final = frozenset({"connect", "recv", "recv_into", "send", "sendall"})
_SQL_CALLS: Final = frozenset({"execute", "executemany", "executescript", "commit"})
"""The methods of the DB-API. An async driver has them in Python, and a blocking one in C."""
_EXEMPT_PACKAGES: Final = frozenset({"importlib", "_frozen_importlib", "logging", "warnings"})

_IS_WATCHED: ContextVar[bool] = ContextVar("is_watched", default=False)


@contextmanager
def forbid_blocking(store: object, harness: object) -> Iterator[None]:
    """Fail if a call of ``store`` inside the block does blocking I/O on the event loop."""
    watcher = _Watcher(store, harness)
    monitoring = sys.monitoring
    tool = next(number for number in (4, 3, 5, 2, 1, 0) if monitoring.get_tool(number) is None)
    monitoring.use_tool_id(tool, __name__)
    monitoring.register_callback(tool, monitoring.events.CALL, watcher.on_call)
    monitoring.set_events(tool, monitoring.events.CALL)
    token = _IS_WATCHED.set(True)
    try:
        with real_threads():
            yield
    finally:
        _IS_WATCHED.reset(token)
        monitoring.free_tool_id(tool)
    if watcher.findings:
        raise AssertionError(f"The store blocks the event loop: {watcher.findings[0]}. {REMEDY}")


class _Watcher:
    def __init__(self, store: object, harness: object) -> None:
        self.findings: list[str] = []
        self._thread = threading.get_ident()
        self._loop = asyncio.get_running_loop()
        self._start = SystemClock().now().wall
        self._packages = list_packages(store) - {"cronstable"}
        # A harness may simulate the server, and then that server runs on the loop.
        self._harness_modules = {type(harness).__module__} - {kind.__module__ for kind in type(store).__mro__}
        self._held_locks: list[Any] = []

    def on_call(self, code: CodeType, offset: int, function: Any, argument: Any) -> None:
        if threading.get_ident() != self._thread or not _IS_WATCHED.get():
            return
        caller = sys._getframe(1)
        # A bound method has its object in `__self__`, and any other gets it as its first argument.
        owner = getattr(function, "__self__", argument)
        function = getattr(function, "__func__", function)
        name = getattr(function, "__name__", "")
        if isinstance(owner, threading.Lock):
            self._follow_lock(owner, name, caller)
        elif self._is_blocking(function, name, owner, argument) and (place := self._locate(caller)):
            self.findings.append(f"{place} calls {function.__qualname__}")

    def _is_blocking(self, function: Any, name: str, owner: Any, argument: Any) -> bool:
        if any(function is each for each in _WAITS):
            return True
        if any(function is each for each in _FILE_READS):
            return self._is_data_file(argument)
        if isinstance(owner, socket.socket):
            return name in _SOCKET_CALLS and owner.gettimeout() != 0
        if isinstance(function, FunctionType):
            # Of the common drivers in Python, only this one waits without a Python socket.
            return (function.__module__, name) == ("psycopg.connection", "wait")
        return name in _SQL_CALLS and _is_database(owner)

    def _is_data_file(self, path: Any) -> bool:
        """Tell the files that the store has just written from those that a driver reads, such as certificates."""
        with suppress(OSError, TypeError, ValueError):
            return not isinstance(path, int) and os.stat(path).st_mtime > self._start
        return False

    def _follow_lock(self, lock: Any, method: str, caller: FrameType) -> None:
        if find_package(caller) not in self._packages:
            return
        if method in ("acquire", "__enter__"):
            self._held_locks.append(lock)
            self._loop.call_soon(self._check_released, lock, self._locate(caller))
        elif method in ("release", "__exit__") and lock in self._held_locks:
            self._held_locks.remove(lock)

    def _check_released(self, lock: Any, place: str | None) -> None:
        if place and lock in self._held_locks and lock.locked():
            self.findings.append(f"{place} holds a `threading.Lock` across an await, so a second call waits for it")

    def _locate(self, caller: FrameType) -> str | None:
        """Return the store's innermost line, or None if the call is not the store's fault."""
        if find_package(caller) == "asyncio":
            return None
        places = []
        frame: FrameType | None = caller
        # The stack ends at the kit's test, or at the event loop for a task of the store.
        while frame is not None and not frame.f_code.co_name.startswith("test_") and find_package(frame) != "asyncio":
            if find_package(frame) in _EXEMPT_PACKAGES or frame.f_globals.get("__name__") in self._harness_modules:
                return None
            if find_package(frame) in self._packages:
                places.append(f"{frame.f_code.co_qualname} ({frame.f_code.co_filename}:{frame.f_lineno})")
            frame = frame.f_back
        return places[0] if places else None


def _is_database(owner: Any) -> bool:
    """Return whether ``owner`` is a connection or a cursor of the DB-API, unless its database is in memory."""
    if not hasattr(type(owner), "cursor") and not hasattr(type(owner), "fetchone"):
        return False
    connection = getattr(owner, "connection", owner)
    if isinstance(connection, sqlite3.Connection):
        with suppress(sqlite3.Error):
            cursor = sqlite3.Cursor(connection)  # without the connection's `row_factory`
            _, _, file = cursor.execute("PRAGMA database_list").fetchone()
            return bool(file)
    return True

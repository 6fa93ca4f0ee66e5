"""Reaps orphaned processes when the daemon is PID 1 or a child subreaper.

``waitpid(-1)`` would take exit codes that other code is waiting for, so children are reaped one by one. The spawner's
children are never reaped here. Other zombies get a grace period, in case a library in this process started them.
"""

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Collection
from pathlib import Path

import anyio
from anyio.abc import TaskStatus

from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable_daemon.system.process_table import list_pids, read_stat

ZOMBIE_TIMEOUT: Seconds = 2.0
"""Seconds for which a zombie is left alone, so that the code that started it can read its exit code."""
SCAN_INTERVAL: Seconds = 60.0
"""Seconds between scans when no SIGCHLD arrives. Signals can be merged or go to another handler."""

_PR_GET_CHILD_SUBREAPER = 37
_TASKS = Path("/proc/self/task")


def must_reap() -> bool:
    """Return True if the kernel reparents orphans to this process, or if this Python cannot ask it."""
    if os.getpid() == 1:
        return True
    if sys.platform != "linux":
        return False
    try:
        import ctypes  # A Python that was built without libffi lacks it, and a static one cannot load a library.

        flag = ctypes.c_int(0)
        answer: int = ctypes.CDLL(None).prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(flag), 0, 0, 0)
    except ImportError, OSError, AttributeError:
        return True
    return answer == 0 and flag.value != 0


class Reaper:
    """Reaps zombie children. ``owned`` returns the spawner's current pids, which are left alone."""

    def __init__(self, owned: Callable[[], Collection[int]], clock: Clock, grace: Seconds = ZOMBIE_TIMEOUT) -> None:
        self._owned = owned
        self._clock = clock
        self._grace = grace
        self._zombie_since: dict[int, float] = {}

    async def run_where_needed(self, needed: Callable[[], bool] = must_reap) -> None:
        """Reap until cancelled if this process adopts orphans. Except as PID 1, first wait for an unknown child."""
        if os.getpid() != 1:
            if sys.platform != "linux":
                return
            while not self._has_unknown_child():
                await self._clock.sleep(time_until_next_tick(SCAN_INTERVAL, self._clock.now()))
            if not needed():
                return
        await self.run()

    def _has_unknown_child(self) -> bool:
        """Return True if there is a child that the spawner did not start, or if children cannot be listed."""
        try:
            return bool(set(_list_children()) - set(self._owned()))
        except OSError:
            return True

    async def run(self, *, task_status: TaskStatus[None] = anyio.TASK_STATUS_IGNORED) -> None:
        """Reap zombies until cancelled."""
        task_status.started()
        while True:
            # Listen before scanning, so that no exit is missed. Stop listening before sleeping, so that a burst of
            # exits causes only one scan.
            with anyio.open_signal_receiver(signal.SIGCHLD) as exits:
                if not self.collect():
                    async with anyio.create_task_group() as tasks:
                        tasks.start_soon(self._cancel_after, SCAN_INTERVAL, tasks.cancel_scope)
                        async for _ in exits:
                            tasks.cancel_scope.cancel()
            await self._clock.sleep(self._grace)

    async def _cancel_after(self, seconds: Seconds, scope: anyio.CancelScope) -> None:
        await self._clock.sleep(seconds)
        scope.cancel()

    def collect(self) -> bool:
        """Reap the zombies whose grace period is over. Return True if others remain."""
        now = self._clock.now().boot
        owned = self._owned()
        zombies = [pid for pid in _list_children() if pid not in owned and _is_zombie(pid)]
        # Forget zombies that were reaped elsewhere, so that a reused pid gets a new grace period.
        self._zombie_since = {pid: self._zombie_since.get(pid, now) for pid in zombies}
        for pid, since in list(self._zombie_since.items()):
            if now - since < self._grace:
                continue
            # The code that started it may have reaped it just now.
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
            del self._zombie_since[pid]
        return bool(self._zombie_since)


def _list_children() -> list[int]:
    """Return the pids of the children of all threads of this process. Without /proc, return at most one zombie."""
    try:
        zombie = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) if hasattr(os, "waitid") else None
    except ChildProcessError:
        # No children. This spares an idle daemon the walk through /proc.
        return []
    if not _TASKS.is_dir():
        return [] if zombie is None else [zombie.si_pid]
    found: set[int] = set()
    for task in _TASKS.iterdir():
        try:
            found.update(int(pid) for pid in (task / "children").read_text().split())
        except FileNotFoundError:
            if task.exists():
                return _find_children_by_parent()
    return sorted(found)


def _find_children_by_parent() -> list[int]:
    own = str(os.getpid()).encode()
    return [pid for pid in list_pids() if read_stat(pid)[1:2] == [own]]


def _is_zombie(pid: int) -> bool:
    """Return True if a listed child has exited. Without /proc, only such children are listed."""
    return read_stat(pid)[:1] == [b"Z"] or not _TASKS.is_dir()

"""Implements ``memoryLimit``: ends a command whose processes together use more."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct

from cronstable.api import Job, LiveRun, Observer, ObserverContext, RunKey, RunRecord, Seconds
from cronstable.builtin.resources import SIZE_PATTERN

CHECK_INTERVAL: Final[Seconds] = 0.2
SCAN_TIMEOUT: Final[Seconds] = 5.0


class MemoryLimit(Struct, frozen=True):
    """A limit in bytes, and as text for people."""

    size: int
    text: str


def parse_limit(job: Job) -> MemoryLimit | None:
    """Return the limit of a command. ``G`` and ``GiB`` are powers of 1024, and ``GB`` is a power of 1000."""
    value = job.options.raw.get("memoryLimit")
    is_ours = value is not None and job.runner is None and "memoryLimit" not in job.options.overridden
    if not is_ours or (match := re.fullmatch(SIZE_PATTERN, str(value))) is None:
        return None
    number, unit = match["number"], match["unit"].upper()
    is_decimal, power = unit[1:] == "B", "BKMGT".index(unit[0])
    name = unit if is_decimal or not power else f"{unit[0]}iB"
    return MemoryLimit(int(float(number) * (1000 if is_decimal else 1024) ** power), f"{number} {name}")


class ProcessScan:
    """Measures each command's processes: those in its session, and their descendants. Call it from a thread."""

    def __init__(self) -> None:
        self._parents: dict[int, int] = {}  # as first seen
        self._roots: dict[int, int] = {}

    def find_exceeding(self, limits: Mapping[int, int]) -> dict[int, list[int]]:
        """Return the processes of each command that uses more than its limit. Both are by the command's pid."""
        # Imported late, because most daemons never measure a job.
        import psutil

        parents = {}
        for pid in psutil.pids():
            with suppress(psutil.Error):
                parents[pid] = self._parents[pid] if pid in self._parents else psutil.Process(pid).ppid()
        self._parents = parents
        self._roots = {pid: root for pid in parents if (root := self._find_root(pid, limits)) is not None}
        resident: dict[int, dict[int, int]] = {root: {} for root in limits}
        for pid, root in self._roots.items():
            with suppress(psutil.Error):
                resident[root][pid] = psutil.Process(pid).memory_info().rss
        # The resident size is quick to read, but counts a page once for each process that shares it.
        return {
            root: [*sizes]
            for root, sizes in resident.items()
            if sum(sizes.values()) > limits[root] and sum(map(_read_share, sizes, sizes.values())) > limits[root]
        }

    def _find_root(self, pid: int, roots: Collection[int]) -> int | None:
        seen = set[int]()
        while pid > 1 and pid not in seen:
            seen.add(pid)
            if self._roots.get(pid, 0) in roots:
                return self._roots[pid]
            with suppress(OSError):
                if (session := os.getsid(pid)) in roots:
                    return session
            pid = self._parents.get(pid, 0)
        return None


def _read_share(pid: int, resident: int) -> int:
    """Return the bytes of a process's proportional set size, without mapped files.

    Return ``resident`` if that cannot be read, as outside Linux.
    """
    try:
        sizes = dict(re.findall(r"(?m)^(Pss\w*):\s+(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text("ascii")))
    except ProcessLookupError:
        return 0
    except OSError:
        return resident
    names = ("Pss_Anon", "Pss_Shmem") if "Pss_Anon" in sizes else ("Pss",)
    return 1024 * sum(int(sizes.get(name, 0)) for name in names)


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer]:
    """Provide the observer and the task group in which it checks."""
    async with anyio.create_task_group() as tasks:
        yield MemoryLimits(tasks, context)
        tasks.cancel_scope.cancel()


class MemoryLimits(Observer):
    """Checks all limited runs in one scan. Without such a run, it does nothing."""

    def __init__(self, tasks: TaskGroup, context: ObserverContext) -> None:
        self._tasks = tasks
        self._context = context
        self._runs: dict[str, tuple[LiveRun, MemoryLimit]] = {}
        self._is_checking = False

    def on_started(self, job: Job, run: LiveRun) -> None:
        if (limit := parse_limit(job)) is not None:
            self._runs[run.key.run_id] = run, limit
            if not self._is_checking:
                self._is_checking = True
                self._tasks.start_soon(self._check_all)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._runs.pop(key.run_id, None)

    async def _check_all(self) -> None:
        host, scan, has_warned = self._context.host, ProcessScan(), False
        while runs := [*self._runs.values()]:
            find = partial(scan.find_exceeding, {run.pid: limit.size for run, limit in runs})
            try:
                found = await host.threads.run(find, timeout=SCAN_TIMEOUT, lane="memory")
            except Exception as error:  # noqa: BLE001 - unexpected content in /proc must not stop the daemon
                if not has_warned:
                    host.log.warning("memoryLimit cannot be checked: %s", type(error).__name__)
                found, has_warned = {}, True
            for run, limit in runs:
                if run.pid in found and self._runs.pop(run.key.run_id, None) is not None:
                    self._context.fail_run(run.key, f"used more than {limit.text} of memory")
                    # The daemon ends the process group. Some descendants may have left it.
                    for pid in found[run.pid]:
                        with suppress(OSError):
                            if os.getpgid(pid) != run.pid:
                                os.kill(pid, signal.SIGKILL)
            await host.clock.sleep(CHECK_INTERVAL)
        self._is_checking = False

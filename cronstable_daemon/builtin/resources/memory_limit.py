"""Implements ``memoryLimit``: ends a command whose processes together use more."""

import os
import re
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct

from cronstable.api import EndCause, EndKind, Job, LiveRun, Observer, ObserverContext, RunKey, RunRecord, Seconds
from cronstable_daemon.builtin.resources import SIZE_PATTERN
from cronstable_daemon.builtin.resources.memory_use import ProcessTracker, exceeds

CHECK_INTERVAL: Final[Seconds] = 0.2
SAMPLES: Final = 3
"""How many samples in a row must exceed the limit. One can be wrong, because processes change while they are read."""
CONFIRM_INTERVAL: Final[Seconds] = 0.02
"""The time between those samples."""
SCAN_TIMEOUT: Final[Seconds] = 5.0


class MemoryLimit(Struct, frozen=True):
    """A limit in bytes, and as text for people."""

    size: int
    text: str


def parse_limit(job: Job) -> MemoryLimit | None:
    """Return the limit of a command. ``G`` and ``GiB`` are powers of 1024, and ``GB`` is a power of 1000."""
    value = job.options.raw.get("memoryLimit")
    applies = value is not None and job.runner is None
    match = re.fullmatch(SIZE_PATTERN, str(value)) if applies else None
    if match is None:
        return None
    number, unit = match["number"], match["unit"].upper()
    is_decimal = unit[1:] == "B"
    power = "BKMGT".index(unit[0])
    base = 1000 if is_decimal else 1024
    name = unit if is_decimal or power == 0 else f"{unit[0]}iB"
    return MemoryLimit(int(float(number) * base**power), f"{number} {name}")


class _LimitedRun(Struct):
    """A run with a limit. ``samples_over`` counts its latest samples that exceeded the limit."""

    run: LiveRun
    limit: MemoryLimit
    samples_over: int = 0


def _find_exceeding(processes: ProcessTracker, runs: list[_LimitedRun]) -> dict[str, list[int]]:
    """Return the pids of each run that uses more than its limit, by run id. Blocks."""
    limits = {limited.run.key.run_id: limited.limit.size for limited in runs}
    found = processes.find({limited.run.pid: limited.run.key.run_id for limited in runs})
    return {run_id: pids for run_id, pids in found.items() if exceeds(pids, limits[run_id])}


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer]:
    """Provide the observer and the task group in which it checks."""
    async with anyio.create_task_group() as tasks:
        yield MemoryLimitEnforcer(tasks, context)
        tasks.cancel_scope.cancel()


class MemoryLimitEnforcer(Observer):
    """Checks all limited runs in one scan. Without such a run, it does nothing."""

    def __init__(self, tasks: TaskGroup, context: ObserverContext) -> None:
        self._tasks = tasks
        self._context = context
        self._runs: dict[str, _LimitedRun] = {}
        self._is_checking = False

    def on_started(self, job: Job, run: LiveRun) -> None:
        if (limit := parse_limit(job)) is not None:
            self._runs[run.key.run_id] = _LimitedRun(run, limit)
            if not self._is_checking:
                self._is_checking = True
                self._tasks.start_soon(self._check_all)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._runs.pop(key.run_id, None)

    async def _check_all(self) -> None:
        host = self._context.host
        processes = ProcessTracker()
        has_warned = False
        while runs := [*self._runs.values()]:
            find = partial(_find_exceeding, processes, runs)
            try:
                found = await host.threads.run(find, timeout=SCAN_TIMEOUT, lane="memory")
            except Exception as error:  # noqa: BLE001 - unexpected content in /proc must not stop the daemon
                if not has_warned:
                    host.log.warning("memoryLimit cannot be checked: %s", type(error).__name__)
                found = {}
                has_warned = True
            for limited in runs:
                pids = found.get(limited.run.key.run_id, [])
                limited.samples_over = limited.samples_over + 1 if pids else 0
                if limited.samples_over == SAMPLES:
                    self._end(limited, pids)
            is_confirming = any(limited.samples_over for limited in self._runs.values())
            await host.clock.sleep(CONFIRM_INTERVAL if is_confirming else CHECK_INTERVAL)
        self._is_checking = False

    def _end(self, limited: _LimitedRun, pids: list[int]) -> None:
        run = limited.run
        if self._runs.pop(run.key.run_id, None) is None:
            return
        self._context.fail_run(run.key, EndCause(EndKind.MEMORY_LIMIT, limit=limited.limit.text).format())
        # The daemon ends the processes that it can trace. Some have lost every sign of their run since they were seen.
        for pid in pids:
            with suppress(OSError):
                if os.getsid(pid) != run.pid:
                    os.kill(pid, signal.SIGKILL)

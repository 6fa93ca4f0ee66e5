"""Measures the CPU time per spawn and the throughput of output capture.

Run: python benchmarks/spawn.py [--json]
"""

import json
import logging
import os
import resource
import sys
import threading
import time
from zoneinfo import ZoneInfo

import anyio

from cronstable.cron.expression import Schedule
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.process.process_scan import create_scanner
from cronstable.process.spawn import PosixSpawner
from cronstable.system.clock import SystemClock
from cronstable.system.threads import ThreadLanes
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.command_run import CommandRun
from cronstable_daemon.engine.runs.masking import SecretReader

SPAWNS = 500
LINES = 2_000_000

Figures = dict[str, float | int]


class LineCounter:
    """An output sink that only counts lines."""

    def __init__(self) -> None:
        self.lines = 0

    def write(self, batch: LineBatch) -> None:
        self.lines += len(batch.texts)

    async def ready(self, run_id: str) -> None:
        return None


def _build_tools(sink: LineCounter) -> RunTools:
    log = logging.getLogger("benchmark")
    clock, threads = SystemClock(), ThreadLanes()
    secrets = SecretReader(
        list_sources=tuple, environ=os.environ, threads=threads, start=lambda work: None, clock=clock
    )
    spawner = PosixSpawner(create_scanner(threads, clock))
    return RunTools(
        spawner,
        clock,
        threads,
        sink,
        secrets,
        log,
        dict(os.environ),
        (),
        on_stuck=lambda key, now: None,
        render_uncaptured=None,
        relay_tasks=None,
    )


async def _run(command: str | tuple[str, ...], tools: RunTools, **options: bool) -> RunRecord:
    job = Job("job", command, Schedule("* * * * *", ZoneInfo("UTC")), JobOptions(**options))  # type: ignore[arg-type]
    request = RunRequest(RunKey("run", "job", 60), job)
    return await CommandRun(request, tools).execute(on_started=lambda run: None, permit=lambda: None)


def _read_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def _read_peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


async def measure_spawns(at_once: int) -> Figures:
    """Measure ``SPAWNS`` runs of /bin/true, with ``at_once`` running concurrently."""
    tools = _build_tools(LineCounter())
    gate = anyio.Semaphore(at_once)
    outcomes: list[Outcome] = []
    threads = 0

    async def run_once() -> None:
        nonlocal threads
        async with gate:
            outcomes.append((await _run(("/bin/true",), tools)).outcome)
            threads = max(threads, threading.active_count())

    cpu, wall = _read_cpu_seconds(), time.monotonic()
    async with anyio.create_task_group() as tasks:
        for _ in range(SPAWNS):
            tasks.start_soon(run_once)
    cpu, wall = _read_cpu_seconds() - cpu, time.monotonic() - wall
    return {
        "runs": outcomes.count(Outcome.SUCCESS),
        "at_once": at_once,
        "cpu_ms_per_run": round(1000 * cpu / SPAWNS, 3),
        "wall_ms_per_run": round(1000 * wall / SPAWNS, 3),
        "threads": threads,
    }


async def measure_capture() -> Figures:
    """Measure capturing ``LINES`` short lines from one job, and the longest delay of the event loop."""
    sink = LineCounter()
    before, worst, wall = _read_peak_mib(), 0.0, time.monotonic()
    done = anyio.Event()

    async def watch_loop_delay() -> None:
        nonlocal worst
        while not done.is_set():
            start = time.monotonic()
            await anyio.sleep(0.001)
            worst = max(worst, time.monotonic() - start - 0.001)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(watch_loop_delay)
        record = await _run(f"yes line | head -n {LINES}", _build_tools(sink), capture_stdout=True)
        wall = time.monotonic() - wall
        done.set()
    return {
        "lines": sink.lines,
        "kept": len((record.stdout or "").splitlines()),
        "seconds": round(wall, 3),
        "mb_per_second": round(5 * LINES / wall / 1e6, 1),
        "memory_growth_mib": round(_read_peak_mib() - before, 1),
        "worst_wait_of_others_ms": round(1000 * worst, 2),
    }


async def main() -> dict[str, Figures]:
    """Run all measurements and return the results by name."""
    return {
        "warm_up": await measure_spawns(16),
        "gated": await measure_spawns(16),
        "all": await measure_spawns(SPAWNS),
        "flood": await measure_capture(),
    }


if __name__ == "__main__":
    results = anyio.run(main)
    del results["warm_up"]
    if "--json" in sys.argv:
        print(json.dumps(results, indent=2))
    else:
        for name, figures in results.items():
            print(name, " ".join(f"{key}={value}" for key, value in figures.items()))

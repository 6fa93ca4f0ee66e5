"""The runner scenarios of ``make bench``: a daemon hands bursts of runs to an engine, and a bare loop does the same.

The two take turns on one engine. Each is timed until the engine has received the last run.
"""

import json
import pkgutil
import statistics
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import psutil
from harness import Case, Daemon, MeasurementFailed, run_daemon, sleep_until, wait_for
from support import read_rss_mib

ENGINES = {
    "http": "engine_http:open_engine",
    "http-keepalive": "engine_http:open_keepalive_engine",
    "http-mixed": "engine_http:open_mixed_engine",
    "celery": "engine_celery:open_engine",
    "celery-results": "engine_celery:open_results_engine",
    "kubernetes-job": "engine_kubernetes:open_engine",
}
"""For each scenario, a context manager that starts the engine's servers and yields an ``Engine``."""

COLUMNS = (
    "Bare loop (s)",
    "Daemon (s)",
    "Ratio",
    "First burst (s)",
    "CPU per run (ms)",
    "MiB after the first",
    "MiB halfway",
    "MiB at the end",
)
_START_SECONDS = 8
"""The time from the daemon's start to its first burst."""
_LOOPS_PER_PERIOD = 6
"""The time between bursts, in bare loops. It must hold a burst, a bare loop, and the end of their runs."""


@dataclass(frozen=True)
class Engine:
    """A running engine."""

    job: Mapping[str, object]
    """The keys of each job, besides its name and schedule."""
    run_bare_loop: Callable[[int], None]
    """Hands over that many runs with the engine's own client, one after the other."""
    count_received: Callable[[], int]
    """Returns the number of runs received so far. It is polled during a burst, so it must be cheap."""
    finish_runs: Callable[[], None] = lambda: None
    """Lets all received runs end. It is not timed."""


def measure(case: Case, name: str, bursts: int) -> tuple[float, ...]:
    """Measure ``bursts`` bursts of all jobs, and return the figures of ``COLUMNS``."""
    with pkgutil.resolve_name(ENGINES[name])() as engine:
        needed = _LOOPS_PER_PERIOD * _time_bare_loop(engine, case)
        period = next((seconds for seconds in (10, 15, 20, 30) if seconds >= needed), 60)
        first = int(time.time()) + _START_SECONDS
        schedule = ",".join(map(str, range(first % period, 60, period))) + " * * * * * *"
        jobs = ({"name": f"due-{i}", "schedule": schedule, **engine.job} for i in range(case.jobs))
        with run_daemon(case, [f"  - {json.dumps(job)}\n" for job in jobs]) as daemon:
            daemon.wait_until_up(case.timeout)
            while time.time() > first - 1:
                # The daemon started slowly. It may have caught this burst, so let that end and time the next.
                sleep_until(first + period / 2)
                first += period
            rows = [
                (*_time_burst(engine, case, daemon, first + i * period), _time_bare_loop(engine, case))
                for i in range(bursts)
            ]
    seconds, cpu, memory, loops = zip(*rows, strict=True)
    bare, ours, per_run = statistics.median(loops), statistics.median(seconds), statistics.median(cpu) / case.jobs
    return bare, ours, ours / bare, seconds[0], 1000 * per_run, memory[0], memory[bursts // 2], memory[-1]


def _time_bare_loop(engine: Engine, case: Case) -> float:
    before, started = engine.count_received(), time.monotonic()
    engine.run_bare_loop(case.jobs)
    _wait_until_received(engine, case, before)
    seconds = time.monotonic() - started
    engine.finish_runs()
    return seconds


def _time_burst(engine: Engine, case: Case, daemon: Daemon, due: float) -> tuple[float, float, float]:
    """Return the seconds from ``due`` to the last handover, and the daemon's CPU seconds and MiB after the runs."""
    before, (cpu_before, _) = engine.count_received(), _read_usage(daemon)
    if time.time() > due:
        raise MeasurementFailed("not ready when a burst was due; use fewer jobs or a quieter machine")
    sleep_until(due)
    _wait_until_received(engine, case, before)
    seconds = time.time() - due
    engine.finish_runs()
    counts = wait_for(lambda: _read_counts_if_idle(daemon), "end of all runs", case.timeout)
    if (received := engine.count_received() - before) != case.jobs or counts["failing"]:
        raise MeasurementFailed(f"the engine received {received} runs, and {counts['failing']} failed")
    cpu, memory = _read_usage(daemon)
    return seconds, cpu - cpu_before, memory


def _read_usage(daemon: Daemon) -> tuple[float, float]:
    """Return the CPU seconds and MiB of the daemon and its children, in which a runner may keep its client."""
    cpu, memory = daemon.read_cpu_seconds(), read_rss_mib(daemon.process.pid)
    for child in psutil.Process(daemon.process.pid).children(recursive=True):
        times = child.cpu_times()
        cpu, memory = cpu + times.user + times.system, memory + read_rss_mib(child.pid)
    return cpu, memory


def _wait_until_received(engine: Engine, case: Case, before: int) -> None:
    wait_for(lambda: engine.count_received() >= before + case.jobs, "handover of all runs", case.timeout)


def _read_counts_if_idle(daemon: Daemon) -> dict[str, int] | None:
    # Frequent requests would add to the daemon's CPU time.
    time.sleep(0.3)
    counts = json.loads(daemon.get("/summary") or "{}").get("jobs")
    return counts if counts and not counts["running"] else None

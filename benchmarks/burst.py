"""The burst scenarios of ``make bench``: the start delay when many jobs are due in the same second.

The start time is the mtime of a file that each job touches, which has a resolution of about 4 ms.
"""

import os
import shutil
import statistics
import time
from pathlib import Path

from harness import Case, MeasurementFailed, create_directory, format_job, sleep_until
from setups import Setup, run_setup
from support import read_rss_mib

STORES = {"burst": None, "burst-postgres": "postgres", "burst-directory": "directory"}
"""The store of each scenario's three nodes. Without one, a single daemon runs."""
OUTPUTS = {"burst-output": "captured", "burst-logs": "saved"}
"""What happens to the line that each job prints in these scenarios, on a single daemon."""
BURSTS = 3
"""The number of measured bursts. One more comes first, and warms up."""
_SECONDS_PER_RUN = 0.01
"""The time that is allowed for each run, so that a burst ends before the next begins."""
_TOUCH = [shutil.which("touch") or "touch"]
_TOUCH_AND_PRINT = [shutil.which("cp") or "cp", "-v", os.devnull]


def list_columns(store: str | None) -> tuple[str, ...]:
    """Return the names of the figures that ``measure`` returns for ``store``."""
    common = ("Due", "Median delay (ms)", "99th percentile (ms)", "Times a bare loop", "CPU per run (ms)", "MiB")
    return (*common, *["Follower's CPU per run (ms)"] * bool(store), *["Commits per run"] * (store == "postgres"))


def measure(case: Case, due: int, store: str | None, output: str | None = None) -> tuple[float, ...]:
    """Measure bursts of at most ``due`` jobs, and return the median of each figure."""
    due = min(due, case.jobs)
    period = next((seconds for seconds in (5, 10, 20, 30) if seconds >= due * _SECONDS_PER_RUN), 60)
    schedule = ",".join(map(str, range(0, 60, period))) + " * * * * * *"
    with create_directory() as directory:
        stamps = [directory / str(i) for i in range(due)]
        bare = statistics.median(_measure_bare_loop(stamps) for _ in range(3))
        command = _TOUCH_AND_PRINT if output else _TOUCH
        jobs = [format_job(f"due-{stamp.name}", [*command, str(stamp)], schedule) for stamp in stamps]
        sections = {"captured": {"defaults": {"captureStdout": True}}, "saved": {"logs": {"path": f"{directory}/logs"}}}
        with run_setup(case, jobs, store, **sections.get(output or "", {})) as setup:
            first = int((time.time() + 6) // period + 2) * period
            rows = [measure_burst(setup, stamps, first + i * period, period) for i in range(BURSTS)]
    median, slow, *others = (statistics.median(values) for values in zip(*rows, strict=True))
    return (due, median, slow, median / 1000 / bare, *others)[: len(list_columns(store))]


def _measure_bare_loop(stamps: list[Path]) -> float:
    """Return the median delay of a loop that only spawns the commands."""
    began, environ = time.time(), dict(os.environ)
    for pid in [os.posix_spawn(_TOUCH[0], [*_TOUCH, str(stamp)], environ) for stamp in stamps]:
        os.waitpid(pid, 0)
    return max(0.001, statistics.median(stamp.stat().st_mtime for stamp in stamps) - began)


def measure_burst(setup: Setup, stamps: list[Path], at: int, period: int) -> tuple[float, ...]:
    """Return the figures of the burst at the time ``at``, which may take ``period`` seconds."""
    sleep_until(at - 0.3)
    before, commits = [node.read_cpu_seconds() for node in setup.nodes], setup.count_transactions()
    sleep_until(at + period - 0.6)
    used = [1000 * (node.read_cpu_seconds() - old) / len(stamps) for node, old in zip(setup.nodes, before, strict=True)]
    commits = setup.count_transactions() - commits
    delays = sorted(delay for stamp in stamps if (delay := stamp.stat().st_mtime - at) > -0.1)
    if len(delays) < len(stamps):
        raise MeasurementFailed(f"only {len(delays)} of {len(stamps)} runs started within {period} s")
    median, memory = statistics.median(delays), read_rss_mib(setup.nodes[0].process.pid)
    slow = delays[int(len(delays) * 0.99)]
    return 1000 * median, 1000 * slow, sum(used), memory, used[-1], commits / len(stamps)

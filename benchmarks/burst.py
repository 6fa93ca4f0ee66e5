"""The ``burst`` scenario of ``make bench``: the start delay when many jobs are due in the same second.

The start time is the mtime of a file that each job touches, which has a resolution of about 4 ms.
"""

from __future__ import annotations

import shutil
import statistics
import time

from harness import Case, MeasurementFailed, create_directory, format_job, run_daemon, sleep_until

COLUMNS = ("Due", "Median delay (ms)", "99th percentile (ms)", "CPU per run (ms)")
_SECONDS_PER_RUN = 0.005
"""The time that is allowed for each run, so that a burst ends before the next begins."""


def measure(case: Case, due: int) -> tuple[float, ...]:
    """Measure one burst of at most ``due`` jobs, and return the figures of ``COLUMNS``."""
    due, touch = min(due, case.jobs), shutil.which("touch") or "touch"
    period = next((seconds for seconds in (5, 10, 20, 30) if seconds >= due * _SECONDS_PER_RUN), 60)
    schedule = ",".join(map(str, range(0, 60, period))) + " * * * * * *"
    with create_directory() as directory:
        jobs = [format_job(f"due-{i}", [touch, f"{directory}/{i}"], schedule) for i in range(due)]
        with run_daemon(case, jobs) as daemon:
            daemon.wait_until_up(case.timeout)
            at = ((time.time() + 2) // period + 1) * period
            sleep_until(at - 0.3)
            before = daemon.read_cpu_seconds()
            sleep_until(at + period - 0.3)
            used = daemon.read_cpu_seconds() - before
        stamps = (file.stat().st_mtime for file in directory.iterdir())
        delays = sorted(1000 * (stamp - at) for stamp in stamps if stamp > at - 0.1)
    if len(delays) < due:
        raise MeasurementFailed(f"only {len(delays)} of {due} runs started within {period} s")
    return due, statistics.median(delays), delays[int(due * 0.99)], 1000 * used / due

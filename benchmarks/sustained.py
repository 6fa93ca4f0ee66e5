"""The ``sustained`` scenario of ``make bench``: three nodes on PostgreSQL, and jobs that are due every second.

The figures come from the stored history, so a dropped row counts as a missing run.
"""

import shutil
import statistics
import time

from harness import Case, MeasurementFailed, format_job, sleep_until
from setups import run_setup
from support import read_rss_mib

COLUMNS = (
    "Missing runs",
    "Median delay (ms)",
    "99th percentile (ms)",
    "Leader's CPU (%)",
    "Commits per run",
    "MiB halfway",
    "MiB at the end",
)
MAX_SECONDS = 900
"""A longer measurement would lose rows to the default ``maxRunsPerJob``."""
WARM_UP = 20
SETTLE = 5

_READ_DELAYS = """
SELECT (run->>'startedAt')::float - (run->>'scheduledAt')::bigint AS delay
FROM (SELECT convert_from(data, 'UTF8')::json->'data' AS run FROM cronstable_records WHERE stream LIKE 'runs/%%') rows
WHERE run->>'outcome' = 'success' AND (run->>'scheduledAt')::bigint BETWEEN %s AND %s ORDER BY delay
"""


def measure(case: Case, seconds: int) -> tuple[float, ...]:
    """Start each job once a second, and return the figures of ``COLUMNS``."""
    jobs = [format_job(f"due-{i}", [shutil.which("true") or "true"], "* * * * * * *") for i in range(case.jobs)]
    seconds = min(seconds, MAX_SECONDS)
    with run_setup(case, jobs, "postgres") as setup:
        leader, first, runs = setup.nodes[0], int(time.time()) + WARM_UP, case.jobs * seconds
        sleep_until(first)
        cpu, commits, memory = leader.read_cpu_seconds(), setup.count_transactions(), []
        for part in (0.5, 1.0):
            sleep_until(first + part * seconds)
            memory.append(read_rss_mib(leader.process.pid))
        cpu, commits = leader.read_cpu_seconds() - cpu, setup.count_transactions() - commits
        time.sleep(SETTLE)
        delays = [1000 * delay for (delay,) in setup.server.query(_READ_DELAYS, first, first + seconds - 1)]
    if not delays:
        raise MeasurementFailed("no run was stored")
    slow = delays[int(len(delays) * 0.99)]
    return runs - len(delays), statistics.median(delays), slow, 100 * cpu / seconds, commits / runs, *memory

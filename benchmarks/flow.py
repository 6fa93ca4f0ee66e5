"""The ``after`` and ``pool`` scenarios of ``make bench``, with three nodes on PostgreSQL.

The time of a start or an end is the mtime of a file that the job touches, which has a resolution of about 4 ms.
"""

import json
import os
import shutil
import statistics
import time
from pathlib import Path

from harness import Case, create_directory, format_job, sleep_until, wait_for
from setups import Setup, run_setup

AFTER_COLUMNS = ("Median from last parent to child (ms)", "Longest (ms)")
POOL_COLUMNS = (
    "Statements per second, idle",
    "While all wait",
    "Leader's CPU while all wait (%)",
    "Seconds to drain",
    "CPU per run (ms)",
    "Commits per run",
)
ROUNDS = 20
LIMIT = 2
_PERIOD = 2
_LEAD = 20
"""The seconds that three nodes have to start."""
_SETTLE = 5
_TOUCH = shutil.which("touch") or "touch"


def measure_after(case: Case) -> tuple[float, ...]:
    """Run two parents and their child ``ROUNDS`` times, and return the figures of ``AFTER_COLUMNS``."""
    with create_directory() as directory:
        early, last, child = (directory / name for name in ("early", "last", "child"))
        schedule = f"*/{_PERIOD} * * * * * *"
        jobs = [
            format_job("early", [_TOUCH, str(early)], schedule),
            format_job("last", ["sh", "-c", f"sleep 0.3; exec {_TOUCH} {last}"], schedule),
            f"  - {json.dumps({'name': 'child', 'command': [_TOUCH, str(child)], 'after': ['early', 'last']})}\n",
        ]
        with run_setup(case, jobs, "postgres"):
            wait_for(child.exists, "start of the child", case.timeout)
            first, delays = int(time.time() // _PERIOD + 2) * _PERIOD, []
            for at in range(first, first + ROUNDS * _PERIOD, _PERIOD):
                sleep_until(at + 1)
                _wait_for_stamps([child], at, case.timeout)
                delays.append(1000 * (child.stat().st_mtime - last.stat().st_mtime))
    return statistics.median(delays), max(delays)


def measure_pool(case: Case, seconds: int) -> tuple[float, ...]:
    """Let all jobs wait for a full pool, then drain it. Return the figures of ``POOL_COLUMNS``."""
    with create_directory() as directory:
        gate, stamps = directory / "gate", [directory / str(i) for i in range(case.jobs)]
        os.mkfifo(gate)
        # The gate has a writer until the pool is drained, so that the jobs that read it cannot outlive the benchmark.
        with gate.open("r+b", buffering=0) as writer:
            blocked = int(time.time()) + _LEAD
            due = blocked + seconds + 2 * _SETTLE
            jobs = [_format_pooled(f"blocker-{i}", ["cat", str(gate)], blocked) for i in range(LIMIT)]
            jobs += [_format_pooled(f"due-{stamp.name}", [_TOUCH, str(stamp)], due) for stamp in stamps]
            logged = {"log_statement": "all"}
            with run_setup(case, jobs, "postgres", logged, pools={"only": {"limit": LIMIT}}) as setup:
                leader = setup.nodes[0]
                idle, _ = _measure_traffic(setup, blocked + _SETTLE, seconds)
                waiting = _measure_traffic(setup, due + _SETTLE, seconds)
                began, cpu, commits = time.time(), leader.read_cpu_seconds(), setup.count_transactions()
                writer.close()
                drained = _wait_for_stamps(stamps, began - 0.1, case.timeout) - began
                cpu, commits = leader.read_cpu_seconds() - cpu, setup.count_transactions() - commits
    return idle, *waiting, drained, 1000 * cpu / case.jobs, commits / case.jobs


def _format_pooled(name: str, command: list[str], at: int) -> str:
    return format_job(name, command, time.strftime("%S %M %H * * * *", time.gmtime(at))) + "    pool: only\n"


def _wait_for_stamps(stamps: list[Path], since: float, timeout: float) -> float:
    """Return the time at which the last of the files was touched."""
    left = list(stamps)

    def are_touched() -> bool:
        while left and left[-1].exists() and left[-1].stat().st_mtime >= since:
            left.pop()
        return not left

    wait_for(are_touched, "start of all jobs", timeout)
    return max(stamp.stat().st_mtime for stamp in stamps)


def _measure_traffic(setup: Setup, start: int, seconds: int) -> tuple[float, float]:
    """Return the statements per second of all nodes, and the leader's CPU use in percent."""
    readings = []
    for at in (start, start + seconds):
        sleep_until(at)
        log = setup.server.log.read_bytes()
        readings.append(
            (log.count(b"LOG:  statement") + log.count(b"LOG:  execute"), setup.nodes[0].read_cpu_seconds())
        )
    statements, cpu = (after - before for before, after in zip(*readings, strict=True))
    return statements / seconds, 100 * cpu / seconds

"""Compares the daemon's CPU time for the output of a real pod and of a local command: ``make bench-pods``."""

import json
import statistics
import sys
import time
import urllib.request
from pathlib import Path

from harness import Case, Daemon, MeasurementFailed, create_directory, run_daemon, wait_for

LINES = 100_000
ROUNDS = 7
SCRIPT = f'sleep 3; seq {LINES} | sed "s/$/ $(printf %0200d 0)/"'
JOBS = {"command": {"command": SCRIPT}, "pod": {"kubernetesJob": {"image": "busybox:1", "command": SCRIPT}}}


def count_runs(daemon: Daemon, job: str) -> int:
    """Return the number of the job's successes. Asking the API would add to the daemon's CPU time."""
    time.sleep(1)
    return daemon.log.read_bytes().count(f"job {job}: success".encode())


def measure(daemon: Daemon, job: str) -> float:
    """Return the CPU seconds of one whole run."""
    runs, before = count_runs(daemon, job), daemon.read_cpu_seconds()
    urllib.request.urlopen(f"http://127.0.0.1:{daemon.port}/jobs/{job}/start", b"", timeout=10).close()
    wait_for(lambda: count_runs(daemon, job) > runs, "success", 120)
    seconds = daemon.read_cpu_seconds() - before
    if (last := json.loads(daemon.get(f"/jobs/{job}/logs/page?last=1") or "")["lines"][-1])["number"] != LINES:
        raise MeasurementFailed(f"the log ends with {last}")
    return seconds


def main() -> None:
    """Print the medians and their ratio. The first round only warms up."""
    case = Case(str(Path(sys.executable).with_name("cronstable")), len(JOBS), 60)
    jobs = [f"  - {json.dumps({'name': name, 'schedule': '@manual', **keys})}\n" for name, keys in JOBS.items()]
    with create_directory() as logs, run_daemon(case, jobs, logs={"path": str(logs)}) as daemon:
        daemon.wait_until_up(case.timeout)
        _, *rounds = [[measure(daemon, job) for job in JOBS] for _ in range(1 + ROUNDS)]
    command, pod = map(statistics.median, zip(*rounds, strict=True))
    print(f"CPU seconds for {LINES} lines: command {command:.2f}, pod {pod:.2f}, ratio {pod / command:.1f}")


if __name__ == "__main__":
    main()

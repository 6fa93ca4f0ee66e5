"""Compares the SSH runner with ``ssh`` in a command, and starts a burst of runs on one default sshd. Needs root.

Usage: python benchmarks/over_ssh.py [JOBS-OF-THE-BURST]
"""

import json
import runpy
import statistics
import sys
import time
from collections.abc import Mapping
from pathlib import Path

import psutil
from harness import Case, Daemon, MeasurementFailed, run_daemon, sleep_until

TARGETS = runpy.run_path(str(Path(__file__).parents[1] / "plugins/cronstable-ssh/tests/targets.py"))
PROGRAM = str(Path(sys.executable).with_name("cronstable"))
COMPARED_JOBS = 8
"""sshd would drop the logins of many more plain commands."""
ROUNDS = 3
LEAD = 10
"""Seconds from a daemon's start to its burst."""


def read_cpu(daemon: Daemon) -> float:
    """Return the CPU seconds of the daemon and of its clients that have ended."""
    times = psutil.Process(daemon.process.pid).cpu_times()
    return daemon.read_cpu_seconds() + times.children_user + times.children_system


def run_burst(keys: Mapping[str, object], count: int) -> tuple[int, float, float]:
    """Return the successful runs, the seconds until all have ended, and the CPU milliseconds per run."""
    due = int(time.time()) + LEAD
    job = {"schedule": time.strftime("%S %M %H * * * *", time.gmtime(due)), "captureStdout": True, **keys}
    jobs = [f"  - {json.dumps({'name': f'due-{i}', **job})}\n" for i in range(count)]
    with run_daemon(Case(PROGRAM, count, LEAD), jobs) as daemon:
        daemon.wait_until_up(LEAD - 2)
        sleep_until(due - 0.2)
        before = read_cpu(daemon)
        while time.time() < due + 120:
            time.sleep(0.1)
            log = daemon.log.read_text()
            if sum(map(log.count, (": success in ", ": failed: ", ": interrupted: "))) >= count:
                return log.count(": success in "), time.time() - due, 1000 * (read_cpu(daemon) - before) / count
    raise MeasurementFailed("the runs did not end")


def main(count: int = 100) -> None:
    """Print the figures."""
    with TARGETS["open_targets"](client_options="") as targets:
        targets.add("db1")

        def make_jobs(command: str) -> list[dict[str, object]]:
            return [{"command": ["ssh", "-F", str(targets.config), "db1", command]}, {"ssh": targets.section(command)}]

        for command in ("echo done", "seq 10000", "sleep 30"):
            rounds = [[run_burst(keys, COMPARED_JOBS) for keys in make_jobs(command)] for _ in range(ROUNDS)]
            if any(succeeded != COMPARED_JOBS for pair in rounds for succeeded, _, _ in pair):
                raise MeasurementFailed("a run has failed")
            plain, ours = (statistics.median(cpu for _, _, cpu in side) for side in zip(*rounds, strict=True))
            print(f"{command}: plain ssh {plain:.0f} ms, runner {ours:.0f} ms, ratio {ours / plain:.2f}", flush=True)
        for name, keys in zip(("plain ssh", "runner"), make_jobs("echo done"), strict=True):
            succeeded, seconds, _ = run_burst(keys, count)
            print(f"{name}: {succeeded} of {count} runs succeeded, in {seconds:.1f} s", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))

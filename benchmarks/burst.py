"""Measures the daemon's CPU time per run, and the start delay, when many jobs are due in the same second.

Run: python benchmarks/burst.py [JOBS [BURSTS [CRONSTABLE ...]]]

Several executables take turns, so that they see the same machine load. CPU time excludes child processes. The start
time is the mtime of a file that each job touches, which has a resolution of 4 ms.
"""

from __future__ import annotations

import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

BURST_INTERVAL = 5
"""Seconds between two bursts."""


class Daemon:
    """A daemon under test. Its bursts come every ``period`` seconds, from ``offset`` seconds past the minute."""

    def __init__(self, executable: str, directory: Path, jobs: int, offset: int, period: int) -> None:
        self.executable = executable
        self.jobs = jobs
        self.files = directory / "files"
        self.files.mkdir(parents=True)
        seconds = ",".join(str(second) for second in range(offset, 60, period))
        config = directory / "jobs.yaml"
        config.write_text("jobs:\n" + "".join(self._format_job(f"job{number:05d}", seconds) for number in range(jobs)))
        with (directory / "log").open("wb") as log:
            self.process = subprocess.Popen([executable, "-c", str(config)], stdout=log, stderr=log)
        self.figures: list[tuple[float, float, float]] = []

    def _format_job(self, name: str, seconds: str) -> str:
        lines = (
            f"  - name: {name}",
            "    command:",
            "      - /usr/bin/touch",
            f"      - {self.files}/{name}",
            f'    schedule: "{seconds} * * * * * *"',
            "    captureStderr: false",
        )
        return "\n".join(lines) + "\n"

    def read_cpu_seconds(self) -> float:
        """Return the CPU seconds that the daemon has used, with nanosecond resolution."""
        threads = Path(f"/proc/{self.process.pid}/task").iterdir()
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e9

    def measure_burst(self, at: float) -> None:
        """Measure the burst at the wall time ``at``."""
        time.sleep(max(0.0, at - 0.3 - time.time()))
        before = self.read_cpu_seconds()
        time.sleep(max(0.0, at + BURST_INTERVAL - 0.5 - time.time()))
        used = self.read_cpu_seconds() - before
        late = sorted(1000 * (file.stat().st_mtime - at) for file in self.files.iterdir())
        late = [value for value in late if value > -100]
        if len(late) < self.jobs:
            print(f"{self.executable}: only {len(late)} of {self.jobs} runs so far")
            return
        self.figures.append((1000 * used / self.jobs, statistics.median(late), late[int(len(late) * 0.99)]))

    def stop(self) -> None:
        """Stop the daemon and wait for it to exit."""
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()

    def format_summary(self) -> str:
        """Format the medians over all bursts, and the range of the CPU time."""
        if not self.figures:
            return f"{self.executable}: nothing measured"
        cost, p50, p99 = (statistics.median(values) for values in zip(*self.figures, strict=True))
        low, high = min(self.figures)[0], max(self.figures)[0]
        spread = f"({low:.3f} to {high:.3f})"
        return f"{self.executable}: {cost:.3f} ms CPU a run {spread}, late p50 {p50:.0f} ms, p99 {p99:.0f} ms"


def main() -> None:
    """Run the bursts and print one line per executable."""
    jobs = int(sys.argv[1]) if len(sys.argv) > 1 else 500
    bursts = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    executables = sys.argv[3:] or [str(Path(sys.executable).with_name("cronstable"))]
    period = next(seconds for seconds in (5, 10, 15, 20, 30, 60) if seconds >= BURST_INTERVAL * len(executables))
    with tempfile.TemporaryDirectory() as path:
        daemons = [
            Daemon(executable, Path(path, str(number)), jobs, number * BURST_INTERVAL, period)
            for number, executable in enumerate(executables)
        ]
        try:
            time.sleep(BURST_INTERVAL)
            start = (int(time.time()) // period + 1) * period
            for turn in range(bursts):
                for number, daemon in enumerate(daemons):
                    daemon.measure_burst(start + turn * period + number * BURST_INTERVAL)
        finally:
            for daemon in daemons:
                daemon.stop()
        for daemon in daemons:
            print(daemon.format_summary())
        print(f"load {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()

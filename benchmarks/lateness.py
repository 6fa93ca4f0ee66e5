"""Measures how late jobs start, by their own timestamps, while the state store is healthy or failing.

Run: python benchmarks/lateness.py [SECONDS [ROUNDS]]

Each round tests each scenario with a daemon that runs 20 jobs per second for SECONDS. The measurement includes the
moment when the store fails, and the store stays down until the end. The hanging directory is a FUSE mount without a
server, which needs root. The etcd scenarios need Debian's etcd-server.
"""

import contextlib
import ctypes
import http.client
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from support import read_rss_mib, start_etcd

JOBS = 20
PROCESS_TIMEOUT = 60.0
JOB_TEMPLATE = """\
  - name: job-{number}
    command: 'echo "$CRONSTABLE_SCHEDULED_AT $EPOCHREALTIME" >> {stamps}'
    shell: /bin/bash
    schedule: '* * * * * * *'
    captureStdout: true
"""
JOB_OPTIONS = (
    "",
    "    onMissed: run-once\n",
    "    onlyIfLastSucceeded: true\n",
    "    archiveOutput: true\n",
)


class Store:
    """A healthy store with its ``state`` section. Subclasses inject a failure."""

    def __init__(self, section: str) -> None:
        self.section = section

    def inject_failure(self) -> None:
        """Begin the failure."""

    def clean_up(self) -> None:
        """Clean up after the failure."""


class HangingDirectory(Store):
    """A directory in which every access hangs."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._fd = -1
        self.section = f"state:\n  path: {directory}\n"

    def inject_failure(self) -> None:
        """Mount a FUSE file system that never answers."""
        self._fd = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={self._fd},rootmode=40000,user_id=0,group_id=0".encode()
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.mount(b"nobody", bytes(self._directory), b"fuse", 0, options):
            raise OSError(ctypes.get_errno(), "mount", str(self._directory))

    def clean_up(self) -> None:
        """Unmount, which fails the pending accesses."""
        os.close(self._fd)
        ctypes.CDLL(None).umount2(bytes(self._directory), 2)


class FailingDirectory(Store):
    """A directory in which everything fails at once."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.section = f"state:\n  path: {directory}\n"

    def inject_failure(self) -> None:
        """Replace the directory with a file."""
        self._directory.rename(self._directory.with_name("away"))
        self._directory.write_text("")

    def clean_up(self) -> None:
        """Restore the directory."""
        self._directory.unlink()
        self._directory.with_name("away").rename(self._directory)


class Etcd(Store):
    """A single etcd member that fails by receiving ``failure_signal``."""

    def __init__(self, directory: Path, failure_signal: signal.Signals | None) -> None:
        self._failure_signal = failure_signal
        self._process, client = start_etcd(directory / "etcd")
        self.section = f"state:\n  backend: etcd\n  etcd:\n    endpoints: [{client}]\n    prefix: benchmark\n"

    def inject_failure(self) -> None:
        """Signal etcd. After SIGSTOP it accepts connections but never answers; after SIGKILL it refuses them."""
        if self._failure_signal is not None:
            self._process.send_signal(self._failure_signal)

    def clean_up(self) -> None:
        """Kill etcd."""
        self._process.kill()
        self._process.wait(PROCESS_TIMEOUT)


@dataclass
class Figures:
    """The results of one scenario: start delays in seconds, and the daemon's memory growth in each round."""

    delays: list[float] = field(default_factory=list)
    missing: int = 0
    growth_mib: list[float] = field(default_factory=list)
    noticed: bool = False

    def format_row(self, name: str) -> str:
        """Format the results as a table row."""
        rank = statistics.quantiles(self.delays, n=1000)
        growth_mib = max(self.growth_mib)
        return (
            f"{name:<28}{len(self.delays):>7}{self.missing:>9}{1000 * rank[499]:>9.1f}{1000 * rank[989]:>9.1f}"
            f"{1000 * max(self.delays):>9.1f}{growth_mib:>10.1f}   {'failure noticed' if self.noticed else ''}"
        )


TABLE_HEADER = f"{'store':<28}{'starts':>7}{'missing':>9}{'p50 ms':>9}{'p99 ms':>9}{'max ms':>9}{'MiB more':>10}"


@contextlib.contextmanager
def run_daemon(directory: Path, section: str, stamps: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a daemon, and yield it once it is ready."""
    jobs = "".join(
        JOB_TEMPLATE.format(number=n, stamps=stamps) + JOB_OPTIONS[n % len(JOB_OPTIONS)] for n in range(JOBS)
    )
    web = directory / "web.sock"
    config = directory / "cronstable.yaml"
    config.write_text(f"web:\n  listen: ['unix://{web}']\n{section}jobs:\n{jobs}")
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "cronstable", "-c", str(config)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=directory,
        )
    try:
        end = time.monotonic() + PROCESS_TIMEOUT
        while not _is_ready(web):
            if time.monotonic() > end or process.poll() is not None:
                raise SystemExit((directory / "log").read_text())
            time.sleep(0.05)
        yield process
    finally:
        process.kill()
        process.wait(PROCESS_TIMEOUT)


def measure(scenario: str, seconds: float, figures: Figures) -> None:
    """Run one scenario once and add its results to ``figures``."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        stamps, store = directory / "stamps", _create_store(scenario, directory)
        taken = False
        try:
            with run_daemon(directory, store.section, stamps) as process:
                time.sleep(5)
                begun, size = time.time(), read_rss_mib(process.pid)
                store.inject_failure()
                taken = True
                time.sleep(seconds)
                figures.growth_mib.append(read_rss_mib(process.pid) - size)
                ended = time.time() - 1
                time.sleep(1)
        finally:
            if taken:
                store.clean_up()
        figures.noticed |= "state: the store failed" in (directory / "log").read_text()
        rows = [line.split() for line in stamps.read_text().splitlines()]
    pairs = [(datetime.fromisoformat(at).timestamp(), float(stamp)) for at, stamp in rows]
    found = [(at, stamp) for at, stamp in pairs if begun < at <= ended]
    figures.delays += [stamp - at for at, stamp in found]
    due = int(ended) - int(begun)
    figures.missing += JOBS * due - len(found)


def _create_store(scenario: str, directory: Path) -> Store:
    path = directory / "state"
    path.mkdir()
    match scenario:
        case "none":
            return Store("")
        case "directory, healthy":
            return Store(f"state:\n  path: {path}\n")
        case "directory, failing":
            return FailingDirectory(path)
        case "directory, hung":
            return HangingDirectory(path)
        case "etcd, healthy":
            return Etcd(directory, None)
        case "etcd, stopped":
            return Etcd(directory, signal.SIGSTOP)
        case _:
            return Etcd(directory, signal.SIGKILL)


def list_scenarios() -> list[str]:
    """Return the scenarios that this machine supports."""
    found = ["none", "directory, healthy", "directory, failing"]
    if os.geteuid() == 0 and os.path.exists("/dev/fuse"):
        found.append("directory, hung")
    else:
        print("a directory that hangs is left out: it takes root and /dev/fuse")
    if shutil.which("etcd"):
        found += ["etcd, healthy", "etcd, stopped", "etcd, refusing"]
    else:
        print("etcd is left out: it is not installed")
    return found


def _is_ready(web: Path) -> bool:
    connection = http.client.HTTPConnection("localhost", timeout=5)
    connection.sock = socket.socket(socket.AF_UNIX)
    try:
        connection.sock.connect(str(web))
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()


def main() -> None:
    """Interleave the scenarios, so that machine load affects them equally, and print the results."""
    seconds = float(sys.argv[1]) if len(sys.argv) > 1 else 30.0
    rounds = int(sys.argv[2]) if len(sys.argv) > 2 else 3
    figures = {scenario: Figures() for scenario in list_scenarios()}
    for _ in range(rounds):
        for scenario, found in figures.items():
            measure(scenario, seconds, found)
    print(TABLE_HEADER)
    for scenario, found in figures.items():
        print(found.format_row(scenario))


if __name__ == "__main__":
    main()

"""Runs a cronstable-compatible program as a black box, for the scenarios of ``make bench``."""

import json
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from datetime import date
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import yaml


class MeasurementFailed(Exception):
    """The program failed or was too slow. The message appears in place of the figures."""


@dataclass(frozen=True)
class Case:
    """A program and its number of jobs. ``timeout`` limits each wait, in seconds.

    ``windows`` is the number of maintenance windows that cover the jobs. None of them is open.
    """

    program: str
    jobs: int
    timeout: float
    windows: int = 0


@contextmanager
def create_directory() -> Iterator[Path]:
    """Yield a temporary directory."""
    with tempfile.TemporaryDirectory(prefix="cronstable-bench-") as path:
        yield Path(path)


def find_free_ports(count: int) -> list[int]:
    """Return distinct unused ports of the loopback address."""
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def format_job(name: str, command: Iterable[str], schedule: str) -> str:
    """Return the YAML of a job that runs without a shell and captures nothing."""
    words = "".join(f"      - {json.dumps(word)}\n" for word in command)
    return f'  - name: {name}\n    command:\n{words}    schedule: "{schedule}"\n    captureStderr: false\n'


def write_config(path: Path, sections: Mapping[str, object], active: list[str], total: int) -> None:
    """Write the ``active`` jobs, and fill up to ``total`` with jobs whose distinct schedules are months away."""
    today = date.today()
    with path.open("w") as file:
        file.writelines([yaml.safe_dump(sections) if sections else "", "jobs:\n", *active])
        for i in range(total - len(active)):
            month = (today.month + 2 + i // (60 * 24 * 28) % 8) % 12 + 1
            file.write(format_job(f"idle-{i}", ["true"], f"{i % 60} {i // 60 % 24} {i // 1440 % 28 + 1} {month} *"))


def list_windows(count: int) -> list[dict[str, object]]:
    """Return weekly windows in three days. Half of them cover all jobs, and each of the others a tenth."""
    day = (date.today().isoweekday() + 3) % 7
    return [
        {
            "name": f"window-{i}",
            "schedule": f"0 {i % 20} * * {day}",
            "for": "1h",
            "jobs": [f"*{i % 10}" if i % 2 else "*"],
        }
        for i in range(count)
    ]


def wait_for[T](probe: Callable[[], T | None], what: str, timeout: float) -> T:
    """Poll until ``probe`` returns a true value, and return it."""
    deadline = time.monotonic() + timeout
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise MeasurementFailed(f"no {what} within {timeout:g} s")
        time.sleep(0.02)
    return result


def sleep_until(wall_time: float) -> None:
    """Sleep until a Unix time, unless it has passed."""
    time.sleep(max(0.0, wall_time - time.time()))


def describe_exit(code: int, log: Path) -> str:
    """Return an exit code with the last line of the program's output."""
    last = log.read_text(errors="replace").strip().rpartition("\n")[2]
    return f"exit code {code}: {last}"


@dataclass(frozen=True)
class Daemon:
    """A running daemon with an HTTP API. ``started`` is a monotonic time."""

    process: subprocess.Popen[bytes]
    port: int
    log: Path
    started: float

    def check_alive(self) -> None:
        """Raise ``MeasurementFailed`` if the daemon has exited."""
        if (code := self.process.poll()) is not None:
            raise MeasurementFailed(describe_exit(code, self.log))

    def get(self, path: str, timeout: float = 5) -> bytes | None:
        """Return the body of a successful GET request, or None."""
        self.check_alive()
        try:
            with closing(HTTPConnection("127.0.0.1", self.port, timeout=timeout)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read() if response.status == 200 else None
        except OSError, HTTPException:
            return None

    def read_cluster(self) -> dict[str, Any]:
        """Return the node's view of the cluster, which is empty if it does not answer."""
        return dict(json.loads(self.get("/cluster") or "{}"))

    def wait_until_up(self, timeout: float) -> float:
        """Return the seconds from the daemon's start to its first HTTP answer."""
        wait_for(lambda: self.get("/version"), "HTTP answer", timeout)
        return time.monotonic() - self.started

    def read_cpu_seconds(self) -> float:
        """Return the CPU time of all threads, without child processes."""
        self.check_alive()
        # This is Linux's clock_getcpuclockid(3). The 10 ms ticks in /proc are too coarse for an idle daemon.
        return time.clock_gettime(~self.process.pid << 3 | 2)


@contextmanager
def run_daemon(case: Case, active: list[str], port: int | None = None, **sections: object) -> Iterator[Daemon]:
    """Start a daemon with the ``active`` jobs among idle ones, and kill it afterwards."""
    port = port or find_free_ports(1)[0]
    with create_directory() as directory:
        config, log = directory / "jobs.yaml", directory / "log"
        if case.windows:
            sections["maintenance"] = list_windows(case.windows)
        write_config(config, {"web": {"listen": [f"http://127.0.0.1:{port}"]}, **sections}, active, case.jobs)
        command, started = [case.program, "-c", str(config)], time.monotonic()
        with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                yield Daemon(process, port, log, started)
            finally:
                process.kill()

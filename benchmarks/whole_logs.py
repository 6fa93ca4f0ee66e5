"""The scenarios ``logs`` and ``logs-bucket`` of ``make bench``: the cost of one run with a large log."""

import json
import os
import re
import runpy
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import Case, Daemon, create_directory, find_free_ports, format_job, run_daemon, wait_for

COLUMNS = ("Until saved (s)", "CPU (s)", "Peak memory (MiB)", "Last page (ms)", "Search (s)")
SIZES = (10, 100)
"""The MiB that the job prints. They take the place of the number of jobs."""
_LINE = "x" * 99


@contextmanager
def _provide_section(directory: Path, *, in_bucket: bool) -> Iterator[tuple[dict[str, Any], Path]]:
    """Yield the section ``logs``, and the local folder that the daemon writes."""
    if not in_bucket:
        yield {"path": str(directory / "logs")}, directory / "logs"
        return
    server_class = runpy.run_path(str(Path(__file__).parents[1] / "plugins/cronstable-logs/tests/server.py"))["Server"]
    os.environ.update(server_class.ENVIRON)
    with server_class(directory, find_free_ports) as server:
        yield server.build_section() | {"spool": str(directory / "spool")}, directory / "spool"


def measure(case: Case, *, in_bucket: bool) -> tuple[float, ...]:
    """Run a job that prints ``case.jobs`` MiB on a new daemon. Then read the log's last page, and search all of it."""
    with create_directory() as directory, _provide_section(directory, in_bucket=in_bucket) as (section, local):
        jobs = [
            format_job(name, ["sh", "-c", f"yes {_LINE} | head -n {count}"], "0 0 29 2 *")
            for name, count in (("warm-up", 1), ("export", (case.jobs << 20) // (len(_LINE) + 1)))
        ]
        with run_daemon(Case(case.program, len(jobs), case.timeout), jobs, logs=section) as daemon:
            daemon.wait_until_up(case.timeout)
            _run(daemon, "warm-up", local if in_bucket else None, case.timeout)
            cpu = daemon.read_cpu_seconds()
            saved = _run(daemon, "export", local if in_bucket else None, 5 * case.timeout)
            cpu = daemon.read_cpu_seconds() - cpu
            began = time.monotonic()
            _get(daemon, "export/logs/page?last=1000")
            page, searched = time.monotonic() - began, _search(daemon)
            peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{daemon.process.pid}/status").read_text())
    return saved, cpu, int(peak[0]) / 1024, 1000 * page, searched


def _get(daemon: Daemon, path: str, data: bytes | None = None) -> Any:
    with urllib.request.urlopen(f"http://127.0.0.1:{daemon.port}/jobs/{path}", data, timeout=60) as response:
        return json.load(response)


def _run(daemon: Daemon, job: str, spool: Path | None, timeout: float) -> float:
    """Return the seconds until a run has ended, and its log has left the spool."""
    began = time.monotonic()
    _get(daemon, f"{job}/start", b"")
    wait_for(lambda: _get(daemon, f"{job}/runs")["runs"], "end of the run", timeout)
    _get(daemon, f"{job}/logs/page?last=1")
    wait_for(lambda: spool is None or not _has_log(spool), "upload", timeout)
    return time.monotonic() - began


def _has_log(folder: Path) -> bool:
    return any(name.endswith(".log") for _, _, files in os.walk(folder) for name in files)


def _search(daemon: Daemon) -> float:
    began, cursor = time.monotonic(), ""
    while found := _get(daemon, f"export/logs/search?text=error{cursor}")["next"]:
        cursor = f"&cursor={urllib.parse.quote(found)}"
    return time.monotonic() - began

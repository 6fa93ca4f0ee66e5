"""Measure how soon three nodes show the same last run, and their store reads per second with idle jobs.

Usage: python benchmarks/cluster_view.py [--jobs 10 10000] [--seconds 60]
"""

import argparse
import json
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

NODES = 3
RUNS = 10


def call(url: str, data: bytes | None = None) -> Any:
    """Send a request and return its JSON body."""
    with urllib.request.urlopen(url, data, timeout=60) as response:
        return json.load(response)


@contextmanager
def run_node(directory: Path, name: str, jobs: int) -> Iterator[str]:
    """Run a daemon whose jobs are not due, and yield its URL."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        url = f"http://127.0.0.1:{free.getsockname()[1]}"
    config = {
        "web": {"listen": [url]},
        "cluster": {"backend": "filesystem", "nodeName": name, "filesystem": {"path": str(directory / "lease")}},
        "state": {"path": str(directory / "state"), "topology": "shared"},
        "jobs": [{"name": f"job-{i}", "command": "true", "schedule": "0 0 29 2 *"} for i in range(jobs)],
    }
    path = directory / f"{name}.yaml"
    path.write_text(json.dumps(config, indent=1))
    with subprocess.Popen([sys.executable, "-m", "cronstable", "-c", str(path), "-l", "ERROR"]) as daemon:
        try:
            yield url
        finally:
            daemon.terminate()


def count_reads(url: str) -> int:
    """Return the reads and listings that a node has sent to its store."""
    operations = call(f"{url}/state")["operations"]
    return sum(counts["count"] for name, counts in operations.items() if name in ("read", "get", "list"))


def wait_until_loaded(url: str, jobs: int) -> None:
    """Wait until a node has read each job's history, which it does once after its start."""
    before = 0
    for _ in range(600):
        time.sleep(1)
        with suppress(OSError):
            if (reads := count_reads(url)) == before and reads >= jobs:
                return
            before = reads
    sys.exit(f"{url} did not finish loading")


def measure_reads(urls: list[str], seconds: float, *, watched: bool) -> float:
    """Return the reads per second of all nodes together. If ``watched``, each is queried once per second."""
    before, start = sum(map(count_reads, urls)), time.monotonic()
    while time.monotonic() < start + seconds:
        for url in urls if watched else ():
            call(f"{url}/summary")
        time.sleep(1 - (time.monotonic() - start) % 1)
    return (sum(map(count_reads, urls)) - before) / (time.monotonic() - start)


def measure_delay(urls: list[str], starter: str) -> float:
    """Start a run, and return the seconds from its end until every node shows it."""
    run_id, deadline = call(f"{starter}/jobs/job-0/start", b"")["run_id"], time.monotonic() + 60
    while time.monotonic() < deadline:
        shown = [call(f"{url}/jobs/job-0")["last_run"] for url in urls]
        if all(run and run["run_id"] == run_id for run in shown):
            return time.time() - datetime.fromisoformat(shown[0]["finished_at"]).timestamp()
        time.sleep(0.02)
    sys.exit("the nodes did not agree within a minute")


def main() -> None:
    """Print one line per number of jobs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, nargs="+", default=[10, 10_000])
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    print("  jobs  idle reads/s  watched reads/s  longest delay (s)")
    for jobs in options.jobs:
        with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
            urls = [stack.enter_context(run_node(Path(directory), f"node-{i}", jobs)) for i in range(NODES)]
            for url in urls:
                wait_until_loaded(url, jobs)
            idle, watched = (measure_reads(urls, options.seconds, watched=flag) for flag in (False, True))
            delay = max(measure_delay(urls, urls[i % NODES]) for i in range(RUNS))
            print(f"{jobs:6}  {idle:12.2f}  {watched:15.2f}  {delay:17.2f}", flush=True)


if __name__ == "__main__":
    main()

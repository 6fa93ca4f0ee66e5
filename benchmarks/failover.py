"""The failover scenarios of ``make bench``: three nodes run a job every second, and their leader is killed."""

import math
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path

from harness import Case, Daemon, create_directory, find_free_ports, format_job, run_daemon, sleep_until, wait_for
from support import start_etcd

COLUMNS = ("Takeover (s)", "Missed runs", "Duplicate runs")
BACKENDS = ("filesystem", "etcd", "gossip")
NODES = ("a", "b", "c")
TTL = 5


def measure(case: Case, backend: str, stop: signal.Signals) -> tuple[float, ...]:
    """Send ``stop`` to the leader of a new cluster, and return the figures of ``COLUMNS``."""
    with create_directory() as directory, ExitStack() as stack:
        stamps = directory / "stamps"
        stamps.touch()
        # A program that does not export the scheduled time is judged by the second in which each run starts.
        script = '(printenv CRONSTABLE_SCHEDULED_AT || date -Iseconds) >> "$0"'
        jobs = [format_job("tick", ["/bin/sh", "-c", script, str(stamps)], "* * * * * * *")]
        ports = find_free_ports(2 * len(NODES))
        sections = stack.enter_context(_prepare_backend(backend, directory, ports[len(NODES) :]))
        common = {"backend": backend, "electLeader": True}
        nodes = [
            stack.enter_context(run_daemon(case, jobs, port, cluster={**common, "nodeName": name, **section}))
            for name, port, section in zip(NODES, ports[: len(NODES)], sections, strict=True)
        ]
        wait_for(lambda: all(node.read_cluster().get("quorate") for node in nodes), "quorum", case.timeout)
        first = _wait_for_run(stamps, time.time() + 1, case.timeout)
        leader = wait_for(lambda: _find_leader(nodes), "leader", case.timeout)
        nodes.remove(leader)
        sleep_until(math.ceil(time.time() - 0.5) + 0.5)
        stopped = time.monotonic()
        leader.process.send_signal(stop)
        wait_for(lambda: _find_leader(nodes), "new leader", case.timeout)
        takeover = time.monotonic() - stopped
        last = _wait_for_run(stamps, time.time() + 2, case.timeout)
        return takeover, *count_errors(_read_runs(stamps), range(first, last))


def count_errors(runs: Iterable[int], expected: range) -> tuple[int, int]:
    """Return the numbers of missed and duplicate runs among the ``expected`` seconds."""
    counts = Counter(second for second in runs if second in expected)
    return len(expected) - len(counts), counts.total() - len(counts)


def _find_leader(nodes: list[Daemon]) -> Daemon | None:
    return next((node for node in nodes if node.read_cluster().get("is_leader")), None)


def _read_runs(stamps: Path) -> list[int]:
    return [int(datetime.fromisoformat(line).timestamp()) for line in stamps.read_text().splitlines()]


def _wait_for_run(stamps: Path, after: float, timeout: float) -> int:
    return min(wait_for(lambda: [second for second in _read_runs(stamps) if second >= after], "run", timeout))


@contextmanager
def _prepare_backend(backend: str, directory: Path, ports: list[int]) -> Iterator[list[dict[str, object]]]:
    """Provide the backend's store or certificates, and yield each node's keys of the ``cluster`` section."""
    if backend == "filesystem":
        yield [{"filesystem": {"path": str(directory / "shared"), "ttl": TTL}} for _ in NODES]
    elif backend == "etcd":
        process, url = start_etcd(directory / "etcd")
        with process:
            try:
                yield [{"etcd": {"endpoints": [url], "ttl": TTL}} for _ in NODES]
            finally:
                process.kill()
    else:
        command = [sys.executable, "-m", "cronstable", "certs", str(directory), *NODES]
        subprocess.run(command, check=True, capture_output=True)
        yield [
            {
                "listen": f"127.0.0.1:{port}",
                "peers": [{"host": f"127.0.0.1:{peer}"} for peer in ports if peer != port],
                "tls": {
                    "ca": f"{directory}/ca.pem",
                    "cert": f"{directory}/{name}.pem",
                    "key": f"{directory}/{name}.key",
                },
                "interval": 1,
            }
            for name, port in zip(NODES, ports, strict=True)
        ]

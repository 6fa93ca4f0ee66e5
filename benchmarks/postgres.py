"""Measures three nodes on a temporary PostgreSQL server: idle load, the cost of claims, and takeover times.

Run ``python benchmarks/postgres.py``. Statements are counted in the server's log. Each is one transaction.
"""

import argparse
import re
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from harness import Case, Daemon, create_directory, find_free_ports, format_job, run_daemon, sleep_until, wait_for
from setups import Server

CASE = Case(str(Path(sys.executable).with_name("cronstable")), jobs=1, timeout=120)
IDLE_SECONDS = 60
BURST = 1000


@contextmanager
def run_cluster(options: argparse.Namespace, jobs: list[str]) -> Iterator[tuple[Path, list[Daemon]]]:
    """Yield the server's log and three nodes that have quorum."""
    port, *ports = find_free_ports(4)
    with closing(Server(port, log_statement="all", fsync="on")) as server, ExitStack() as stack:
        server.start()
        cluster = {"backend": "postgres", "postgres": {"url": server.url, "ttl": options.ttl}}
        state = {"state": {"backend": "postgres", "postgres": {"url": server.url}}} if options.state else {}
        nodes = [
            stack.enter_context(run_daemon(CASE, jobs, web, cluster={**cluster, "nodeName": f"n{web}"}, **state))
            for web in ports
        ]
        wait_for(lambda: all(node.read_cluster().get("quorate") for node in nodes), "quorum", CASE.timeout)
        yield server.log, nodes


def read_statements(log: Path) -> list[str]:
    """Return each logged statement with its parameters."""
    return re.split(r"LOG: +(?:statement|execute)", log.read_text())[1:]


def wait_for_leader(nodes: list[Daemon]) -> Daemon:
    """Return the node that leads, as soon as there is one."""
    return wait_for(lambda: [node for node in nodes if node.read_cluster().get("is_leader")], "leader", CASE.timeout)[0]


def measure_election(options: argparse.Namespace) -> None:
    """Print the idle load and the takeover times."""
    with run_cluster(options, []) as (log, nodes):
        time.sleep(10)
        before = len(read_statements(log))
        time.sleep(IDLE_SECONDS)
        print(f"idle: {(len(read_statements(log)) - before) / IDLE_SECONDS:.2f} statements per second (target: 2)")
        # The second leader is killed just after it has written the lease, which is the worst case.
        for stop, target in ((signal.SIGTERM, 0.2), (signal.SIGKILL, options.ttl + 0.5)):
            leader = wait_for_leader(nodes)
            nodes.remove(leader)
            stopped = time.monotonic()
            leader.process.send_signal(stop)
            wait_for_leader(nodes)
            print(f"takeover after {stop.name}: {time.monotonic() - stopped:.3f} s (target: {target:g})")


def measure_burst(options: argparse.Namespace) -> None:
    """Print the number of transactions that claim many jobs due in the same second."""
    due = int(time.time()) + 40
    schedule = time.strftime("%S %M %H * * * *", time.gmtime(due))
    with create_directory() as stamps:
        jobs = [format_job(f"job-{i}", ["touch", f"{stamps}/{i}"], schedule) for i in range(BURST)]
        with run_cluster(options, jobs) as (log, _):
            sleep_until(due - 0.2)
            before = len(read_statements(log))
            wait_for(lambda: len(list(stamps.iterdir())) == BURST, "start of all jobs", CASE.timeout)
            statements = read_statements(log)[before:]
            claims = sum("log/" in statement for statement in statements)
            print(f"{BURST} jobs: {claims} transactions on the claim log (target: 20), {len(statements)} in all")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ttl", type=float, default=15, help="the lease's ttl in seconds")
    parser.add_argument("--state", action="store_true", help="also keep the state in PostgreSQL")
    arguments = parser.parse_args()
    measure_election(arguments)
    measure_burst(arguments)

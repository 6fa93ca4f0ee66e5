"""The ``memory`` scenario of ``make bench``: a leader on PostgreSQL through 200,000 runs, with reloads and requests."""

import re
import signal
import time
from contextlib import closing

import psutil
from harness import Case, Daemon, MeasurementFailed, find_free_ports, run_daemon
from setups import Server

MARKS = (1_000, 10_000, 25_000, 50_000, 100_000, 150_000, 200_000)
COLUMNS = (f"MiB after {MARKS[0]:,} runs", *(f"{mark:,}" for mark in MARKS[1:]), "Reloads")
PAUSE = 10
"""The seconds between two reloads. Each is followed by the ``REQUESTS``, on new connections."""
REQUESTS = ("/jobs", "/summary", "/cluster", "/jobs/due-0/runs", "/runs?job=due-1", "/audit?job=due-2&since=60")
MAX_SECONDS = 7200


def count_runs(node: Daemon) -> int:
    """Return the number of runs that have succeeded on a node, or 0 if it is too busy to answer."""
    found = re.findall(
        rb'^cronstable_job_runs_total\{.*"success".*\} (\S+)$', node.get("/metrics") or b"", re.MULTILINE
    )
    return int(sum(map(float, found)))


def read_private_mib(node: Daemon) -> float:
    """Return the resident memory without the pages of files, which the kernel drops and loads again as it likes."""
    info = psutil.Process(node.process.pid).memory_info()
    return (info.rss - info.shared) / 2**20


def edit(node: Daemon, number: int) -> None:
    """Change the command of one job, and have the node reload."""
    config = node.log.with_name("jobs.yaml")
    config.write_text(re.sub(r"echo \w+", f"echo edit{number}", config.read_text(), count=1))
    node.process.send_signal(signal.SIGHUP)


def measure(case: Case) -> tuple[float, ...]:
    """Start each job once a second, and return the leader's private memory at each of the ``MARKS``."""
    keys = 'command: echo done, schedule: "* * * * * * *", captureStdout: true'
    jobs = [f"  - {{name: due-{number}, {keys}}}\n" for number in range(case.jobs)]
    port, web = find_free_ports(2)
    with closing(Server(port)) as server:
        server.start()
        store = {"backend": "postgres", "postgres": {"url": server.url}}
        with run_daemon(case, jobs, web, cluster={**store, "nodeName": "a"}, state=store) as node:
            node.wait_until_up(case.timeout)
            memory: list[float] = []
            for reloads in range(MAX_SECONDS // PAUSE):
                time.sleep(PAUSE)
                if count_runs(node) >= MARKS[len(memory)]:
                    memory.append(read_private_mib(node))
                if len(memory) == len(MARKS):
                    return *memory, reloads
                edit(node, reloads)
                for path in REQUESTS:
                    node.get(path)
    raise MeasurementFailed(f"fewer than {MARKS[len(memory)]:,} runs within {MAX_SECONDS} s")

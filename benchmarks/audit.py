"""Measures an audit of one week on a follower of three nodes on PostgreSQL."""

import json
import logging
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any

import anyio
import psutil
from harness import Case, Daemon, MeasurementFailed, create_directory, find_free_ports, format_job, run_daemon, wait_for
from setups import Server

from cronstable.api import ConfiguredStore, Outcome, RunKey, RunRecord
from cronstable_daemon.engine.state.rules.records import encode, encode_run

COLUMNS = ("Occurrences", "Command (s)", "CPU of the node (s)", "CPU of PostgreSQL (s)", "CPU of the command (s)")
HOUR, DAY = 3600, 86_400
DAYS_KEPT = 14
"""Twice the period, so that the audit has older rows to leave unread."""


def get_period(number: int) -> int:
    """Return the seconds between two runs of a job. Every tenth is hourly, and the others are nightly."""
    return DAY if number % 10 else HOUR


async def fill_history(config: str, jobs: int, minute: int) -> None:
    """Store a row for each past occurrence. One in a hundred has failed."""
    now, streams = int(time.time()), list[tuple[str, list[bytes]]]()
    for number in range(jobs):
        name, period = f"job-{number}", get_period(number)
        times = range((now - DAYS_KEPT * DAY) // period * period + 60 * minute, now, period)
        outcomes = (Outcome.SUCCESS if (number + index) % 100 else Outcome.FAILURE for index in range(len(times)))
        rows = (
            RunRecord(RunKey(f"{number:06x}{at:010x}", name, at), outcome, 0, at, at + 1.5, 1.5)
            for at, outcome in zip(times, outcomes, strict=True)
        )
        streams.append((f"runs/{name}", [encode(encode_run(row, "n")) for row in rows]))
    async with ConfiguredStore(config).open(logging.getLogger()) as (store, _):
        batches: Any = store
        for index in range(max(len(rows) for _, rows in streams)):
            due = [(name, rows[index]) for name, rows in streams if index < len(rows)]
            for start in range(0, len(due), 128):
                await batches.append_many(dict(due[start : start + 128]))


def read_server_cpu(server: psutil.Process) -> float:
    """Return the CPU seconds of PostgreSQL's present processes."""
    return sum(sum(each.cpu_times()[:2]) for each in (server, *server.children()))


def wait_until_loaded(node: Daemon, timeout: float) -> None:
    """Wait until a node has read each job's latest rows, which it does once after its start."""
    wait_for(lambda: node.check_alive() or "loaded the history" in node.log.read_text(), "history", timeout)


@contextmanager
def run_follower(case: Case) -> Iterator[tuple[Daemon, psutil.Process]]:
    """Start three nodes with a history. Yield a follower, and the main process of PostgreSQL."""
    minute = (time.gmtime().tm_min + 40) % 60  # so that nothing falls due meanwhile
    lines = (f"{minute} {'*' if get_period(number) == HOUR else 0} * * *" for number in range(case.jobs))
    jobs = [format_job(f"job-{number}", ["true"], line) for number, line in enumerate(lines)]
    with ExitStack() as stack:
        port, *ports = find_free_ports(4)
        server = stack.enter_context(closing(Server(port, shared_buffers="128MB")))
        server.start()
        store = {"backend": "postgres", "postgres": {"url": server.url}}
        (config := stack.enter_context(create_directory()) / "state.yaml").write_text(json.dumps({"state": store}))
        anyio.run(fill_history, str(config), case.jobs, minute)
        nodes = []
        for web in ports:
            cluster = {**store, "nodeName": f"n{web}"}
            nodes.append(stack.enter_context(run_daemon(case, jobs, web, cluster=cluster, state=store)))
            wait_until_loaded(nodes[-1], case.timeout)
        follower = next(node for node in nodes if not node.read_cluster().get("is_leader"))
        yield follower, psutil.Process(int((server.directory / "data/postmaster.pid").read_text().split()[0]))


def measure(case: Case) -> tuple[float, ...]:
    """Return the occurrences of the week, and the time of the first ``cronstable audit``."""
    with run_follower(case) as (node, postgres):
        return time_command(case, node, postgres)


def time_command(case: Case, node: Daemon, postgres: psutil.Process) -> tuple[float, ...]:
    """Run the command once, and return the figures of ``COLUMNS``."""

    def read_times() -> tuple[float, ...]:
        return (
            time.monotonic(),
            node.read_cpu_seconds(),
            read_server_cpu(postgres),
            sum(psutil.Process().cpu_times()[2:4]),
        )

    command = [case.program, "audit", "--since", "7d", "--url", f"http://127.0.0.1:{node.port}"]
    before = read_times()
    done = subprocess.run(command, capture_output=True, text=True, timeout=case.timeout, check=False)
    spent = [after - start for start, after in zip(before, read_times(), strict=True)]
    expected = sum(7 * DAY // get_period(number) for number in range(case.jobs))
    if f": {expected:,} due, " not in done.stdout:
        raise MeasurementFailed(f"expected {expected:,} occurrences: {(done.stdout + done.stderr)[:200]}")
    return expected, *spent

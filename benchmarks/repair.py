"""Measures ``cronstable rerun --to-repair`` for one job that has failed on many nights, on PostgreSQL."""

import json
import logging
import subprocess
import time
from contextlib import ExitStack, closing
from dataclasses import replace

import anyio
from audit import DAY, wait_until_loaded
from harness import Case, Daemon, MeasurementFailed, create_directory, find_free_ports, format_job, run_daemon
from setups import Server

from cronstable.api import ConfiguredStore, Outcome, RunKey, RunRecord
from cronstable_daemon.engine.state.rules.records import encode, encode_run

COLUMNS = ("Command (s)", "CPU of the node (s)", "For each night (ms)")
NIGHTS = (10, 150, 600)
SECONDS_PER_NIGHT = 1
"""The time that is allowed for each night. The command waits for one rerun before it starts the next."""


async def store_failures(config: str, times: range) -> None:
    """Store a failed run for each time."""
    async with ConfiguredStore(config).open(logging.getLogger()) as (store, _):
        for at in times:
            row = RunRecord(RunKey(f"{at:016x}", "charge", at), Outcome.FAILURE, 1, at, at + 1.5, 1.5)
            await store.append("runs/charge", encode(encode_run(row, "n")))


def measure(case: Case) -> tuple[float, ...]:
    """Return the figures of ``COLUMNS``. The size of the case is the number of nights."""
    last = int(time.time() - DAY // 2) // 60 * 60  # so that nothing falls due meanwhile
    nights = range(last - (case.jobs - 1) * DAY, last + 1, DAY)
    job = format_job("charge", ["true"], time.strftime("%M %H * * *", time.gmtime(last))) + "    onMissed: run-all\n"
    with ExitStack() as stack:
        server = stack.enter_context(closing(Server(find_free_ports(1)[0])))
        server.start()
        store = {"backend": "postgres", "postgres": {"url": server.url}}
        config = stack.enter_context(create_directory()) / "state.yaml"
        config.write_text(json.dumps({"state": store}))
        anyio.run(store_failures, str(config), nights)
        node = stack.enter_context(run_daemon(replace(case, jobs=1), [job], state=store))
        wait_until_loaded(node, case.timeout)
        return time_repair(case, node)


def time_repair(case: Case, node: Daemon) -> tuple[float, ...]:
    """Run the command, and check that it has repaired each night."""
    command = [case.program, "rerun", "--to-repair", "--url", f"http://127.0.0.1:{node.port}"]
    timeout = case.timeout + SECONDS_PER_NIGHT * case.jobs
    began, cpu_before = time.monotonic(), node.read_cpu_seconds()
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=timeout, check=False)
    cpu = node.read_cpu_seconds() - cpu_before
    if done.returncode or f"[{case.jobs:,}/{case.jobs:,}]" not in done.stdout:
        raise MeasurementFailed(f"not all nights were repaired: {(done.stdout + done.stderr)[-200:]}")
    return time.monotonic() - began, cpu, 1000 * cpu / case.jobs

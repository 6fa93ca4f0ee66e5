"""The scenarios ``search`` and ``runs`` of ``make bench``: how the cost of reading grows with what is read."""

import json
import logging
import subprocess
import time

import anyio
from harness import Case, Daemon, MeasurementFailed, create_directory, format_job, run_daemon, wait_for

from cronstable.api import ConfiguredStore, Outcome, RunKey, RunRecord
from cronstable_daemon.engine.state.rules.records import encode, encode_run

COLUMNS = ("Command (s)", "CPU of the node (s)")
LOGS = (4_320, 43_200)
"""The logs of a job that runs each minute, after 3 and after 30 days. They take the place of the number of jobs."""
ROWS = (1_000, 10_000)
"""The values of ``-n``. They take the place of the number of jobs."""
JOBS, ROWS_PER_JOB = 12, 1_000
_NEVER = "0 0 29 2 *"


def measure_search(case: Case) -> tuple[float, ...]:
    """Search the short logs of one job in a folder, for a text that only the oldest one has."""
    with create_directory() as directory:
        (folder := directory / "logs/job").mkdir(parents=True)
        now = int(time.time())
        for age in range(1, case.jobs + 1):
            at = time.gmtime(now - 60 * age)
            row, text = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", at), "ERROR" if age == case.jobs else "all is well"
            path = folder / f"{time.strftime('%Y-%m-%dT%H%M%SZ', at)}-{age:016x}.log"
            path.write_text(f"{row} stdout 1 {text}\n{row} cronstable 1 end of log\n")
        jobs, section = [format_job("job", ["true"], _NEVER)], {"path": str(folder.parent)}
        with run_daemon(Case(case.program, 1, case.timeout), jobs, logs=section) as daemon:
            daemon.wait_until_up(case.timeout)
            return _time_command(case, daemon, ["logs", "job", "--grep", "ERROR"], lines=1)


def measure_runs(case: Case) -> tuple[float, ...]:
    """List the newest runs of all jobs from a state store in a folder."""
    with create_directory() as directory:
        state = {"path": str(directory / "state")}
        (config := directory / "state.yaml").write_text(json.dumps({"state": state}))
        anyio.run(_fill_history, str(config))
        jobs = [format_job(f"job-{number}", ["true"], _NEVER) for number in range(JOBS)]
        with run_daemon(Case(case.program, JOBS, case.timeout), jobs, state=state) as daemon:
            wait_for(lambda: "loaded the history" in daemon.log.read_text(), "history", case.timeout)
            return _time_command(case, daemon, ["runs", "-n", str(case.jobs)], lines=case.jobs + 1)


async def _fill_history(config: str) -> None:
    now = int(time.time())
    async with ConfiguredStore(config).open(logging.getLogger()) as (store, _):
        for number in range(JOBS):
            for at in range(now - 60 * ROWS_PER_JOB, now, 60):
                key = RunKey(f"{number:06x}{at:010x}", f"job-{number}", at)
                row = encode_run(RunRecord(key, Outcome.SUCCESS, 0, at, at + 1.5, 1.5), "n")
                await store.append(f"runs/{key.job}", encode(row))


def _time_command(case: Case, daemon: Daemon, words: list[str], *, lines: int) -> tuple[float, ...]:
    command = [case.program, *words, "--url", f"http://127.0.0.1:{daemon.port}"]
    began, cpu = time.monotonic(), daemon.read_cpu_seconds()
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * case.timeout, check=False)
    spent = time.monotonic() - began, daemon.read_cpu_seconds() - cpu
    if done.returncode or done.stdout.count("\n") != lines:
        raise MeasurementFailed(f"expected {lines} lines: {(done.stderr + done.stdout)[:200]}")
    return spent

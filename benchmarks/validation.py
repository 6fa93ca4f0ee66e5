"""The ``validate`` scenario of ``make bench``: the cost of checking a file in a new process."""

from __future__ import annotations

import os
import subprocess
import threading
import time

from harness import Case, MeasurementFailed, create_directory, describe_exit, write_config

COLUMNS = ("Time (s)", "CPU (s)", "Peak memory (MiB)")


def measure(case: Case) -> tuple[float, ...]:
    """Validate a file once, and return the figures of ``COLUMNS``."""
    with create_directory() as directory:
        config, log = directory / "jobs.yaml", directory / "log"
        write_config(config, {}, [], case.jobs)
        command, started = [case.program, "-v", "-c", str(config)], time.monotonic()
        with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            timer = threading.Timer(case.timeout, process.kill)
            timer.start()
            try:
                _, status, usage = os.wait4(process.pid, 0)
            finally:
                timer.cancel()
        elapsed = time.monotonic() - started
        if elapsed >= case.timeout:
            raise MeasurementFailed(f"no result within {case.timeout:g} s")
        if status:
            raise MeasurementFailed(describe_exit(os.waitstatus_to_exitcode(status), log))
    return elapsed, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024

"""The scenarios ``once-*`` of ``make bench``: the cost of a call of ``cronstable once`` that loses."""

import os
import statistics
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from harness import Case, MeasurementFailed, create_directory, describe_exit, find_free_ports, write_config
from setups import Server
from support import run_redis, start_etcd

STORES = {f"once-{store}": store for store in ("directory", "postgres", "redis", "etcd")}
COLUMNS = ("CPU of a loser (s)",)
CALLS = 9


def measure(case: Case, store: str) -> tuple[float, ...]:
    """Return the median CPU time of the losers. The jobs are in a second file of the configuration's directory."""
    with create_directory() as directory, _provide_store(store, directory) as state:
        (config := directory / "config").mkdir()
        write_config(config / "jobs.yaml", {}, [], case.jobs)
        write_config(config / "state.yaml", {"state": state}, [], 0)
        options = ["--schedule", "0 2 * * *", "--scheduled-at", "2026-01-05T02:00", "-c", str(config)]
        command = [case.program, "once", "job", *options, "--", "true"]
        _, *losers = (_call(command, directory / "log") for _ in range(1 + CALLS))
    return (statistics.median(losers),)


def _call(command: list[str], log: Path) -> float:
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise MeasurementFailed(describe_exit(os.waitstatus_to_exitcode(status), log))
    return usage.ru_utime + usage.ru_stime


@contextmanager
def _provide_store(store: str, directory: Path) -> Iterator[dict[str, object]]:
    """Yield the ``state`` section of an empty store. The first call waits for a server that is still starting."""
    with ExitStack() as stack:
        if store == "postgres":
            server = stack.enter_context(closing(Server(*find_free_ports(1))))
            server.start()
            yield {"backend": store, store: {"url": server.url}}
        elif store == "redis":
            yield {"backend": store, store: {"url": stack.enter_context(run_redis())[0]}}
        elif store == "etcd":
            process, url = start_etcd(directory / "etcd")
            stack.enter_context(process)
            stack.callback(process.kill)
            yield {"backend": store, store: {"endpoints": [url]}}
        else:
            yield {"path": str(directory / "state")}

"""The ``idle`` scenario of ``make bench``: the cost of a daemon whose jobs are not due."""

import time
from contextlib import ExitStack
from threading import Lock

from harness import Case, run_daemon
from support import read_rss_mib

COLUMNS = ("Start (s)", "CPU to start (s)", "Memory (MiB)", "CPU per minute (ms)")
SETTLING_TIME = 3.0


def measure(case: Case, seconds: float, starting: Lock) -> tuple[float, ...]:
    """Watch a daemon for ``seconds``. Daemons may idle side by side, but they start one at a time."""
    with ExitStack() as stack:
        with starting:
            daemon = stack.enter_context(run_daemon(case, []))
            start = daemon.wait_until_up(case.timeout)
        time.sleep(SETTLING_TIME)
        before = daemon.read_cpu_seconds()
        time.sleep(seconds)
        used = daemon.read_cpu_seconds() - before
        return start, before, read_rss_mib(daemon.process.pid), 60_000 * used / seconds

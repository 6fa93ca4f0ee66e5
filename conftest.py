"""Fixtures and Hypothesis settings that the tests of the host and of the plugins share."""

from __future__ import annotations

import gc
import os
import socket
from collections import Counter
from collections.abc import Callable, Iterator

import pytest
from hypothesis import HealthCheck, settings

PORTS = range(20_000, 32_000)
"""Ports for test servers. They are below the ephemeral range, so no outgoing connection can take one."""

# No deadline per example, so that a slow machine fails no property. Fixed examples make failures reproducible.
settings.register_profile(
    "cronstable", deadline=None, derandomize=True, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("cronstable")


def pytest_sessionstart() -> None:
    """Collect garbage as rarely as the daemon does."""
    gc.set_threshold(20_000, 20, 20)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip the long runs outside ``make endurance``."""
    if item.get_closest_marker("endurance") and "CRONSTABLE_ENDURANCE_ROUNDS" not in os.environ:
        pytest.skip("a long run: make endurance")


def pytest_collection_finish() -> None:
    """Exclude the collected tests from garbage collection, because scanning them pauses the running test."""
    gc.freeze()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print one line for each reason to skip, such as a missing program. ``pytest -rs`` lists the tests."""
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", ()))
    if reasons:
        terminalreporter.section("skipped tests")
    for reason, count in reasons.most_common():
        terminalreporter.line(f"{count:5}  {reason.removeprefix('Skipped: ')}")


def _iterate_ports() -> Iterator[int]:
    """Yield this pytest worker's share of the ports. The starting point differs between concurrent test runs."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    share = PORTS[worker :: int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))]
    first = os.getpid() * 97 % len(share)
    yield from (*share[first:], *share[:first])


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # Bind as a server does, so that a port in TIME_WAIT counts as free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@pytest.fixture(scope="session")
def free_ports() -> Callable[[int], list[int]]:
    """Return a function that reserves a number of free loopback ports. No port is returned twice."""
    free = filter(_is_free, _iterate_ports())
    return lambda count: [next(free) for _ in range(count)]

"""Hooks and Hypothesis settings that the tests of the host and of the plugins share."""

from __future__ import annotations

import gc
import os
from collections import Counter

import pytest
from hypothesis import HealthCheck, settings

ORDER = ("tests/live/", "tests/packaging/", "tests/browser/", "plugins/", "tests/fates/", "")
"""The order of the folders. Those with long waits or long files come first."""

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


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the files with real daemons first. Their waits overlap, and short files keep the cores busy until the end."""
    waiting = {item.path for item in items if item.get_closest_marker("integration")}
    items.sort(key=lambda item: (item.path not in waiting, [*map(item.nodeid.startswith, ORDER)].index(True)))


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

"""Hooks and Hypothesis settings that the tests of the host and of the plugins share."""

import gc
import os
import signal
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

import psutil
import pytest
from hypothesis import HealthCheck, settings

from cronstable.cli import skip_optional_imports

ORDER = (
    "tests/live/",
    "tests/packaging/",
    "tests/browser/",
    "plugins/",
    "tests/seeded/",
    "tests/scenarios/",
    "tests/unit/testing/",
    "",
)
"""The order of the folders. Those with long waits or long files come first."""
COSTLY_FILES = 25
"""The number of rows in the table of CPU time. ``pytest -v`` lists all files."""
COSTLY_SECONDS = 5
"""The CPU time below which a file gets no row."""
GC_THRESHOLDS = (20_000, 20, 20)
_ON_HANGUP = signal.getsignal(signal.SIGHUP)
_CPU_BEFORE_FILE = pytest.StashKey[float]()

# No deadline per example, so that a slow machine fails no property. Fixed examples make failures reproducible.
settings.register_profile(
    "cronstable", deadline=None, derandomize=True, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("cronstable")


def pytest_sessionstart() -> None:
    """Save CPU time as the daemon does: collect garbage rarely, and keep httpx from searching for missing modules."""
    skip_optional_imports()
    gc.set_threshold(*GC_THRESHOLDS)


def pytest_configure(config: pytest.Config) -> None:
    """Keep the files of real daemons out of the user's home."""
    folder = tempfile.TemporaryDirectory(prefix="cronstable-state-", ignore_cleanup_errors=True)
    config.add_cleanup(folder.cleanup)
    os.environ["XDG_STATE_HOME"] = folder.name
    os.environ.pop("STATE_DIRECTORY", None)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip the long runs outside ``make endurance``."""
    if item.get_closest_marker("endurance") and "CRONSTABLE_ENDURANCE_ROUNDS" not in os.environ:
        pytest.skip("a long run: make endurance")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the files with real daemons first. Their waits overlap, and short files keep the cores busy until the end."""
    waiting = {item.path for item in items if item.get_closest_marker("integration")}
    items.sort(key=lambda item: (item.path not in waiting, [*map(item.nodeid.startswith, ORDER)].index(True)))


def pytest_collection_finish(session: pytest.Session) -> None:
    """Exclude the collected tests from garbage collection, because scanning them pauses the running test."""
    gc.freeze()
    session.stash[_CPU_BEFORE_FILE] = measure_cpu_seconds()


def measure_cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, living or ended. A server that detaches is missed."""
    seconds, own = 0.0, psutil.Process()
    for process in (own, *own.children(recursive=True)):
        with suppress(psutil.Error):
            times = process.cpu_times()
            seconds += times.user + times.system + times.children_user + times.children_system
    return seconds


def clean_up_after_file() -> None:
    """Keep one file's tests from affecting the next file's, because the order of the files varies."""
    # The command line's main() changes both, and child processes inherit an ignored signal.
    gc.set_threshold(*GC_THRESHOLDS)
    signal.signal(signal.SIGHUP, _ON_HANGUP)
    # A finalizer may log or warn. Freezing what is left keeps the next collection short.
    gc.collect()
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """After a file's last test, clean up and record the file's CPU time.

    The time goes into that test's report, because each worker sends its reports to the summary.
    """
    try:
        return (yield)
    finally:
        if nextitem is None or nextitem.path != item.path:
            clean_up_after_file()
            seconds, stash = measure_cpu_seconds(), item.session.stash
            item.user_properties.append(("cpu_seconds", seconds - stash[_CPU_BEFORE_FILE]))
            stash[_CPU_BEFORE_FILE] = seconds


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    print_costly_files(terminalreporter)
    print_reasons_to_skip(terminalreporter)


def print_costly_files(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the CPU seconds of the costliest test files."""
    costs = Counter()
    # A teardown that passed has the empty status.
    for report in (*terminalreporter.stats.get("", ()), *terminalreporter.stats.get("error", ())):
        if report.when == "teardown":
            costs[report.fspath] += dict(report.user_properties).get("cpu_seconds", 0)
    rows = costs.most_common()
    if terminalreporter.verbosity <= 0:
        rows = [(path, seconds) for path, seconds in rows[:COSTLY_FILES] if seconds >= COSTLY_SECONDS]
    if rows:
        terminalreporter.section(f"CPU seconds with child processes: {costs.total():.0f} in all")
    for path, seconds in rows:
        terminalreporter.line(f"{seconds:7.1f}  {path}")


def print_reasons_to_skip(terminalreporter: pytest.TerminalReporter) -> None:
    """Print one line for each reason to skip, such as a missing program. ``pytest -rs`` lists the tests."""
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", ()))
    if reasons:
        terminalreporter.section("skipped tests")
    for reason, count in reasons.most_common():
        terminalreporter.line(f"{count:5}  {reason.removeprefix('Skipped: ')}")

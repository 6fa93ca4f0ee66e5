"""Records which test files run the lines of each source file, and writes ``covering.txt`` for ``make quick``.

``make test-map`` loads this module as a plugin of pytest, and then runs it: ``python -m tests.covering FOLDER``.
"""

import inspect
import json
import os
import sys
import time
from collections import Counter, defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
MAP = ROOT / "tests/covering.txt"
HEADER = "# Each source file, and test files that run its lines. `make test-map` writes this file.\n"
SOURCES = ("cronstable/", "cronstable_daemon/", "plugins/")
MAX_COVERING = 6
"""The number of test files that may be chosen to run all lines of a source file. It keeps ``make quick`` quick."""
CLOSEST = 4
"""The number of test files that are chosen for their rare lines, whatever they cost."""
START_SECONDS = 5
"""What a test file costs beside its tests. Without it, many small files would win against one that runs more."""
TOOL = 3  # A number that no standard tool of sys.monitoring has.


def pytest_addoption(parser):
    parser.addoption("--record-lines", type=Path, help="the folder for the lines that each test file runs")


def pytest_configure(config):
    config.pluginmanager.register(Recorder(config.getoption("--record-lines")))


class Recorder:
    """Hears of each line once for each test file. So it costs little, unlike the contexts of coverage.py."""

    def __init__(self, folder):
        self.folder = folder
        self.lines = defaultdict(list)
        self.seconds = 0.0
        sys.monitoring.use_tool_id(TOOL, __name__)
        sys.monitoring.register_callback(TOOL, sys.monitoring.events.LINE, self.note_line)

    def note_line(self, code, line):
        # Modules and classes run once, in whichever test imports them first.
        if code.co_flags & inspect.CO_OPTIMIZED:
            self.lines[code.co_filename].append(line)
        return sys.monitoring.DISABLE

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item, nextitem):
        began = time.process_time()
        sys.monitoring.set_events(TOOL, sys.monitoring.events.LINE)
        result = yield
        self.seconds += time.process_time() - began
        if nextitem is None or nextitem.path != item.path:
            self.save(os.path.relpath(item.path, ROOT))
        return result

    def pytest_unconfigure(self):
        sys.monitoring.free_tool_id(TOOL)

    def save(self, test):
        lines = {os.path.relpath(file, ROOT): numbers for file, numbers in self.lines.copy().items()}
        kept = {file: numbers for file, numbers in lines.items() if is_source(file)}
        record = {"test": test, "seconds": self.seconds, "lines": kept}
        (self.folder / f"{test.replace('/', '.')}.json").write_text(json.dumps(record))
        self.lines.clear()
        self.seconds = 0.0
        sys.monitoring.restart_events()


def is_source(file):
    return file.startswith(SOURCES) and "/tests/" not in file


def choose_tests(source, lines_by_test, seconds):
    """Return a few cheap test files that together run the source's lines, and those that are closest to it."""
    counts = Counter(line for lines in lines_by_test.values() for line in lines)

    def weigh(lines):
        # Every scenario runs the lines that start a daemon. A rare line shows what a test is about.
        return sum(1 / counts[line] for line in lines)

    tests = sorted(lines_by_test)
    closest = sorted(tests, key=lambda test: (-weigh(lines_by_test[test]), seconds[test]))
    chosen = {*closest[:CLOSEST], *(test for test in tests if test.endswith(f"/test_{Path(source).name}"))}
    left = set(counts).difference(*(lines_by_test[test] for test in chosen))
    for _ in range(MAX_COVERING):
        if not left:
            break
        best = max(tests, key=lambda test: weigh(lines_by_test[test] & left) / (seconds[test] + START_SECONDS))
        chosen.add(best)
        left -= lines_by_test[best]
    return sorted(chosen)


def write_map(folder):
    seconds = {}
    by_source = defaultdict(dict)
    for path in folder.iterdir():
        record = json.loads(path.read_text())
        seconds[record["test"]] = record["seconds"]
        for source, lines in record["lines"].items():
            by_source[source][record["test"]] = set(lines)
    rows = (" ".join([source, *choose_tests(source, by_source[source], seconds)]) for source in sorted(by_source))
    MAP.write_text(HEADER + "\n".join(rows) + "\n")


def read_map():
    rows = (line.split() for line in MAP.read_text().removeprefix(HEADER).splitlines())
    return {source: tests for source, *tests in rows}


if __name__ == "__main__":
    write_map(Path(sys.argv[1]))

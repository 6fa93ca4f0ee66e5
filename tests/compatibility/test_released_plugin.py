"""Runs the example plugin of release e49558c with its own test suite. Never edit ``plugin-lease/``."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

RELEASED = Path(__file__).with_name("plugin-lease")
# The kit of the release passed both of these bugs.
NO_LOCK = {'db.execute("BEGIN IMMEDIATE")': "pass", 'db.execute("COMMIT")': "pass"}
EXPIRES_BY_THE_DATABASES_CLOCK = {
    "?, ?, '[]')\", values)": "?4, strftime('%s') + ?4, '[]')\", values[:4])",
    "SELECT holder,": "SELECT iif(expires < 0 + strftime('%s'), NULL, holder),",
}


def run_suite(directory, edits, *options):
    package = directory / "cronstable_sqlite"
    package.mkdir()
    for file in (package / "__init__.py", package / "store.py", directory / "test_lease.py"):
        text = (RELEASED / f"{file.name}.txt").read_text(encoding="utf-8")
        for old, new in edits.items() if file.name == "store.py" else ():
            assert old in text
            text = text.replace(old, new)
        file.write_text(text, encoding="utf-8")
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-Werror", "--basetemp=tmp", *options]
    # The suite needs about 7 s of CPU, but has taken 156 s next to the live and browser tests.
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=900, check=False)


def test_the_released_suite_passes_unedited(tmp_path):
    done = run_suite(tmp_path, {})
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


@pytest.mark.parametrize(
    ("bug", "tests", "promise"),
    [
        (NO_LOCK, "thread", "in one atomic step"),
        (EXPIRES_BY_THE_DATABASES_CLOCK, "real_time", "the store ended a lease by its own clock"),
    ],
)
def test_the_released_harness_catches_an_unsafe_store(tmp_path, bug, tests, promise):
    done = run_suite(tmp_path, bug, "-x", "-k", tests)
    assert done.returncode == 1, done.stdout
    assert "Broken promise" in done.stdout
    assert promise in done.stdout

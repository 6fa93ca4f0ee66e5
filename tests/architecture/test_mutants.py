"""``mutants/faults.toml`` fits the checkout. Only ``make mutants`` shows that each fault is still caught."""

import subprocess
import sys

import pytest

from tests.mutants.__main__ import IN_CI, ROOT, load_faults

FAULTS = load_faults()


def list_tests_of_ci(selections):
    """Return the tests that CI runs in the files of the selections."""
    files = {selection.partition("::")[0] for selection in selections}
    existing = sorted(file for file in files if (ROOT / file).exists())
    command = [sys.executable, "-m", "pytest", *IN_CI, "--collect-only", "-q", "-p", "no:cacheprovider", *existing]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return [line for line in done.stdout.splitlines() if "::" in line]


def selects(selection, test):
    return test == selection or test.startswith((f"{selection}::", f"{selection}["))


@pytest.mark.slow
def test_each_fault_names_tests_that_ci_runs():
    named = [(name, selection) for name, fault in FAULTS.items() for selection in fault.tests]
    tests = list_tests_of_ci(selection for _, selection in named)
    missing = [(name, selection) for name, selection in named if not any(selects(selection, test) for test in tests)]
    assert missing == []


def test_the_old_text_of_each_fault_occurs_once():
    counts = {name: (ROOT / fault.file).read_text().count(fault.old) for name, fault in FAULTS.items()}
    assert {name: count for name, count in counts.items() if count != 1} == {}

"""Checks that `make bench` reports results and failures. It asserts nothing about speed."""

import importlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

BENCHMARKS = Path(__file__).parents[2] / "benchmarks"


def run_bench(*arguments):
    command = [sys.executable, BENCHMARKS / "bench.py", *arguments, "--jobs", "3", "--rounds", "1"]
    return subprocess.run(command, capture_output=True, text=True, timeout=110, check=False)


@pytest.mark.slow
def test_each_program_gets_its_figures_or_its_error():
    done = run_bench("validate", "idle", "--seconds", "1", "--beside", "false")
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(re.findall(r"^\| 3 \| cronstable( \| [\d.,]+)+ \|$", done.stdout, re.MULTILINE)) == 2
    assert done.stdout.count("/false | exit code 1") == 2


@pytest.mark.slow
def test_a_failure_of_the_measured_program_fails_the_command():
    done = run_bench("burst", "burst-directory", "burst-shell", "filesystem", "--program", "false")
    assert (done.returncode, done.stdout.count("| 3 | exit code 1")) == (1, 4)


@pytest.mark.parametrize(
    ("runs", "missed", "duplicates"),
    [([3, 1, 2], 0, 0), ([], 3, 0), ([1, 1, 1, 3], 1, 2), ([0, 0, 1, 2, 4], 1, 0)],
)
def test_missed_and_duplicate_runs_are_counted_separately(monkeypatch, runs, missed, duplicates):
    monkeypatch.syspath_prepend(BENCHMARKS)
    assert importlib.import_module("failover").count_errors(runs, range(1, 4)) == (missed, duplicates)


@pytest.mark.slow
def test_an_aged_site_has_a_full_history():
    done = run_bench("aged")
    if "Skipped" in done.stdout:
        pytest.skip(done.stdout.splitlines()[-1])
    assert re.search(r"^\| 3 \| 3,0\d\d( \| [\d.,]+){12} \|$", done.stdout, re.MULTILINE), done.stdout + done.stderr


@pytest.mark.slow
def test_shell_commands_are_measured_in_a_burst():
    done = run_bench("burst-shell-line", "--slot", "3")
    assert re.search(r"^\| 3( \| [\d.,]+){4} \|$", done.stdout, re.MULTILINE), done.stdout + done.stderr


@pytest.mark.slow
def test_a_runner_is_compared_with_a_bare_loop():
    done = run_bench("http", "--bursts", "1")
    assert re.search(r"^\| 3( \| [\d.,]+){8} \|$", done.stdout, re.MULTILINE), done.stdout + done.stderr

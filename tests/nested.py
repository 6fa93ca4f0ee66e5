"""Runs pytest inside a test."""

import signal
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import pytest

_SETTINGS = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]


def run_pytest(directory, *arguments, environ=None, deadline=180):
    """Run pytest in ``directory`` with this suite's warning filters. The result has all its output in ``stdout``.

    After ``deadline`` seconds, fail with the tests so far and the stacks of all threads. A suite that syncs often
    should keep its files in ``memory_path``.
    """
    options = [
        "-v",
        "--tb=short",
        "-o",
        "filterwarnings=" + "\n".join(_SETTINGS["filterwarnings"]),
        "-p",
        "no:cacheprovider",
    ]
    python = [sys.executable, "-u", "-X", "faulthandler"]
    # SIGABRT makes the fault handler print the stacks. It must leave no core dump.
    command = ["sh", "-c", 'ulimit -c 0; exec "$@"', "sh", *python, "-m", "pytest", *options, *arguments]
    with (
        # In the shared folder, pytest would end by deleting the files of earlier runs. That can take minutes.
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch,
        # A pipe would stay open as long as any process that the tests have left behind.
        tempfile.TemporaryFile("w+", errors="replace") as output,
        subprocess.Popen(
            [*command, f"--basetemp={scratch}"], cwd=directory, env=environ, stdout=output, stderr=output
        ) as process,
    ):
        try:
            process.wait(deadline)
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGABRT)
            process.wait()
            output.seek(0)
            pytest.fail(f"pytest did not end within {deadline} s:\n{output.read()}", pytrace=False)
        output.seek(0)
        return subprocess.CompletedProcess(command, process.returncode, output.read())

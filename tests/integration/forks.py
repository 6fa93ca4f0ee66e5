"""Runs ``cronstable`` as a fork of a server that has done the imports, which are most of the cost of a start.

Each fork is a real process with its own session, environment and directory. Start a fresh interpreter instead to test
imports, memory, inherited descriptors, the interpreter's exit, or a variable that Python reads at its start.
"""

import multiprocessing
import os
import socket
import subprocess
import sys
import tempfile

from cronstable.cli import main

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload([__name__, "tests.integration.preloaded"])


class Fork:
    """``cronstable ARGUMENTS`` with the methods of ``Popen``. It appends to the files ``stdout`` and ``stderr``.

    With a ``hostname``, the process takes that for the machine's name.
    """

    def __init__(self, arguments, *, stdout, stderr, env, cwd=".", hostname=None):
        self.args = ["cronstable", *map(str, arguments)]
        values = (self.args, stdout, stderr, dict(env), cwd, hostname)
        self._process = _CONTEXT.Process(target=_run, args=values, daemon=True)
        self._process.start()
        self.pid = self._process.pid

    def poll(self):
        return self._process.exitcode

    def wait(self, timeout):
        self._process.join(timeout)
        if self.poll() is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.poll()

    def send_signal(self, number):
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self):
        self._process.terminate()

    def kill(self):
        self._process.kill()


def run_forked(arguments, *, env, timeout, cwd="."):
    """Run a command to its end. Return its exit code, and the text of both its streams."""
    with tempfile.NamedTemporaryFile("r", encoding="utf-8") as output:
        process = Fork(arguments, stdout=output.name, stderr=output.name, env=env, cwd=cwd)
        try:
            return process.wait(timeout), output.read()
        finally:
            process.kill()


def _run(argv, stdout, stderr, env, cwd, hostname):
    os.setsid()
    if hostname is not None:
        socket.gethostname = lambda: hostname
    for descriptor, path, mode in ((0, os.devnull, "rb"), (1, stdout, "ab"), (2, stderr, "ab")):
        with open(path, mode) as file:
            os.dup2(file.fileno(), descriptor)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    sys.argv = argv
    sys.exit(main())

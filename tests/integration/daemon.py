"""One real daemon, and waiting in real time."""

import json
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from socket import AF_UNIX, socket

import httpx
import psutil
import pytest

from tests.integration.forks import Fork

DEADLINE = 60.0
"""Seconds for one step on a busy machine."""
FAST_POLL, SLOW_POLL = 0.02, 0.15
"""Seconds between polls. Fast polls all the time would cost the daemons more CPU than their own work."""


def wait_until(condition, within, what):
    """Return the first true result of ``condition``. A condition that is expensive to check is checked less often."""
    deadline = time.monotonic() + within
    while True:
        began = time.monotonic()
        if found := condition():
            return found
        if began > deadline:
            pytest.fail(f"waited {within:g} s for {what}")
        threading.Event().wait(min(SLOW_POLL, max(FAST_POLL, 50 * (time.monotonic() - began))))


def wait_for_run_list(directory, text):
    """Wait until a run list in ``directory/state`` has ``text``. A run's id can be in other files before that."""

    def is_stored():
        with suppress(FileNotFoundError):  # The daemons replace their lists all the time.
            return any(text in path.read_text() for path in directory.glob("state/**/docs/running%2F*.json"))
        return False

    wait_until(is_stored, DEADLINE, f"{text!r} in a run list")


class Daemon:
    """A daemon that works in ``directory``. Its API is on a Unix socket there, and also on ``port``.

    As a context manager, it ends with the daemon and its runs killed, and with its log printed.
    ``prefix`` is a command that replaces itself with the daemon, such as ``unshare``.
    With ``may_fork``, a start without a prefix, variables or Python options is a cheap ``Fork``.
    """

    def __init__(self, directory, port=None, prefix=(), *, may_fork=False):
        self.directory, self.port, self.process = directory, port, None
        self.config, self.log, self.socket = directory / "cronstable.yaml", directory / "log", directory / "web.sock"
        self.url = f"http://127.0.0.1:{port}" if port else f"unix://{self.socket}"
        self._prefix, self._children = prefix, []
        self.may_fork = may_fork

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.kill()
        self.kill_runs()
        print(self.read_log()[-4000:])

    def write(self, config):
        """Replace the configuration, which is YAML or a mapping. Text begins on line 4."""
        addresses = sorted({self.url, f"unix://{self.socket}"})
        if isinstance(config, str):
            text = f"web:\n  listen:\n    {json.dumps(addresses)}\n{config}"
        else:
            text = json.dumps(config | {"web": {"listen": addresses, **config.get("web", {})}}, indent=1)
        self.config.write_text(text, encoding="utf-8")

    def start(self, config=None, *arguments, wait=True, environ=None, python_options=()):
        """Start the daemon, on ``config`` if it is given, and wait until it is ready."""
        if config is not None:
            self.write(config)
        arguments = ("-c", self.config, *arguments)
        needs_interpreter = self._prefix or environ or python_options
        if self.may_fork and not needs_interpreter:
            self.process = Fork(arguments, stdout=self.log, stderr=self.log, env=os.environ, cwd=self.directory)
        else:
            self.process = self._start_interpreter(arguments, environ, python_options)
        if wait:
            self.wait_until(self._is_ready, "the daemon to be ready")
        return self

    def _start_interpreter(self, arguments, environ, python_options):
        with self.log.open("ab") as log:
            return subprocess.Popen(
                [*self._prefix, sys.executable, *python_options, "-m", "cronstable", *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                cwd=self.directory,
                env=os.environ | (environ or {}),
            )

    def _is_ready(self):
        assert self.process.poll() is None, self.read_log()
        return self.request("GET", "/readyz")[0] == 200

    def reload(self, config):
        self.write(config)
        self.send(signal.SIGHUP)

    def send(self, number):
        self.process.send_signal(number)

    def stop(self):
        self.process.terminate()
        assert self.exit_code(DEADLINE) == 0, self.read_log()

    def kill(self):
        """Kill the daemon, but not its runs."""
        if self.process is not None and self.process.poll() is None:
            self._children += psutil.Process(self.process.pid).children(recursive=True)
            self.process.kill()
            self.exit_code()

    def kill_runs(self):
        """Kill the processes that the killed daemons have left."""
        for child in self._children:
            with suppress(psutil.NoSuchProcess):
                child.kill()

    def exit_code(self, within=20):
        return self.process.wait(within)

    def read_log(self):
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def wait_until(self, condition, what):
        return wait_until(condition, DEADLINE, what)

    def wait_for_log(self, text, times=1):
        self.wait_until(lambda: self.read_log().count(text) >= times, f"{times} of {text!r} in the log")

    def request(self, method, path, body=None):
        """Return the status and the body, decoded if it is JSON. Without an answer, the status is 0."""
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket(AF_UNIX)
            connection.sock.settimeout(DEADLINE)
            try:
                connection.sock.connect(str(self.socket))
                headers = {"Content-Type": "application/json"} if body else {}
                connection.request(method, path, body and json.dumps(body), headers)
                answer = connection.getresponse()
                data = answer.read()
            except OSError, HTTPException:
                return 0, None
        return answer.status, json.loads(data) if data.startswith((b"{", b"[")) else data

    def connect(self, **options):
        """Return a client for the API on ``port``."""
        return httpx.Client(base_url=self.url, trust_env=False, timeout=DEADLINE, **options)

    def fetch_job(self, name):
        status, job = self.request("GET", f"/jobs/{name}")
        assert status == 200, job
        return job

    def read_peak_memory(self):
        """Return the most bytes that the daemon has had in memory."""
        with open(f"/proc/{self.process.pid}/status", encoding="ascii") as status:
            return 1024 * int(status.read().partition("VmHWM:")[2].split()[0])

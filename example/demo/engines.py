"""The engines of ``make demo-runners``: an HTTP server, a stand-in for Kubernetes, and Redis with a Celery worker."""

import os
import shutil
import sys
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

from fleet import START_TIMEOUT, find_free_ports, read_tail
from stores import DemoError, Directory, spawn

HERE = Path(__file__).parent
JOB_SERVER = HERE.parents[1] / "plugins/cronstable-k8s/tests/jobs/jobserver.py"
RUN_SECONDS = 7
"""The duration of a Kubernetes Job or Celery task. One starts every 5 s, so there is always a run to take over."""

_JOBS = """\
defaults:
  captureStdout: true
  archiveOutput: true
jobs:
  - name: rotate-logs
    schedule: "*/5 * * * * * *"
    command: echo "rotated on $CRONSTABLE_NODE"
  - name: warm-cache
    schedule: "*/5 * * * * * *"
    http:
      url: {web}/warm
  - name: sync-prices
    schedule: "*/30 * * * * * *"
    http:
      url: {web}/flaky   # answers 503 to each first attempt
    onFailure:
      retry: {{maximumRetries: 1, initialDelay: 5, maximumDelay: 5, backoffMultiplier: 1}}
  - name: build-report
    schedule: "*/5 * * * * * *"
    kubernetesJob:
      image: stand-in   # no container runs
      kubeconfig: "{kubeconfig}"
"""
_CELERY_JOB = """\
  - name: send-reminders
    schedule: "*/5 * * * * * *"
    celery:
      task: tasks.send_reminders
      args: [{seconds}]
      broker: {redis}
      resultBackend: {redis}
"""


class _Handler(BaseHTTPRequestHandler):
    _seen_keys: ClassVar[set[str]] = set()

    def do_POST(self) -> None:
        key = self.headers["Idempotency-Key"]
        fails = self.path == "/flaky" and key not in self._seen_keys
        self._seen_keys.add(key)
        self.send_response_only(503 if fails else 200)
        self.end_headers()
        self.wfile.write(b"busy; try again\n" if fails else b"done\n")


class Engines(Directory):
    """A shared directory for the election and the history, and the servers that the jobs use."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._directory = directory
        self._kubeconfig = directory / "kubeconfig"
        self._web_port, self._kubernetes_port, self._redis_port = find_free_ports(0, 3)
        self._redis_url = f"redis://127.0.0.1:{self._redis_port}"
        self._has_redis = shutil.which("redis-server") is not None
        self._cleanup = ExitStack()

    def describe(self) -> dict[str, str]:
        """Return what stands behind each runner."""
        missing = "LEFT OUT, because redis-server is not installed: apt-get install redis-server"
        return {
            "command": "a process on the leader",
            "http": "a local server; sync-prices gets 503 and succeeds on its retry",
            "kubernetesJob": "a STAND-IN for Kubernetes: it simulates Jobs and pods, and runs no container",
            "celery": f"a real worker on {self._redis_url}" if self._has_redis else missing,
        }

    def render_jobs(self) -> str:
        """Return the YAML of the job set."""
        template, web = _JOBS + (_CELERY_JOB if self._has_redis else ""), f"http://127.0.0.1:{self._web_port}"
        return template.format(web=web, kubeconfig=self._kubeconfig, redis=self._redis_url, seconds=RUN_SECONDS)

    def render_section(self, name: str) -> str:
        """Return the keys of ``cluster``, followed by the section ``state``."""
        return f'{super().render_section(name)}state:\n  path: "{self._directory}/state"\n  topology: shared\n'

    def start(self) -> None:
        """Start the servers, unless they have been started."""
        if self._path.exists():
            return
        super().start()
        web = self._cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", self._web_port), _Handler))
        threading.Thread(target=web.serve_forever, daemon=True).start()
        self._cleanup.callback(web.shutdown)
        options = ["--port", self._kubernetes_port, "--kubeconfig", self._kubeconfig, "--seconds", RUN_SECONDS]
        self._start_server("kubernetes-stand-in", [sys.executable, JOB_SERVER, *options], "ready\n")
        if self._has_redis:
            options = ["--bind", "127.0.0.1", "--port", self._redis_port, "--save", "", "--dir", self._directory]
            self._start_server("redis", ["redis-server", *options], "Ready to accept")
            url = self._redis_url
            command = [sys.executable, "-m", "celery", "--workdir", HERE, "-A", "tasks", "-b", url]
            command += ["--result-backend", url, "worker", "-P", "threads", "-c", 8, "-l", "info", "--without-mingle"]
            self._start_server("celery-worker", command, " ready.")

    def _start_server(self, name: str, command: list[object], ready_text: str) -> None:
        log, deadline = self._directory / f"{name}.log", time.monotonic() + START_TIMEOUT
        # The user's own CELERY_* variables could point the worker at another broker.
        environment = {key: value for key, value in os.environ.items() if not key.startswith("CELERY_")}
        process = self._cleanup.enter_context(spawn([str(word) for word in command], log, environment))
        self._cleanup.callback(process.kill)
        while ready_text.encode() not in log.read_bytes():
            if process.poll() is not None or time.monotonic() > deadline:
                raise DemoError(f"{name} did not start; its log says:\n{read_tail(log)}")
            time.sleep(0.1)

    def close(self) -> None:
        """End the servers."""
        self._cleanup.close()

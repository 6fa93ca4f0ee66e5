"""Runs the YAML cases with ``how: daemon``. Each lists a user's steps on a real daemon and the expected result."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.case_files import read_case

pytestmark = pytest.mark.integration

EXTRA = Path(__file__).parents[1] / "cases" / "extra"
STEP_TIMEOUT = 60.0
"""Maximum seconds for one step on a busy machine."""

Wait = Callable[[Callable[[], object], float, str], None]


def load_cases() -> list[Any]:
    found = [read_case(path) for path in sorted(EXTRA.glob("*.yaml"))]
    return [pytest.param(case, id=case["id"]) for case in found if case["input"].get("how") == "daemon"]


class CaseRunner:
    """A daemon in its own directory. Each ``do_*`` method implements one kind of case step."""

    def __init__(self, directory: Path, waiting: Wait, number: int) -> None:
        self.directory = directory
        self._wait = waiting
        self.unique = f"sleep 7{os.getpid():06d}.{number}"
        self.process: subprocess.Popen[bytes] | None = None
        self._mark = ""

    # -- queries --------------------------------------------------------------------------------------------------

    def has_logged(self, text: str) -> bool:
        return text in self.text()

    def text(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def read_log_after_mark(self) -> str:
        return self.text().split(self._mark, 1)[1]

    def wait_until(self, condition: Callable[[], object], what: object) -> None:
        self._wait(condition, STEP_TIMEOUT, f"{what}\n{self.text()[-3000:]}")

    def request(self, method: str, path: str) -> tuple[int, Any]:
        connection = HTTPConnection("localhost", timeout=5)
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(5)
        try:
            connection.sock.connect(str(self.directory / "web.sock"))
            connection.request(method, path)
            answer = connection.getresponse()
            body = answer.read()
            return answer.status, json.loads(body) if body.startswith((b"{", b"[")) else body
        except (OSError, HTTPException):
            return 0, None
        finally:
            connection.close()

    def find_job_pids(self) -> list[int]:
        found = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit():
                with contextlib.suppress(OSError):
                    line = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
                    if line == self.unique:
                        found.append(int(entry.name))
        return found

    # -- steps ----------------------------------------------------------------------------------------------------

    def jobs(self, jobs: list[Mapping[str, Any]]) -> str:
        web = {"listen": [f"unix://{self.directory / 'web.sock'}"]}
        return yaml.safe_dump({"web": web, "jobs": jobs}).replace("UNIQUE", self.unique)

    def do_config(self, jobs: list[Mapping[str, Any]]) -> None:
        (self.directory / "cronstable.yaml").write_text(self.jobs(jobs))

    def do_rename_config(self, jobs: list[Mapping[str, Any]]) -> None:
        (self.directory / "new").write_text(self.jobs(jobs))
        (self.directory / "new").rename(self.directory / "cronstable.yaml")

    def do_restart(self, _: object = None) -> None:
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "cronstable", "-c", "cronstable.yaml"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                cwd=self.directory,
            )
        self.wait_until(lambda: self.request("GET", "/readyz")[0] == 200, "the daemon to be ready")

    def do_kill(self, _: object = None) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait(STEP_TIMEOUT)

    def do_signal(self, name: str) -> None:
        assert self.process is not None
        # An earlier signal may already have stopped the daemon.
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.process.pid, signal.Signals[f"SIG{name}"])

    def do_start(self, job: str) -> None:
        assert self.request("POST", f"/jobs/{job}/start")[0] == 200

    def do_refused(self, job: str) -> None:
        assert self.request("POST", f"/jobs/{job}/start")[0] == 409

    def do_cancel(self, job: str) -> None:
        assert self.request("POST", f"/jobs/{job}/cancel")[0] == 200

    def do_gone(self, job: str) -> None:
        self.wait_until(lambda: self.request("GET", f"/jobs/{job}")[0] == 404, f"{job} to be gone")

    def do_there(self, job: str) -> None:
        self.wait_until(lambda: self.request("GET", f"/jobs/{job}")[0] == 200, f"{job} to be there")

    def do_ended(self, wanted: list[str]) -> None:
        job, outcome = wanted

        def has_ended() -> bool:
            status, body = self.request("GET", f"/jobs/{job}")
            last = body.get("last_run") if status == 200 else None
            return last is not None and last["outcome"] == outcome

        self.wait_until(has_ended, f"{job} to end with {outcome}")

    def do_living(self, count: int) -> None:
        self.wait_until(lambda: len(self.find_job_pids()) >= count, f"{count} processes")

    def do_file(self, file: list[str]) -> None:
        (self.directory / file[0]).write_text(file[1])

    def do_remove(self, name: str) -> None:
        (self.directory / name).unlink()

    def do_link(self, link: list[str]) -> None:
        (self.directory / "link").symlink_to(link[1])
        (self.directory / "link").rename(self.directory / link[0])

    def do_mark(self, text: str) -> None:
        self.wait_until(lambda: text in self.text(), text)
        self._mark = text

    def log(self, text: str, times: int) -> None:
        self.wait_until(lambda: (self.read_log_after_mark() if self._mark else self.text()).count(text) >= times, text)

    def step(self, step: Mapping[str, Any]) -> None:
        if "log" in step:
            self.log(step["log"], step.get("times", 1))
        else:
            ((name, value),) = step.items()
            getattr(self, f"do_{name}")(value)


@pytest.fixture
def runner(tmp_path: Path, waiting: Wait, request: pytest.FixtureRequest) -> Iterator[CaseRunner]:
    runner = CaseRunner(tmp_path, waiting, abs(hash(request.node.name)) % 10_000)
    yield runner
    runner.do_kill()
    for pid in runner.find_job_pids():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("case", load_cases())
def test_daemon_case(case: Mapping[str, Any], runner: CaseRunner) -> None:
    given, expected = case["input"], case["expected"]
    for name, text in given.get("files", {}).items():
        (runner.directory / name).parent.mkdir(exist_ok=True)
        (runner.directory / name).write_text(text)
    for name, target in given.get("links", {}).items():
        (runner.directory / name).symlink_to(target)
    runner.do_config(given["jobs"])
    runner.do_restart()
    for step in given["steps"]:
        runner.step(step)
    if "exit_code" in expected:
        assert runner.process is not None
        assert runner.process.wait(STEP_TIMEOUT) == expected["exit_code"]
    if "processes_left" in expected:
        runner.wait_until(lambda: len(runner.find_job_pids()) == expected["processes_left"], "the end of the processes")
    for text in expected.get("log_has", ()):
        runner.wait_until(partial(runner.has_logged, text), f"the log to say {text!r}")
    for text in expected.get("log_lacks", ()):
        assert text not in runner.text()
    for text in expected.get("log_lacks_after_mark", ()):
        assert text not in runner.read_log_after_mark()
    for text, count in expected.get("log_count", {}).items():
        assert runner.text().count(text) == count
    assert "Traceback" not in runner.text()

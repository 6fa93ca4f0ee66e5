"""Runs the YAML cases with ``how: daemon``. Each lists a user's steps on a real daemon and the expected result."""

import contextlib
import os
import signal
from pathlib import Path

import pytest
import yaml

from tests.case_files import read_case
from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

EXTRA = Path(__file__).parents[1] / "cases" / "extra"


def load_cases():
    found = [read_case(path) for path in sorted(EXTRA.glob("*.yaml"))]
    return [pytest.param(case, id=case["id"]) for case in found if case["input"].get("how") == "daemon"]


class CaseRunner(Daemon):
    """Each ``do_*`` method implements one kind of step."""

    def __init__(self, directory):
        super().__init__(directory, may_fork=True)
        self.unique = f"sleep 7{os.getpid():06d}.{abs(hash(directory)) % 10_000}"
        self._mark = ""

    def read_log_after_mark(self):
        return self.read_log().split(self._mark, 1)[1] if self._mark else self.read_log()

    def find_job_pids(self):
        found = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit():
                with contextlib.suppress(OSError):
                    line = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
                    if line == self.unique:
                        found.append(int(entry.name))
        return found

    def do_config(self, jobs):
        self.write(yaml.safe_dump({"jobs": jobs}).replace("UNIQUE", self.unique))

    def do_rename_config(self, jobs):
        target, self.config = self.config, self.directory / "new"
        self.do_config(jobs)
        self.config = self.config.rename(target)

    def do_restart(self, _=None):
        self.start()

    def do_kill(self, _):
        self.kill()

    def do_signal(self, name):
        self.send(signal.Signals[f"SIG{name}"])

    def do_start(self, job):
        assert self.request("POST", f"/jobs/{job}/start")[0] == 200

    def do_refused(self, job):
        assert self.request("POST", f"/jobs/{job}/start")[0] == 409

    def do_cancel(self, job):
        assert self.request("POST", f"/jobs/{job}/cancel")[0] == 200

    def do_gone(self, job):
        self.wait_until(lambda: self.request("GET", f"/jobs/{job}")[0] == 404, f"{job} to be gone")

    def do_there(self, job):
        self.wait_until(lambda: self.request("GET", f"/jobs/{job}")[0] == 200, f"{job} to be there")

    def do_ended(self, wanted):
        job, outcome = wanted

        def has_ended():
            status, body = self.request("GET", f"/jobs/{job}")
            last = body.get("last_run") if status == 200 else None
            return last is not None and last["outcome"] == outcome

        self.wait_until(has_ended, f"{job} to end with {outcome}")

    def do_living(self, count):
        self.wait_until(lambda: len(self.find_job_pids()) >= count, f"{count} processes")

    def do_file(self, file):
        (self.directory / file[0]).write_text(file[1])

    def do_remove(self, name):
        (self.directory / name).unlink()

    def do_link(self, link):
        (self.directory / "link").symlink_to(link[1])
        (self.directory / "link").rename(self.directory / link[0])

    def do_mark(self, text):
        self.wait_for_log(text)
        self._mark = text

    def step(self, step):
        if text := step.get("log"):
            self.wait_until(lambda: self.read_log_after_mark().count(text) >= step.get("times", 1), text)
        else:
            ((name, value),) = step.items()
            getattr(self, f"do_{name}")(value)


@pytest.fixture
def runner(tmp_path):
    with CaseRunner(tmp_path) as runner:
        yield runner


@pytest.mark.parametrize("case", load_cases())
def test_daemon_case(case, runner):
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
        assert runner.exit_code(DEADLINE) == expected["exit_code"]
    if "processes_left" in expected:
        runner.wait_until(lambda: len(runner.find_job_pids()) == expected["processes_left"], "the end of the processes")
    for text in expected.get("log_has", ()):
        runner.wait_for_log(text)
    for text in expected.get("log_lacks", ()):
        assert text not in runner.read_log()
    for text in expected.get("log_lacks_after_mark", ()):
        assert text not in runner.read_log_after_mark()
    for text, count in expected.get("log_count", {}).items():
        assert runner.read_log().count(text) == count
    assert "Traceback" not in runner.read_log()

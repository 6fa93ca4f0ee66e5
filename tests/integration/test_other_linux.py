"""Jobs on a node and on an SSH target, with the shell and the tools of each kind of Linux."""

import os

import psutil
import pytest

from cronstable.process import setpriv
from cronstable.process.exec_paths import ExecPaths
from tests.integration.daemon import Daemon

pytestmark = pytest.mark.integration

IDENTIFY = """
basename "$(readlink /proc/$$/exe)"
for tool in dd tar; do
  { /usr/bin/$tool --version; /usr/bin/$tool --help; } 2>&1 | grep -Eo 'BusyBox|uutils|GNU' | sed -n 1p
done
"""
PROGRAMS = {
    "dash": ["dash", "GNU", "GNU"],
    "bash": ["bash", "GNU", "GNU"],
    "busybox": ["busybox", "BusyBox", "BusyBox"],
    "uutils": ["dash", "uutils", "GNU"],
}
"""The lines that ``IDENTIFY`` prints."""


@pytest.fixture
def daemon(linux, tmp_path):
    with Daemon(tmp_path, prefix=linux.prefix) as daemon:
        yield daemon


def make_job(name, **keys):
    return {"name": name, "schedule": "@manual", "captureStdout": True, **keys}


def start_run(daemon, job):
    return daemon.request("POST", f"/jobs/{job}/start")[1]["run_id"]


def wait_for_result(daemon, job, run_id):
    """Return a run's exit code and its lines."""

    def find_rows():
        return [row for row in daemon.request("GET", f"/jobs/{job}/runs")[1]["runs"] if row["run_id"] == run_id]

    (row,) = daemon.wait_until(find_rows, f"the end of {job}")
    page = daemon.request("GET", f"/jobs/{job}/logs/page?run={run_id}")[1]
    return row["exit_code"], [each["line"] for each in page["lines"]]


def run(daemon, job):
    return wait_for_result(daemon, job, start_run(daemon, job))


def run_twice(daemon, job):
    """Return both results. A user's first run also tries ``setpriv``, which starts the later runs if it works."""
    first = run(daemon, job)
    daemon.wait_until(lambda: not psutil.Process(daemon.process.pid).children(), "the trial of setpriv")
    return [first, run(daemon, job)]


def test_a_command_and_a_target_have_the_named_programs(linux):
    linux.add_target("db1")
    for shell in ["/bin/sh", "-c"], ["ssh", "-F", linux.targets.config, "db1"]:
        done = linux.run(*shell, f"{IDENTIFY} exit 3")
        assert (done.returncode, done.stdout.split()) == (3, PROGRAMS[linux.name]), done.stderr


def test_a_job_has_the_named_programs_also_as_another_user(linux, daemon):
    keys = {"command": f"{IDENTIFY} id -un; exit 3", "workingDirectory": "/"}
    daemon.start({"jobs": [make_job("own", **keys), make_job("other", user="nobody", **keys)]})
    assert run(daemon, "own") == (3, [*PROGRAMS[linux.name], "root"])
    assert run_twice(daemon, "other") == [(3, [*PROGRAMS[linux.name], "nobody"])] * 2


@pytest.mark.parametrize("linux", ["bash"], indirect=True)
def test_a_missing_locale_adds_nothing_to_the_output_of_another_user(daemon, tmp_path):
    if ExecPaths().may_hang("/bin/echo", {}, str(tmp_path)) or not setpriv.make_script(["/bin/echo"], os.environ, "/"):
        pytest.skip("the daemon does not use setpriv here, as on a container's overlay")
    keys = {"environment": [{"key": "LC_ALL", "value": "xx_XX.UTF-8"}], "workingDirectory": "/"}
    daemon.start({"jobs": [make_job("export", command=["/bin/echo", "done"], user="nobody", **keys)]})
    assert run_twice(daemon, "export") == [(0, ["done"])] * 2


def test_the_exit_code_and_the_output_arrive_from_a_target(linux, daemon):
    target = linux.add_target()
    command = f"touch began; until [ -e go ]; do sleep 0.1; done; {IDENTIFY} exit 3"
    daemon.start({"jobs": [make_job("backup", ssh=linux.targets.section(command))]})
    run_id = start_run(daemon, "backup")
    daemon.wait_until((target.home / "began").exists, "the command")
    (result,) = target.runs.glob("*/result")
    # The daemon must read the output that the target has kept, and not catch it while the run lasts.
    with target.silence():
        (target.home / "go").touch()
        daemon.wait_until(lambda: result.read_text().strip(), "the end on the target")
    exit_code, lines = wait_for_result(daemon, "backup", run_id)
    assert exit_code == 3
    assert lines == PROGRAMS[linux.name]

"""Real daemons run jobs on real SSH servers, through the death of either side and a silent host."""

import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.daemon import Daemon, wait_for_run_list

pytestmark = pytest.mark.integration

TARGETS = runpy.run_path(str(Path(__file__).parents[2] / "plugins/cronstable-ssh/tests/targets.py"))
WORK = 'echo "$CRONSTABLE_JOB_NAME" >>starts; echo working; until [ -e go ]; do sleep 0.2; done'
RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 0.1}}
BOTH = ["db1", "db2"]


@pytest.fixture
def targets():
    with TARGETS["open_targets"]() as targets:
        yield targets


def start(daemon, **jobs):
    jobs = [{"name": name, "schedule": "@manual", "onFailure": RETRY, **keys} for name, keys in jobs.items()]
    daemon.start({"jobs": jobs, "state": {"path": str(daemon.directory / "state")}})
    for job in jobs:
        assert daemon.request("POST", f"/jobs/{job['name']}/start")[0] < 300


def wait_for_rows(daemon, job, *outcomes):
    def read():
        rows = daemon.request("GET", f"/jobs/{job}/runs")[1]["runs"][::-1]
        return tuple(row["outcome"] for row in rows) == outcomes and rows

    return daemon.wait_until(read, f"{outcomes} of {job}")


def read_logs(daemon, job):
    command = [sys.executable, "-m", "cronstable", "logs", job, "--url", daemon.url]
    return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


def test_people_see_where_it_ran_and_no_secret(daemon, targets, tmp_path):
    db2, alert, place = targets.add("db2"), tmp_path / "alert", "(passed over db1: Connection refused)"
    (tmp_path / "token").write_text("hunter2-hunter2")
    job = {
        "ssh": targets.section(f'echo "$TOKEN for $SHOP"; {WORK}; exit 3', BOTH),
        "environment": [{"key": "TOKEN", "fromFile": "token"}],
        "params": {"SHOP": {"default": "north"}},
        "onFailure": {"report": {"shell": {"command": f'echo "$CRONSTABLE_HANDLE" >{alert}'}}},
    }
    start(daemon, backup=job)
    daemon.wait_for_log("[redacted] for north")
    assert place in read_logs(daemon, "backup")
    (db2.home / "go").touch()
    (row,) = wait_for_rows(daemon, "backup", "failure")
    assert (row["handle"].startswith("db2/"), row["handle"].endswith(place)) == (True, True)
    assert row["handle"] in read_logs(daemon, "backup")
    assert row["handle"] in daemon.wait_until(lambda: alert.exists() and alert.read_text(), "the alert")
    (stdout,) = db2.runs.glob("*/stdout")
    daemon.wait_until(lambda: "hunter2" not in stdout.read_text(), "the removal of the output")


def test_the_next_daemon_records_the_true_end_or_that_the_host_died_too(daemon, targets):
    db1, db2, db3 = map(targets.add, ("db1", "db2", "db3"))
    start(
        daemon,
        backup={"ssh": targets.section(f"[ $MACHINE = db2 ] && exit; {WORK}; exit 3", BOTH)},
        pay={"ssh": targets.section(WORK, ["db3", "db2"], lostAfter=1)},
    )
    daemon.wait_for_log("working", 2)
    wait_for_run_list(daemon.directory, "db1/")
    wait_for_run_list(daemon.directory, "db3/")
    daemon.kill()
    db3.cut_power()
    (db1.home / "go").touch()
    daemon.start()
    rows = wait_for_rows(daemon, "backup", "failure", "success")
    assert [(row["exit_code"], row["handle"][:3]) for row in rows] == [(3, "db1"), (0, "db2")]
    assert "db3 was silent" in wait_for_rows(daemon, "pay", "unknown")[0]["fail_reason"]
    assert not (db2.home / "starts").exists()


def test_a_job_with_retries_runs_once_through_a_long_silence(daemon, targets):
    db1, db2 = map(targets.add, BOTH)
    slow = {"ssh": targets.section(f"{WORK}; sleep 700", BOTH), "executionTimeout": 8, "killTimeout": 0}
    start(daemon, pay={"ssh": targets.section(WORK, BOTH, lostAfter=1)}, slow=slow)
    daemon.wait_for_log("working", 2)
    with db1.silence():
        assert "db1 was silent" in wait_for_rows(daemon, "pay", "unknown")[0]["fail_reason"]
        assert "may still be going" in wait_for_rows(daemon, "slow", "unknown")[0]["fail_reason"]
        (db1.home / "go").touch()
    wait_for_rows(daemon, "pay", "success")
    wait_for_rows(daemon, "slow", "failure")
    assert sorted((db1.home / "starts").read_text().split()) == ["pay", "slow"]
    assert (db1.find("sleep 700"), db2.count_logins()) == ([], 0)


def test_a_cancelled_run_stays_active_while_a_process_of_another_user_is_left(daemon, targets):
    # This stands in for sudo. Only the target's own processes see its /run.
    db1 = targets.add("db1", prelude="install -m 4755 -o 2802 /usr/bin/setpriv /run/switch")
    commands = {
        "own": "echo working; sleep 700",
        "other": "/run/switch --reuid 2802 sh -c 'echo working; sleep 700'; :",
    }
    start(daemon, **{name: {"ssh": targets.section(text), "killTimeout": 0} for name, text in commands.items()})
    daemon.wait_for_log("working", 2)
    for name in commands:
        daemon.request("POST", f"/jobs/{name}/cancel")
    wait_for_rows(daemon, "own", "cancelled")
    daemon.wait_for_log("stuck")
    assert daemon.fetch_job("other")["running"]
    for process in db1.find("sleep 700"):
        process.kill()
    assert "may still be going" not in wait_for_rows(daemon, "other", "cancelled")[0]["fail_reason"]


@pytest.mark.parametrize("sections", [{"state": {"path": "state"}}, {}], ids=["store", "no store"])
def test_two_sites_with_equal_files_both_run_each_occurrence(targets, tmp_path_factory, sections):
    def has_run_twice():
        return any(path.read_text() == "\n\n" for path in db1.home.glob("*Z"))

    db1 = targets.add("db1")
    job = {"name": "backup", "schedule": "* * * * * * *", "ssh": targets.section("echo >>$CRONSTABLE_SCHEDULED_AT")}
    staging, production = (Daemon(tmp_path_factory.mktemp("site"), may_fork=True) for _ in range(2))
    with staging, production:
        for daemon in (staging, production):
            daemon.start({"jobs": [job], **sections})
        production.wait_until(has_run_twice, "an occurrence of both sites")

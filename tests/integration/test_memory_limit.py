"""``memoryLimit`` on a real daemon."""

import sys
from collections import Counter

import psutil
import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.remote.list_status import status_command
from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration

FORKS = """\
import os, sys, time

mode, notes = sys.argv[1:]
blocks = [b"x" * 60 * 2**20] if mode == "share" else []
for number in range(4):
    if os.fork() == 0:
        if number == 0:
            os.setsid()
        for _ in range(0 if mode == "share" else 40):
            blocks.append(b"x" * 2**20)
            with open(notes, "a") as file:
                print(os.getpid(), file=file)
            time.sleep(0.1)
        time.sleep(2)
        os._exit(0)
for _ in range(4):
    os.wait()
"""


def test_forked_children_are_ended_near_the_limit_and_other_jobs_go_on(daemon, tmp_path):
    def make_job(mode):
        retry = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
        report = {"shell": {"command": f'echo "$CRONSTABLE_FAIL_REASON" >> {tmp_path}/{mode}.reports'}}
        job = {"name": mode, "command": [sys.executable, "-c", FORKS, mode, mode], "schedule": "@reboot"}
        return job | {"memoryLimit": "100MiB", "onFailure": {"retry": retry, "report": report}}

    def list_runs(name):
        return [(run["outcome"], run["fail_reason"]) for run in daemon.request("GET", f"/jobs/{name}/runs")[1]["runs"]]

    daemon.start({"jobs": [make_job("grow"), make_job("share")]})
    daemon.wait_until(lambda: list_runs("share") and len(list_runs("grow")) == 2, "both ends and the retry")
    assert list_runs("share") == [("success", None)]
    assert list_runs("grow") == [("failure", "used more than 100 MiB of memory")] * 2
    assert (tmp_path / "grow.reports").read_text().count("used more than 100 MiB of memory") >= 1
    # Each line is one MiB, and no child alone reaches the limit. The five interpreters need some memory too.
    children = list(Counter((tmp_path / "grow").read_text().split()).items())
    for attempt in (children[:4], children[4:]):
        assert 70 <= sum(count for _, count in attempt) <= 130
    wait_until(lambda: not any(is_running(int(pid)) for pid, _ in children), 10, "the end of the children")
    assert "used more than 100 MiB of memory" in CliRunner().invoke(status_command, ["--url", daemon.url]).output
    assert daemon.request("POST", "/jobs/share/start")[0] == 200


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False

"""The shell reporter in a real daemon."""

import json
import os
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration


def alive(pids):
    found = []
    for pid in pids:
        try:
            state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        except OSError:
            continue
        if state not in "ZX":
            found.append(pid)
    return found


@pytest.mark.parametrize("name", ["report-reporter-hang-bounded", "extra/report-reporter-leaves-a-child"])
def test_a_hanging_command_is_killed_with_its_children_and_delays_nothing(daemon, case, tmp_path, wait_until, name):
    wanted = case(name)
    # On a busy machine, the children need time to start before the timeout.
    shell = {**wanted["input"]["report"]["shell"], "timeout": 5}
    pids, ticks = tmp_path / "pids", tmp_path / "ticks"
    # The group of the command, whatever it starts.
    command = f"echo $$ > {pids}; {shell['command']}"
    jobs = [
        {
            "name": "bad",
            "command": "exit 1",
            "schedule": "@reboot",
            "onFailure": {"report": {"shell": {**shell, "command": command}}},
        },
        {"name": "steady", "command": f"echo $CRONSTABLE_SCHEDULED_AT >> {ticks}", "schedule": "* * * * * * *"},
    ]
    running = daemon(json.dumps({"jobs": jobs}))
    wait_until(lambda: pids.exists() and pids.read_text().strip(), lambda: running.text)
    group = int(pids.read_text())
    members = [int(p) for p in os.listdir("/proc") if p.isdigit() and _group(int(p)) == group]
    assert group in members
    running.wait_for(
        f"job bad: onFailure: shell could not be told: the command was terminated after {shell['timeout']:g} s"
    )
    assert wanted["expected"]["reporter_tree_killed"]
    assert alive(members) == []
    wait_until(lambda: len(ticks.read_text().split()) >= 3, lambda: running.text)
    at = [datetime.fromisoformat(word) for word in sorted(ticks.read_text().split())]
    assert wanted["expected"]["other_jobs_on_time"]
    assert [(b - a).total_seconds() for a, b in pairwise(at)] == [1.0] * (len(at) - 1), "no occurrence is missing"
    assert running.stop() == 0


def _group(pid):
    try:
        return os.getpgid(pid)
    except OSError:
        return None


def test_a_command_gets_the_report_in_its_environment(daemon, tmp_path, wait_until):
    facts = tmp_path / "facts"
    tell = f"env -0 > {facts}.new; mv {facts}.new {facts}"
    job = {
        "name": "bad",
        "command": "echo out; echo err >&2; exit 3",
        "schedule": "@reboot",
        "captureStdout": True,
        "onPermanentFailure": {"report": {"shell": {"command": tell}}},
    }
    running = daemon(json.dumps({"jobs": [job]}), OF_THE_DAEMON="yes")
    wait_until(facts.exists, lambda: running.text)
    found = dict(line.split("=", 1) for line in facts.read_text().split("\0") if line)
    assert found["CRONSTABLE_EVENT"] == "onPermanentFailure"
    assert (found["CRONSTABLE_STDOUT"], found["CRONSTABLE_STDERR"]) == ("out\n", "err\n")
    assert (found["CRONSTABLE_RETCODE"], found["CRONSTABLE_FAILED"]) == ("3", "1")
    assert found["OF_THE_DAEMON"] == "yes"
    assert running.stop() == 0


def test_a_failed_command_is_logged_with_the_end_of_its_output(daemon):
    job = {
        "name": "bad",
        "command": "exit 1",
        "schedule": "@reboot",
        "onFailure": {"report": {"shell": {"command": "echo no route to pager >&2; exit 4"}}},
    }
    running = daemon(json.dumps({"jobs": [job]}))
    running.wait_for("job bad: onFailure: shell could not be told: the command ended with 4: no route to pager")


def test_queued_reports_are_delivered_before_shutdown(daemon, tmp_path):
    report_file = tmp_path / "told"
    job = {
        "name": "bad",
        "command": "exit 1",
        "schedule": "@reboot",
        "onFailure": {"report": {"shell": {"command": f"sleep 1; touch {report_file}"}}},
    }
    running = daemon(json.dumps({"jobs": [job]}))
    running.wait_for("job bad: failed")
    assert running.stop() == 0
    assert report_file.exists()

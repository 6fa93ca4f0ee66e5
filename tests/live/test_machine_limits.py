"""``onNodes`` and ``memoryLimit`` on three real daemons."""

import json
import signal
import sys
import urllib.error
from collections import Counter

import psutil
import pytest

from cronstable_builtin.remote.list_status import status_command
from tests.live.conftest import PER_SECOND, STAMP
from tests.live.test_cluster_runs import call, invoke

pytestmark = pytest.mark.integration

FORKS = """\
import os, sys, time

mode, notes = sys.argv[1:]
held = [b"x" * 60 * 2**20] if mode == "share" else []
for number in range(4):
    if os.fork() == 0:
        if number == 0:
            os.setsid()
        for _ in range(0 if mode == "share" else 40):
            held.append(b"x" * 2**20)
            with open(notes, "a") as file:
                print(os.getpid(), file=file)
            time.sleep(0.1)
        time.sleep(2)
        os._exit(0)
for _ in range(4):
    os.wait()
"""
PINNED = f"""\
  - name: tape
    command: 'echo "$NODE $CRONSTABLE_SCHEDULED_AT" >> STAMPS.tape'
    schedule: "{PER_SECOND}"
    clusterPolicy: EveryNode
    onNodes: [node-c]
"""


@pytest.fixture
def cluster(make_fleet, tmp_path):
    (tmp_path / "forks.py").write_text(FORKS)
    retry = {"retry": {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}}
    jobs = STAMP + PINNED
    for mode in ("grow", "share"):
        command = [sys.executable, str(tmp_path / "forks.py"), mode, f"{tmp_path}/{mode}"]
        report = {"report": {"shell": {"command": f'echo "$CRONSTABLE_FAIL_REASON" >> {tmp_path}/{mode}.reports'}}}
        keys = {
            "name": mode,
            "command": command,
            "schedule": "@manual",
            "memoryLimit": "100MiB",
            "onFailure": retry | report,
        }
        jobs += f"  - {json.dumps(keys)}\n"
    return make_fleet(jobs=f"{jobs}state: {{path: {tmp_path}/state, topology: shared}}\n")


@pytest.mark.release("tests/scenarios/gate/test_pinned_jobs.py")
def test_a_pinned_job_stays_on_its_node_through_a_failover(cluster, waiting):
    a, b, c = cluster.nodes
    a.start()
    cluster.start_polling()
    assert cluster.wait_for_leader(60) is a
    b.start()
    waiting(lambda: b.is_ready() and "no node that matches node-c is up" in invoke(status_command, b), 60, "the note")
    c.start()
    waiting(lambda: call(b, "/jobs/tape")["last_run"], 60, "the result on another node")
    with pytest.raises(urllib.error.HTTPError) as refusal:
        call(b, "/jobs/tape/start", b"")
    with refusal.value as answer:
        assert f"start it on node-c (--url http://127.0.0.1:{c.port})" in answer.read().decode()
    assert len({node.cluster()["job_set_id"] for node in cluster.nodes}) == 1
    a.send(signal.SIGKILL)
    cluster.wait_for_leader(60, other_than=a)
    _, due = cluster.wait_for_next_run()
    stamps = cluster.stamps.with_suffix(".tape")
    waiting(lambda: due in stamps.read_text(), 30, "a run after the failover")
    runs = Counter(stamps.read_text().splitlines())
    assert {(line.split()[0], count) for line, count in runs.items()} == {("node-c", 1)}
    assert b.fetch_reasons("tape") == set()


def test_forked_children_are_ended_near_the_limit_and_other_jobs_go_on(cluster, waiting, tmp_path):
    cluster.start()
    cluster.wait_until_whole(90)
    leader = cluster.wait_for_leader(30)

    def list_runs(name):
        return [(run["outcome"], run["fail_reason"]) for run in call(leader, f"/jobs/{name}/runs")["runs"]]

    call(leader, "/jobs/share/start", b"")
    call(leader, "/jobs/grow/start", b"")
    waiting(lambda: list_runs("share") and len(list_runs("grow")) == 2, 60, "both ends and the retry")
    assert list_runs("share") == [("success", None)]
    assert list_runs("grow") == [("failure", "used more than 100 MiB of memory")] * 2
    assert (tmp_path / "grow.reports").read_text().count("used more than 100 MiB of memory") >= 1
    # Each line is one MiB, and no child alone reaches the limit. The five interpreters need some memory too.
    children = list(Counter((tmp_path / "grow").read_text().split()).items())
    for attempt in (children[:4], children[4:]):
        assert 70 <= sum(count for _, count in attempt) <= 130
    waiting(lambda: not any(is_running(int(pid)) for pid, _ in children), 10, "the end of the children")
    assert "used more than 100 MiB of memory" in invoke(status_command, leader)
    cluster.wait_for_next_run()


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False

"""Any of three real daemons answers for the cluster, over a shared store and over the peer exchange."""

import json

import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.remote.list_status import list_command, status_command
from cronstable_daemon.cli.remote.logs import logs_command
from tests.integration.daemon import wait_until
from tests.live.fleet import call, invoke, request
from tests.live.mesh import Mesh
from tests.terminal import shorten

pytestmark = [pytest.mark.integration, pytest.mark.release]

JOBS = """\
  - {name: close/ledger, command: 'echo ORA-01653 >&2; exit 3', schedule: '0 0 29 2 *', archiveOutput: ARCHIVE}
  - {name: disk, command: 'test $NODE != node-b', schedule: '0 0 29 2 *', clusterPolicy: EveryNode}
  - name: slow
    command: 'echo begun; while [ ! -e STAMPS ] && kill -0 $PPID; do sleep 0.2; done; echo ended'
    schedule: '0 0 29 2 *'
    captureStdout: true
"""
LEDGER = "/jobs/close%2Fledger"


def read_events(response):
    return (json.loads(line[5:]) for line in response if line.startswith(b"data:"))


@pytest.fixture(params=["store", "peers"])
def source(request):
    return request.param


@pytest.fixture
def cluster(source, make_fleet, tmp_path, free_ports):
    if source == "store":
        state = f"state: {{path: {tmp_path}/state, topology: shared}}\n"
        fleet = make_fleet(jobs=JOBS.replace("ARCHIVE", "true") + state)
    else:
        fleet = make_fleet(backend_of=Mesh(tmp_path, free_ports(3)).cluster_of, jobs=JOBS.replace("ARCHIVE", "false"))
    for node in fleet.nodes:
        node.start()
    return fleet


def test_any_node_answers_for_the_cluster(cluster, source):
    a, b, c = nodes = cluster.nodes
    cluster.wait_until_whole(90)
    wait_until(
        lambda: sum(m["status"] == "up" for n in nodes for m in call(n, "/members")["members"]) == 9, 30, "members"
    )
    members = call(c, "/members")
    assert members["source"] == source
    assert [m["address"] for m in members["members"]] == [f"http://127.0.0.1:{n.port}" for n in nodes]

    # A run in progress on another node causes an event, and its output can be followed.
    with request(c, "/events?kinds=remote") as response:
        events = read_events(response)
        next(events)
        slow = call(a, "/jobs/slow/start", b"")["run_id"]
        assert next(events) == {"job": "slow", "node": "node-a"}
    assert [(run["node"], run["run_id"]) for run in call(c, "/jobs/slow")["running_on"]] == [("node-a", slow)]
    with request(c, "/jobs/slow/logs") as response:
        events = read_events(response)
        assert next(events)["node"] == "node-a"
        assert next(events).get("line") == "begun"
        cluster.stamps.touch()
        assert [event.get("line", event) for event in events] == ["ended", {}]

    # One node's success does not hide another's failure.
    for count, node in enumerate((b, a), 1):
        call(node, "/jobs/disk/start", b"")
        wait_until(lambda count=count: len(call(c, "/jobs/disk")["history"]) == count, 30, "the run")
    disk = call(c, "/jobs/disk")
    assert (disk["failing"], disk["last_run"]["node"]) == (True, "node-b")
    assert [part["failing"] for part in disk["nodes"]] == [False, True, False]
    assert call(c, "/jobs?node=node-a")[1]["last_run"]["outcome"] == "success"
    assert [run["node"] for run in call(c, "/jobs/disk/runs?node=node-b")["runs"]] == ["node-b"]
    assert "ok on node-a, failed on node-b, no run yet on node-c" in invoke(list_command, c, "disk")
    assert "known nodes: node-a, node-b, node-c" in invoke(status_command, c, "--node", "node-x")

    # A failure outlives its node.
    failed = call(a, f"{LEDGER}/start", b"")["run_id"]
    wait_until(lambda: all(call(n, "/summary")["jobs"]["failing"] == 2 for n in nodes), 30, "the failure")
    last = call(a, LEDGER)["last_run"]
    heading = f"cronstable: run {failed} on node-a, started {shorten(last['started_at'])}: failed"
    notice = "cronstable: stdout is not archived; set `captureStdout: true`\n" if source == "store" else ""
    assert invoke(logs_command, b, "close/ledger") == f"{heading}\nORA-01653\n{notice}"
    if source == "store":
        wait_until(lambda: call(b, "/state/records?prefix=logs/")["total"], 30, "the archive")
    a.kill()
    assert [call(n, "/jobs")[0]["last_run"] for n in (b, c)] == [last, last]
    row = invoke(status_command, c, "close/*").splitlines()[-1]
    assert row.startswith("failed")
    assert "node-a" in row
    result = CliRunner().invoke(logs_command, ["close/ledger", "--url", f"http://127.0.0.1:{c.port}"])
    code, text = (0, "ORA-01653") if source == "store" else (1, "not archived")
    assert (result.exit_code, text in result.output) == (code, True)
    cluster.expect_no_traceback()


def test_a_node_says_that_nothing_connects_it_to_the_others(make_fleet):
    fleet = make_fleet(1, jobs=JOBS.replace("ARCHIVE", "false"))
    fleet.nodes[0].start()
    fleet.wait_until_whole(90)
    for command in (status_command, list_command, logs_command):
        text = invoke(command, fleet.nodes[0], "slow")
        assert "nothing connects the nodes" in text
        assert "no run yet" not in text

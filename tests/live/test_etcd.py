"""Tests a real daemon whose etcd is away, nearly full or full."""

import base64
import signal

import pytest

from cronstable_daemon.cli.remote.list_status import status_command
from cronstable_daemon.cli.remote.why import why_command
from tests.integration.daemon import wait_until
from tests.live.backends import run_etcd
from tests.live.fleet import call, invoke

pytestmark = pytest.mark.integration

JOBS = """\
  - name: everywhere
    command: 'echo "$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS'
    schedule: "* * * * * * *"
    clusterPolicy: EveryNode
"""


@pytest.fixture
def etcd(tmp_path, free_ports):
    with run_etcd(tmp_path, free_ports) as server:
        yield server


def fetch_run_ids(node):
    return [run["run_id"] for run in call(node, "/jobs/everywhere/runs?limit=1000")["runs"]]


def read_run_records(etcd):
    prefix = b"cronstable/state/records/runs%2Feverywhere/"
    return list(etcd.values(prefix, prefix[:-1] + b"0"))


def test_runs_continue_during_an_etcd_outage_and_history_survives_sigkill(make_fleet, etcd):
    fleet = make_fleet(1, backend_of=etcd.section, jobs=JOBS + etcd.state)
    (node,) = fleet.nodes
    fleet.start()
    wait_until(lambda: len(read_run_records(etcd)) >= 3, 60, "the records of three runs")
    etcd.take_down()
    count = len(fleet.occurrences())
    wait_until(lambda: len(fleet.occurrences()) >= count + 6, 30, "runs without etcd")
    etcd.bring_up()
    wait_until(lambda: len(read_run_records(etcd)) >= count + 6, 60, "the queued records to be written")
    known, written = set(fetch_run_ids(node)), len(read_run_records(etcd))
    # Records are written in order, a moment after their run.
    wait_until(lambda: len(read_run_records(etcd)) >= written + 3, 30, "the records of these runs")
    node.kill()
    node.start()
    wait_until(lambda: node.cluster() is not None and known <= set(fetch_run_ids(node)), 60, "the history")
    assert len(known) >= 9


def test_status_warns_while_etcd_still_has_room(make_fleet, free_ports, tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_QUOTA_BACKEND_BYTES", str(16 << 20))
    with run_etcd(tmp_path, free_ports) as small:
        for _ in range(180):
            small.call("/v3/kv/put", {"key": "eA==", "value": base64.b64encode(b"x" * 50_000).decode()})
        fleet = make_fleet(1, backend_of=small.section, jobs=JOBS + small.state)
        (node,) = fleet.nodes
        fleet.start()
        wait_until(lambda: invoke(status_command, node).count("of its quota of 16 MiB") == 2, 60, "both warnings")
        wait_until(lambda: "this node leads" in invoke(status_command, node), 30, "the election")
        assert "--auto-compaction-retention=1h" in invoke(status_command, node)
        # A node that has just begun to lead can still be reading the history, and says so too.
        reasons = ["cluster-store-warning", "state-store-warning"]
        wait_until(lambda: [row["reason"] for row in node.cluster()["conditions"]] == reasons, 30, "only these two")


TICK_AND_LONG = """\
  - {name: tick, command: "true", schedule: "* * * * * * *"}
  - name: long
    command: touch STAMPS; while [ -e STAMPS ]; do sleep 0.2; done
    schedule: "@reboot"
    clusterPolicy: EveryNode
"""


def test_a_full_etcd_and_a_shutdown_are_explained(make_fleet, etcd):
    fleet = make_fleet(1, backend_of=etcd.section, jobs=TICK_AND_LONG)
    (node,) = fleet.nodes

    def set_alarm(action):
        member = etcd.call("/v3/maintenance/status", {})["header"]["member_id"]
        assert etcd.call("/v3/maintenance/alarm", {"action": action, "alarm": "NOSPACE", "memberID": member})

    set_alarm("ACTIVATE")
    try:
        node.start()
        wait_until(lambda: "store failed: " in invoke(why_command, node, "tick"), 60, "a skip with the store's error")
        wait_until(lambda: "space exceeded" in invoke(status_command, node), 30, "the error in status")
        assert "Now on this node: the cluster's store fails" in invoke(why_command, node, "tick")
        assert [row["reason"] for row in node.cluster()["conditions"]] == ["cluster-store", "pause-warning"]
        assert "work again" not in node.log.read_text()
    finally:
        set_alarm("DEACTIVATE")
    wait_until(lambda: "conditions" not in node.cluster() and fleet.stamps.exists(), 30, "the recovery")
    try:
        node.send(signal.SIGTERM)
        wait_until(lambda: node.cluster().get("error") == "stopping, waiting for 1 run", 30, "the release")
        wait_until(lambda: "stopping, waiting for 1 run" in invoke(status_command, node), 30, "the shutdown in status")
        assert "no quorum" not in invoke(status_command, node)
    finally:
        fleet.stamps.unlink()
    assert node.wait(30) == 0

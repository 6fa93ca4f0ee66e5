"""A real daemon reports a store that refuses writes, and its own shutdown."""

import signal

import pytest
from click.testing import CliRunner

from cronstable_builtin.remote.list_status import status_command
from cronstable_builtin.remote.why import why_command

pytestmark = pytest.mark.integration

JOBS = """\
  - {name: tick, command: "true", schedule: "* * * * * * *"}
  - name: long
    command: touch STAMPS; while [ -e STAMPS ]; do sleep 0.2; done
    schedule: "@reboot"
    clusterPolicy: EveryNode
"""


def test_a_full_etcd_and_a_shutdown_are_explained(make_fleet, etcd, waiting):
    fleet = make_fleet(1, backend_of=etcd.section, jobs=JOBS)
    (node,) = fleet.nodes

    def ask(command, *arguments):
        return CliRunner().invoke(command, [*arguments, "--url", f"http://127.0.0.1:{node.port}"]).output

    def set_alarm(action):
        member = etcd.call("/v3/maintenance/status", {})["header"]["member_id"]
        assert etcd.call("/v3/maintenance/alarm", {"action": action, "alarm": "NOSPACE", "memberID": member})

    set_alarm("ACTIVATE")
    try:
        node.start()
        waiting(lambda: "store_error: " in ask(why_command, "tick"), 60, "a skip with the store's error")
        waiting(lambda: "space exceeded" in ask(status_command), 30, "the error in status")
        assert "now on this node: the cluster's store fails" in ask(why_command, "tick")
        assert [row["reason"] for row in node.cluster()["conditions"]] == ["cluster-store"]
        assert "work again" not in node.log.read_text()
    finally:
        set_alarm("DEACTIVATE")
    waiting(lambda: "conditions" not in node.cluster() and fleet.stamps.exists(), 30, "the recovery")
    try:
        node.send(signal.SIGTERM)
        waiting(lambda: node.cluster().get("error") == "stopping, waiting for 1 run", 30, "the release")
        waiting(lambda: "stopping, waiting for 1 run" in ask(status_command), 30, "the shutdown in status")
        assert "no quorum" not in ask(status_command)
    finally:
        fleet.stamps.unlink()
    assert node.wait(30) == 0

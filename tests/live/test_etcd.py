"""Tests a real daemon that keeps its election and state in a real etcd."""

from __future__ import annotations

import base64
import http.client
import json
import shutil
import signal
from collections.abc import Callable
from typing import Any

import pytest
from click.testing import CliRunner

from cronstable_builtin.remote.list_status import status_command

pytestmark = pytest.mark.integration

JOBS = """\
  - name: everywhere
    command: 'echo "$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS'
    schedule: "* * * * * * *"
    clusterPolicy: EveryNode
"""

Etcd = Any
Fleet = Any
Wait = Callable[[Callable[[], object], float, str], None]


def fetch_run_ids(port: int) -> list[str]:
    """Return the run ids in the node's history."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", "/jobs/everywhere/runs?limit=1000")
        return [run["run_id"] for run in json.loads(connection.getresponse().read())["runs"]]
    finally:
        connection.close()


def read_run_records(etcd: Etcd) -> list[bytes]:
    prefix = b"cronstable/state/records/runs%2Feverywhere/"
    return list(etcd.values(prefix, prefix[:-1] + b"0"))


def test_runs_continue_during_an_etcd_outage_and_history_survives_sigkill(
    make_fleet: Callable[..., Fleet], etcd: Etcd, waiting: Wait
) -> None:
    state = f"state:\n  backend: etcd\n  etcd:\n    endpoints:\n      - {etcd.url}\n"
    fleet = make_fleet(1, backend_of=lambda i: etcd.section(i) + state, jobs=JOBS)
    (node,) = fleet.nodes
    fleet.start()
    waiting(lambda: len(read_run_records(etcd)) >= 3, 60, "the records of three runs")
    etcd.take_down()
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) >= count + 6, 30, "runs without etcd")
    etcd.bring_up()
    waiting(lambda: len(read_run_records(etcd)) >= count + 6, 60, "the queued records to be written")
    known, written = set(fetch_run_ids(node.port)), len(read_run_records(etcd))
    # Records are written in order, a moment after their run.
    waiting(lambda: len(read_run_records(etcd)) >= written + 3, 30, "the records of these runs")
    node.send(signal.SIGKILL)
    node.wait(10)
    node.start()
    waiting(lambda: node.cluster() is not None and known <= set(fetch_run_ids(node.port)), 60, "the history")
    assert len(known) >= 9


def test_status_warns_while_etcd_still_has_room(make_fleet, etcd, waiting, free_ports, tmp_path, monkeypatch):
    def ask_status():
        return CliRunner().invoke(status_command, ["--url", f"http://127.0.0.1:{node.port}"]).output

    monkeypatch.setenv("ETCD_QUOTA_BACKEND_BYTES", str(16 << 20))
    small = type(etcd)(shutil.which("etcd") or "/usr/bin/etcd", tmp_path, *free_ports(2))
    small.bring_up()
    try:
        waiting(lambda: small.call("/v3/kv/range", {"key": "eA=="}), 30, "etcd to answer")
        for _ in range(180):
            small.call("/v3/kv/put", {"key": "eA==", "value": base64.b64encode(b"x" * 50_000).decode()})
        state = f"state:\n  backend: etcd\n  etcd:\n    endpoints:\n      - {small.url}\n"
        fleet = make_fleet(1, backend_of=lambda i: small.section(i) + state, jobs=JOBS)
        (node,) = fleet.nodes
        fleet.start()
        waiting(lambda: ask_status().count("of its quota of 16 MiB") == 2, 60, "both warnings")
        waiting(lambda: "this node leads" in ask_status(), 30, "the election")
        assert "--auto-compaction-retention=1h" in ask_status()
        reasons = [row["reason"] for row in node.cluster()["conditions"]]
        assert reasons == ["cluster-store-warning", "state-store-warning"]
        fleet.stop()
    finally:
        small.take_down()

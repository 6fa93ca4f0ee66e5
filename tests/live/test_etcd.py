"""Tests a real daemon that keeps its election and state in a real etcd."""

from __future__ import annotations

import http.client
import json
import signal
from collections.abc import Callable
from typing import Any

import pytest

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

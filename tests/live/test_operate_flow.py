"""Manual starts into a pool, reruns and cancellations, sent to a follower of three real nodes."""

import signal
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from tests.live.operating import LEAP_DAYS, TOKEN, Operator
from tests.live.test_postgres import Server

pytestmark = [pytest.mark.integration, pytest.mark.endurance]

STAMP = 'echo "$CRONSTABLE_JOB_NAME $CRONSTABLE_ATTEMPT" >> STAMPS.flow'
JOBS = f"""\
  - {{name: orders, command: '{STAMP}; test -e STAMPS.mended', schedule: DUE, pool: db}}
  - {{name: report, command: '{STAMP}', after: [orders]}}
  - {{name: other, command: '{STAMP}', schedule: "30 2 29 2 *", pool: db}}
  - name: hog
    command: 'while kill -0 $PPID && ! test -e STAMPS.$UNTIL; do sleep 0.2; done; true'
    schedule: "30 2 29 2 *"
    pool: db
    params: {{UNTIL: {{default: ""}}}}
pools:
  db: {{limit: 1}}
"""


def make_jobs():
    due = datetime.now(UTC) + timedelta(seconds=45)
    return JOBS.replace("DUE", f'"{due.second} {due.minute} {due.hour} * * * *"')


def operate(fleet, waiting, *, has_state):
    operator, stamps = Operator(fleet, waiting, has_state=has_state), fleet.stamps.with_suffix(".flow")
    stamps.touch()
    for node in fleet.nodes:
        tokens = f"web:\n  authTokens: [{{value: {TOKEN}, scopes: [control], label: ops}}]\n"
        node.config.write_text(node.config.read_text().replace("web:\n", tokens))
        node.start()
    waiting(lambda: all(node.is_ready() for node in fleet.nodes), 60, "the nodes")
    waiting(lambda: any("is the leader" in node.log.read_text() for node in fleet.nodes), 30, "a leader")
    leader, one, two = sorted(fleet.nodes, key=lambda node: "is the leader" not in node.log.read_text())
    send = operator.send

    # A run on one follower fills the pool for the other, and for the schedule.
    send(one, "run", "hog", "-p", "UNTIL=first")
    assert "pool db is full: hog" in send(two, "run", "other", code=1)
    assert "other: success" in send(two, "run", "other", "--force", "--wait")
    waiting(lambda: "pool db is full" in send(leader, "status", "orders"), 60, "the wait")

    assert f"1 waiting attempt on {leader.name}" in send(two, "cancel", "orders")
    fleet.stamps.with_suffix(".first").touch()
    assert "orders was skipped" in send(leader, "runs", "report")
    assert "would repeat 2 occurrences" in send(two, "rerun", "orders", "--dry-run")
    assert ": failure\nreport" in send(two, "rerun", "orders", "--wait", code=1)

    # The next leader continues a rerun that waits for the pool.
    fleet.stamps.with_suffix(".mended").touch()
    send(one, "run", "hog", "-p", "UNTIL=second")
    send(two, "rerun", "orders")
    assert "still waits" in send(one, "rerun", "orders", code=1)
    leader.send(signal.SIGKILL)
    waiting(lambda: any("pool db is full" in send(each, "status", "orders") for each in (one, two)), 60, "it")
    assert stamps.read_text().splitlines() == ["other 0", "orders 1"]
    fleet.stamps.with_suffix(".second").touch()
    waiting(lambda: "report" in stamps.read_text(), 30, "the child")
    assert stamps.read_text().splitlines() == ["other 0", "orders 1", "orders 2", "report 2"]

    if has_state:
        follower = next(node for node in (one, two) if "is the leader" not in node.log.read_text())
        send(follower, "run", "hog", "-p", "UNTIL=third")
        command = [sys.executable, "-m", "cronstable", "backfill", "other", *operator.address(follower)]
        command += ["--from", LEAP_DAYS[1], "--to", LEAP_DAYS[2]]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as backfill:
            first = backfill.stdout.readline()
            fleet.stamps.with_suffix(".third").touch()
            assert backfill.wait(120) == 0
        assert "pool db is full: hog" in first
    assert not [node.name for node in fleet.nodes if "Traceback" in node.log.read_text()]


def test_a_directory_without_a_state_store(make_fleet, waiting):
    operate(make_fleet(jobs=make_jobs()), waiting, has_state=False)


@pytest.mark.skipif(not Server.find(), reason=Server.MISSING)
def test_postgres(make_fleet, free_ports, waiting):
    with closing(Server(*free_ports(1))) as server:
        server.start()
        section = f"  backend: postgres\n  postgres:\n    url: postgresql://postgres@127.0.0.1:{server.port}/postgres\n"
        fleet = make_fleet(backend_of=lambda i: f"{section}    ttl: 5\nstate:\n{section}", jobs=make_jobs())
        operate(fleet, waiting, has_state=True)

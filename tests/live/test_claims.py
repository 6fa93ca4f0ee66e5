"""Tests a run that outlives its term, with three real daemons and a shared directory."""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any

import pytest

pytestmark = pytest.mark.integration

TAKEOVER_BOUND = 8.0
"""Maximum seconds to replace a dead leader with a ttl of five seconds."""
SLACK = 10.0
"""Extra seconds for a busy machine. These timeouts only prevent hangs and do not measure speed."""

Fleet = Any
Wait = Callable[[Callable[[], object], float, str], None]


LONG = """\
  - name: long
    command: |
      say() { echo "$NODE-$1 $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS; }
      say begin; while [ ! -e STAMPS.gate ]; do sleep 0.1; done; say end
    schedule: "* * * * * * *"
    clusterPolicy: Leader
    concurrencyPolicy: Forbid
"""


def test_forbid_respects_a_run_on_a_stopping_node(make_fleet: Callable[..., Fleet], waiting: Wait) -> None:
    fleet = make_fleet(jobs=LONG)
    fleet.start()
    fleet.wait_until_whole()
    waiting(lambda: fleet.occurrences(), 60, "the first run")
    old = fleet.wait_for_leader(30)
    before = old.log.stat().st_size
    old.send(signal.SIGTERM)
    new = fleet.wait_for_leader(TAKEOVER_BOUND + SLACK, other_than=old)
    waiting(lambda: "concurrency-forbid" in new.fetch_reasons("long"), 60, "the new leader to skip an occurrence")
    # Another node leads while the old leader still waits for its run.
    assert old.alive
    fleet.stamps.with_name("stamps.gate").touch()
    assert old.wait(20) == 0
    # The lease was released, so the successor did not wait for it to expire.
    assert "was not released and runs out by itself" not in old.log.read_bytes()[before:].decode()
    waiting(
        lambda: any(row[0].endswith("-begin") and not row[0].startswith(old.name) for row in fleet.occurrences()),
        20,
        "a run elsewhere",
    )
    rows = sorted(fleet.occurrences(), key=lambda row: row[2])
    assert [row[0] for row in rows[:2]] == [f"{old.name}-begin", f"{old.name}-end"]

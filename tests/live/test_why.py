"""Tests ``cronstable why`` against a real leader, a follower and a dead node."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/live/test_operate_directory.py", "tests/integration/remote/test_why.py"),
]
STAMP = (
    "  - name: tick\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    '    schedule: "* * * * * * *"\n'
    "    clusterPolicy: Leader\n"
)

Wait = Callable[[Callable[[], object], float, str], None]


def run_why(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "cronstable", "why", *arguments],
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        timeout=60,
        check=False,
    )


def test_why_explains_a_run_on_the_leader_and_a_skip_on_the_follower(
    make_fleet: Callable[..., Any], waiting: Wait
) -> None:
    yearly = '  - {name: yearly, command: "true", schedule: "0 0 1 1 *", clusterPolicy: Leader}\n'
    fleet = make_fleet(2, jobs=STAMP + yearly)
    fleet.start()
    fleet.wait_until_whole()
    name, scheduled_at = fleet.wait_for_next_run()
    waiting(lambda: len(fleet.occurrences()) >= 3, 30, "three occurrences")
    leader = next(node for node in fleet.nodes if node.name == name)
    follower = next(node for node in fleet.nodes if node.name != name)

    ran = run_why("tick", scheduled_at, "-c", str(leader.config))
    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.startswith(f"tick, due {scheduled_at}\n  ran on {leader.name}: success in ")

    skipped = run_why("tick", scheduled_at, "--url", f"http://127.0.0.1:{follower.port}")
    assert (skipped.returncode, skipped.stderr) == (0, "")
    assert f"  skipped on {follower.name}: another node leads (not-leader)" in skipped.stdout.splitlines()
    assert f"    ask {leader.name} what it did" in skipped.stdout.splitlines()

    # A node without a state store keeps twenty runs, so this check needs a recent one.
    _, recent = fleet.wait_for_next_run()
    fleet.wait_for_next_run()
    as_json = run_why("tick", recent, "-c", str(leader.config), "--json")
    (row,) = json.loads(as_json.stdout)["decisions"]
    assert row["verdict"] == "run"
    assert [(run["outcome"], run["run_id"]) for run in row["runs"]] == [("success", row["run_id"])]

    not_due = run_why("yearly", "2001-01-02T00:00:00Z", "-c", str(leader.config))
    assert (not_due.returncode, not_due.stderr) == (0, "")
    assert not_due.stdout.splitlines()[1:4] == [
        "  was not due, by the schedule it has now: 0 0 1 1 * (at 00:00 on day 1 of the month in January)",
        "  that is 2001-01-02T00:00:00+00:00 in its time zone, UTC",
        "  does not match: day of the month or week",
    ]

    forgotten = run_why("tick", "2001-01-01T00:00:00Z", "-c", str(leader.config))
    assert (forgotten.returncode, forgotten.stdout) == (1, "")
    assert "remembers no decision about 'tick' at 2001-01-01T00:00:00Z" in forgotten.stderr

    unknown_job = run_why("tock", "-c", str(leader.config))
    assert (unknown_job.returncode, unknown_job.stdout) == (1, "")
    assert unknown_job.stderr == f"Error: http://127.0.0.1:{leader.port}: there is no job 'tock'\n"

    follower.send(signal.SIGKILL)
    follower.wait(10)
    dead = run_why("tick", "-c", str(follower.config))
    assert (dead.returncode, dead.stdout) == (1, "")
    assert dead.stderr.startswith(f"Error: http://127.0.0.1:{follower.port} cannot be reached: ")
    assert dead.stderr.count("\n") == 1

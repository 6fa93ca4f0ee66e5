"""Tests on real daemons what the loss of the lease does to a job's processes and retries."""

import os
import signal
from functools import partial

import psutil
import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import TTL
from tests.live.fleet import SLACK, call

pytestmark = pytest.mark.integration

IGNORE_SIGTERM = "trap '' TERM; echo $$ > {pids}; while :; do sleep 1; done"
JOBS = """\
  - name: {name}
    command: "{command}"
    schedule: "* * * * * * *"
    concurrencyPolicy: Forbid
    clusterPolicy: Leader
    onLeaseLost: {mode}
    killTimeout: {kill_timeout}
"""


def make_jobs(directory, modes, kill_timeout=1):
    return "".join(
        JOBS.format(
            name=mode,
            mode=mode,
            kill_timeout=kill_timeout,
            command=IGNORE_SIGTERM.format(pids=directory / f"{mode}.pid"),
        )
        for mode in modes
    )


def is_job_alive(directory, mode):
    """Return True if any process in the job's process group is alive."""
    return is_group_alive(int((directory / f"{mode}.pid").read_text()))


def is_group_alive(group):
    for process in psutil.process_iter():
        try:
            if os.getpgid(process.pid) == group and process.status() != psutil.STATUS_ZOMBIE:
                return True
        except ProcessLookupError, psutil.NoSuchProcess:
            continue
    return False


def has_started(directory, mode):
    path = directory / f"{mode}.pid"
    return path.exists() and path.read_text().strip().isdigit()


@pytest.fixture(autouse=True)
def no_survivors(tmp_path):
    """Kill the job processes that are left after the test."""
    yield
    for path in tmp_path.glob("*.pid"):
        text = path.read_text().strip()
        if text.isdigit():
            try:
                os.killpg(int(text), signal.SIGKILL)
            except ProcessLookupError:
                continue


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["running", "cancelled with a long killTimeout"])
def test_a_store_outage_ends_term_and_kill_runs_before_leadership_ends(make_fleet, tmp_path, is_cancelled):
    modes = ("continue", "term", "kill")
    fleet = make_fleet(1, jobs=make_jobs(tmp_path, modes, kill_timeout=300 if is_cancelled else 1))
    fleet.start()
    node = fleet.wait_for_leader(30)
    wait_until(lambda: all(has_started(tmp_path, mode) for mode in modes), 60, "the three jobs")
    for mode in modes if is_cancelled else ():
        call(node, f"/jobs/{mode}/cancel", b"")
    assert node.cluster()["is_leader"]
    assert all(is_job_alive(tmp_path, mode) for mode in modes)
    (tmp_path / "shared").rename(tmp_path / "away")
    seen = []

    def is_deposed():
        # Check the processes after the view: once the node reports that it does not lead, they must be gone.
        view = node.cluster()
        if view is None:
            return False
        seen.append((bool(view["is_leader"]), {mode: is_job_alive(tmp_path, mode) for mode in modes}))
        return not view["is_leader"]

    wait_until(is_deposed, 60, "a leader without a lease")
    assert seen[-1] == (False, {"continue": True, "term": False, "kill": False})


def test_a_kill_run_ends_before_an_orderly_handover(make_fleet, tmp_path):
    fleet = make_fleet(2, jobs=make_jobs(tmp_path, ("kill",)))
    fleet.start()
    fleet.wait_until_whole()
    old = fleet.wait_for_leader(30)
    wait_until(lambda: has_started(tmp_path, "kill"), 60, "the job")
    first = int((tmp_path / "kill.pid").read_text())
    old.send(signal.SIGTERM)
    fleet.wait_for_leader(30, other_than=old)
    assert not is_group_alive(first)
    assert old.wait(30) == 0


@pytest.mark.parametrize("is_list_deleted", [False, pytest.param(True, marks=pytest.mark.endurance)])
def test_a_restarted_follower_ends_the_orphan_of_a_kill_job(make_fleet, tmp_path, is_list_deleted):
    """The store counts as shared, because the new leader would adopt the orphan of a node on its own machine."""
    state = f"state: {{path: {tmp_path / 'state'}, topology: shared}}\n"
    fleet = make_fleet(2, jobs=make_jobs(tmp_path, ("kill", "continue")) + state)
    fleet.start()
    fleet.wait_until_whole()
    old = fleet.wait_for_leader(30)
    wait_until(lambda: has_started(tmp_path, "kill") and has_started(tmp_path, "continue"), 60, "the jobs")
    killed, left = (int((tmp_path / f"{mode}.pid").read_text()) for mode in ("kill", "continue"))
    lists = partial((tmp_path / "state").glob, "*/docs/running%2F*.json")
    wait_until(lambda: any('"job":"kill"' in path.read_text() for path in lists()), 60, "the run in the run list")
    (old_list,) = lists()
    old.kill()
    fleet.wait_for_leader(60, other_than=old)
    assert is_group_alive(killed)
    assert is_group_alive(left)
    wait_until(lambda: not (is_list_deleted and old_list.exists()), 60, "the deletion of the list")
    old.start()
    wait_until(lambda: not is_group_alive(killed), 60, "the end of the survivor")
    assert is_group_alive(left)
    os.killpg(left, signal.SIGKILL)


RETRYING = """\
  - name: bad
    command: 'echo "$NODE $CRONSTABLE_ATTEMPT $(date +%s.%N)" >> STAMPS; exit 3'
    schedule: "0 0 1 1 *"
    clusterPolicy: Leader
    onFailure:
      retry: {maximumRetries: -1, initialDelay: 8, maximumDelay: 8, backoffMultiplier: 1}
"""


def test_a_deposed_leader_abandons_its_retry_and_can_lead_again(make_fleet):
    fleet = make_fleet(2, jobs=RETRYING)
    fleet.start()
    fleet.wait_until_whole()
    old = fleet.wait_for_leader(30)
    assert call(old, "/jobs/bad/start", b"")["run_id"]
    wait_until(lambda: "retry 1 in 8 s" in old.log.read_text(), 10, "the attempt to be waited for")
    old.freeze()
    other = fleet.wait_for_leader(TTL + 4 + SLACK, other_than=old)
    old.send(signal.SIGCONT)
    wait_until(lambda: "retry 1 is abandoned" in old.log.read_text(), 30, "the attempt to be abandoned")
    fleet.wait_until_whole()
    assert [(node, attempt) for node, attempt, _ in fleet.occurrences()] == [(old.name, "0")]
    rows = call(old, "/jobs/bad/runs")["runs"]
    assert [row["outcome"] for row in rows] == ["cancelled", "failure"]
    other.send(signal.SIGTERM)
    other.wait(20)
    wait_until(lambda: fleet.leaders() == [old], TTL + 4 + SLACK, "the only node left to lead again")

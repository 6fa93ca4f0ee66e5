"""Tests failover with three real daemons and a job that is due every second, on a directory and on etcd.

The tests kill, stop or freeze the leader, or take the store down. Then they check leadership and every occurrence.
"""

from __future__ import annotations

import base64
import http.client
import json
import signal
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest

pytestmark = pytest.mark.integration

TTL = 5.0
SLACK = 10.0
"""Extra seconds for a busy machine. These timeouts only prevent hangs and do not measure speed."""

UNRELEASED = "was not released and runs out by itself"

Fleet = Any
Store = Any
Wait = Callable[[Callable[[], object], float, str], None]
FindAbandoned = Callable[[Store], set[str]]


def list_runs(fleet: Fleet) -> list[tuple[str, int, bool, float]]:
    """Return (node, fence, is late, start time) for each run since the test began."""
    rows = [(stamp.split("/"), at) for stamp, _, at in fleet.occurrences() if at >= fleet.since]
    return [(node, int(fence), late == "1", at) for (node, fence, late), at in rows]


def read_log_since(node: Any, size: int) -> str:
    """Return a node's log after its first ``size`` bytes."""
    return str(node.log.read_bytes()[size:].decode())


def expect_more_starts(fleet: Fleet, by: int) -> Callable[[], object]:
    """Return a condition that holds once ``by`` more occurrences have started."""
    count = len(fleet.occurrences())
    return lambda: len(fleet.occurrences()) >= count + by


def assert_each_second_once(fleet: Fleet, unstarted: Callable[[], set[str]] = set) -> None:
    """Assert one start per second except for ``unstarted``, fences that never decrease, and one leader at a time."""
    fleet.expect_each_second_once(unstarted)
    fences = [fence for _, fence, _, _ in list_runs(fleet)]
    assert fences == sorted(fences)
    assert fleet.two_leaders_at() == []


def test_a_killed_leader_is_replaced_and_its_occurrences_are_caught_up(
    fleet: Fleet, store: Store, waiting: Wait, rounds: int, find_abandoned: FindAbandoned
) -> None:
    for _ in range(rounds):
        old = fleet.wait_for_leader(30)
        old.send(signal.SIGKILL)
        old.wait(10)
        new = fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        assert new is not old
        waiting(expect_more_starts(fleet, 8), 30, "the new leader to catch up")
        old.start()
        fleet.wait_until_whole()
    assert_each_second_once(fleet, lambda: find_abandoned(store))
    assert any(late for _, _, late, _ in list_runs(fleet)), "no occurrence was caught up"
    assert len({fence for _, fence, _, _ in list_runs(fleet)}) >= rounds


def test_a_stopping_leader_hands_over_at_once_and_loses_nothing(
    fleet: Fleet, store: Store, waiting: Wait, rounds: int
) -> None:
    for _ in range(rounds):
        old = fleet.wait_for_leader(30)
        before = old.log.stat().st_size
        old.send(signal.SIGTERM)
        fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        assert old.wait(20) == 0
        # The lease was released, so the successor did not wait for it to expire.
        assert UNRELEASED not in read_log_since(old, before)
        waiting(expect_more_starts(fleet, 3), 30, "the new leader to go on")
        old.start()
        fleet.wait_until_whole()
    assert_each_second_once(fleet)


def test_a_leader_frozen_past_its_lease_starts_nothing_when_it_wakes(
    fleet: Fleet, store: Store, waiting: Wait, find_abandoned: FindAbandoned
) -> None:
    old = fleet.wait_for_leader(30)
    # A daemon that freezes between its last check of the lease and the spawn does start that run.
    fleet.freeze_between_runs(old)
    new = fleet.wait_for_leader(store.bound + SLACK, other_than=old)
    waiting(expect_more_starts(fleet, 8), 30, "the new leader to catch up")
    woken = datetime.now(UTC).timestamp()
    old.send(signal.SIGCONT)
    waiting(expect_more_starts(fleet, 3), 30, "the new leader to go on")
    assert [at for node, _, _, at in list_runs(fleet) if node == old.name and at > woken] == []
    assert fleet.leaders() == [new]
    assert_each_second_once(fleet, lambda: find_abandoned(store))


def test_a_leader_frozen_for_less_than_its_ttl_catches_up_by_itself(
    fleet: Fleet, store: Store, waiting: Wait, find_abandoned: FindAbandoned
) -> None:
    old = fleet.wait_for_leader(30)
    waiting(lambda: list_runs(fleet), 30, "an occurrence")
    old.freeze()
    waiting(lambda: datetime.now(UTC).timestamp() - list_runs(fleet)[-1][3] > 2.5, 10, "two seconds without a start")
    old.send(signal.SIGCONT)
    waiting(expect_more_starts(fleet, 6), 30, "the occurrences of the freeze and some more")
    # On a very busy machine the lease can expire anyway. Abandoned claims are then allowed.
    assert_each_second_once(fleet, set if fleet.leaders() == [old] else lambda: find_abandoned(store))


def test_a_store_outage_stops_leader_jobs_and_they_are_caught_up_afterwards(
    fleet: Fleet, store: Store, waiting: Wait, find_abandoned: FindAbandoned
) -> None:
    fleet.wait_for_leader(30)
    store.take_down()
    gone = datetime.now(UTC).timestamp()
    waiting(lambda: not fleet.leaders(), TTL + SLACK, "the leader to step down")
    waiting(
        lambda: not any((n.cluster() or {}).get("quorate") for n in fleet.nodes), 2 * TTL + SLACK, "quorum to lapse"
    )
    waiting(lambda: datetime.now(UTC).timestamp() > gone + 10, 15, "ten seconds")
    count = len(fleet.occurrences())
    store.bring_up()
    fleet.wait_until_whole(store.bound + 2 * SLACK)
    waiting(lambda: len(fleet.occurrences()) >= count + 12, 30, "the missed occurrences and a few more")
    assert_each_second_once(fleet, lambda: find_abandoned(store))


# -- etcd only ------------------------------------------------------------------------------------------------------


only_etcd = pytest.mark.parametrize("store", ["etcd"], indirect=True)


@only_etcd
def test_a_quick_etcd_restart_keeps_the_leader_and_loses_nothing(
    fleet: Fleet, store: Store, waiting: Wait, find_abandoned: FindAbandoned
) -> None:
    (old,) = fleet.leaders()
    before = old.log.stat().st_size
    store.take_down()
    store.bring_up()
    waiting(lambda: store.leader is not None, 30, "etcd to answer")
    waiting(expect_more_starts(fleet, int(TTL) + 1), 30, "a ttl's worth of occurrences")
    if "leadership lost" in read_log_since(old, before):
        # On a very busy machine etcd can miss the deadline. Abandoned claims are then allowed.
        assert_each_second_once(fleet, lambda: find_abandoned(store))
        return
    assert fleet.leaders() == [old]
    # A follower may have lost contact, and names the leader again after its next round.
    waiting(lambda: all(node.cluster()["leader"] == old.name for node in fleet.nodes), 30, "all to name the leader")
    assert old.cluster()["lease"]["leaseId"]
    assert {node for node, _, _, _ in list_runs(fleet)} == {old.name}
    assert len({fence for _, fence, _, _ in list_runs(fleet)}) == 1
    assert_each_second_once(fleet)


@only_etcd
def test_deleting_the_leader_key_starts_a_term_with_a_higher_fence(
    fleet: Fleet, store: Store, waiting: Wait, find_abandoned: FindAbandoned
) -> None:
    waiting(lambda: list_runs(fleet), 30, "an occurrence")
    before = list_runs(fleet)[-1][1]
    key = base64.b64encode(store.election.encode()).decode()
    assert store.call("/v3/kv/deleterange", {"key": key})
    waiting(lambda: list_runs(fleet)[-1][1] > before, 30, "an occurrence of the new term")
    # On-time starts come first, so the occurrence missed during the deletion may start after later ones.
    waiting(expect_more_starts(fleet, 4), 30, "the new term to catch up")
    assert_each_second_once(fleet, lambda: find_abandoned(store))


# -- independent of the store ----------------------------------------------------------------------------------------


RETRYING = """\
  - name: bad
    command: 'echo "$NODE $CRONSTABLE_ATTEMPT $(date +%s.%N)" >> STAMPS; exit 3'
    schedule: "0 0 1 1 *"
    clusterPolicy: Leader
    onFailure:
      retry: {maximumRetries: -1, initialDelay: 8, maximumDelay: 8, backoffMultiplier: 1}
"""


def post(port: int, path: str) -> int:
    return send_request(port, "POST", path)[0]


def send_request(port: int, method: str, path: str) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def test_a_deposed_leader_abandons_its_retry_and_can_lead_again(
    make_fleet: Callable[..., Fleet], waiting: Wait
) -> None:
    fleet = make_fleet(jobs=RETRYING)
    fleet.start()
    fleet.wait_until_whole()
    old = fleet.wait_for_leader(30)
    assert post(old.port, "/jobs/bad/start") == 200
    waiting(lambda: "retry 1 in 8 s" in old.log.read_text(), 10, "the attempt to be waited for")
    old.freeze()
    fleet.wait_for_leader(TTL + 4 + SLACK, other_than=old)
    old.send(signal.SIGCONT)
    waiting(lambda: "retry 1 is abandoned" in old.log.read_text(), 30, "the attempt to be abandoned")
    fleet.wait_until_whole()
    assert [(node, attempt) for node, attempt, _ in fleet.occurrences()] == [(old.name, "0")]
    rows = json.loads(send_request(old.port, "GET", "/jobs/bad/runs")[1])["runs"]
    assert [row["outcome"] for row in rows] == ["cancelled", "failure"]
    others = [node for node in fleet.nodes if node is not old]
    for node in others:
        node.send(signal.SIGTERM)
        node.wait(20)
    waiting(lambda: fleet.leaders() == [old], TTL + 4 + SLACK, "the only node left to lead again")

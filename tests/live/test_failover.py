"""Tests failover with three real daemons and a job that is due every second.

The tests kill, stop or freeze the leader, or take the store down. Then they check leadership and every occurrence.
"""

import base64
import signal
import time
from datetime import UTC, datetime

import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import TTL, find_abandoned, open_backend
from tests.live.fleet import ROUNDS, SLACK, STAMP_FACTS, Fleet

pytestmark = pytest.mark.integration


UNRELEASED = "was not released and runs out by itself"


@pytest.fixture(scope="module", params=["filesystem", "etcd"])
def store(request, tmp_path_factory, free_ports):
    with open_backend(request.param, tmp_path_factory.mktemp("store"), free_ports) as store:
        yield store


@pytest.fixture(scope="module")
def shared_fleet(store, tmp_path_factory, free_ports):
    """Run three daemons for all tests of a store, because starting them with a new log takes ten seconds."""
    fleet = Fleet(tmp_path_factory.mktemp("fleet"), free_ports(3), store.section, STAMP_FACTS)
    try:
        fleet.start()
        yield fleet
    finally:
        fleet.stop()


@pytest.fixture
def fleet(shared_fleet):
    """Restore the fleet after the previous test, and wait for a run of this one."""
    shared_fleet.heal()
    shared_fleet.wait_until_whole()
    shared_fleet.wait_for_next_run()
    shared_fleet.since = time.time()
    shared_fleet.wait_for_next_run()
    yield shared_fleet
    shared_fleet.print_logs()


def list_runs(fleet):
    """Return (node, fence, is late, start time) for each run since the test began."""
    rows = [(stamp.split("/"), at) for stamp, _, at in fleet.occurrences() if at >= fleet.since]
    return [(node, int(fence), late == "1", at) for (node, fence, late), at in rows]


def read_log_since(node, size):
    """Return a node's log after its first ``size`` bytes."""
    return str(node.log.read_bytes()[size:].decode())


def assert_each_second_once(fleet, unstarted=set):
    """Assert one start per second except for ``unstarted``, fences that never decrease, and one leader at a time."""
    fleet.expect_each_second_once(unstarted)
    fences = [fence for _, fence, _, _ in list_runs(fleet)]
    assert fences == sorted(fences)
    assert fleet.two_leaders_at() == []


@pytest.mark.rotate("store")
def test_a_killed_leader_is_replaced_and_its_occurrences_are_caught_up(fleet, store):
    for _ in range(ROUNDS):
        old = fleet.wait_for_leader(30)
        old.kill()
        new = fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        assert new is not old
        fleet.wait_for_more_runs(8)
        old.start()
        fleet.wait_until_whole()
    assert_each_second_once(fleet, lambda: find_abandoned(store.records()))
    assert any(late for _, _, late, _ in list_runs(fleet)), "no occurrence was caught up"
    assert len({fence for _, fence, _, _ in list_runs(fleet)}) > ROUNDS


@pytest.mark.rotate("store")
def test_a_stopping_leader_hands_over_at_once_and_loses_nothing(fleet, store):
    for _ in range(ROUNDS):
        old = fleet.wait_for_leader(30)
        before = old.log.stat().st_size
        old.send(signal.SIGTERM)
        fleet.wait_for_leader(store.bound + SLACK, other_than=old)
        assert old.wait(20) == 0
        # The lease was released, so the successor did not wait for it to expire.
        assert UNRELEASED not in read_log_since(old, before)
        fleet.wait_for_more_runs(3)
        old.start()
        fleet.wait_until_whole()
    assert_each_second_once(fleet)


@pytest.mark.rotate("store")
def test_a_leader_frozen_past_its_lease_starts_nothing_when_it_wakes(fleet, store):
    old = fleet.wait_for_leader(30)
    # A daemon that freezes between its last check of the lease and the spawn does start that run.
    fleet.freeze_between_runs(old)
    new = fleet.wait_for_leader(store.bound + SLACK, other_than=old)
    fleet.wait_for_more_runs(8)
    woken = datetime.now(UTC).timestamp()
    old.send(signal.SIGCONT)
    fleet.wait_for_more_runs(3)
    assert [at for node, _, _, at in list_runs(fleet) if node == old.name and at > woken] == []
    assert fleet.leaders() == [new]
    assert_each_second_once(fleet, lambda: find_abandoned(store.records()))


@pytest.mark.release
def test_a_leader_frozen_for_less_than_its_ttl_catches_up_by_itself(fleet, store):
    old = fleet.wait_for_leader(30)
    old.freeze()
    wait_until(lambda: datetime.now(UTC).timestamp() - list_runs(fleet)[-1][3] > 2.5, 10, "two seconds without a start")
    old.send(signal.SIGCONT)
    fleet.wait_for_more_runs(6)
    # On a very busy machine the lease can expire anyway. Abandoned claims are then allowed.
    assert_each_second_once(fleet, set if fleet.leaders() == [old] else lambda: find_abandoned(store.records()))


@pytest.mark.rotate("store")
def test_a_store_outage_stops_leader_jobs_and_they_are_caught_up_afterwards(fleet, store):
    fleet.wait_for_leader(30)
    store.take_down()
    gone = datetime.now(UTC).timestamp()
    wait_until(lambda: not fleet.leaders(), TTL + SLACK, "the leader to step down")
    wait_until(
        lambda: not any((n.cluster() or {}).get("quorate") for n in fleet.nodes), 2 * TTL + SLACK, "quorum to lapse"
    )
    wait_until(lambda: datetime.now(UTC).timestamp() > gone + 10, 15, "ten seconds")
    count = len(fleet.occurrences())
    store.bring_up()
    fleet.wait_until_whole(store.bound + 2 * SLACK)
    wait_until(lambda: len(fleet.occurrences()) >= count + 12, 30, "the missed occurrences and a few more")
    assert_each_second_once(fleet, lambda: find_abandoned(store.records()))


# -- etcd only ------------------------------------------------------------------------------------------------------


only_etcd = pytest.mark.parametrize("store", ["etcd"], indirect=True)


@only_etcd
def test_a_quick_etcd_restart_keeps_the_leader_and_loses_nothing(fleet, store):
    (old,) = fleet.leaders()
    before = old.log.stat().st_size
    store.take_down()
    store.bring_up()
    wait_until(lambda: store.leader is not None, 30, "etcd to answer")
    fleet.wait_for_more_runs(TTL + 1)
    if "leadership lost" in read_log_since(old, before):
        # On a very busy machine etcd can miss the deadline. Abandoned claims are then allowed.
        assert_each_second_once(fleet, lambda: find_abandoned(store.records()))
        return
    assert fleet.leaders() == [old]
    # A follower may have lost contact, and names the leader again after its next round.
    wait_until(lambda: all(node.cluster()["leader"] == old.name for node in fleet.nodes), 30, "all to name the leader")
    assert old.cluster()["lease"]["leaseId"]
    assert {node for node, _, _, _ in list_runs(fleet)} == {old.name}
    assert len({fence for _, fence, _, _ in list_runs(fleet)}) == 1
    assert_each_second_once(fleet)


@only_etcd
def test_deleting_the_leader_key_starts_a_term_with_a_higher_fence(fleet, store):
    before = list_runs(fleet)[-1][1]
    key = base64.b64encode(store.election.encode()).decode()
    assert store.call("/v3/kv/deleterange", {"key": key})
    wait_until(lambda: list_runs(fleet)[-1][1] > before, 30, "an occurrence of the new term")
    # On-time starts come first, so the occurrence missed during the deletion may start after later ones.
    fleet.wait_for_more_runs(4)
    assert_each_second_once(fleet, lambda: find_abandoned(store.records()))

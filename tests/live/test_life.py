"""Tests that a kernel lock shows a dead leader before the ttl: to all nodes on a local disk, and to its restart."""

import json
import re
import signal

import pytest

from cronstable.election.rules.lease import RESTART_MESSAGE
from tests.integration.daemon import DEADLINE, wait_until
from tests.live.backends import on_backends

pytestmark = pytest.mark.integration

TTL = 900
"""The lease outlasts each test."""
TAKEOVER_TIMEOUT = 15.0
"""Seconds to wait for a takeover: enough for a busy machine, and well below the ttl."""
DEAD_HOLDER_MESSAGE = " died; its lease is free for the next one"


@pytest.fixture
def start_fleet(make_fleet, tmp_path):
    """Provide a function that starts a given number of daemons on one local directory."""

    def make(count):
        section = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: {TTL}\n"
        fleet = make_fleet(count, backend_of=lambda i: section)
        fleet.start()
        fleet.wait_until_whole()
        return fleet

    return make


def fetch_fence(node):
    return node.cluster()["lease"]["fence"]


def list_lock_files(tmp_path):
    return list((tmp_path / "shared/default/life").glob("*/*"))


def expect_run_on(fleet, node):
    return lambda: [name for name, _, _ in fleet.occurrences() if name == node.name]


def test_each_killed_leader_is_replaced_before_the_ttl(start_fleet, tmp_path):
    fleet = start_fleet(3)
    fences = []
    for _ in range(3):
        old = fleet.wait_for_leader(TAKEOVER_TIMEOUT)
        fences.append(fetch_fence(old))
        wait_until(expect_run_on(fleet, old), 30, "an occurrence of the old leader")
        old.kill()
        new = fleet.wait_for_leader(TAKEOVER_TIMEOUT, other_than=old)
        wait_until(expect_run_on(fleet, new), 30, "an occurrence of the new leader")
        assert fetch_fence(new) > fences[-1]
        old.start()
        fleet.wait_until_whole()
    starts = [scheduled for _, scheduled, _ in fleet.occurrences()]
    assert len(set(starts)) == len(starts)
    assert fleet.two_leaders_at() == []
    assert sum(node.log.read_text().count(DEAD_HOLDER_MESSAGE) for node in fleet.nodes) == 3
    assert len(list_lock_files(tmp_path)) <= 3


@pytest.mark.release
def test_a_frozen_leader_keeps_the_lease_and_a_killed_follower_changes_nothing(start_fleet):
    fleet = start_fleet(3)
    leader = fleet.wait_for_leader(TAKEOVER_TIMEOUT)
    wait_until(expect_run_on(fleet, leader), 30, "an occurrence of the leader")
    before = fetch_fence(leader)
    leader.freeze()
    follower, other = (node for node in fleet.nodes if node is not leader)
    count = len(follower.answers)
    wait_until(lambda: len(follower.answers) >= count + 20, 60, "twenty answers of a follower")
    other.kill()
    count = len(follower.answers)
    wait_until(lambda: len(follower.answers) >= count + 20, 60, "twenty more")
    assert not any(answer.leads for answer in follower.answers)
    leader.send(signal.SIGCONT)
    wait_until(lambda: fleet.leaders() == [leader], 30, "the old leader to go on")
    assert fetch_fence(leader) == before
    assert not any(DEAD_HOLDER_MESSAGE in node.log.read_text() for node in fleet.nodes)


def test_a_restarted_single_daemon_leads_before_the_ttl(start_fleet, tmp_path):
    fleet = start_fleet(1)
    (node,) = fleet.nodes
    wait_until(expect_run_on(fleet, node), 30, "an occurrence")
    before = fetch_fence(node)
    node.kill()
    node.start()
    wait_until(node.cluster, DEADLINE, "the daemon to start")
    wait_until(lambda: fleet.leaders() == [node], TAKEOVER_TIMEOUT, "the daemon to lead again")
    assert fetch_fence(node) > before
    count = len(fleet.occurrences())
    wait_until(lambda: len(fleet.occurrences()) > count, 30, "an occurrence of its new term")
    (lease,) = (tmp_path / "shared/default/leases").glob("*.lease")
    assert [path.name for path in list_lock_files(tmp_path)] == [json.loads(lease.read_bytes())["life"]["file"]]
    node.send(signal.SIGTERM)
    node.wait(30)
    assert list_lock_files(tmp_path) == []


@on_backends("postgres", release=["etcd", "filesystem", "kubernetes", "redis", "consul"])
def test_only_the_restart_of_a_dead_leader_takes_its_lease(backend, make_fleet, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    # The lease outlasts the test.
    section = re.sub(r"(ttl|leaseDurationSeconds): .*", r"\1: 900", backend.section(0))
    section = re.sub(r"(renewDeadlineSeconds: ).*(\n +retryPeriodSeconds: ).*", r"\g<1>400\g<2>300", section)
    fleet = make_fleet(2, backend_of=lambda i: section)
    first, twin = fleet.nodes
    twin.config.write_text(twin.config.read_text().replace(twin.name, first.name))
    first.start()
    wait_until(lambda: fleet.leaders() == [first], 60, "the first leader")
    wait_until(lambda: any(path.read_text() for path in tmp_path.glob("cronstable-*/*.lock")), 60, "its nonce")
    before = fetch_fence(first)

    first.freeze()
    twin.start()
    wait_until(lambda: f"following {first.name}" in twin.log.read_text() and twin.is_ready(), 60, "a second daemon")
    assert not twin.cluster()["is_leader"]

    first.kill()
    first.start()
    wait_until(lambda: fleet.leaders() == [first], 60, "the restarted daemon to lead")
    wait_until(lambda: RESTART_MESSAGE in first.log.read_text(), 60, "its log line")
    assert fetch_fence(first) > before

"""Tests that a kernel lock shows a dead leader before the ttl: to all nodes on a local disk, and to its restart."""

from __future__ import annotations

import json
import runpy
import signal
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from cronstable.election.rules.lease import RESTART_MESSAGE
from tests.live.test_kubernetes import start_stand_in
from tests.live.test_postgres import Server

pytestmark = pytest.mark.integration

Fleet = Any
Node = Any
Wait = Callable[[Callable[[], object], float, str], None]
TTL = 60
TAKEOVER_TIMEOUT = 15.0
"""Seconds to wait for a takeover: enough for a busy machine, and well below the ttl."""
DEAD_HOLDER_MESSAGE = " died; its lease is free for the next one"


@pytest.fixture
def start_fleet(make_fleet: Any, tmp_path: Path) -> Callable[[int], Fleet]:
    """Provide a function that starts a given number of daemons on one local directory."""

    def make(count: int) -> Fleet:
        section = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: {TTL}\n"
        fleet: Fleet = make_fleet(count, backend_of=lambda i: section)
        fleet.start()
        fleet.wait_until_whole()
        return fleet

    return make


def fetch_fence(node: Node) -> int:
    view = node.cluster()
    assert view is not None
    fence = view["lease"]["fence"]
    assert isinstance(fence, int)
    return fence


def kill(node: Node) -> None:
    node.send(signal.SIGKILL)
    node.wait(10)


def list_lock_files(tmp_path: Path) -> list[Path]:
    return list((tmp_path / "shared/default/life").glob("*/*"))


def expect_run_on(fleet: Fleet, node: Node) -> Callable[[], object]:
    return lambda: [name for name, _, _ in fleet.occurrences() if name == node.name]


def test_each_killed_leader_is_replaced_before_the_ttl(
    start_fleet: Callable[[int], Fleet], tmp_path: Path, waiting: Wait
) -> None:
    fleet = start_fleet(3)
    fences = []
    for _ in range(3):
        old = fleet.wait_for_leader(TAKEOVER_TIMEOUT)
        fences.append(fetch_fence(old))
        waiting(expect_run_on(fleet, old), 30, "an occurrence of the old leader")
        kill(old)
        new = fleet.wait_for_leader(TAKEOVER_TIMEOUT, other_than=old)
        waiting(expect_run_on(fleet, new), 30, "an occurrence of the new leader")
        assert fetch_fence(new) > fences[-1]
        old.start()
        fleet.wait_until_whole()
    starts = [scheduled for _, scheduled, _ in fleet.occurrences()]
    assert len(set(starts)) == len(starts)
    assert fleet.two_leaders_at() == []
    assert sum(node.log.read_text().count(DEAD_HOLDER_MESSAGE) for node in fleet.nodes) == 3
    assert len(list_lock_files(tmp_path)) <= 3


def test_a_frozen_leader_keeps_the_lease_and_a_killed_follower_changes_nothing(
    start_fleet: Callable[[int], Fleet], waiting: Wait
) -> None:
    fleet = start_fleet(3)
    leader = fleet.wait_for_leader(TAKEOVER_TIMEOUT)
    waiting(expect_run_on(fleet, leader), 30, "an occurrence of the leader")
    before = fetch_fence(leader)
    leader.freeze()
    follower, other = (node for node in fleet.nodes if node is not leader)
    count = len(follower.answers)
    waiting(lambda: len(follower.answers) >= count + 20, 60, "twenty answers of a follower")
    kill(other)
    count = len(follower.answers)
    waiting(lambda: len(follower.answers) >= count + 20, 60, "twenty more")
    assert not any(answer.leads for answer in follower.answers)
    leader.send(signal.SIGCONT)
    waiting(lambda: fleet.leaders() == [leader], 30, "the old leader to go on")
    assert fetch_fence(leader) == before
    assert not any(DEAD_HOLDER_MESSAGE in node.log.read_text() for node in fleet.nodes)


def test_a_restarted_single_daemon_leads_before_the_ttl(
    start_fleet: Callable[[int], Fleet], tmp_path: Path, waiting: Wait
) -> None:
    fleet = start_fleet(1)
    (node,) = fleet.nodes
    waiting(expect_run_on(fleet, node), 30, "an occurrence")
    before = fetch_fence(node)
    kill(node)
    node.start()
    waiting(lambda: fleet.leaders() == [node], TAKEOVER_TIMEOUT, "the daemon to lead again")
    assert fetch_fence(node) > before
    count = len(fleet.occurrences())
    waiting(lambda: len(fleet.occurrences()) > count, 30, "an occurrence of its new term")
    (lease,) = (tmp_path / "shared/default/leases").glob("*.lease")
    assert [path.name for path in list_lock_files(tmp_path)] == [json.loads(lease.read_bytes())["life"]["file"]]
    node.send(signal.SIGTERM)
    node.wait(30)
    assert list_lock_files(tmp_path) == []


@pytest.fixture
def section(request, repo, tmp_path, free_ports):
    """Provide the settings of a backend whose lease outlasts the test."""
    backend = request.param
    with ExitStack() as servers:
        if backend == "filesystem":
            keys = f"path: {tmp_path / 'shared'}, topology: shared, ttl: 900"
        elif backend == "etcd":
            keys = f"endpoints: ['{request.getfixturevalue('etcd').url}'], ttl: 900"
        elif backend == "kubernetes":
            server = start_stand_in(tmp_path, *free_ports(1))
            servers.callback(servers.enter_context(server.process).kill)
            keys = f"kubeconfig: {server.kubeconfig}, clientLibrary: http, leaseDurationSeconds: 900"
            keys += ", renewDeadlineSeconds: 400, retryPeriodSeconds: 300"
        elif backend == "postgres":
            if not Server.find():
                pytest.skip(Server.MISSING)
            server = servers.enter_context(closing(Server(*free_ports(1))))
            server.start()
            keys = f"url: 'postgresql://postgres@127.0.0.1:{server.port}/postgres', ttl: 900"
        else:
            start = runpy.run_path(str(repo / f"plugins/cronstable-{backend}/tests/server.py"))["Server"]
            keys = f"url: '{servers.enter_context(start(tmp_path, free_ports, {}, durable=False)).url}', ttl: 900"
        yield f"  backend: {backend}\n  {backend}: {{{keys}}}\n"


BEFORE_A_RELEASE = pytest.mark.release("::test_only_the_restart_of_a_dead_leader_takes_its_lease")


@pytest.mark.parametrize(
    "section",
    [
        "postgres",
        "etcd",
        *(pytest.param(name, marks=BEFORE_A_RELEASE) for name in ("filesystem", "kubernetes", "redis", "consul")),
    ],
    indirect=True,
)
def test_only_the_restart_of_a_dead_leader_takes_its_lease(section, make_fleet, tmp_path, monkeypatch, waiting):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    fleet = make_fleet(2, backend_of=lambda i: section)
    first, twin = fleet.nodes
    twin.config.write_text(twin.config.read_text().replace(twin.name, first.name))
    first.start()
    waiting(lambda: fleet.leaders() == [first], 60, "the first leader")
    waiting(lambda: any(path.read_text() for path in tmp_path.glob("cronstable-*/*.lock")), 60, "its nonce")
    before = fetch_fence(first)

    first.freeze()
    twin.start()
    waiting(lambda: f"following {first.name}" in twin.log.read_text() and twin.is_ready(), 60, "a second daemon")
    assert not twin.cluster()["is_leader"]

    kill(first)
    first.start()
    waiting(lambda: fleet.leaders() == [first], 60, "the restarted daemon to lead")
    waiting(lambda: RESTART_MESSAGE in first.log.read_text(), 60, "its log line")
    assert fetch_fence(first) > before

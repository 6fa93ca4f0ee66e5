"""Firewalls that forget a connection or close a port, and a network without IPv4."""

import sys
import time
from datetime import UTC, datetime

import pytest

from tests.hosts.clusters import (
    TICK,
    expect_each_tick_once,
    run_as_postgres,
    set_up_gossip,
    set_up_postgres,
    start_cluster,
    wait_until_whole,
)
from tests.hosts.lab import PATIENCE, make_job
from tests.integration.daemon import wait_until

IDLE = 120
SLOW_SERVER = f"""
import socket, time
connection, _ = socket.create_server(("", 9000)).accept()
connection.recv(65536)
time.sleep({IDLE + 10})
connection.sendall(b"HTTP/1.1 204 No Content\\r\\n\\r\\n")
"""


def forget_idle_connections(host):
    """Give a host a firewall that drops the packets of a connection once it has been idle for ``IDLE`` seconds."""
    host.sh(f"""
        for hook in input output; do
            nft "add table inet idle; add chain inet idle $hook {{ type filter hook $hook priority 0; }}"
            nft add rule inet idle $hook meta l4proto tcp ct state invalid drop
        done
        sysctl net.netfilter.nf_conntrack_tcp_loose=0 net.netfilter.nf_conntrack_tcp_timeout_established={IDLE}
    """)


def list_sessions(lab, node):
    query = f"SELECT pid FROM pg_stat_activity WHERE client_addr = '{node.address}'"
    return set(run_as_postgres(lab.database, f'psql -At -h /tmp -U postgres -c "{query}"').split())


def test_spare_connections_and_a_slow_request_outlast_a_firewall_that_forgets(lab):
    (node,), sections = lab.add("node-a"), set_up_postgres(lab)
    forget_idle_connections(lab.database)
    lab.database.write("/tmp/slow.py", SLOW_SERVER)
    lab.database.sh(f"{sys.executable} /tmp/slow.py &")
    first, names = int(time.time()) + 90, ["a", "b", "c", "d"]
    times = [{"at": datetime.fromtimestamp(at, UTC).isoformat()} for at in (first, first + IDLE + 20)]
    jobs = [make_job(name, times, concurrencyPolicy="Forbid", concurrencyScope="cluster") for name in names]
    slow = {"name": "slow", "schedule": times[:1], "http": {"url": "http://db:9000/", "timeout": 2 * IDLE}}
    node.start({**sections, "jobs": [*jobs, slow]})

    wait_until(lambda: all(map(lab.list_starts, names)), PATIENCE, "the first runs")
    sessions = list_sessions(lab, node)
    wait_until(lambda: all(lab.list_starts(name)[1:] for name in names), IDLE + PATIENCE, "the second runs")
    assert sessions <= list_sessions(lab, node)
    assert "job slow: success" in node.read_log()
    assert [line for line in node.read_log().splitlines() if "WARNING" in line] == []


def test_the_sessions_of_a_dead_follower_end_and_cancel_names_it(lab):
    leader, follower = start_cluster(lab, "postgres", 2, jobs=[make_job("nightly", "@manual")])
    assert list_sessions(lab, follower)
    follower.cut_power()
    wait_until(lambda: not list_sessions(lab, follower), IDLE, "the end of the sessions")
    assert "no cancellation is confirmed: node-b is out of contact" in leader.type_in("cancel nightly")[1]


def test_a_gossip_node_behind_a_closed_port_names_it(lab):
    closed, *others = nodes = lab.add("node-a", "node-b", "node-c")
    sections = set_up_gossip(nodes)
    for other in others:
        lab.drop(other, closed, "tcp dport 8443")
    for node in reversed(nodes):
        node.start({**sections, "jobs": [TICK]})
    cause = "cannot reach this node, which listens on *:8443"
    wait_until(lambda: cause in closed.read_log(), PATIENCE, "the warning")
    assert closed.type_in("status")[1].startswith("a peer cannot reach this node")
    assert all(cause in closed.type_in(command)[1] for command in ("status", "health --strict"))

    lab.heal()
    wait_until_whole(nodes)
    wait_until(lambda: closed.type_in("status")[1].startswith("3 of 3 nodes up"), PATIENCE, "a clean status")


@pytest.mark.ipv6
def test_gossip_works_without_ipv4(lab):
    web = {"listen": ["http://*:8080"], "authToken": {"fromFile": "/etc/token"}}  # as in the guide
    *_, last = start_cluster(lab, "gossip", 3, jobs=[TICK], web=web)
    expect_each_tick_once(lab, may_miss=True)
    for host in ("localhost", "node-a", "node-c"):
        assert last.type_in(f"status --url http://{host}:8080 --token-file /etc/token")[1].startswith("3 of 3 nodes up")

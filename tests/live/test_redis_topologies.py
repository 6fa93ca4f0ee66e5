"""Runs three daemons with a per-second job through Sentinel's failovers and a TLS cluster's resharding."""

import signal
import time
from datetime import datetime

import pytest
from redis.crc import key_slot

from tests.integration.daemon import wait_until
from tests.live.backends import load_support

pytestmark = [pytest.mark.integration, pytest.mark.endurance]

SERVERS = load_support("redis", "server.py")


@pytest.fixture
def group(tmp_path, free_ports):
    with SERVERS["Group"](tmp_path, free_ports) as group:
        yield group


@pytest.fixture
def start_fleet(group, make_fleet):
    def start(members, keys=""):
        hosts = ",".join(f"localhost:{member.tls_port}" for member in members)
        section = f"  backend: redis\n  redis: {{url: 'rediss://{hosts}', ttl: 5, tls: {{ca: {group.ca}}}, {keys}}}\n"
        fleet = make_fleet(3, backend_of=lambda i: section)
        fleet.start()
        fleet.wait_until_whole(60)
        wait_for_runs(fleet, 2)
        return fleet

    return start


def wait_for_runs(fleet, count):
    for _ in range(count):
        fleet.wait_for_next_run()


def check_fleet(fleet, may_miss, may_repeat=lambda at: False):
    """Check that the fleet has recovered, and how many runs it has doubled or missed."""
    fleet.wait_until_whole(60)
    wait_for_runs(fleet, 8)
    due, starts = fleet.count_starts()
    doubled, missed = sorted(at for at, count in starts.items() if count > 1), sorted(due - set(starts))
    print(f"{len(due)} seconds, doubled: {doubled}, missed: {missed}")
    assert [at for at in doubled if not may_repeat(datetime.fromisoformat(at).timestamp())] == []
    logs = "".join(node.log.read_text() for node in fleet.nodes)
    assert len(missed) <= may_miss
    assert "of the claim log is missing" not in logs
    assert "cloned" not in logs
    assert "Traceback" not in logs


@pytest.mark.parametrize("fault", ["kill", "freeze", "command"])
def test_a_sentinel_failover_repeats_only_the_claims_that_redis_lost(fault, group, start_fleet):
    primary, replica, sentinels = group.start_sentinels(3)
    fleet = start_fleet(sentinels, "sentinel: {name: main}")
    for sentinel in sentinels:
        wait_until(lambda s=sentinel: len(s.call("SENTINEL", "SENTINELS", "main")) == 2, 30, "the other Sentinels")
    began = time.time()
    if fault == "command":
        sentinels[1].call("SENTINEL", "FAILOVER", "main")
    else:
        # The first Sentinel shares the primary's machine.
        for server in (primary, sentinels[0]):
            server.process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)

    def has_switched():
        ports = [sentinel.call("SENTINEL", "MASTER", "main")[5] for sentinel in sentinels[1:]]
        return set(map(int, ports)) == {replica.tls_port}

    wait_until(has_switched, 90, "the failover")
    # The old primary accepts writes until the nodes have asked Sentinel again. A dead one loses only its last write.
    ended = time.time() + 1 if fault == "command" else began
    wait_for_runs(fleet, 2)
    primary.process.send_signal(signal.SIGCONT)
    # A claim whose answer was lost is abandoned. A planned failover loses no answer.
    check_fleet(fleet, 0 if fault == "command" else 1, lambda at: began - 1 <= at <= ended)


def test_resharding_a_tls_cluster_repeats_nothing(group, start_fleet):
    first, second, empty = group.start_cluster((0, 8191), (8192, 16383), None)
    fleet = start_fleet([first])
    slot = key_slot(b"cronstable/leader")
    for source, target in [(second, empty), (empty, first), (first, second)]:
        for step in SERVERS["move_slot"](slot, source, target):
            if step in ("begun", "done") or (step == "copied" and target is not empty):
                wait_for_runs(fleet, 2)
            else:
                end = time.monotonic() + 2
                wait_until(lambda end=end: time.monotonic() > end, 10, "a slow step of the migration")
        assert (source.call("DBSIZE"), target.call("DBSIZE")) == (0, 2)
    check_fleet(fleet, 3)
    assert fleet.two_leaders_at() == []
    assert not any("went back in time" in node.log.read_text() for node in fleet.nodes)

"""Tests failover of three real daemons on Kubernetes: a killed leader, a stopped leader and a frozen apiserver.

The apiserver is the plugin's test double, run as a process with TLS and a token. ``make test-kubernetes`` uses a real
one.
"""

import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import TTL, find_abandoned, on_backends
from tests.live.fleet import HOOK, ROUNDS, SLACK, STAMP_FACTS

pytestmark = pytest.mark.integration


def expect_one_run_per_key(fleet):
    keys = [key for key in "abcde" for _ in fleet.nodes]
    urls = [f"http://127.0.0.1:{node.port}/jobs/hook/start" for node in fleet.nodes] * 5
    with httpx.Client(trust_env=False, timeout=40) as client, ThreadPoolExecutor(6) as pool:
        answers = list(pool.map(lambda url, key: client.post(url, headers={"Idempotency-Key": key}).json(), urls, keys))
    assert {answer.get("idempotency_scope") for answer in answers} == {"cluster"}, answers
    assert len({answer["run_id"] for answer in answers}) == sum(not answer["duplicate"] for answer in answers) == 5


@on_backends("kubernetes")
def test_each_occurrence_starts_once_across_failovers_and_an_apiserver_outage(backend, make_fleet):
    fleet = make_fleet(backend_of=backend.section, jobs=STAMP_FACTS + HOOK)
    fleet.start()
    fleet.wait_until_whole()
    fleet.wait_for_next_run()
    expect_one_run_per_key(fleet)
    for _ in range(ROUNDS):
        old = fleet.wait_for_leader(30)
        assert backend.lease()["spec"]["holderIdentity"].startswith(f"{old.name}#")
        assert old.cluster()["lease"]["name"] == "live"
        old.kill()
        fleet.wait_for_leader(backend.bound + SLACK, other_than=old)
        fleet.wait_for_more_runs(7)
        old.start()
        fleet.wait_until_whole()

        old = fleet.wait_for_leader(30)
        before = old.log.stat().st_size
        old.send(signal.SIGTERM)
        fleet.wait_for_leader(backend.bound + SLACK, other_than=old)
        assert old.wait(20) == 0
        # The Lease was released, so the successor did not wait for it to expire.
        assert "was not released and runs out by itself" not in old.log.read_bytes()[before:].decode()
        fleet.wait_for_more_runs(3)
        old.start()
        fleet.wait_until_whole()

        backend.take_down()
        wait_until(lambda: not fleet.leaders(), TTL + SLACK, "the leader to step down")
        end = time.monotonic() + 3
        wait_until(lambda end=end: time.monotonic() > end, 10, "three seconds more")
        backend.bring_up()
        fleet.wait_until_whole(backend.bound + 3 * SLACK)
        fleet.wait_for_more_runs(10)

    fleet.expect_each_second_once(lambda: find_abandoned(backend.records()))
    rows = [(int(stamp.split("/")[1]), stamp.split("/")[2]) for stamp, _, _ in fleet.occurrences()]
    assert [fence for fence, _ in rows] == sorted(fence for fence, _ in rows)
    # A term that survives the outage keeps its fence, so the outage need not add one.
    assert len({fence for fence, _ in rows}) >= 2
    assert any(late == "1" for _, late in rows), "no occurrence was caught up"
    assert fleet.two_leaders_at() == []
    assert json.loads(backend.records()[-1])["v"] == 1

"""Tests real daemons while their Redis or Consul fails. ``make endurance`` adds more and longer outages."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import open_backend
from tests.live.fleet import HOOK, STAMP

pytestmark = pytest.mark.integration

ENDURANCE = "CRONSTABLE_ENDURANCE_ROUNDS" in os.environ
FAULTS = [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP] if ENDURANCE else [signal.SIGKILL]
OUTAGE = 10 if ENDURANCE else 0


def deliver(node):
    url = f"http://127.0.0.1:{node.port}/jobs/hook/start"
    return httpx.post(url, headers={"Idempotency-Key": "once"}, trust_env=False, timeout=40).json()


def interrupt(server, fault, fleet):
    """Take the server away until no node leads, bring it back, and wait for a punctual run."""
    # A claim that the server stores but never confirms would be abandoned instead of caught up.
    fleet.freeze_between_runs(*fleet.nodes)
    server.process.send_signal(fault)
    fleet.heal()
    end = time.monotonic() + OUTAGE
    wait_until(lambda: time.monotonic() > end and not fleet.leaders(), 60, "the leader to step down")
    if fault == signal.SIGSTOP:
        server.process.send_signal(signal.SIGCONT)
    else:
        server.process.wait(30)
        server.start()
    back = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))
    wait_until(lambda: max(fleet.count_starts()[1]) > back, 60, "runs after the outage")


@pytest.mark.parametrize("durable", [True, False] if ENDURANCE else [True])
@pytest.mark.parametrize("name", ["redis", "consul"])
def test_nothing_starts_twice_when_the_server_fails(name, durable, make_fleet, tmp_path, free_ports):
    with open_backend(name, tmp_path, free_ports, durable=durable) as backend:
        fleet = make_fleet(2, backend_of=backend.section, jobs=STAMP + HOOK)
        for node in fleet.nodes:
            node.start()
        wait_until(lambda: len(fleet.occurrences()) >= 2, 60, "the first runs")
        fleet.wait_until_whole(60)
        with ThreadPoolExecutor() as pool:
            answers = list(pool.map(deliver, fleet.nodes))
        assert [answer.get("idempotency_scope") for answer in answers] == ["cluster"] * 2, answers
        assert {answer["duplicate"] for answer in answers} == {False, True}
        for fault in FAULTS:
            interrupt(backend.server, fault, fleet)
        if durable:
            fleet.expect_each_second_once()
            assert deliver(fleet.nodes[0])["run_id"] == answers[0]["run_id"]
        assert set(fleet.count_starts()[1].values()) == {1}
        fleet.expect_no_traceback()

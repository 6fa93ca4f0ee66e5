"""Tests real daemons while their Redis or Consul fails. ``make endurance`` adds more and longer outages."""

import os
import runpy
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

pytestmark = pytest.mark.integration

ENDURANCE = "CRONSTABLE_ENDURANCE_ROUNDS" in os.environ
FAULTS = [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP] if ENDURANCE else [signal.SIGKILL]
OUTAGE = 10 if ENDURANCE else 0
HOOK = '  - {name: hook, schedule: "@yearly", command: "true"}\n'


def deliver(node):
    url = f"http://127.0.0.1:{node.port}/jobs/hook/start"
    return httpx.post(url, headers={"Idempotency-Key": "once"}, trust_env=False, timeout=40).json()


def interrupt(server, fault, fleet, waiting):
    """Take the server away until no node leads, bring it back, and wait for a punctual run."""
    # A claim that the server stores but never confirms would be abandoned instead of caught up.
    fleet.freeze_between_runs(*fleet.nodes)
    server.process.send_signal(fault)
    fleet.heal()
    end = time.monotonic() + OUTAGE
    waiting(lambda: time.monotonic() > end and not fleet.leaders(), 60, "the leader to step down")
    if fault == signal.SIGSTOP:
        server.process.send_signal(signal.SIGCONT)
    else:
        server.process.wait(30)
        server.start()
    back = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))
    waiting(lambda: max(fleet.count_starts()[1]) > back, 60, "runs after the outage")


@pytest.mark.parametrize("durable", [True, False] if ENDURANCE else [True])
@pytest.mark.parametrize("backend", ["redis", "consul"])
def test_nothing_starts_twice_when_the_server_fails(backend, durable, make_fleet, tmp_path, free_ports, waiting):
    script = Path(__file__).parents[2] / f"plugins/cronstable-{backend}/tests/server.py"
    with runpy.run_path(str(script))["Server"](tmp_path, free_ports, {}, durable=durable) as server:
        section = f"  backend: {backend}\n  {backend}: {{url: '{server.url}', ttl: 5}}\n"
        fleet = make_fleet(2, backend_of=lambda i: section)
        for node in fleet.nodes:
            node.config.write_text(node.config.read_text() + HOOK)
            node.start()
        waiting(lambda: len(fleet.occurrences()) >= 2, 60, "the first runs")
        fleet.wait_until_whole(60)
        with ThreadPoolExecutor() as pool:
            answers = list(pool.map(deliver, fleet.nodes))
        assert [answer.get("idempotency_scope") for answer in answers] == ["cluster"] * 2, answers
        assert {answer["duplicate"] for answer in answers} == {False, True}
        for fault in FAULTS:
            interrupt(server, fault, fleet, waiting)
        if durable:
            fleet.expect_each_second_once()
            assert deliver(fleet.nodes[0])["run_id"] == answers[0]["run_id"]
        assert set(fleet.count_starts()[1].values()) == {1}
        assert not any("Traceback" in node.log.read_text() for node in fleet.nodes)

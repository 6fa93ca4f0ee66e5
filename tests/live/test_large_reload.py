"""Reschedules 100,000 jobs by reload beside a per-second job, on the stores that limit the size of a write."""

import signal

import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import load_support, run_apiserver

pytestmark = [pytest.mark.integration, pytest.mark.endurance]

JOBS = 100_000


@pytest.fixture(params=["consul", "redis", "kubernetes"])
def section(request, tmp_path, free_ports):
    """Start a real server, and provide the YAML below ``cluster``."""
    if request.param == "kubernetes":
        with run_apiserver(tmp_path, free_ports) as server:
            yield f"  backend: kubernetes\n  kubernetes: {{kubeconfig: {server.kubeconfig}, clientLibrary: http}}\n"
        return
    options = {"maxmemory": "4mb"} if request.param == "redis" else {}
    with load_support(request.param, "server.py")["Server"](tmp_path, free_ports, options, durable=True) as server:
        yield f"  backend: {request.param}\n  {request.param}: {{url: '{server.url}'}}\n"


def write_jobs(node, base, hour):
    # 29 February keeps these jobs from running during the test.
    line = '  - {{name: tenant-{:06d}-nightly-invoice-export, schedule: "0 {} 29 2 *", command: "true"}}\n'
    draft = node.config.with_suffix(".new")
    draft.write_text(base + "".join(line.format(number, hour) for number in range(JOBS)))
    draft.replace(node.config)


def test_an_unchanged_job_loses_no_occurrence(section, make_fleet):
    fleet = make_fleet(2, backend_of=lambda i: section)
    bases = [node.config.read_text() for node in fleet.nodes]

    def wait_for_runs(count):
        total = len(fleet.occurrences()) + count
        wait_until(lambda: len(fleet.occurrences()) >= total, 120 + count, f"{count} more runs")
        fleet.wait_for_next_run()

    for node, base in zip(fleet.nodes, bases, strict=True):
        write_jobs(node, base, 3)
        node.start()
    fleet.wait_until_whole(180)
    wait_for_runs(5)
    for node, base in zip(fleet.nodes, bases, strict=True):
        write_jobs(node, base, 4)
        node.send(signal.SIGHUP)
    wait_until(lambda: all("reloaded" in node.log.read_text() for node in fleet.nodes), 180, "the reloads")
    wait_for_runs(60)
    # The successor must be able to read and continue what the reload left in the log.
    (leader,) = fleet.leaders()
    leader.send(signal.SIGTERM)
    assert leader.wait(60) == 0
    wait_for_runs(20)
    fleet.expect_each_second_once()
    logs = "".join(node.log.read_text() for node in fleet.nodes)
    assert "no room" not in logs
    assert "Traceback" not in logs

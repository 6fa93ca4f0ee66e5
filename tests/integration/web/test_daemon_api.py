"""The HTTP API of a real daemon: commands, shutdown and memory use."""

import json
import socket
from contextlib import ExitStack
from datetime import datetime, timedelta

import pytest

from tests.case_files import read_case
from tests.integration.daemon import Daemon

pytestmark = pytest.mark.integration

TOKEN = {"Authorization": "Bearer test-token"}


@pytest.fixture
def daemon(tmp_path, free_ports):
    """A function that starts a daemon with these jobs. The daemon has a client with its token as ``http``."""
    with Daemon(tmp_path, *free_ports(1)) as node, node.connect(headers=TOKEN) as node.http:

        def start(*jobs, may_fork=True):
            node.may_fork = may_fork
            web = {"authToken": {"value": "test-token"}}
            return node.start({"jobs": [{"name": "a", **job} for job in jobs], "web": web})

        yield start


@pytest.fixture
def case(repo):
    return lambda name: read_case(repo / f"tests/cases/web-{name}.yaml")


def test_a_second_start_of_a_forbid_job_is_refused_and_cancel_ends_the_first(daemon, case):
    wanted = case("start-forbidden-overlap")
    node = daemon({"command": "sleep 60", "schedule": "@yearly", **wanted["input"]["job"]})
    first, second = node.http.post("/jobs/a/start"), node.http.post("/jobs/a/start")
    assert first.status_code == 200
    assert second.status_code == wanted["expected"]["second"]["status"]
    assert set(second.json()) == {"error", "code"}
    assert second.json()["code"] == "already-running"
    assert node.http.get("/status", headers={"Accept": "application/json"}).json()[0]["status"] == "running"
    assert node.http.post("/jobs/a/cancel").json() == {"cancelled": "a", "instances": 1}
    node.wait_until(
        lambda: "cancelled" in [run["outcome"] for run in node.http.get("/jobs/a/runs").json()["runs"]], "the row"
    )
    assert node.http.get("/jobs/a").json()["running"] is False


def test_a_page_of_another_site_starts_nothing(daemon, case):
    wanted = case("cross-origin-post-refused")
    node = daemon({"command": "true", "schedule": "@yearly"})
    request, origin = wanted["input"]["request"].split(" with Origin: ")
    method, target = request.split()
    reply = node.http.request(method, target, headers={"Origin": origin})
    assert reply.status_code == wanted["expected"]["status"]
    assert node.http.get("/jobs/a/runs").json()["runs"] == []


def test_a_request_without_accept_is_answered(daemon, case):
    wanted = case("no-accept-header")
    node = daemon({"command": "true", "schedule": "@yearly"})
    request = node.http.build_request("GET", "/status")
    del request.headers["Accept"]
    assert node.http.send(request).status_code == wanted["expected"]["status"]


def test_reading_the_next_run_time_does_not_change_it(daemon, case):
    zone = case("one-zone-everywhere")["input"]["job"]["timezone"]
    assert case("reading-does-not-move-next-run")["expected"]["actual_fire_unchanged"]
    node = daemon(
        {"command": "true", "schedule": "*/3 * * * * * *", "timezone": zone},
        {"name": "far", "command": "true", "schedule": "@yearly"},
    )
    shown = node.http.get("/summary").json()
    promised = datetime.fromisoformat(shown["next_fire"]["at"])
    waits = [node.http.get("/jobs").json()[1]["scheduled_in"] for _ in range(50)]
    (run,) = node.wait_until(
        lambda: [
            run
            for run in node.http.get("/jobs/a/runs").json()["runs"]
            if datetime.fromisoformat(run["scheduled_at"]) == promised
        ],
        "the run",
    )
    started = datetime.fromisoformat(run["started_at"])
    assert started >= promised
    assert promised.utcoffset() == started.utcoffset() == timedelta(0)
    assert waits == sorted(waits, reverse=True)
    assert json.loads(node.http.get("/jobs/a").text)["timezone"] == zone


def test_shutdown_over_the_api_ends_the_daemon_with_success(daemon):
    node = daemon({"command": "true", "schedule": "@yearly"})
    assert node.http.post("/shutdown", headers={"Authorization": "Bearer wrong"}).status_code == 401
    assert node.http.post("/shutdown").json() == {"shuttingDown": True}
    assert node.process.wait(20) == 0


def test_sigterm_ends_the_daemon_at_once_although_a_client_holds_its_connection(daemon):
    node = daemon({"command": "true", "schedule": "@yearly"})
    assert node.http.get("/version").status_code == 200
    node.process.terminate()
    assert node.process.wait(20) == 0
    assert not [line for line in node.read_log().splitlines() if "did not stop" in line or "Traceback" in line]


READERS = 200
ETHERNET_SEGMENT = 1460
WRITTEN = 3_000_000
MAX_BYTES_PER_READER = 512 * 1024
"""Bytes of memory allowed per stream, including buffers and Python's overhead."""


def drain(reader):
    """Read a stream to its end, however long that takes. Only silence times out."""
    received = bytearray()
    while b"event: end" not in received[-200:] and (got := reader.recv(1 << 16)):
        received += got
    return received


def test_two_hundred_stalled_readers_use_bounded_memory(daemon):
    line = "a line of a job that writes a lot for all of those who read along"
    job = {"schedule": "@yearly", "captureStdout": True, "command": f"yes '{line}' | head -c {WRITTEN}"}
    node = daemon(job, may_fork=False)
    first = node.http.post("/jobs/a/start").json()["run_id"]  # measure the cost of the output without readers
    node.wait_until(lambda: node.http.get("/jobs/a/runs").json()["runs"], "the end of the run")
    before = node.read_peak_memory()
    with ExitStack() as open_now:
        address = (node.http.base_url.host, node.http.base_url.port)
        readers = [open_now.enter_context(socket.socket()) for _ in range(READERS)]
        for reader in readers:
            # With the large segments of loopback, the kernel takes megabytes before the daemon notices a stall.
            reader.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, ETHERNET_SEGMENT)
            reader.settimeout(30)
            reader.connect(address)
        second = node.http.post("/jobs/a/start").json()["run_id"]
        head = f"GET /jobs/a/logs?run={second} HTTP/1.1\r\nHost: x\r\nAuthorization: {TOKEN['Authorization']}\r\n\r\n"
        for reader in readers:
            reader.sendall(head.encode())
        for reader in readers:
            assert reader.recv(12) == b"HTTP/1.1 200"
        # Stalled readers are dropped, so one active reader is needed to see the end of the run.
        taker = open_now.enter_context(socket.create_connection(address, 30))
        taker.sendall(head.encode())
        received = drain(taker)
        node.wait_until(lambda: len(node.http.get("/jobs/a/runs").json()["runs"]) == 2, "the end of the run")
        grown = node.read_peak_memory() - before
    print(f"{READERS} readers: {grown / READERS / 1024:.0f} KiB each, of {WRITTEN / 1024:.0f} KiB written")
    assert first != second
    assert f"id: {second}:".encode() in received
    assert b"event: end" in received[-200:]
    assert grown < READERS * MAX_BYTES_PER_READER

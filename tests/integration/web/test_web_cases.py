"""Runs the web cases against one daemon behind a proxy with a path prefix."""

import http.client
import json
import socket
import threading
from datetime import datetime, timedelta
from functools import partial
from itertools import pairwise
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest

from tests.case_files import read_case
from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

CASES = Path(__file__).parents[2] / "cases"
FOUND = [read_case(path) for path in sorted(CASES.glob("**/web-*.yaml"))]
SENT = [case for case in FOUND if case["input"].get("how") == "http"]
TAILED = [case for case in FOUND if "log-tail-reconnect" in (case["id"], case.get("like"))]
SEEN = [case for case in FOUND if case["input"].get("how") == "look"]
PREFIX = "/tools/cron"


class PrefixProxy(BaseRequestHandler):
    """A proxy that strips the path prefix and forwards everything else unbuffered."""

    target = 0

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.target)) as inner:
            request = self.request.recv(65536)
            if not request.split(b" ")[1:2] or not request.split(b" ")[1].startswith(PREFIX.encode()):
                return
            inner.sendall(request.replace(PREFIX.encode(), b"", 1))
            while data := inner.recv(65536):
                try:
                    self.request.sendall(data)
                except OSError:
                    return


def half(case):
    lines: int = case["input"].get("lines", 30)
    return lines // 2


def list_jobs():
    jobs = [{"name": case["id"], **case["input"]["job"]} for case in SENT if "job" in case["input"]]
    look = {"command": "true", "schedule": "*/3 * * * * * *"}
    jobs += [{"name": case["id"], **look, **case["input"].get("job", {})} for case in SEEN]
    for case in TAILED:
        # The job waits for the test halfway through its output, so that a reader sees some lines live.
        wait = f"while [ ! -e {case['id']} ]; do sleep 0.05; done"
        command = f"seq 1 {half(case)}; {wait}; seq {half(case) + 1} {2 * half(case)}"
        jobs.append({"name": case["id"], "command": command, "schedule": "@yearly", "captureStdout": True})
    return jobs


@pytest.fixture(scope="module")
def site(tmp_path_factory, free_ports):
    """A daemon with the jobs of all cases. It has a client as ``http``, and its proxy's address as ``below``."""
    with Daemon(tmp_path_factory.mktemp("web"), *free_ports(1)) as site, site.connect() as site.http:
        site.start({"jobs": list_jobs()})
        with ThreadingTCPServer(("127.0.0.1", 0), type("To", (PrefixProxy,), {"target": site.port})) as proxy:
            proxy.daemon_threads = True
            threading.Thread(target=proxy.serve_forever, daemon=True).start()
            site.below = f"http://127.0.0.1:{proxy.server_address[1]}{PREFIX}"
            yield site
            proxy.shutdown()


@pytest.mark.parametrize("case", [pytest.param(case, id=case["id"]) for case in SENT])
def test_a_request_is_answered_as_its_case_says(case, site):
    for step in case["input"]["requests"]:
        method, target = step["request"].replace("JOB", case["id"]).split(" ")
        given = {
            name: value.replace("HOST", f"127.0.0.1:{site.port}") for name, value in step.get("headers", {}).items()
        }
        connection = http.client.HTTPConnection("127.0.0.1", site.port, timeout=DEADLINE)
        connection.request(method, target, headers=given)
        answer = connection.getresponse()
        body = answer.read()
        connection.close()
        assert answer.status == step["status"], body
        assert answer.getheader("Content-Type", "").startswith(step.get("type", "application/json"))
        if answer.status >= 400:
            fields = {"error", "code", "values"} if answer.status == 404 else {"error", "code"}  # An unknown job.
            assert set(json.loads(body)) == fields
        for key, value in step.get("has", {}).items():
            assert json.loads(body)[key] == (case["id"] if value == "JOB" else value)


def read_lines(site, address, job, last, most):
    """Read a limited number of log lines. Return them, the last id, and whether the stream ended."""
    lines: list[str] = []
    with site.http.stream("GET", f"{address}/jobs/{job}/logs", headers={"Last-Event-ID": last}) as answer:
        assert answer.headers["content-type"] == "text/event-stream"
        kind = ""
        for row in answer.iter_lines():
            name, _, value = row.partition(": ")
            if name == "event":
                kind = value
            elif name == "id":
                identity = value
            elif name == "data" and kind == "line":
                lines.append(json.loads(value)["line"])
                last = identity
                if len(lines) == most:
                    return lines, last, False
            elif name == "data" and kind == "end":
                return lines, last, True
    return lines, last, False


@pytest.mark.parametrize("proxied", [False, True], ids=["direct", "below-a-path"])
@pytest.mark.parametrize("case", [pytest.param(case, id=case["id"]) for case in TAILED])
def test_an_interrupted_log_stream_resumes(case, site, proxied):
    assert case["expected"] == {"no_line_lost_or_doubled": True, "works_behind_path_prefix_proxy": True}
    job, drop_after = case["id"], case["input"].get("drop_after", 10)
    address = site.below if proxied else ""
    gate = site.directory / job
    gate.unlink(missing_ok=True)
    run = site.http.post(f"/jobs/{job}/start").json()["run_id"]
    site.wait_until(lambda: site.fetch_job(job)["running"], "the start")
    lines, last, over = read_lines(site, address, job, "", drop_after)
    assert last.startswith(f"{run}:")
    gate.touch()
    if case["input"].get("next_run"):
        site.wait_until(lambda: not site.fetch_job(job)["running"], "the end")
        gate.unlink()
        site.http.post(f"/jobs/{job}/start")
        site.wait_until(lambda: site.fetch_job(job)["running"], "the start")
    while not over:
        more, last, over = read_lines(site, address, job, last, drop_after)
        lines += more
    gate.touch()
    assert lines == [str(n) for n in range(1, 2 * half(case) + 1)]
    site.wait_until(lambda: not site.fetch_job(job)["running"], "the end")


def test_reads_do_not_move_occurrences_and_times_have_offsets(site):
    for case in SEEN:
        job = case["id"]
        for path in case["input"].get("paths", ["/jobs"]) * 3:
            site.http.get(path.replace("JOB", job))
            # A larger value would mean that the occurrence moved. A negative one is due but not started yet.
            assert site.http.get(f"/jobs/{job}").json()["scheduled_in"] <= 3.0
    for case in SEEN:
        runs = site.wait_until(partial(two_runs, site, case["id"]), "two runs")
        times = [datetime.fromisoformat(run["scheduled_at"]) for run in runs]
        assert {at.timestamp() % 3 for at in times} == {0.0}
        assert all(newer > older for newer, older in pairwise(times))
        assert {at.utcoffset() for at in times} == {timedelta(0)}


def two_runs(site, job):
    runs = site.http.get(f"/jobs/{job}/runs").json()["runs"]
    return runs if len(runs) > 1 else []

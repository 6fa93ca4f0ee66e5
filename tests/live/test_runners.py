"""Real daemons call a misbehaving HTTP server, and take over the runs of the author guide's runner."""

import json
import os
import signal
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release("tests/integration/test_http_runner.py", "tests/scenarios/recovery/test_takeover.py"),
]

KILLS = int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "1"))
EXAMPLE = Path(__file__).parents[2] / "example/plugin-runner/src"
RETRY = {"maximumRetries": 1, "initialDelay": 0, "maximumDelay": 1, "backoffMultiplier": 1}


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *arguments):
        """Log nothing, because a request can arrive after its test has ended."""

    def answer(self, status, body=b"", missing=0):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body) + missing))
        self.send_header("Location", "/elsewhere")
        self.send_header("Set-Cookie", "session=1; Path=/")
        self.end_headers()
        self.wfile.write(body)

    def record(self):
        name = self.path.split("/")[1]
        self.server.seen[name].append((self.headers, self.rfile.read(int(self.headers["content-length"]))))
        return name

    def do_POST(self):
        name = self.record()
        if name in ("slow", "breaks"):
            self.answer(200, b"half", missing=1)
        if name in ("slow", "hangs", "limited"):
            self.rfile.read()
        elif name.isdigit():
            self.answer(int(name), f"about {self.path}".encode())
        elif name == "huge":
            self.answer(200, b"x" * ((1 << 20) + 1))

    def do_PUT(self):
        self.server.runs.setdefault(self.record(), {"exit": None, "log": "begun\n"})
        self.answer(201)

    def do_GET(self):
        run = self.server.runs.get(self.path[1:])
        self.answer(200 if run else 404, json.dumps(run).encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 64


@pytest.fixture
def server(free_ports):
    with Server(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.seen, server.runs, server.url = defaultdict(list), {}, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.fixture
def read_rows():
    with httpx.Client(trust_env=False, timeout=30) as client:
        yield lambda node, job: client.get(f"http://127.0.0.1:{node.port}/jobs/{job}/runs?limit=50").json()["runs"]


def test_each_http_failure_has_a_clear_reason_and_is_retried(make_fleet, server, read_rows, waiting, free_ports):
    closed = f"http://127.0.0.1:{free_ports(1)[0]}"
    cases = {
        "200": ({}, None),
        "409": ({"expectedStatus": [200, 409]}, None),
        "huge": ({}, None),
        "202": ({"expectedStatus": 200}, "answered 202 Accepted; expected 200"),
        "500": ({}, "answered 500 Internal Server Error"),
        "302": ({}, "answered 302 Found; redirects are not followed"),
        "slow": ({"timeout": 3}, "answered 200, but did not finish the answer within 3 s"),
        "hangs": ({"timeout": 3}, "did not answer within 3 s"),
        "limited": ({}, "executionTimeout of 3 s expired"),
        "dies": ({}, "closed the connection without an answer; the request may have been executed"),
        "breaks": ({}, "the answer broke off; the request may have been executed"),
        "down": ({"url": closed}, "cannot be reached: Connection refused"),
    }
    request = {
        "headers": {"Authorization": {"value": "Bearer hunter2"}},
        "secrets": {"key": {"value": 'hunter2"'}},
        "body": '["{{ occurrence_id }}", {{ attempt }}, "{{ secrets.key }}"]',
    }
    jobs = [
        {"name": name, "schedule": "@reboot", "http": {"url": f"{server.url}/{name}/hunter2", **request, **keys}}
        | {"onFailure": {"retry": RETRY}, "executionTimeout": 3 if name == "limited" else None}
        for name, (keys, _) in cases.items()
    ]
    fleet = make_fleet(1, jobs="".join(f"  - {json.dumps(job)}\n" for job in jobs))
    (node,) = fleet.nodes
    node.start()
    fleet.wait_until_whole(60)
    waiting(lambda: node.log.read_text().count(": failed: ") >= 18, 60, "two attempts of each failing job")
    for name, (_, reason) in cases.items():
        reasons = [row["fail_reason"] for row in read_rows(node, name)]
        assert [text and text[-len(reason or "") :] for text in reasons] == ([reason] * 2 if reason else [None])
    (key,) = {headers["Idempotency-Key"] for headers, _ in server.seen["500"]}
    assert [json.loads(body) for _, body in server.seen["500"]] == [[key, 0, 'hunter2"'], [key, 1, 'hunter2"']]
    assert server.seen["200"][0][0]["Authorization"] == "Bearer hunter2"
    assert len(server.seen["dies"]) == 2
    assert "Cookie" not in server.seen["500"][1][0]
    assert "elsewhere" not in server.seen
    assert "[500 stderr] about [redacted]" in node.log.read_text()
    assert "hunter2" not in node.log.read_text()


def test_the_next_leader_follows_a_run_and_reports_its_end(
    make_fleet, server, read_rows, waiting, tmp_path, monkeypatch
):
    info = tmp_path / "site/cronstable_batch-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Name: cronstable-batch\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[cronstable.plugins]\nbatch = cronstable_batch\n")
    monkeypatch.setenv("PYTHONPATH", f"{info.parent}:{EXAMPLE}", prepend=":")
    webhook = {"url": {"value": f"{server.url}/200"}, "body": '["{{ run_id }}", "{{ stdout }}"]'}
    job = {"name": "job", "schedule": "*/2 * * * * * *", "batch": {"url": server.url}, "captureStdout": True}
    job |= {"concurrencyPolicy": "Forbid", "onFailure": {"report": {"webhook": webhook}}}
    fleet = make_fleet(2, jobs=f"  - {json.dumps(job)}\n")

    def list_running():
        return [name for name, run in list(server.runs.items()) if run["exit"] is None]

    def fail_over(number):
        fleet.heal()
        fleet.wait_until_whole(60)
        waiting(list_running, 60, "a run")
        name = list_running()[0]
        run_id = json.loads(server.seen[name][0][1])["CRONSTABLE_RUN_ID"]
        (old,) = fleet.leaders()
        (new,) = [node for node in fleet.nodes if node is not old]
        old.send(number)
        old.wait(30)
        waiting(lambda: f"following run {run_id}" in new.log.read_text(), 60, "the takeover")
        assert list_running() == [name]
        server.runs[name] = {"exit": 3, "log": "begun\nended\n"}
        waiting(lambda: any(run_id.encode() in body for _, body in server.seen["200"]), 60, "the report")
        assert [row["exit_code"] for row in read_rows(new, "job") if row["run_id"] == run_id] == [3]
        assert len(server.seen[name]) == 1
        return [run_id, "begun\nended\n"]

    expected = [fail_over(number) for number in [signal.SIGKILL, signal.SIGTERM] * KILLS]
    reports = [json.loads(body) for _, body in server.seen["200"]]
    assert [report for report in reports if report[0] in dict(expected)] == expected

"""Real daemons take over the runs of the author guide's runner."""

import json
import signal
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.integration.daemon import wait_until
from tests.live.fleet import ROUNDS, call

pytestmark = [pytest.mark.integration, pytest.mark.release]

EXAMPLE = Path(__file__).parents[2] / "example/plugin-runner/src"


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *arguments):
        """Log nothing, because a request can arrive after its test has ended."""

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def record(self):
        name = self.path.split("/")[1]
        self.server.seen[name].append((self.headers, self.rfile.read(int(self.headers["content-length"]))))
        return name

    def do_POST(self):
        self.record()
        self.answer(200)

    def do_PUT(self):
        self.server.runs.setdefault(self.record(), {"exit": None, "log": "begun\n"})
        self.answer(201)

    def do_GET(self):
        run = self.server.runs.get(self.path[1:])
        self.answer(200 if run else 404, json.dumps(run).encode())


@pytest.fixture
def server(free_ports):
    with ThreadingHTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.seen, server.runs, server.url = defaultdict(list), {}, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_the_next_leader_follows_a_run_and_reports_its_end(make_fleet, server, tmp_path, monkeypatch):
    info = tmp_path / "site/cronstable_batch-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Name: cronstable-batch\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[cronstable.plugins]\nbatch = cronstable_batch\n")
    monkeypatch.setenv("PYTHONPATH", f"{info.parent}:{EXAMPLE}", prepend=":")
    webhook = {"url": {"value": f"{server.url}/report"}, "body": '["{{ run_id }}", "{{ stdout }}"]'}
    job = {"name": "job", "schedule": "*/2 * * * * * *", "batch": {"url": server.url}, "captureStdout": True}
    job |= {"concurrencyPolicy": "Forbid", "onFailure": {"report": {"webhook": webhook}}}
    fleet = make_fleet(2, jobs=f"  - {json.dumps(job)}\n")

    def list_running():
        return [name for name, run in list(server.runs.items()) if run["exit"] is None]

    def fail_over(number):
        fleet.heal()
        fleet.wait_until_whole(60)
        wait_until(list_running, 60, "a run")
        name = list_running()[0]
        run_id = json.loads(server.seen[name][0][1])["CRONSTABLE_RUN_ID"]
        (old,) = fleet.leaders()
        (new,) = [node for node in fleet.nodes if node is not old]
        old.send(number)
        old.wait(30)
        wait_until(lambda: f"following run {run_id}" in new.log.read_text(), 60, "the takeover")
        assert list_running() == [name]
        server.runs[name] = {"exit": 3, "log": "begun\nended\n"}
        wait_until(lambda: any(run_id.encode() in body for _, body in server.seen["report"]), 60, "the report")
        assert [
            row["exit_code"] for row in call(new, "/jobs/job/runs?limit=50")["runs"] if row["run_id"] == run_id
        ] == [3]
        assert len(server.seen[name]) == 1
        return [run_id, "begun\nended\n"]

    expected = [fail_over(number) for number in [signal.SIGKILL, signal.SIGTERM] * ROUNDS]
    reports = [json.loads(body) for _, body in server.seen["report"]]
    assert [report for report in reports if report[0] in dict(expected)] == expected

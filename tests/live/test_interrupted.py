"""Kills the leader and its running jobs, on real daemons with shared state."""

import json
import os
import signal
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import pytest

from cronstable_builtin.check_ins.observer import make_run_uuid

pytestmark = [
    pytest.mark.integration,
    pytest.mark.release(
        "tests/scenarios/recovery/test_interrupted_runs.py",
        "tests/live/test_upgrade.py::test_one_version_reports_and_adopts_the_runs_of_the_other",
    ),
]

POLICIES = ("skip", "rerun")
KILLS = int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "1"))
SCRIPT = """
if rm $CRONSTABLE_JOB_NAME.armed 2>/dev/null; then
  echo $CRONSTABLE_JOB_NAME $CRONSTABLE_RUN_ID $CRONSTABLE_OCCURRENCE_ID $CRONSTABLE_NODE $$ >> hanging
  sleep 120
fi
echo $CRONSTABLE_OCCURRENCE_ID $CRONSTABLE_ATTEMPT >> completed
"""


@pytest.fixture
def receiver(free_ports):
    """Serve HTTP, and provide the address and a count of the requests by path and body."""
    requests = Counter()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            requests[self.path, self.rfile.read(int(self.headers["content-length"])).decode().strip()] += 1
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", requests
        server.shutdown()


def describe_jobs(directory, url):
    (directory / "job.sh").write_text(SCRIPT)
    common = {
        "command": ["sh", "job.sh"],
        "schedule": "*/2 * * * * * *",
        "workingDirectory": str(directory),
        "monitor": {"url": {"value": url}, "start": False, "success": False},
        "onFailure": {"report": {"webhook": {"url": {"value": f"{url}/report"}, "body": '"{{ run_id }}"'}}},
    }
    jobs = "".join(f"  - {json.dumps({'name': name, 'onUnfinishedClaim': name, **common})}\n" for name in POLICIES)
    return f"{jobs}state:\n  path: {directory}/state\n  topology: shared\n"


def test_each_killed_run_is_shown_everywhere_reported_once_and_rerun_on_request(
    make_fleet, fresh_store, receiver, tmp_path, waiting
):
    url, requests = receiver
    (tmp_path / "state").mkdir()
    fleet = make_fleet(backend_of=fresh_store.section, jobs=describe_jobs(tmp_path, url))

    def read(name):
        path = tmp_path / name
        return [line.split() for line in path.read_text().splitlines()] if path.exists() else []

    def read_rows(node, job, run_id):
        rows = client.get(f"http://127.0.0.1:{node.port}/jobs/{job}/runs?limit=50").json()["runs"]
        return [(row["outcome"], row["fail_reason"], row["node"]) for row in rows if row["run_id"] == run_id]

    def has_settled(job, run_id, occurrence):
        attempts = [attempt for completed, attempt in read("completed") if completed == occurrence]
        pings = requests[f"/fail?rid={make_run_uuid(run_id)}", "interrupted"]
        return (requests["/report", f'"{run_id}"'], pings, attempts) == (1, 1, ["1"] if job == "rerun" else [])

    def is_stored(run_id):
        return any(run_id in json.loads(record).get("b", ()) for record in fresh_store.records())

    def kill_once():
        before = len(read("hanging"))
        for job in POLICIES:
            (tmp_path / f"{job}.armed").touch()
        waiting(lambda: len(read("hanging")) == before + 2, 60, "both jobs to hang")
        runs = read("hanging")[before:]
        waiting(lambda: all(is_stored(run[1]) for run in runs), 30, "the starts to be logged")
        for node in fleet.nodes:
            if any(run[3] == node.name for run in runs):
                node.send(signal.SIGKILL)
                node.wait(10)
        for run in runs:
            os.killpg(int(run[4]), signal.SIGKILL)
        waiting(lambda: all(has_settled(*run[:3]) for run in runs), 60, "the reports and the rerun")
        fleet.heal()
        fleet.wait_until_whole(60)
        for job, run_id, _, name, _ in runs:
            assert [read_rows(node, job, run_id) for node in fleet.nodes] == [[("unknown", "interrupted", name)]] * 3

    with httpx.Client(trust_env=False, timeout=30) as client:
        fleet.heal()
        fleet.wait_until_whole(60)
        for _ in range(KILLS):
            kill_once()
    assert all(has_settled(*run[:3]) for run in read("hanging"))
    assert set(requests.values()) == {1}

"""Real daemons publish tasks to a real Celery worker on Redis, through a failover, a rerun and a warm shutdown."""

import json
import threading
from collections import Counter
from datetime import datetime
from http.server import BaseHTTPRequestHandler, HTTPServer

import httpx
import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import load_support
from tests.live.fleet import ROUNDS

pytestmark = pytest.mark.integration

SERVERS = load_support("celery", "celery_servers.py")


@pytest.fixture
def broker(tmp_path, free_ports):
    with SERVERS["Redis"](tmp_path, free_ports, {}, durable=False) as server, SERVERS["run_worker"](server):
        yield server


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if body := self.rfile.read(int(self.headers["content-length"])):
            self.server.reports.append(json.loads(body))
        self.send_response_only(204)
        self.end_headers()


@pytest.fixture
def receiver(free_ports):
    with HTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.reports = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def to_seconds(text):
    return int(datetime.fromisoformat(text).timestamp())


@pytest.mark.release
def test_no_task_is_doubled_or_lost_without_a_report(broker, receiver, make_fleet):
    # A kill may lose the report of a success, but not that of a failure. The followed task therefore ends with one.
    sections = {"followed": {"args": [2, True], "resultBackend": broker.url}, "accepted": {"args": [0.01]}}
    url = {"value": f"http://127.0.0.1:{receiver.server_port}"}
    end = "{{ 'done' if success or 'EOFError' in fail_reason else outcome }}"
    webhook = {"url": url, "body": json.dumps(["{{ name }}", "{{ scheduled_at }}", end])}
    hooks = {hook: {"report": {"webhook": webhook}} for hook in ("onSuccess", "onFailure")}
    jobs = [
        {"name": name, "schedule": "* * * * * * *", "celery": {"task": "shop.stamp", "broker": broker.url, **keys}}
        for name, keys in sections.items()
    ]
    fleet = make_fleet(3, jobs="".join(f"  - {json.dumps(job | hooks)}\n" for job in jobs))

    def list_tasks():
        names = ("cronstable_job_name", "cronstable_scheduled_at", "cronstable_fence")
        stamps = (map(json.loads(stamp).get, names) for stamp in broker.call("LRANGE", "stamps", 0, -1))
        return [(job, to_seconds(at), fence) for job, at, fence in stamps]

    def list_reports():
        return [(job, to_seconds(at), outcome) for job, at, outcome in receiver.reports]

    def wait_for_term(number):
        def count_terms():
            return len({fence for job, _, fence in list_tasks() if job == "followed"})

        wait_until(lambda: count_terms() >= number, 60, "a task from the leader")

    for kill in range(ROUNDS):
        fleet.heal()
        fleet.wait_until_whole(60)
        wait_for_term(kill + 1)
        (leader,) = fleet.leaders()
        leader.kill()
    wait_for_term(ROUNDS + 1)

    times = [at for _, at, _ in list_tasks()]
    due = {(job, at) for job in sections for at in range(min(times), max(times) + 1)}

    def list_unexplained():
        executed, reported = {task[:2] for task in list_tasks()}, list_reports()
        failed = {(job, at) for job, at, outcome in reported if outcome != "done"}
        ended = {(job, at) for job, at, _ in reported}
        return [run for run in due - failed if run not in executed or (run[0] == "followed" and run not in ended)]

    try:
        wait_until(lambda: not list_unexplained(), 60, "each task's execution and end, or a report of its loss")
    finally:
        print(len(due), "due; unexplained:", list_unexplained(), Counter(row[::2] for row in list_reports()))
    assert set(Counter(task[:2] for task in list_tasks()).values()) == {1}
    assert {outcome for _, _, outcome in list_reports()} <= {"done", "unknown"}
    assert any("job followed: following run" in node.log.read_text() for node in fleet.nodes)


def start_daemon(make_fleet, url, schedule, **keys):
    """Start one daemon with one job, and return a function that calls the job's routes."""
    job = {"name": "job", "schedule": schedule, "celery": {"broker": url, "resultBackend": url, **keys}}
    fleet = make_fleet(1, jobs=f"  - {json.dumps(job)}\n")
    fleet.start()
    base = f"http://127.0.0.1:{fleet.wait_for_leader(60).port}/jobs/job"
    keys = {"headers": {"accept": "application/json"}, "trust_env": False, "timeout": 40}
    return lambda method, path, body=None: httpx.request(method, base + path, json=body, **keys).json()


def list_outcomes(call, run_id):
    return [row["outcome"] for row in call("GET", "/runs")["runs"] if row["run_id"] == run_id]


@pytest.mark.endurance
def test_a_manual_start_for_the_time_of_a_failed_run_gets_its_own_result(broker, make_fleet):
    call = start_daemon(make_fleet, broker.url, "*/5 * * * * * *", task="shop.wait")

    def finish_next(known, code):
        def list_new():
            return set(broker.call("KEYS", "celery-task-meta-*")) - known

        wait_until(list_new, 60, "a task")
        for key in list_new():
            broker.call("RPUSH", key.replace(b"celery-task-meta-", b"end:"), json.dumps([code, ""]))
            known.add(key)

    def list_failures():
        return [row for row in call("GET", "/runs")["runs"] if row["outcome"] == "failure"]

    known = set()
    finish_next(known, 1)
    wait_until(list_failures, 60, "the failure")
    run_id = call("POST", "/start", {"scheduledAt": list_failures()[0]["scheduled_at"]})["run_id"]
    while not list_outcomes(call, run_id):
        finish_next(known, 0)
    assert list_outcomes(call, run_id) == ["success"]


@pytest.mark.endurance
def test_the_result_of_a_draining_worker_corrects_the_lost_run(tmp_path, free_ports, make_fleet):
    with SERVERS["Redis"](tmp_path, free_ports, {}, durable=False) as server, SERVERS["run_worker"](server) as worker:
        call = start_daemon(make_fleet, server.url, "@yearly", task="shop.wait", lostAfter=2)
        run_id = call("POST", "/start")["run_id"]
        server.wait_for(lambda: any(client["cmd"] == "blpop" for client in server.call("CLIENT LIST")))
        worker.terminate()
        wait_until(lambda: list_outcomes(call, run_id), 60, "the loss")
        (row,) = call("GET", "/runs")["runs"]
        assert (row["outcome"], "draining" in row["fail_reason"]) == ("failure", True)
        server.call("RPUSH", f"end:{row['handle']}", json.dumps([0, ""]))
        wait_until(lambda: list_outcomes(call, run_id) == ["success"], 60, "the correction")


def test_a_task_gets_its_date(broker, make_fleet):
    call = start_daemon(make_fleet, broker.url, "@yearly", task="shop.stamp", args=[0.01])
    call("POST", "/start", {"scheduledAt": "2026-01-01T00:00:00Z"})
    wait_until(lambda: broker.call("LLEN", "stamps"), 60, "the task")
    headers = json.loads(broker.call("LINDEX", "stamps", 0))
    assert (headers["cronstable_scheduled_date"], headers["cronstable_timezone"]) == ("2026-01-01", "UTC")

"""``cronstable-once`` on real stores, and under gunicorn with APScheduler."""

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

import httpx
import pytest
import yaml

from tests.compatibility.replay import open_store
from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration
EXAMPLE = Path(__file__).parents[2] / "example/plugin-state/src"


def run(*arguments, timeout=240):
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def list_outcomes(config, name):
    text = run("-m", "cronstable", "once", name, "-c", config, "--list", "--json", "--limit", 1000)
    return {
        int(datetime.fromisoformat(row["scheduled_at"]).timestamp()): row["outcome"] for row in json.loads(text)["runs"]
    }


def on_stores(*in_ci):
    names = ["directory", "postgres", "redis", "etcd", "sqlite"]
    cases = [name if name in in_ci else pytest.param(name, marks=pytest.mark.release) for name in names]
    return pytest.mark.parametrize("config", cases, indirect=True)


@pytest.fixture
def config(request, memory_path, free_ports, monkeypatch):
    """Return a configuration with only the ``state`` section of each store. SQLite is the example plugin."""
    path = memory_path / "once.yaml"
    with open_store("single" if request.param == "sqlite" else request.param, memory_path, free_ports) as store:
        store.add_state()
        state = store.sections["state"]
        if request.param == "sqlite":
            (metadata := memory_path / "example-1.0.dist-info").mkdir()
            (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: example\nVersion: 1.0\n")
            (metadata / "entry_points.txt").write_text("[cronstable.plugins]\nsqlite-state = cronstable_sqlite_state\n")
            monkeypatch.setenv("PYTHONPATH", f"{memory_path}{os.pathsep}{EXAMPLE}")
            state = {"backend": "sqlite", "sqlite": {"path": str(memory_path / "state.db")}}
        path.write_text(yaml.safe_dump({"state": state | {"slotTtlSeconds": 5}}))
        yield path


@on_stores("directory", "postgres")
@pytest.mark.parametrize(("count", "share"), [(3, 0), pytest.param(200, 0.25, marks=pytest.mark.endurance)])
def test_eight_processes_start_each_occurrence_once_or_list_it_as_lost(config, count, share):
    first = (int(time.time()) // 60 - count - 2) * 60
    text = run(Path(__file__).with_name("once_race.py"), config, first, count, share, timeout=240 + 7 * count)
    events = [json.loads(line) for line in text.splitlines()]
    starts = [(event[1], event[2]) for event in events if event[0] == "start"]
    started, killed = dict(starts), {event[1] for event in events if event[0] == "kill"}
    outcomes = list_outcomes(config, "race")
    assert len(started) == len(starts)
    assert starts == sorted(starts, key=lambda start: start[1]) == sorted(starts)
    for at in range(first, first + 60 * count, 60):
        allowed = {("success", True), *([("lost", True), ("lost", False)] if at in killed else [])}
        assert (outcomes[at], at in started) in allowed
    assert outcomes[first + 60] == "lost"
    print(Counter((outcome, at in started) for at, outcome in outcomes.items() if at < first + 60 * count), len(killed))


@contextmanager
def run_gunicorn(directory, *options):
    """Serve the ``app.py`` of a directory on the Unix socket ``socket`` there."""
    environ = {**os.environ, "HOME": str(directory), "XDG_RUNTIME_DIR": str(directory)}
    command = [sys.executable, "-m", "gunicorn", *options, "--timeout", "200", "--bind", "unix:socket", "app"]
    with subprocess.Popen(command, cwd=directory, env=environ, start_new_session=True) as server:
        try:
            yield
            server.terminate()
            server.wait(200)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


APPLICATION = """
import os
from apscheduler.schedulers.background import BackgroundScheduler
from cronstable_once import Once

once = Once("once.yaml")
scheduler = BackgroundScheduler(timezone="UTC")


@scheduler.scheduled_job("cron", second="*/2", args=["starts"], misfire_grace_time=60)
@once("invoices", schedule="*/2 * * * * * *")
def make_invoices(file: str) -> None:
    with open(file, "a") as starts:
        starts.write(f"{once.current.scheduled_at.timestamp():.0f} {os.getpid()}\\n")


scheduler.start()
open(f"worker-{os.getpid()}", "w").close()


def application(environ, start_response):
    start_response("204 No Content", [])
    return []
"""


def test_four_gunicorn_workers_run_each_occurrence_once_while_they_are_replaced(memory_path):
    (memory_path / "app.py").write_text(APPLICATION)
    (config := memory_path / "once.yaml").write_text(f"state: {{path: {memory_path}/state}}\n")
    (file := memory_path / "starts").touch()

    def read_starts():
        return [tuple(map(int, line.split())) for line in file.read_text().splitlines(keepends=True) if "\n" in line]

    def list_workers():
        return {int(path.name.removeprefix("worker-")) for path in memory_path.glob("worker-*")}

    def wait_for_start(workers):
        wait_until(lambda: len(list_workers()) >= workers, 200, f"{workers} workers")
        known = len(read_starts())
        wait_until(lambda: len(read_starts()) > known, 200, "another start")

    with run_gunicorn(memory_path, "--workers", "4"):
        wait_for_start(4)
        for count, pid in enumerate(list_workers(), 5):
            os.kill(pid, signal.SIGTERM if count % 2 else signal.SIGKILL)
            wait_for_start(count)
    times, outcomes = [at for at, _ in read_starts()], list_outcomes(config, "invoices")
    assert len(times) == len(set(times))
    assert {at for at, outcome in outcomes.items() if outcome == "success"} <= set(times) <= set(outcomes)
    assert "success" in outcomes.values()
    print(sorted(outcomes.items()), read_starts())


GEVENT_APPLICATION = """
import asyncio, json, os, time
from datetime import UTC, datetime
from apscheduler.schedulers.background import BackgroundScheduler
from cronstable_once import Once

once, active = Once("once.yaml"), {}


def has_event_loop():
    # Django refuses each query if this is true.
    return asyncio._get_running_loop() is not None


def work():
    active[once.current.name] = has_event_loop()
    while not os.path.exists("finish"):
        time.sleep(0.01)
    del active[once.current.name]


def application(environ, start_response):
    if environ["PATH_INFO"] == "/start":
        scheduler = BackgroundScheduler(timezone="UTC", job_defaults={"misfire_grace_time": None})
        for name in ("backup", "invoices"):
            scheduler.add_job(once(name, scheduled_at=datetime(2026, 1, 5, tzinfo=UTC), no_overlap=True)(work))
        scheduler.start()
    start_response("200 OK", [])
    return [json.dumps({"request": has_event_loop(), **active}).encode()]
"""


@on_stores("postgres")
@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_a_gevent_worker_runs_two_jobs_and_serves_requests_meanwhile(config, memory_path, options):
    (memory_path / "app.py").write_text(GEVENT_APPLICATION)
    client = httpx.Client(transport=httpx.HTTPTransport(uds="socket", retries=10), base_url="http://app", timeout=200)
    with run_gunicorn(memory_path, "--worker-class", "gevent", *options), client:
        wait_until((memory_path / "socket").exists, 200, "gunicorn")
        client.get("/start")
        wait_until(lambda: len(client.get("/").json()) == 3, 200, "both jobs")
        assert client.get("/").json() == {"request": False, "backup": False, "invoices": False}
        (memory_path / "finish").touch()
        for name in ("backup", "invoices"):
            wait_until(lambda name=name: list(list_outcomes(config, name).values()) == ["success"], 200, "the result")

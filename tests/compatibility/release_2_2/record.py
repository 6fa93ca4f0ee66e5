"""Records what release 2.2.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit bef17a9 on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive bef17a9 | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_2.record /tmp/venv/bin/python NEW_DIRECTORY

Each store gets a backup, and a JSON file with its raw contents, the configuration and the release's own answers.
"""

import sys
import time
from pathlib import Path

from tests.compatibility.recording import record_stores, run_release
from tests.compatibility.stores import Single, dump_files
from tests.live.conftest import wait_until

RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 60, "maximumDelay": 60, "backoffMultiplier": 1}}
WINDOW = 30


def format_schedule(*times):
    return [time.strftime("%S %M %H %d %m * %Y", time.gmtime(at)) for at in times]


def hold(name):
    """Return a command that runs until the file ``name`` is deleted."""
    Path(name).touch()
    return f"touch {name}.started; while [ -e {name} ]; do sleep 0.1; done"


def make_jobs(missed, due):
    return [
        {"name": "backlog", "command": hold("run"), "schedule": format_schedule(*missed), "onMissed": "run-all"},
        {"name": "done", "command": "true", "schedule": format_schedule(due)},
        {"name": "parent", "command": "exit 3", "schedule": format_schedule(due), "onFailure": RETRY},
        {"name": "child", "command": "true", "after": ["done", "parent"]},
        {"name": "paused", "command": "true", "schedule": "*/2 * * * * * *"},
        {
            "name": "reported",
            "command": "exit 4",
            "schedule": format_schedule(due),
            "onFailure": {"report": {"shell": {"command": hold("report")}}},
        },
        {
            "name": "export",
            "command": "exit 5",
            "schedule": "@manual",
            "params": {"CITY": {"default": "Bern"}},
            "onFailure": RETRY,
        },
    ]


def wait_for_time(at):
    wait_until(lambda: time.time() >= at, 120, "the time")


def record(python, store):
    """Run two daemons in turn. The downtime between them causes the backlog."""
    store.add_state()
    missed = [int(time.time()) + 35 + second for second in range(3)]
    restart = missed[-1] + WINDOW + 10
    due = restart + 20
    config = {"jobs": make_jobs(missed, due)}
    if "cluster" in store.sections:
        config["cluster"] = {"catchUp": {"window": WINDOW}}

    with run_release(python, store, config) as (daemon, api):
        assert api.get("/version").text == "2.2.0"
        wait_until(lambda: api.get("/jobs/paused/runs").json()["runs"], 60, "the first run")
        api.post("/jobs/paused/pause", json={"durationSeconds": 7200, "note": "maintenance"}).raise_for_status()
        daemon.terminate()
        assert daemon.wait(30) == 0
        assert time.time() < missed[0]

    wait_for_time(restart)
    with run_release(python, store, config) as (daemon, api):
        wait_until(lambda: Path("run.started").exists() and Path("report.started").exists(), 60, "the run and report")
        request = {"json": {"params": {"CITY": "Zürich"}}, "headers": {"Idempotency-Key": "export-1"}}
        api.post("/jobs/export/start", **request).raise_for_status()
        wait_for_time(due + 5)
        runs = {job["name"]: api.get(f"/jobs/{job['name']}/runs").json()["runs"] for job in config["jobs"]}
        if type(store) is Single:
            # Without a claim log, only an orderly stop stores a wait. The stop needs the end of the active run.
            daemon.terminate()
            wait_for_time(time.time() + 1)
            Path("run").unlink()
            assert daemon.wait(60) == 0
    files = {} if isinstance(store, Single) else dump_files()
    return {"config": config, "missed": missed, "due": due, "ended": time.time(), "runs": runs, "files": files}


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])

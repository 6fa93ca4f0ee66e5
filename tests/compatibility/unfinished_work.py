"""Makes a released daemon leave unfinished work in a store. The recordings since 2.2 are built on this."""

import time
from contextlib import contextmanager
from pathlib import Path

from tests.compatibility.recording import run_release
from tests.compatibility.stores import Single, dump_files
from tests.integration.daemon import wait_until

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


def wait_for_start(*names):
    """Wait until the commands of ``hold`` run."""
    wait_until(lambda: all(Path(f"{name}.started").exists() for name in names), 60, f"the start of {names}")


@contextmanager
def leave_work(python, store, version, make_config):
    """Run two daemons in turn. The downtime between them causes the backlog.

    Yield the second daemon, its API and the recording, once the jobs were due. The recording is complete after the
    block. ``make_config`` takes the arguments of ``make_jobs``.
    """
    store.add_state()
    missed = [int(time.time()) + 35 + second for second in range(3)]
    restart = missed[-1] + WINDOW + 10
    due = restart + 20
    config = make_config(missed, due)
    if "cluster" in store.sections:
        config["cluster"] = {"catchUp": {"window": WINDOW}}

    with run_release(python, store, config) as (daemon, api):
        assert api.get("/version").text == version
        wait_until(lambda: api.get("/jobs/paused/runs").json()["runs"], 60, "the first run")
        api.post("/jobs/paused/pause", json={"durationSeconds": 7200, "note": "maintenance"}).raise_for_status()
        daemon.terminate()
        assert daemon.wait(30) == 0
        assert time.time() < missed[0]

    wait_for_time(restart)
    with run_release(python, store, config) as (daemon, api):
        wait_for_start("run", "report")
        request = {"json": {"params": {"CITY": "Zürich"}}, "headers": {"Idempotency-Key": "export-1"}}
        api.post("/jobs/export/start", **request).raise_for_status()
        wait_for_time(due + 5)
        runs = {job["name"]: api.get(f"/jobs/{job['name']}/runs").json()["runs"] for job in config["jobs"]}
        recording = {"config": config, "missed": missed, "due": due, "runs": runs}
        yield daemon, api, recording
    recording |= {"ended": time.time(), "files": {} if isinstance(store, Single) else dump_files()}

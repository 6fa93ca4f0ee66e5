"""Records what release 2.3.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 88031acc on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 88031acc | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_3.record /tmp/venv/bin/python NEW_DIRECTORY

Each store gets a backup, and a JSON file with its raw contents, the configuration and the release's own answers.
"""

import sys
import time

from tests.compatibility.recording import record_stores
from tests.compatibility.unfinished_work import (
    RETRY,
    format_schedule,
    hold,
    leave_work,
    make_jobs,
    wait_for_start,
    wait_for_time,
)
from tests.integration.daemon import wait_until


def make_config(missed, due):
    """Add a job for each kind of record that 2.3 has introduced or extended, and one that holds a slot."""
    jobs = [
        {
            "name": "busy",
            "command": hold("busy"),
            "schedule": format_schedule(due),
            "pool": "database",
            "concurrencyPolicy": "Forbid",
            "concurrencyScope": "cluster",
        },
        {"name": "queued", "command": "true", "schedule": format_schedule(due + 2), "pool": "database"},
        {
            "name": "repaired",
            "command": f"mkdir failed && exit 6; {hold('repair')}",
            "schedule": format_schedule(due),
            "onFailure": RETRY,
        },
        {
            "name": "alerted",
            "command": "exit 7",
            "schedule": format_schedule(due),
            "params": {"REGION": {"default": "eu"}},
            "alert": {"report": {"shell": {"command": "true"}}},
        },
        {"name": "trimmed", "command": "mkdir succeeded", "schedule": "@manual"},
    ]
    return {
        "jobs": [*make_jobs(missed, due), *jobs],
        "pools": {"database": {"limit": 1}},
        "state": {"maxRunsPerJob": 4, "slotTtlSeconds": 5},
    }


def run_to_the_end(api, job):
    """Start a run, and return its row."""
    run_id = api.post(f"/jobs/{job}/start").raise_for_status().json()["run_id"]

    def find_row():
        return next((row for row in api.get(f"/jobs/{job}/runs").json()["runs"] if row["run_id"] == run_id), None)

    wait_until(find_row, 30, "the end of the run")
    return find_row()


def record(python, store, version="2.3.0", make_config=make_config, act=lambda api, recording: None):
    """A later release passes a larger configuration. Its ``act`` adds records before the daemon is killed."""
    with leave_work(python, store, version, make_config) as (_, api, recording):
        recording["trimmed"] = [run_to_the_end(api, "trimmed") for _ in range(11)]
        act(api, recording)
        api.post("/jobs/repaired/start").raise_for_status()
        wait_for_start("busy", "repair")
        wait_for_time(time.time() + 5)
    assert recording["ended"] < recording["due"] + 30, "the machine is too busy: the retries are almost due"
    return recording


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])

"""Records what release 2.1.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 408771c on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 408771c | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_1.record /tmp/venv/bin/python NEW_DIRECTORY

Each store gets a JSON file with its raw contents and the release's own answers, and a state store also a backup.
"""

import sys
import time
from pathlib import Path

import yaml

from tests.compatibility.recording import record_stores, run_release
from tests.integration.daemon import wait_until

JOBS = ("tick", "paused", "invoice", "greet", "failing")


def act(api):
    """Cause one of each kind of record, and return the release's answers."""

    def read_runs(job):
        return api.get(f"/jobs/{job}/runs").raise_for_status().json()["runs"]

    def start(job, **headers):
        return api.post(f"/jobs/{job}/start", headers=headers).raise_for_status().json()["run_id"]

    assert api.get("/version").text == "2.1.0"
    wait_until(lambda: read_runs("tick") and read_runs("greet"), 60, "the first runs")
    api.post("/jobs/paused/pause", json={"durationSeconds": 7200, "note": "maintenance"}).raise_for_status()
    started = {"invoice": start("invoice", **{"Idempotency-Key": "invoice-1"})}
    started |= {job: start(job) for job in ("failing", "slow")}
    ticks = len(read_runs("tick"))
    wait_until(lambda: len(read_runs("tick")) > ticks, 60, "another run")
    wait_until(lambda: time.time() % 2 > 1, 60, "the idle second between two runs")
    return {"started": started, "runs": {job: read_runs(job) for job in JOBS}}


def record(python, store):
    """Leave a held lease, a pending retry and an active run."""
    with run_release(python, store, yaml.safe_load(Path(__file__).with_name("jobs.yaml").read_bytes())) as (_, api):
        return act(api)


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])

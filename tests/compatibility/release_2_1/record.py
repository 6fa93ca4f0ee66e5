"""Records what release 2.1.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 408771c on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 408771c | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_1.record /tmp/venv/bin/python NEW_DIRECTORY

Each store gets a JSON file with its raw contents and the release's own answers, and a state store also a backup.
"""

import json
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, chdir
from pathlib import Path

import httpx

from conftest import _is_free, _iterate_ports
from tests.compatibility.release_2_1.stores import STORES
from tests.live.conftest import get, wait_until

RELEASE = """
import runpy, socket
socket.gethostname = lambda: "node-a"
runpy.run_module("cronstable", run_name="__main__")
"""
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


def record(python, store, port, target):
    release = [python, "-I", "-c", RELEASE]
    url = f"http://127.0.0.1:{port}"
    store.write_config(web={"listen": [url]})
    with subprocess.Popen([*release, "-c", "cronstable.yaml"]) as daemon:
        try:
            wait_until(lambda: get(port, "/version"), 60, "the daemon")
            with httpx.Client(base_url=url, trust_env=False) as api:
                answers = act(api)
        finally:
            daemon.kill()  # This leaves a held lease, a pending retry and an active run.
    text = json.dumps({**answers, "contents": store.dump()}, indent=1)
    target.with_suffix(".json").write_text(f"{text}\n")
    if "state" in store.sections:
        backup = target.with_suffix(".backup.jsonl")
        subprocess.run([*release, "state", "backup", "-c", "cronstable.yaml", backup], check=True)


def main(python, directory, *names):
    directory = Path(directory).absolute()
    directory.mkdir()
    ports = filter(_is_free, _iterate_ports())
    for name in names or STORES:
        with tempfile.TemporaryDirectory() as scratch, chdir(scratch), ExitStack() as stack:
            store = STORES[name](stack, lambda count: [next(ports) for _ in range(count)])
            record(python, store, next(ports), directory / name)


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Records what release 2.6.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit bde8733c on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive bde8733c | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_6.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.5, and adds a cluster in which one node has missed a deployment.
"""

import sys
import time
from pathlib import Path

from tests.compatibility.recording import MAIN, record_stores, run_release
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5.record import SINGLE_DAEMONS
from tests.compatibility.stores import Directory, Etcd
from tests.compatibility.unfinished_work import format_schedule, wait_for_time
from tests.integration.daemon import wait_until


def record(python, store, version="2.6.0", act=release_2_4.act):
    if isinstance(store, Etcd):
        store.sections["cluster"]["etcd"]["ttl"] = 9  # With less, requests time out on a busy machine.
    return release_2_4.record(python, store, version, act)


def record_missed_deployment(python, store, directory):
    """Add a job on node-a only, and wait until ``notify`` has told of it. Another job and its retry fail."""
    due = int(time.time()) + 120
    notify = {"events": ["job_set_difference", "job_set_recovery"], "report": {"shell": {"command": "touch told"}}}
    flaky = {
        "name": "flaky",
        "command": "exit 1",
        "schedule": format_schedule(due, due + 600, due + 660),
        "onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}},
        "alert": {"afterFailures": 3, "report": {"shell": {"command": "true"}}},
    }
    added = {"name": "added", "command": "true", "schedule": format_schedule(due, due + 600), "onMissed": "run-all"}
    old, new = ({"jobs": jobs, "notify": notify} for jobs in ([flaky], [flaky, added]))
    with run_release(python, store, old, MAIN.replace("node-a", "node-b"), "old.yaml") as (_, stale):
        wait_for_time(time.time() + 15)
        with run_release(python, store, new):
            wait_until(lambda: stale.post("/drain").is_success, 60, "the handover")
            wait_until(Path("told").exists, 400, "the message")
            wait_for_time(time.time() + 5)
    release_2_4.RESERVE.unlink(missing_ok=True)
    return {"config": new, "old_config": old, "due": due}


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], [("missed-deployment", record_missed_deployment)], Directory)

"""Records what release 2.8.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 97b5533c on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 97b5533c | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    export STATE_DIRECTORY=$(mktemp -d)
    .venv/bin/python -m tests.compatibility.release_2_8.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.7, and adds a store that ``state restore`` has filled. additions.py has the fields that
only a fault or a rare edit leaves.
"""

import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

from tests.compatibility.recording import MAIN, record_stores, run_release
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5.record import SINGLE_DAEMONS
from tests.compatibility.release_2_6 import record as release_2_6
from tests.compatibility.release_2_7 import record as release_2_7
from tests.compatibility.stores import Directory
from tests.integration.daemon import wait_until


def record_copy(python, store, directory):
    """Back up the state of a leader that has not stopped in order, and restore it into an empty store."""
    job = {"name": "export", "command": "true", "schedule": "@manual"}
    config = {"jobs": [job], "notify": {"events": ["store_rollback"], "report": {"shell": {"command": "true"}}}}
    state = [python, "-I", "-c", MAIN, "state"]
    with run_release(python, store, config):
        wait_until(lambda: [*Path("store/state").rglob("*stamp*.json")], 60, "the stamp")
    subprocess.run([*state, "backup", "-c", "cronstable.yaml", "backup.jsonl"], check=True)
    shutil.rmtree("store")
    subprocess.run([*state, "restore", "-c", "cronstable.yaml", "backup.jsonl"], check=True)
    release_2_4.RESERVE.unlink(missing_ok=True)
    return {"config": config}


CLUSTERS = (*release_2_7.CLUSTERS, ("copy", record_copy))


if __name__ == "__main__":
    record_stores(partial(release_2_6.record, version="2.8.0", act=release_2_7.act), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], CLUSTERS, Directory)

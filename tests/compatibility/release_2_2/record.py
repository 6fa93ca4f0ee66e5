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

from tests.compatibility.recording import record_stores
from tests.compatibility.stores import Single
from tests.compatibility.unfinished_work import leave_work, make_jobs, wait_for_time


def record(python, store):
    with leave_work(python, store, "2.2.0", lambda *times: {"jobs": make_jobs(*times)}) as (daemon, _, recording):
        if type(store) is Single:
            # Without a claim log, only an orderly stop stores a wait. The stop needs the end of the active run.
            daemon.terminate()
            wait_for_time(time.time() + 1)
            Path("run").unlink()
            assert daemon.wait(60) == 0
    return recording


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])

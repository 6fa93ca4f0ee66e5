"""Records what release 2.9.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit b729764d on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive b729764d | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    export STATE_DIRECTORY=$(mktemp -d)
    .venv/bin/python -m tests.compatibility.release_2_9.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.8. additions.py has the fields that 2.9 has added, and from_cron.py has the output of
``import crontab --all``.
"""

import sys
from functools import partial

from tests.compatibility.recording import record_stores
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5.record import SINGLE_DAEMONS
from tests.compatibility.release_2_6 import record as release_2_6
from tests.compatibility.release_2_7 import record as release_2_7
from tests.compatibility.release_2_8.record import CLUSTERS
from tests.compatibility.stores import Directory

if __name__ == "__main__":
    record_stores(partial(release_2_6.record, version="2.9.0", act=release_2_7.act), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], CLUSTERS, Directory)

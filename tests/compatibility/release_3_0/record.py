"""Records what release 3.0.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 16421a3c on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 16421a3c | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    export STATE_DIRECTORY=$(mktemp -d)
    .venv/bin/python -m tests.compatibility.release_3_0.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.9, and adds three daemons that share the default store. additions.py has the fields that
3.0 has added, and the node's copy. job_sets.py has the IDs of hand-written files. The same commit gave answers.jsonl,
as ../answers.py describes. openapi.json is its GET /openapi.json.
"""

import sys
from contextlib import ExitStack, chdir, contextmanager
from functools import partial
from pathlib import Path

from tests.compatibility.recording import MAIN, record_stores, run_release
from tests.compatibility.release_2_3.record import run_to_the_end
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5 import record as release_2_5
from tests.compatibility.release_2_6 import record as release_2_6
from tests.compatibility.release_2_7 import record as release_2_7
from tests.compatibility.release_2_8.record import CLUSTERS
from tests.compatibility.stores import Directory, Store

SHOP = {"name": "export", "command": "echo $TENANT", "schedule": "0 0 29 2 *"}
MAIL = {"name": "digest", "command": "true", "schedule": "0 0 29 2 *"}
CONTAINERS = {
    "default": {"job": SHOP, "environ": {"TENANT": "eu"}},
    "default-2": {"job": SHOP, "environ": {"TENANT": "us"}},
    "default-3": {"job": MAIL, "environ": {}},
}
"""The daemons on one volume, by the deployment that each gets. Their files have the same path."""


class NoSections(Store):
    """A file without ``state`` and ``cluster``."""

    def __init__(self):
        self.sections = {}


def make_main(container):
    """Return the program of a container whose volume is the folder ``store``."""
    environ = {**container["environ"], "STATE_DIRECTORY": str(Path("store").absolute())}
    return f"import os; os.environ.update({environ!r}){MAIN}"


@contextmanager
def run_container(python, name, container):
    """Like ``run_release``. The daemon works in the new folder ``name``, which has its file."""
    main, config = make_main(container), {"jobs": [container["job"]]}
    Path(name).mkdir()
    with ExitStack() as stack:
        with chdir(name):
            started = stack.enter_context(run_release(python, NoSections(), config, main, release_2_7.CONFIG_PATH))
        yield started


def record_owners(python, store, directory):
    """Start the containers beside each other, and let each run its job."""
    containers, daemons = {}, []
    with ExitStack() as stack:
        for name, container in CONTAINERS.items():
            daemon, api = stack.enter_context(run_container(python, name, container))
            containers[name] = container | {"run": run_to_the_end(api, container["job"]["name"])}
            daemons.append(daemon)
        for daemon in daemons:
            daemon.terminate()
            assert daemon.wait(30) == 0
    assert sorted(file.stem for file in Path("store/state").glob("*.owner")) == [*CONTAINERS]
    for reserve in Path("store").rglob("reserve"):
        reserve.unlink()
    return {"containers": containers}


SINGLE_DAEMONS = (*release_2_5.SINGLE_DAEMONS, ("owners", record_owners))


if __name__ == "__main__":
    record_stores(partial(release_2_6.record, version="3.0.0", act=release_2_7.act), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], CLUSTERS, Directory)

"""Records what release 2.7.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 915c0f7b on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 915c0f7b | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    export STATE_DIRECTORY=$(mktemp -d)
    .venv/bin/python -m tests.compatibility.release_2_7.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.6 with their lists of actions, and adds a cluster whose store is restored from a backup.
"""

import shutil
import signal
import sys
import time
from functools import partial
from pathlib import Path

from tests.compatibility.recording import MAIN, record_stores, run_release
from tests.compatibility.release_2_3.record import run_to_the_end
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5.record import SINGLE_DAEMONS
from tests.compatibility.release_2_6 import record as release_2_6
from tests.compatibility.stores import Directory, dump_files
from tests.compatibility.unfinished_work import format_schedule, wait_for_time
from tests.integration.daemon import wait_until

CONFIG_PATH = "/proc/self/cwd/cronstable.yaml"
"""The name of a node's file depends on the configuration's path. This path is the same in every working directory."""
OWN_HOME = """
import os
os.environ.update(HOME=os.path.abspath("home"), STATE_DIRECTORY="", XDG_STATE_HOME="")
"""


def read_actions(api):
    return api.get("/actions").raise_for_status().json()


def act(api, recording):
    release_2_4.act(api, recording)
    recording["actions"] = read_actions(api)


def leave_actions(daemon, api):
    """Leave a reload, a pattern, a name, reasons, and a refused and a forced action."""
    file = Path(CONFIG_PATH)
    file.write_text(file.read_text().replace("echo first", "echo second"))
    daemon.send_signal(signal.SIGHUP)
    wait_until(lambda: read_actions(api)["actions"], 30, "the reload")
    run_to_the_end(api, "export")
    api.post("/pause", json={"patterns": ["ex*"], "by": "Zoë", "reason": "new disks"}).raise_for_status()
    api.post("/resume", json={"all": True, "reason": "done"}).raise_for_status()
    assert api.post("/jobs/export/cancel").is_client_error
    assert api.post("/jobs/nightly/rerun", json={"force": True}).is_client_error


def record_restore(python, store, directory):
    """Restore a backup that lacks one night. node-a notices that, while node-b stays down."""
    due = int(time.time()) + 75
    night = {"command": "touch $CRONSTABLE_JOB_NAME.ran", "schedule": format_schedule(due), "onMissed": "run-all"}
    jobs = [
        {"name": "nightly", **night},
        {"name": "cleanup", "clusterPolicy": "EveryNode", **night},
        {"name": "export", "command": "echo first", "schedule": "@manual"},
    ]
    config = {"jobs": jobs, "notify": {"events": ["store_rollback"], "report": {"shell": {"command": "touch told"}}}}
    run_a = partial(run_release, python, store, config, OWN_HOME + MAIN, CONFIG_PATH)
    run_b = partial(run_release, python, store, config, MAIN.replace("node-a", "node-b"), "b.yaml")

    with run_a() as (daemon, api):
        wait_until(lambda: api.get("/cluster").json().get("is_leader"), 60, "the election")
        leave_actions(daemon, api)
        jobs[-1]["command"] = "echo second"
        with run_b():
            wait_for_time(time.time() + 15)
    release_2_4.RESERVE.unlink(missing_ok=True)
    backup = store.dump()
    assert time.time() < due - 15, "the machine is too busy: the night is almost due"

    with run_a(), run_b():
        wait_until(Path("nightly.ran").exists, 120, "the night")
        wait_for_time(time.time() + 5)
    restored = {"at": time.time(), "contents": backup, "home": dump_files("home")}
    shutil.rmtree("store")
    store.load(backup)

    with run_a() as (_, api):
        wait_until(Path("told").exists, 120, "the message")
        run_to_the_end(api, "export")
        wait_for_time(time.time() + 15)
        answers = {"actions": read_actions(api), "audit": api.get("/audit", params={"from": due}).json()}
    release_2_4.RESERVE.unlink(missing_ok=True)
    return {"config": config, "config_path": CONFIG_PATH, "due": due, "restored": restored, **answers}


CLUSTERS = (("missed-deployment", release_2_6.record_missed_deployment), ("restore", record_restore))


if __name__ == "__main__":
    record_stores(partial(release_2_6.record, version="2.7.0", act=act), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], CLUSTERS, Directory)

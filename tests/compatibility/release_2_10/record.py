"""Records what release 2.10.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 3ad36d14 on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 3ad36d14 | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    export STATE_DIRECTORY=$(mktemp -d)
    .venv/bin/python -m tests.compatibility.release_2_10.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.9, and adds a single daemon whose file relies on the defaults. additions.py has the
fields that 2.10 has added, and job_sets.py has the IDs of hand-written files.
"""

import signal
import sys
import time
from functools import partial
from pathlib import Path

from cronstable_daemon.engine.schedule.rules.reboot import BOOT_ID_PATH
from tests.compatibility.recording import record_stores, run_release
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.release_2_5 import record as release_2_5
from tests.compatibility.release_2_6 import record as release_2_6
from tests.compatibility.release_2_7 import record as release_2_7
from tests.compatibility.release_2_8.record import CLUSTERS
from tests.compatibility.stores import Directory
from tests.compatibility.unfinished_work import wait_for_time
from tests.integration.daemon import wait_until

RETRY_DELAY = 300


def format_daily(*times):
    return [time.strftime("%S %M %H * * * *", time.gmtime(at)) for at in times]


def make_plain_config(due):
    """Return a file that writes no key whose default has changed after 2.10."""
    report = {"report": {"shell": {"command": "touch told"}}}
    retry = {"maximumRetries": 1, "initialDelay": RETRY_DELAY, "maximumDelay": RETRY_DELAY}
    jobs = [
        {"name": "boot", "command": "true", "schedule": "@reboot"},
        {"name": "paused", "command": "true", "schedule": format_daily(*due["paused"]), "onMissed": "run-all"},
        {"name": "stopped", "command": "true", "schedule": format_daily(due["stopped"])},
        {"name": "frozen", "command": "true", "schedule": format_daily(due["frozen"])},
        {"name": "flaky", "command": "exit 1", "schedule": format_daily(due["flaky"]), "onFailure": {"retry": retry}},
    ]
    return {"defaults": {"alert": report}, "jobs": jobs, "notify": report}


def stop(daemon):
    daemon.terminate()
    assert daemon.wait(30) == 0


def record_defaults(python, store, directory):
    """Skip two times in a pause, miss one in a restart and one in a freeze. Stop minutes later, while a retry waits."""
    began = int(time.time())
    due = {"paused": [began + 25, began + 27], "stopped": began + 45, "frozen": began + 80, "flaky": began + 110}
    config = make_plain_config(due)

    with run_release(python, store, config) as (daemon, api):
        api.post("/jobs/paused/pause", json={"durationSeconds": 7200}).raise_for_status()
        wait_for_time(due["paused"][-1] + 3)
        api.post("/jobs/paused/resume").raise_for_status()
        stop(daemon)
    wait_for_time(due["stopped"] + 12)

    with run_release(python, store, config) as (daemon, api):
        wait_for_time(due["frozen"] - 3)
        daemon.send_signal(signal.SIGSTOP)
        wait_for_time(due["frozen"] + 15)
        daemon.send_signal(signal.SIGCONT)
        wait_until(lambda: time.time() > due["frozen"] + 150, 200, "the time of the stop")
        answers = {
            "runs": {job["name"]: api.get(f"/jobs/{job['name']}/runs").json()["runs"] for job in config["jobs"]},
            "actions": release_2_7.read_actions(api),
            "audit": api.get("/audit", params={"from": began}).raise_for_status().json(),
        }
        stop(daemon)
    assert not Path("told").exists()
    release_2_4.RESERVE.unlink(missing_ok=True)
    boot_id = Path(BOOT_ID_PATH).read_text().strip()
    return {"config": config, "began": began, "due": due, "boot_id": boot_id, **answers}


SINGLE_DAEMONS = (*release_2_5.SINGLE_DAEMONS, ("defaults", record_defaults))


if __name__ == "__main__":
    record_stores(partial(release_2_6.record, version="2.10.0", act=release_2_7.act), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)
    if not sys.argv[3:] or "directory" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], CLUSTERS, Directory)

"""Records what release 2.5.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit 1efaa984 on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive 1efaa984 | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_5.record /tmp/venv/bin/python NEW_DIRECTORY

It repeats the recordings of 2.4, and adds a single daemon whose jobs were edited.
"""

import sys
import time
from functools import partial
from pathlib import Path

from tests.compatibility.recording import record_stores, run_release
from tests.compatibility.release_2_4 import record as release_2_4
from tests.compatibility.unfinished_work import format_schedule, hold, wait_for_start, wait_for_time
from tests.integration.daemon import wait_until


def record_edits(python, store, directory):
    """Rename, reschedule and remove a job after its failure. Confirm an interrupted run."""
    due = int(time.time()) + 25

    def make_job(name, command, at=due):
        return {"name": name, "command": command, "schedule": format_schedule(at), "onMissed": "run-all"}

    confirmed = make_job("confirmed", hold("confirmed"))
    before = [make_job("old-name", "exit 1"), make_job("moved", "exit 2"), make_job("removed", "exit 3"), confirmed]
    after = [make_job("new-name", "exit 1"), make_job("moved", "exit 2", due + 86_400), confirmed]
    with run_release(python, store, {"jobs": before}):
        wait_for_start("confirmed")
        wait_for_time(due + 5)
    Path("confirmed").unlink()
    with run_release(python, store, {"jobs": after}) as (_, api):
        wait_until(lambda: api.get("/jobs/confirmed/runs").json()["runs"], 60, "the row of the interrupted run")
        request = {"scheduledAt": time.strftime("%FT%TZ", time.gmtime(due)), "reason": "checked", "succeeded": True}
        api.post("/jobs/confirmed/dismiss", json=request).raise_for_status()
        wait_for_time(time.time() + 5)
        audit = api.get("/audit", params={"from": due}).raise_for_status().json()
    release_2_4.RESERVE.unlink()
    return {"config": {"jobs": after}, "due": due, "audit": audit}


SINGLE_DAEMONS = (("edits", record_edits), *release_2_4.SINGLE_DAEMONS)


if __name__ == "__main__":
    record_stores(partial(release_2_4.record, version="2.5.0"), *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        release_2_4.record_on_files(*sys.argv[1:3], SINGLE_DAEMONS)

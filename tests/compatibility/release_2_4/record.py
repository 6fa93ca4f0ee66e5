"""Records what release 2.4.0 stores. Never record over data/; a new release gets a new folder.

data/ was written by commit bd8d60e1 on etcd 3.4, PostgreSQL 15, Redis 7.0, Consul 1.7 and kube-apiserver 1.34:

    mkdir /tmp/release && git archive bd8d60e1 | tar -x -C /tmp/release
    python3 -m venv /tmp/venv && /tmp/venv/bin/pip install /tmp/release /tmp/release/plugins/*
    export CRONSTABLE_KUBE_APISERVER=~/.cache/cronstable/kubernetes/bin/kube-apiserver
    .venv/bin/python -m tests.compatibility.release_2_4.record /tmp/venv/bin/python NEW_DIRECTORY

Each store gets a backup, and a JSON file with its raw contents, the configuration and the release's own answers.
The single daemon is also recorded with a full disk, and with its logs in a bucket.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import chdir
from pathlib import Path

from tests.compatibility.recording import MAIN, record_stores, run_release
from tests.compatibility.release_2_3 import record as release_2_3
from tests.compatibility.stores import Single
from tests.compatibility.unfinished_work import format_schedule, hold, wait_for_start, wait_for_time
from tests.integration.daemon import wait_until

CRONTAB = "0 0 29 2 * echo archive\n"
ONCE_SCHEDULE = ["--schedule", "0 0 2 1-5 1 * 2024", "--timezone", "UTC"]
RESERVE = Path("store/state/default/tmp/reserve")
FULL_DISK = """
import errno, os

def refuse_when_full(call):
    def checked(*arguments, **keys):
        if os.path.exists("full"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return call(*arguments, **keys)
    return checked

os.link, os.replace = refuse_when_full(os.link), refuse_when_full(os.replace)
"""
"""The store can publish no new file while the file ``full`` exists. It can still overwrite the reserve."""


def make_printing_jobs():
    return [
        {"name": "Printed report", "command": "echo Zürich; echo two words; echo warning >&2", "schedule": "@manual"},
        {"name": "unfinished", "command": f"echo begun; {hold('unfinished')}", "schedule": "@manual"},
    ]


def make_config(missed, due):
    """Add a job that fails twice and then succeeds, a crontab and a folder of logs."""
    config = release_2_3.make_config(missed, due)
    nightly = {
        "name": "nightly",
        "command": "mkdir night-1 || mkdir night-2 || exit 0; exit 8",
        "schedule": format_schedule(due - 2, due, due + 2),
        "onMissed": "run-all",
        "failsWhen": {"producesStderr": False},
        "alert": {"report": {"shell": {"command": "true"}}},
    }
    config["jobs"] += [nightly, *make_printing_jobs()]
    return config | {"include": ["crontab"], "logs": {"path": "store/logs"}}


def leave_logs(api):
    """Leave the log of a finished run and that of an active one. Return the release's page of each, by job."""

    def read_page(job):
        return api.get(f"/jobs/{job}/logs/page").raise_for_status().json()

    api.post("/jobs/unfinished/start").raise_for_status()
    release_2_3.run_to_the_end(api, "Printed report")
    wait_until(lambda: read_page("unfinished")["lines"], 30, "the output")
    return {job: read_page(job) for job in ("Printed report", "unfinished")}


def act(api, recording):
    """Dismiss the first of the two failures. Run and pause the line of the crontab."""
    first = recording["due"] - 2
    request = {"scheduledAt": time.strftime("%FT%TZ", time.gmtime(first)), "reason": "billed by hand"}
    assert api.post("/jobs/nightly/dismiss", json=request).raise_for_status().json()["count"] == 1
    recording["crontab"] = {"text": CRONTAB, "run": release_2_3.run_to_the_end(api, "crontab:1")}
    api.post("/jobs/crontab:1/pause", json={"durationSeconds": 7200, "note": "tapes"}).raise_for_status()
    recording["logs"] = leave_logs(api)


def leave_once_records(python, store):
    """Leave five days: a success, a failure, no call, a killed holder of the lease, and a skip. Return their list."""
    store.add_state()
    store.write_config({"state": {"slotTtlSeconds": 5}})
    once = [python, "-I", "-c", MAIN, "once", "eu/invoices", "-c", "cronstable.yaml"]

    def call(day, command):
        options = [*ONCE_SCHEDULE, f"--scheduled-at=2024-01-0{day}T02:00", "--no-overlap"]
        return [*once, *options, "--", "sh", "-c", command]

    subprocess.run(call(1, "true"), check=True)
    assert subprocess.run(call(2, "exit 9"), check=False).returncode == 9
    with subprocess.Popen(call(4, hold("once"))) as holder:
        try:
            wait_for_start("once")
            subprocess.run(call(5, "true"), check=True)
            rows = json.loads(subprocess.check_output([*once, "--list", "--json"]))
        finally:
            holder.kill()
    return {"schedule": ONCE_SCHEDULE, "listed": rows}


def record(python, store, version="2.4.0", act=act):
    Path("crontab").write_text(CRONTAB)
    once = leave_once_records(python, store)
    recording = release_2_3.record(python, store, version, make_config, act)
    # An unused reserve is 256 KiB of filler. The recording of the full disk has one that is in use.
    RESERVE.unlink(missing_ok=True)
    return recording | {"once": once}


def record_full_disk(python, store, directory):
    """Kill a daemon that has a finished run only in its reserve."""
    due = int(time.time()) + 25
    job = {"name": "nightly", "command": "true", "schedule": format_schedule(due), "onMissed": "run-once"}
    with run_release(python, store, {"jobs": [job]}, FULL_DISK + MAIN):
        wait_for_time(due - 3)
        Path("full").touch()
        wait_until(lambda: b"runs/nightly" in RESERVE.read_bytes(), 60, "the copy of the run's row")
        wait_for_time(time.time() + 2)
    shutil.move(RESERVE, directory / "full-disk.reserve")
    return {"config": {"jobs": [job]}, "due": due, "reserve": str(RESERVE)}


def record_bucket(python, store, directory):
    """Kill a daemon that has uploaded one whole log, and a part of another."""
    config = {"jobs": make_printing_jobs(), "logs": {"url": "file://store/bucket", "spool": "store/spool"}}
    bucket = Path("store/bucket")
    with run_release(python, store, config) as (_, api):
        logs = leave_logs(api)
        wait_until(lambda: [*bucket.rglob("*.log")] and [*bucket.rglob("*.parts/*")], 60, "the uploads")
        wait_for_time(time.time() + 2)
    RESERVE.unlink()
    return {"config": config, "logs": logs}


SINGLE_DAEMONS = (("full-disk", record_full_disk), ("bucket", record_bucket))


def record_on_files(python, directory, recorders=SINGLE_DAEMONS, kind=Single):
    directory = Path(directory).absolute()
    for name, record_one in recorders:
        with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
            store = kind(None, None)
            recording = record_one(python, store, directory) | {"ended": time.time(), "contents": store.dump()}
            (directory / f"{name}.json").write_text(f"{json.dumps(recording, indent=1)}\n")


if __name__ == "__main__":
    record_stores(record, *sys.argv[1:])
    if not sys.argv[3:] or "single" in sys.argv[3:]:
        record_on_files(*sys.argv[1:3])

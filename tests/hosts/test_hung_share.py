"""A node whose NFS server is gone, with jobs that use the share and one that does not."""

import pytest

from tests.hosts.clusters import PERIOD, TICK, expect_each_tick_once, watch_ticks
from tests.hosts.lab import PATIENCE, RECORDS, make_job
from tests.hosts.nfs import SHARE
from tests.integration.daemon import wait_until

PROGRAM = "/mnt/shared/report"
# The exec closes the file, which waits for the server. On many kernels, the process's /proc/PID/stat blocks meanwhile.
WRITER = f"""
import os, time
file = os.open("{SHARE}/data", os.O_WRONLY | os.O_CREAT)
os.write(file, b"a")
print("is open", flush=True)
while not os.path.exists("{RECORDS}/go"):
    time.sleep(1)
os.write(file, b"b")
os.execv("/bin/true", ["true"])
"""


@pytest.mark.nfs
def test_a_hung_share_stops_only_the_jobs_that_use_it(lab):
    (node,) = lab.add("node-a")
    lab.server.write("/mnt/report", f"#!/bin/sh\n{make_job('', '')['command']}\n")
    lab.server.sh("chmod 755 /mnt/report")
    lab.mount(node)
    node.sh(f"ln -s {PROGRAM} /tmp/link")
    jobs = {
        "patient": {"command": [PROGRAM], "executionTimeout": "1h"},
        "timed": {"command": ["/tmp/link"], "executionTimeout": 10},
        "cancelled": {"command": [PROGRAM]},
        "local": {"command": "sleep 600", "executionTimeout": 10},
    }
    writer = {"name": "writer", "schedule": "@reboot", "command": ["python3", "-Sc", WRITER]}
    node.start({"jobs": [TICK, writer, *({"name": name, "schedule": "@manual", **jobs[name]} for name in jobs)]})

    def wait_for(text):
        wait_until(lambda: text in node.read_log(), PATIENCE, text)

    wait_for("is open")
    lab.cut(node)
    (RECORDS / "go").touch()
    for name in jobs:
        node.ask(f"/jobs/{name}/start", {})
    wait_for(f"job cancelled: the start waits for an answer from the program '{PROGRAM}'")
    node.ask("/jobs/cancelled/cancel", {})
    wait_for("job cancelled: cancelled")
    wait_for(f"job timed: failed: timed out after 10 s, with no answer from '{PROGRAM}'")
    wait_for("job local: failed: timed out")
    expect_each_tick_once(lab)
    node.send("TERM")
    wait_for("stopping")
    lab.heal()
    assert node.daemon.wait(PATIENCE) == 0
    assert [name for name in jobs if lab.list_starts(name)] == ["patient"]


@pytest.mark.nfs
@pytest.mark.parametrize("section", ["logs", "state"])
def test_a_share_that_stops_within_a_write_of_the_daemon_stops_no_job(lab, section):
    (node,) = lab.add("node-a")
    lab.mount(node)
    # A working directory makes the daemon wait for the end of each exec.
    job = make_job("tick", TICK["schedule"], "seq 200", captureStdout=True, workingDirectory="/")
    node.start({section: {"path": SHARE}, "jobs": [job]})
    watch_ticks(lab, 2 * PERIOD)
    assert "200" in node.type_in("logs tick")[1].split()
    assert "WARNING" not in node.read_log()
    lab.drop(node, lab.server, "ip length gt 520")  # Only a write is that large.
    watch_ticks(lab, 6 * PERIOD)
    expect_each_tick_once(lab)

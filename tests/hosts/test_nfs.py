"""What only NFS does to a cluster: a server's restart, a dead node's lock, a missing mount and cached files."""

import time

import pytest
from cronstable_logs.names import LogName

from tests.hosts.clusters import PERIOD, TICK, expect_each_tick_once, start_cluster, watch_ticks
from tests.hosts.lab import AS_USER, PATIENCE
from tests.hosts.nfs import SHARE
from tests.integration.daemon import wait_until

pytestmark = pytest.mark.nfs

OWED_TICK = TICK | {"onMissed": "run-all"}
READ_LOGS = f"""
from cronstable_logs.folder import Folder
from cronstable_logs.names import LogName

folder = Folder(lambda: "{SHARE}")
print([part.size for stem in folder.list_logs("job", 9, "~") for part in folder.list_parts(LogName("job", stem))])
"""


def measure_gap(lab, since):
    """Return the seconds until runs start again. Check that those of the gap are caught up."""
    gap = min(start.at for start in watch_ticks(lab, PERIOD) if start.at > since + PERIOD) - since
    watch_ticks(lab, 30)
    expect_each_tick_once(lab)
    return gap


def test_jobs_go_on_after_a_restart_of_the_server(lab):
    start_cluster(lab, "nfs-4.2", 2, jobs=[OWED_TICK])
    watch_ticks(lab, PERIOD)
    lab.stop_server()
    lab.start_server()
    print(f"after the server's restart, runs started again within {measure_gap(lab, time.time()):.0f} s")


def test_the_server_frees_the_lock_of_a_dead_node(lab):
    leader, follower = start_cluster(lab, "nfs-4.2", 2, jobs=[OWED_TICK])
    watch_ticks(lab, PERIOD)
    leader.sh(f"{AS_USER} sh -ec 'exec 3>>{SHARE}/default/leases/cluster%2Fleader.lock; flock 3; sleep 600 &'")
    leader.cut_power()
    print(f"after a power cut under the lock, runs started again within {measure_gap(lab, time.time()):.0f} s")
    assert "a node is dead or frozen while holding it" in follower.read_log()


def test_a_node_names_its_missing_mount_and_starts_once_it_is_there(lab):
    (node,) = lab.add("node-a")
    store = {"path": SHARE, "topology": "shared"}
    node.start({"cluster": {"backend": "filesystem", "filesystem": store}, "state": store, "jobs": [TICK]})
    wait_until(lambda: "is the share mounted?" in node.read_log(), PATIENCE, "the warning")
    print(status := node.type_in("status")[1])
    assert "is the share mounted?" in status
    assert lab.list_starts("tick") == []
    lab.mount(node)
    watch_ticks(lab, PERIOD)


def test_a_shared_folder_of_logs_shows_a_new_log_and_its_new_lines(lab):
    writer, reader = nodes = lab.add("node-a", "node-b")
    for node in nodes:
        lab.mount(node, "3,acregmin=60")  # The guest is too slow for the default of 3 s.
    reader.write("/tmp/read.py", READ_LOGS)
    log = f"{SHARE}/job/{LogName.of('job', 'run', time.time()).stem}.log"
    for expected in "[]", "[5]", "[10]":
        assert reader.sh(f"{AS_USER} python /tmp/read.py").strip() == expected
        writer.sh(f"{AS_USER} sh -ec 'mkdir -p {SHARE}/job; echo line >>{log}'")

"""A rolling upgrade from release 2.0.0 on each of its backends, with leadership moving between the versions."""

import os
import signal
import time
import zipfile

import httpx
import pytest

from cronstable import __version__
from cronstable.plugin.manager import load_plugins
from tests.live.test_gossip import Mesh, settle
from tests.live.test_kubernetes import start_stand_in

pytestmark = pytest.mark.integration

JOB = (
    "  - name: tick\n"
    "    command: 'echo \"$BUILD $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    '    schedule: "* * * * * * *"\n'
)
STEPS = ((0, "new"), (1, "old"), (0, "old-plugins"), (1, "new"), (2, "new"))
"""The node to restart, counted from the first leader, and its next build."""


@pytest.fixture(scope="module")
def builds(released_wheels, tmp_path_factory):
    """The variables that select each build. ``old-plugins`` is the current host with the released plugins."""
    host, plugins = tmp_path_factory.mktemp("host"), tmp_path_factory.mktemp("plugins")
    for name, wheel in released_wheels.items():
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(host if name == "cronstable" else plugins)
    later = [h.plugin.name for h in load_plugins({}).health if h.plugin.distribution not in released_wheels]
    return {
        "old": {"PYTHONPATH": f"{host}{os.pathsep}{plugins}", "CRONSTABLE_DISABLED_PLUGINS": ",".join(later)},
        "old-plugins": {"PYTHONPATH": str(plugins)},
        "new": {},
    }


@pytest.fixture
def roll(builds, monkeypatch, tmp_path, waiting):
    """A function that starts a fleet on the release and restarts its nodes in turn."""
    # In the checkout, ``python -m`` would import the current host.
    monkeypatch.chdir(tmp_path)

    def start(target, build):
        with monkeypatch.context() as patch:
            for name, value in {**builds[build], "BUILD": build}.items():
                patch.setenv(name, value)
            target.start()

    def wait_for_run(fleet):
        now = time.time()
        waiting(lambda: any(at > now for _, _, at in fleet.occurrences()), 60, "a run")

    def roll(fleet, *, gossip=False):
        def wait_until_settled():
            fleet.wait_until_whole(60)
            if gossip:
                settle(fleet, waiting)

        start(fleet, "old")
        wait_until_settled()
        wait_for_run(fleet)
        first = fleet.wait_for_leader(30)
        nodes = sorted(fleet.nodes, key=lambda node: node is not first)
        for node, build in [(nodes[i], build) for i, build in STEPS if i < len(nodes)]:
            node.send(signal.SIGTERM)
            assert node.wait(30) == 0
            fleet.wait_for_leader(30, other_than=node)
            start(node, build)
            wait_until_settled()
            wait_for_run(fleet)
            assert fetch(node, "/version").text == ("2.0.0" if build == "old" else __version__)
            assert len({other.cluster()["job_set_id"] for other in nodes}) == 1
        assert {build for build, _, _ in fleet.occurrences()} == set(builds)
        assert [node.name for node in nodes if "Traceback" in node.log.read_text()] == []
        _, starts = fleet.count_starts()
        assert [at for at, count in starts.items() if count > 1] == []

    return roll


def fetch(node, path):
    return httpx.get(f"http://127.0.0.1:{node.port}{path}", trust_env=False, timeout=30).raise_for_status()


def test_a_store_loses_no_run_and_keeps_the_history(roll, fresh_store, make_fleet, tmp_path):
    url = getattr(fresh_store, "url", None)
    state = f"backend: etcd, etcd: {{endpoints: ['{url}']}}" if url else f"path: {tmp_path}/state"
    fleet = make_fleet(2, backend_of=fresh_store.section, jobs=f"{JOB}state: {{{state}}}\n")
    roll(fleet)
    fleet.expect_each_second_once()
    assert fleet.two_leaders_at() == []
    _, first, _ = fleet.occurrences()[0]
    for node in fleet.nodes:
        runs = fetch(node, "/jobs/tick/runs?limit=1000").json()["runs"]
        assert first[:19] in {run["scheduled_at"][:19] for run in runs if run["outcome"] == "success"}


def test_kubernetes_loses_no_run(roll, make_fleet, tmp_path, free_ports):
    server = start_stand_in(tmp_path, *free_ports(1))
    try:
        fleet = make_fleet(2, backend_of=server.section, jobs=JOB)
        roll(fleet)
        fleet.expect_each_second_once()
        assert fleet.two_leaders_at() == []
    finally:
        server.process.kill()
        server.process.communicate()


def test_gossip_nodes_of_both_versions_agree(roll, make_fleet, tmp_path, free_ports):
    fleet = make_fleet(3, backend_of=Mesh(tmp_path, free_ports(3), links=False).cluster_of, jobs=JOB)
    roll(fleet, gossip=True)  # Gossip has no catch-up, so a handover may skip a run.
    assert fleet.wait_for_leader(30) is fleet.nodes[0]

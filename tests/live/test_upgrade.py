"""A rolling upgrade from the last release and back on each backend, and runs that one build leaves to the other."""

import json
import os
import shutil
import signal
import threading
from collections import Counter
from contextlib import contextmanager, nullcontext, suppress
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import pytest

from cronstable import __version__
from cronstable.plugin.manager import load_plugins
from tests.conftest import LAST_RELEASE
from tests.integration.daemon import SLOW_POLL, wait_for_run_list, wait_until
from tests.live.mesh import Mesh, settle

pytestmark = pytest.mark.integration

MARKED_RELEASE = f"{LAST_RELEASE}+released"
"""The version that the release reports here, because the work tree may have the same number."""
JOBS = """\
  - name: tick
    command: 'echo "$BUILD $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS'
    schedule: "* * * * * * *"
  - name: flaky
    command: |
      echo "$BUILD $CRONSTABLE_ATTEMPT" >> attempts
      timeout 60 sh -c 'until test -e may-end; do sleep 0.05; done'
      test $CRONSTABLE_ATTEMPT = 1
    schedule: "0 0 29 2 *"
    onFailure:
      retry: {maximumRetries: 1, initialDelay: 0.2, maximumDelay: 0.2, backoffMultiplier: 1}
"""
HANG = """
if rm $CRONSTABLE_JOB_NAME.$NODE 2>/dev/null; then
  echo $CRONSTABLE_RUN_ID $$ > $CRONSTABLE_JOB_NAME.$NODE.hangs
  sleep 300
fi
"""


@pytest.fixture(scope="module")
def select_build(build_release, tmp_path_factory):
    """A function that returns the variables that select a build.

    ``old`` is the release, and ``new`` is the work tree. ``old-plugins`` is the new host with the release's plugins.
    """

    @cache
    def unpack():
        """Return the folders of the release's host and plugins. The builds share them, and so their bytecode."""
        host, plugins = tmp_path_factory.mktemp("host"), tmp_path_factory.mktemp("plugins")
        for name, wheel in build_release(LAST_RELEASE).items():
            shutil.unpack_archive(wheel, host if name == "cronstable" else plugins, "zip")
        return host, plugins

    def put_first(*folders):
        return {"PYTHONPATH": os.pathsep.join(filter(None, (*map(str, folders), os.environ.get("PYTHONPATH"))))}

    @cache
    def select(build):
        if build == "new":
            return {}
        host, plugins = unpack()
        if build == "old-plugins":
            return put_first(plugins)
        with (host / "cronstable/__init__.py").open("a") as file:
            file.write(f"__version__ = {MARKED_RELEASE!r}\n")
        wheels = build_release(LAST_RELEASE)
        later = [h.plugin.name for h in load_plugins({}).health if h.plugin.distribution not in wheels]
        return put_first(host, plugins) | {"CRONSTABLE_DISABLED_PLUGINS": ",".join(later)}

    return select


@pytest.fixture
def start(select_build, monkeypatch, tmp_path):
    """A function that starts a node or a fleet on a build."""
    # In the checkout, ``python -m`` would import the current host.
    monkeypatch.chdir(tmp_path)

    def start(target, build):
        with monkeypatch.context() as patch:
            for name, value in {**select_build(build), "BUILD": build}.items():
                patch.setenv(name, value)
            target.start()

    return start


@pytest.fixture
def restart(start):
    """A function that restarts a node on a build, and waits for the cluster's next run."""

    def restart(fleet, node, build, *, gossip=False):
        node.send(signal.SIGTERM)
        assert node.wait(30) == 0
        fleet.wait_for_leader(30, other_than=node)
        start(node, build)
        fleet.wait_until_whole(60)
        if gossip:
            settle(fleet)
        fleet.wait_for_next_run()
        assert is_on(node, build)
        assert len({other.cluster()["job_set_id"] for other in fleet.nodes}) == 1

    return restart


@contextmanager
def carry_pause(leader, successor):
    """Pause ``flaky`` before a handover. Afterwards, check that the successor has the pause, and end it there."""
    fetch(leader, "/jobs/flaky/pause", "POST")
    pause = fetch(leader, "/jobs/flaky").json()["paused"]
    assert pause
    yield
    assert fetch(successor, "/jobs/flaky").json()["paused"] == pause
    fetch(successor, "/jobs/flaky/resume", "POST")


@pytest.fixture
def carry_retry(tmp_path):
    """Like ``carry_pause``, with a retry that waits for the end of the pause. The other build must start it once."""
    attempts, may_end = tmp_path / "attempts", tmp_path / "may-end"
    attempts.touch()
    expected = []  # for each attempt: whether the release starts it, and its number

    def read_attempts():
        return [(build == "old", int(number)) for build, number in map(str.split, attempts.read_text().splitlines())]

    @contextmanager
    def carry_retry(leader, successor):
        may_end.unlink(missing_ok=True)
        fetch(leader, "/jobs/flaky/start", "POST")
        expected.append((is_on(leader, "old"), 0))
        with carry_pause(leader, successor):
            may_end.touch()
            wait_until(lambda: fetch(leader, "/jobs/flaky").json().get("retry"), 30, "the retry to be planned")
            # A new leader may start a due retry of a manual run before it has read the pauses in the claim log.
            wait_until(lambda: fetch(successor, "/jobs/flaky").json()["paused"], 30, "the pause to reach the successor")
            yield
            assert read_attempts() == expected
        expected.append((is_on(successor, "old"), 1))
        wait_until(lambda: read_attempts() == expected, 30, "the retry")

    yield carry_retry
    assert read_attempts() == expected == [(True, 0), (False, 1), (False, 0), (True, 1)]


@pytest.fixture
def roll(start, restart):
    """A function that takes two nodes from the release to the work tree and back, always by restarting the leader.

    ``carry`` surrounds each handover between the old host and the new one.
    """

    def roll(fleet, carry=carry_pause):
        first, second = fleet.nodes
        start(first, "old")
        fleet.start_polling()
        wait_until(first.is_ready, 60, "the first node")  # Otherwise both nodes would compile the release.
        start(second, "old")
        fleet.wait_until_whole(60)
        fleet.wait_for_next_run()
        leader = fleet.wait_for_leader(30)
        (successor,) = (node for node in fleet.nodes if node is not leader)
        for build in ("old-plugins", "new", "old", "old"):
            is_mixed = is_on(leader, "old") != is_on(successor, "old")
            if is_mixed:
                mute_beside_release(fleet)
            with carry(leader, successor) if is_mixed else nullcontext():
                restart(fleet, leader, build)
            leader, successor = successor, leader
        leading = [build for build, _, _ in fleet.occurrences()]
        assert set(leading) == {"old", "old-plugins", "new"}
        assert leading[0] == leading[-1] == "old"
        fleet.expect_each_second_once()
        assert fleet.two_leaders_at() == []
        fleet.expect_no_traceback()

    return roll


def mute_beside_release(fleet):
    """Mute all jobs on either build of a mixed cluster. Each node must have the mute, and ``tick`` must go on."""
    names = ", ".join(sorted(node.name for node in fleet.nodes))
    for build in "old", "new":
        asked = next(node for node in fleet.nodes if is_on(node, build))
        answer = fetch(asked, "/mute", "POST", {"all": True, "note": build}).json()
        assert answer["message"] == f"confirmed by {names}"
        for node in fleet.nodes:
            job = fetch(node, "/jobs/tick").json()
            assert (job["muted"]["note"], job["paused"]) == (build, None)


def fetch(node, path, method="GET", body=None):
    url = f"http://127.0.0.1:{node.port}{path}"
    return httpx.request(method, url, json=body, trust_env=False, timeout=30).raise_for_status()


def is_on(node, build):
    return fetch(node, "/version").text == (MARKED_RELEASE if build == "old" else __version__)


def expect_history(fleet):
    """Check that each node shows the first run of each build."""
    firsts = {build: scheduled[:19] for build, scheduled, _ in reversed(fleet.occurrences())}
    for node in fleet.nodes:
        runs = fetch(node, "/jobs/tick/runs?limit=1000").json()["runs"]
        assert set(firsts.values()) <= {run["scheduled_at"][:19] for run in runs if run["outcome"] == "success"}


@pytest.mark.parametrize(
    "backend",
    [
        "postgres",
        pytest.param("filesystem", marks=pytest.mark.release),
        pytest.param("etcd", marks=pytest.mark.release),
    ],
    indirect=True,
)
def test_a_store_loses_no_run_and_keeps_the_history(backend, roll, carry_retry, make_fleet):
    fleet = make_fleet(2, backend_of=backend.section, jobs=JOBS + backend.state)
    roll(fleet, carry_retry)
    expect_history(fleet)


@pytest.mark.release
@pytest.mark.parametrize("backend", ["redis", "consul", "kubernetes"], indirect=True)
def test_a_server_without_a_state_store_loses_no_run(backend, roll, make_fleet):
    roll(make_fleet(2, backend_of=backend.section, jobs=JOBS))


@pytest.fixture
def slow_polls(monkeypatch):
    """Spare the daemons the fast polls after each handover, which only ``two_leaders_at`` needs."""
    monkeypatch.setattr("tests.live.fleet.FAST_POLL", SLOW_POLL)


@pytest.mark.usefixtures("slow_polls")
def test_gossip_loses_no_run(start, restart, make_fleet, tmp_path, free_ports):
    fleet = make_fleet(3, backend_of=Mesh(tmp_path, free_ports(3)).cluster_of, jobs=JOBS)
    a, b, c = fleet.nodes
    start(fleet, "old")
    fleet.wait_until_whole(60)
    settle(fleet)
    fleet.wait_for_next_run()
    upgrade = [(a, "new"), (b, "new"), (c, "new"), (a, "old-plugins")]
    for node, build in (*upgrade, (a, "old"), (b, "old"), (c, "old")):
        restart(fleet, node, build, gossip=True)
        assert fleet.wait_for_leader(30) is a
        if (node, build) == upgrade[0]:
            mute_beside_release(fleet)
    assert {build for build, _, _ in fleet.occurrences()} == {"old", "new", "old-plugins"}
    fleet.expect_no_traceback()
    fleet.expect_each_second_once()


@pytest.fixture
def receiver(free_ports):
    """Serve HTTP, and provide the address and a count of the requests by path and body."""
    requests = Counter()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            requests[self.path, self.rfile.read(int(self.headers["content-length"])).decode().strip()] += 1
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", requests
        server.shutdown()


@pytest.fixture
def hang(tmp_path):
    """A function that makes a job's next run on a node hang. It returns the run id and pid once the run is listed."""
    pids = []

    def hang(job, node):
        note = tmp_path / f"{job}.{node.name}.hangs"
        note.write_text("")
        (tmp_path / f"{job}.{node.name}").touch()
        wait_until(note.read_text, 60, f"{job} to hang")
        run_id, pid = note.read_text().split()
        pids.append(int(pid))
        wait_for_run_list(tmp_path, run_id)
        return run_id, int(pid)

    yield hang
    for pid in pids:
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)


@pytest.mark.usefixtures("slow_polls")
@pytest.mark.parametrize(("lost", "other"), [("old", "new"), pytest.param("new", "old", marks=pytest.mark.release)])
def test_one_version_reports_and_adopts_the_runs_of_the_other(lost, other, start, hang, make_fleet, receiver, tmp_path):
    url, reports = receiver
    (tmp_path / "job.sh").write_text(HANG)
    (tmp_path / "state").mkdir()
    common = {
        "command": ["sh", "job.sh"],
        "schedule": "* * * * * * *",
        "onFailure": {"report": {"webhook": {"url": {"value": f"{url}/report"}, "body": '"{{ run_id }}"'}}},
    }
    # A run of ``unclaimed`` is not in the claim log, so only the state store tells of it.
    policies = {"claimed": "Leader", "unclaimed": "EveryNode"}
    jobs = "".join(f"  - {json.dumps({'name': job, 'clusterPolicy': policies[job], **common})}\n" for job in policies)
    fleet = make_fleet(2, jobs=f"{jobs}state: {{path: {tmp_path}/state, topology: shared}}\n")
    victim, witness = fleet.nodes

    def start_victim(build):
        start(victim, build)
        fleet.wait_until_whole(60)
        assert is_on(victim, build)

    def read_rows(node, job, run_id):
        rows = fetch(node, f"/jobs/{job}/runs?limit=1000").json()["runs"]
        return [(row["outcome"], row["fail_reason"], row["node"]) for row in rows if row["run_id"] == run_id]

    start(victim, lost)
    fleet.start_polling()
    fleet.wait_for_leader(60)
    start(witness, other)
    fleet.wait_until_whole(60)
    assert is_on(victim, lost)
    assert is_on(witness, other)

    killed = {job: hang(job, victim) for job in policies}
    victim.kill()
    for _, pid in killed.values():
        os.killpg(pid, signal.SIGKILL)
    once = {("/report", f'"{run_id}"'): 1 for run_id, _ in killed.values()}
    wait_until(lambda: reports.keys() >= once.keys(), 60, "the reports")
    # The node that returns finds its own traces of the runs, and must not report them again.
    start_victim(lost)

    survivor, pid = hang("unclaimed", victim)
    victim.kill()
    start_victim(other)
    adopted = f"run {survivor} outlived its daemon and is still running (pid {pid})"
    wait_until(lambda: adopted in victim.log.read_text(), 30, "the adoption")
    assert read_rows(victim, "unclaimed", survivor) == []
    os.killpg(pid, signal.SIGKILL)
    wait_until(lambda: read_rows(witness, "unclaimed", survivor), 30, "the end of the adopted run")

    for node in fleet.nodes:
        assert [outcome for outcome, _, _ in read_rows(node, "unclaimed", survivor)] == ["unknown"]
        for job, (run_id, _) in killed.items():
            assert read_rows(node, job, run_id) == [("unknown", "interrupted", victim.name)]
        assert "Traceback" not in node.log.read_text()
    assert {key: reports[key] for key in once} == once

"""What the API and the commands say of cancellations, overlaps and removed jobs on other nodes."""

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import (
    Cancelled,
    CancelReport,
    CancelRun,
    ClusterPolicy,
    ConcurrencyPolicy,
    Coverage,
    Done,
    JobRuns,
    LiveRun,
    Member,
    RunKey,
    StateStatus,
    StoreInfo,
    Topology,
)
from cronstable_daemon.cli.remote import overlap
from cronstable_daemon.cli.remote.cancel import cancel_command
from cronstable_daemon.cli.remote.list_status import status_command
from cronstable_daemon.cli.remote.run import run_command

pytestmark = pytest.mark.anyio

WARNING = " is already running on node-b (run r), and its concurrencyPolicy is Forbid"


class OtherNode:
    """The ``ClusterRuns`` of a cluster in which node-b runs the job "a"."""

    version = 0

    def __init__(self, host):
        self.host = host

    async def refresh(self, job=None):
        pass

    def get_coverage(self):
        return Coverage("store")

    def get_job(self, job, node=None):
        return JobRuns(running=(("node-b", LiveRun(RunKey("r", "a", None), 1, 0.0)),) if job.name == "a" else ())

    def list_members(self):
        return [Member("node-a", "up")]

    def list_removed(self):
        return [] if "a" in self.host.snapshot().jobs else ["a"]


@pytest.fixture
def invoke(host, port, monkeypatch):
    monkeypatch.setattr(
        "cronstable_daemon.builtin.web.endpoints.overlap.NEWS_DELAY", 0
    )  # The host's clock stands still.
    host.set(cluster_runs=OtherNode(host), cluster_configured=True, election_configured=True)

    async def run(command, *arguments, answer=None):
        arguments = [*arguments, "--url", f"http://127.0.0.1:{port}"]
        return await anyio.to_thread.run_sync(lambda: CliRunner().invoke(command, arguments, answer, obj=host.clock))

    return run


@pytest.mark.parametrize(
    ("is_terminal", "arguments", "answer", "raw", "starts"),
    [
        (False, [], None, {}, 0),
        (False, ["--force"], None, {}, 0),
        (False, ["--yes"], None, {}, 1),
        (False, [], None, {"concurrencyScope": "node"}, 1),
        (True, ["--yes"], None, {}, 1),
        (True, [], "y\n", {}, 1),
        (True, [], "\n", {}, 0),
    ],
)
async def test_a_terminal_asks_before_an_overlap_and_a_script_is_refused(
    host, serve, make_job, invoke, monkeypatch, is_terminal, arguments, answer, raw, starts
):
    host.add(make_job("a", concurrency_policy=ConcurrencyPolicy.FORBID, raw=raw))
    monkeypatch.setattr(overlap, "can_ask", lambda: is_terminal)
    async with serve():
        result = await invoke(run_command, "a", *arguments, answer=answer)
    assert result.stderr.count(WARNING) == 1
    assert ("Start another run?" in result.stderr) == (answer is not None)
    assert (len(host.commands), result.exit_code) == (starts, 1 - starts)


@pytest.mark.parametrize(
    ("options", "warns"),
    [
        ({}, True),
        ({"concurrency_policy": ConcurrencyPolicy.QUEUE}, True),
        ({"concurrency_policy": ConcurrencyPolicy.ALLOW}, False),
        ({"cluster_policy": ClusterPolicy.EVERY_NODE}, False),
        ({"raw": {"concurrencyScope": "cluster"}}, False),
    ],
)
@pytest.mark.usefixtures("invoke")
async def test_a_start_names_the_node_of_an_overlap_that_nothing_prevents(host, serve, make_job, options, warns):
    host.add(make_job("a", **{"concurrency_policy": ConcurrencyPolicy.FORBID, **options}))
    host.set(state=StateStatus("memory", StoreInfo("memory", Topology.SHARED, ""), None))
    async with serve() as call:
        answer = await call("POST", "/jobs/a/start", headers={"Idempotency-Key": "k"})
        assert (answer.status, answer.json.get("overlaps")) == ((409, ["node-b"]) if warns else (200, None))
        assert (await call("POST", "/jobs/a/start?onOverlap=maybe")).status == 400


async def test_cancel_names_the_nodes_and_fails_if_one_has_not_confirmed(host, serve, invoke):
    report = CancelReport((Cancelled("node-b", 2, False), Cancelled("node-c", 0, True)), ("node-d",), "node-d is slow")
    host.answers["CancelRun"] = Done(2, cancelled=report)
    async with serve():
        result = await invoke(cancel_command, "a", "--all-nodes")
    assert host.commands[0][0] == CancelRun("a", all_nodes=True)
    assert result.stdout == "cancelled a: 2 runs on node-b, the waiting retry on node-c\n"
    assert (result.stderr, result.exit_code) == ("cronstable: node-d is slow\n", 1)


async def test_the_run_of_a_removed_job_is_listed(host, serve, make_job, invoke):
    host.add(make_job("kept"))
    async with serve() as call:
        lines = (await invoke(status_command)).output.splitlines()
        entries = (await call("GET", "/jobs")).json
        assert [(entry["name"], entry.get("removed")) for entry in entries] == [("kept", None), ("a", True)]
        assert (await call("GET", "/jobs/a")).status == 404
        assert (await call("GET", "/jobs/a?removed=true")).json == entries[1] | {"schedule_words": "removed"}
        assert [(await call("GET", f"/jobs/{name}/runs")).status for name in "ab"] == [200, 404]
    assert lines[1].endswith("1 job, 1 blocked, 1 running")
    assert lines[-1].split()[:4] == ["running", "a", "removed", "node-b"]

"""A leader that cannot start jobs says so in the API, the metrics and ``cronstable status``."""

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import Blocked, ClusterView, LastRun, LeaseView, Outcome, RunKey, RunRecord
from cronstable_daemon.cli.remote.history.runs import runs_command
from cronstable_daemon.cli.remote.list_status import status_command

pytestmark = pytest.mark.anyio

NOON = 1_800_000_000
FULL = Blocked("log-full", "the claim log has no room", "free space in the store")


def elect(host, leader, **changes):
    lease = LeaseView("node-a", leader, None, None)
    view = ClusterView("etcd", "node-a", "v1:x", quorate=True, leader=leader, is_leader=leader == "node-a", lease=lease)
    host.set(cluster=view, cluster_configured=True, election_configured=True, **changes)


async def invoke(command, host, port, *arguments):
    arguments = [*arguments, "--url", f"http://127.0.0.1:{port}"]
    result = await anyio.to_thread.run_sync(lambda: CliRunner().invoke(command, arguments, obj=host.clock))
    assert result.exit_code == 0, result.output
    return result.output


async def test_the_conditions_and_gauges_follow_the_snapshot(host, serve):
    async with serve() as call:
        elect(host, "node-a", blocked=FULL, clock_ahead=3600.2)
        for path in ("/cluster", "/summary"):
            blocked, clock = (await call("GET", path)).json["conditions"]
            assert blocked.items() >= {"reason": "blocked", "cause": "log-full", "remedy": FULL.remedy}.items()
            assert blocked["message"].endswith("the claim log has no room; free space in the store")
            assert (clock["reason"], "3600 s ahead" in clock["message"]) == ("clock-warning", True)
        text = (await call("GET", "/metrics")).body.decode()
        assert 'cronstable_cluster_blocked{cause="log-full"} 1' in text
        assert "cronstable_cluster_clock_ahead_seconds 3600.2" in text

        host.set(blocked=None, clock_ahead=None)
        host.clock.advance(2)
        assert "conditions" not in (await call("GET", "/cluster")).json
        assert 'cronstable_cluster_blocked{cause="log-full"} 0' in (await call("GET", "/metrics")).body.decode()


@pytest.mark.parametrize(("leader", "state"), [("node-a", "blocked"), (None, "blocked"), ("node-b", "ok")])
async def test_status_calls_a_job_blocked_unless_another_node_leads(host, serve, make_job, port, leader, state):
    host.add(make_job("a"))
    row = RunRecord(RunKey("r", "a", None), Outcome.SUCCESS, 0, NOON - 9, NOON - 8, 1.0)
    elect(host, leader, blocked=FULL, history={"a": (row,)})
    async with serve():
        lines = (await invoke(status_command, host, port)).splitlines()
    assert "this node cannot start jobs as the leader: the claim log has no room; free space in the store" in lines
    assert "this node leads" not in lines
    assert lines[-1].split()[:2] == [state, "a"]


async def test_runs_shows_the_extent_of_a_gap(host, serve, make_job, port):
    host.add(make_job("a"))
    gap = {"skip_reason": "outside-window", "skipped_until": NOON - 60, "skipped_count": 60}
    row = RunRecord(RunKey("", "a", NOON - 3600), Outcome.SKIPPED, None, None, NOON, None, **gap)
    host.set(history={"a": (row,)})
    async with serve():
        output = await invoke(runs_command, host, port, "a")
    assert "60 occurrences from 2027-01-15 07:00 UTC to 2027-01-15 07:59 UTC: no leader could start" in output


@pytest.mark.parametrize(
    ("count", "delay", "age", "is_behind"), [(20, 9, 1, True), (19, 9, 1, False), (20, 2, 1, False), (20, 9, 40, False)]
)
async def test_status_says_when_many_runs_start_late(host, serve, make_job, port, count, delay, age, is_behind):
    at = int(host.clock.wall) - age
    host.add(*(make_job(f"job{number}", "* * * * *") for number in range(count)))
    runs = [RunRecord(RunKey("r", f"job{n}", at - delay), Outcome.SUCCESS, 0, at, at, 0.0) for n in range(count)]
    elect(host, "node-a", last_runs={run.key.job: LastRun(run, run) for run in runs})
    async with serve():
        assert ("the leader is behind: runs start 9 s late" in await invoke(status_command, host, port)) is is_behind

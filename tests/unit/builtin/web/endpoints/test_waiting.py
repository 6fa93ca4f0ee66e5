"""What the API, the metrics and the commands say of waiting attempts, pools and the skips of admission rules."""

from dataclasses import replace

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import (
    ClusterPolicy,
    ClusterView,
    Coverage,
    JobRuns,
    Member,
    Outcome,
    PoolUse,
    RuleScope,
    RunKey,
    RunRecord,
    Trigger,
    WaitingAttempt,
)
from cronstable.model.decision import REASON_KINDS, ReasonKind
from cronstable_daemon.cli.remote.history.runs import runs_command
from cronstable_daemon.cli.remote.list_status import status_command
from cronstable_daemon.cli.remote.why import why_command
from tests.answer_schemas import close, make_validator

pytestmark = pytest.mark.anyio

FULL = "pool db is full: a, b"
IN_POOL = (RuleScope(pool="db", limit=2),)


class Leader:
    """The ``ClusterRuns`` of a follower. ``members`` are the other nodes."""

    version = 0

    def __init__(self, host, *members):
        self.host, self.members = host, members

    async def refresh(self, job=None):
        pass

    def get_coverage(self):
        return Coverage("store")

    def get_job(self, job, node=None):
        return JobRuns(self.host.state.history.get(job.name, ()))

    def list_members(self):
        return [Member("node-a", "up"), *self.members]

    def list_removed(self):
        return []


@pytest.fixture
def invoke(host, port):
    async def run(command, *arguments):
        arguments = [*arguments, "--url", f"http://127.0.0.1:{port}"]
        result = await anyio.to_thread.run_sync(lambda: CliRunner().invoke(command, arguments, obj=host.clock))
        assert result.exit_code == 0, result.output
        return [" ".join(line.split()) for line in result.output.splitlines()]

    return run


@pytest.fixture
def leader(host, make_job):
    """Make the host a follower of node-b, where "users" waits for its pool and "report" for its parent."""
    now = host.clock.wall
    host.add(make_job("users", "* * * * *"), make_job("report", "* * * * *"))
    waiting = {
        "users": tuple(WaitingAttempt("users", int(at), 0, at, FULL, "db", at + 600) for at in (now - 120, now - 60)),
        "report": (WaitingAttempt("report", int(now - 60), 0, now - 60, "waits for users"),),
    }
    member = Member("node-b", "up", waiting=waiting, pools={"db": PoolUse(2, ("a", "b"), 2)})
    host.set(
        scopes={"users": IN_POOL, "report": (RuleScope(("users",)),)},
        cluster=ClusterView("test", "node-a", "id", quorate=True, leader="node-b", is_leader=False),
        cluster_runs=Leader(host, member),
        cluster_configured=True,
        election_configured=True,
    )
    return member


async def get_valid(call, path, schema):
    """Return a response that conforms to its schema in the OpenAPI document."""
    document, found = (await call("GET", "/openapi.json")).json, (await call("GET", path)).json
    make_validator({"$ref": f"#/components/schemas/{schema}"}, close(document["components"]["schemas"])).validate(found)
    return found


@pytest.mark.usefixtures("leader")
async def test_a_follower_says_what_waits_on_the_leader(serve, invoke):
    async with serve():
        status, why = await invoke(status_command), await invoke(why_command, "users")
    assert status[0] == "2 of 2 nodes up"
    assert status[1:4] == ["node-a: 2 jobs, 2 waiting", "node-b leads", "pool db: 2 of 2 in use (a, b), 2 waiting"]
    assert status[-2:] == [
        "waiting report in 1 min 30 s node-b waits for users (for 1 min)",
        f"waiting users in 1 min 30 s node-b {FULL} (for 2 min, missed in 8 min, 1 more waiting)",
    ]
    assert why == [
        f"users is waiting, and was due at 2027-01-15 07:59 UTC: {FULL} (waiting).",
        "on node-b since 2027-01-15 07:59 UTC, and missed if it still waits at 2027-01-15 08:09 UTC",
        f"The run of 2027-01-15 07:58 UTC is waiting: {FULL}.",
    ]


async def test_the_cached_list_follows_the_leader_and_counts_a_handed_over_attempt_once(host, serve, leader):
    host.set(waiting=leader.waiting, pools={"db": PoolUse(2, ("a",))})
    async with serve() as call:
        users, report = await get_valid(call, "/jobs", "Jobs")
        assert (users["pools"], report["parents"], "parents" in users) == (["db"], ["users"], False)
        assert [(row["node"], row["detail"]) for row in users["waiting"]] == [("node-b", FULL)] * 2
        assert [pool["node"] for pool in (await get_valid(call, "/summary", "Summary"))["pools"]] == ["node-b"]
        assert (await call("GET", "/jobs/report?node=node-a")).json["waiting"][0]["node"] == "node-a"
        host.set(waiting={}, pools={})
        assert "waiting" in (await call("GET", "/jobs")).json[0]
        host.state.cluster_runs.members = [replace(leader, waiting={}, pools={})]
        assert "waiting" not in (await call("GET", "/jobs")).json[0]
        (idle,) = (await get_valid(call, "/summary", "Summary"))["pools"]
        assert idle == {"name": "db", "node": None, "limit": 2, "active": [], "waiting": 0}


async def test_each_node_has_its_own_queue_for_an_every_node_job(host, serve, invoke, make_job, leader):
    host.add(make_job("users", cluster_policy=ClusterPolicy.EVERY_NODE))
    host.set(waiting={"users": leader.waiting["users"][:1]}, pools={"db": PoolUse(2, ("c", "d"), 1)})
    async with serve() as call:
        assert len((await call("GET", "/jobs/users")).json["waiting"]) == 3
        assert (await invoke(status_command))[3:5] == [
            "pool db on node-a: 2 of 2 in use (c, d), 1 waiting",
            "pool db on node-b: 2 of 2 in use (a, b), 2 waiting",
        ]


async def test_a_node_s_own_waits_are_in_its_status_and_metrics(host, serve, leader):
    use = PoolUse(2, ("a", "b"), 2, 5, 42.5, host.clock.wall - 100)
    host.set(waiting=leader.waiting, pools={"db": use, "free": PoolUse(None)})
    async with serve() as call:
        status, metrics = [(await call("GET", path)).body.decode().splitlines() for path in ("/status", "/metrics")]
    assert status == [f"users: waiting ({FULL})", "report: waiting (waits for users)"]
    assert "cronstable_waiting_attempts 3.0" in metrics
    found = dict(line.removeprefix("cronstable_pool_").split('{pool="db"} ') for line in metrics if '"db"' in line)
    assert {name: float(value) for name, value in found.items()} == {
        "limit": 2, "active": 2, "waiting": 2, "oldest_wait_seconds": 100, "waits_total": 5, "wait_seconds_total": 42.5,
    }  # fmt: skip


@pytest.mark.parametrize(
    ("reason", "detail", "state", "words"),
    [
        ("not-admitted", "orders failed", "blocked", "orders failed"),
        ("wait-expired", FULL, "missed", f"it waited for longer than allowed: {FULL}"),
        ("starting-deadline", "waits", "missed", "it was later than startingDeadlineSeconds allows: waits"),
        ("downtime", None, "missed", "no daemon was running when it was due"),
        ("paused", None, "skipped", "the job is paused"),
        ("missed-by-rule", "a\n\x1b[2Jb", "missed", "a\\nb"),
    ],
)
async def test_commands_tell_a_skip_from_a_miss_and_explain_it(
    host, serve, invoke, make_job, reason, detail, state, words
):
    now = host.clock.wall
    row = RunRecord(RunKey("", "job", int(now)), Outcome.SKIPPED, None, None, now, None, None, reason, node="node-b")
    host.add(make_job("job", "* * * * *"))
    host.set(history={"job": (replace(row, skip_detail=detail),)})
    async with serve() as call:
        assert (await get_valid(call, "/jobs/job/runs", "Runs"))["runs"][0].get("skip_detail") == detail
        note = words if detail else f"{words} ({reason})"
        note = note.replace("is paused", "was paused at that time")  # The pause has ended.
        assert (await invoke(status_command))[-1] == f"{state} job just now in 1 min 30 s {note}"
        assert (await invoke(runs_command, "job"))[-1].split()[
            1:
        ] == f"{state} 2027-01-15T08:00:00Z {words} ({reason})".split()
        answer = await invoke(why_command, "job", "08:00")
        assert answer[0] == f"job was {state} at 2027-01-15 08:00 UTC: {words} ({reason})."


@pytest.mark.parametrize("is_remote", [False, True])
async def test_rows_are_marked_as_missed_by_the_table_of_reasons(host, serve, make_job, is_remote):
    now, reasons = host.clock.wall, [*REASON_KINDS, "of-a-later-version", "fenced", "outside-window"]
    skip = RunRecord(RunKey("", "job", 0), Outcome.SKIPPED, None, None, now, None, node="node-b" if is_remote else None)
    rows = tuple(replace(skip, key=RunKey("", "job", at), skip_reason=reason) for at, reason in enumerate(reasons))
    host.add(make_job("job", "* * * * *"))
    host.set(history={"job": rows}, cluster_runs=Leader(host) if is_remote else None)
    async with serve() as call:
        runs = (await get_valid(call, "/jobs/job/runs?limit=100", "Runs"))["runs"]
        job = await get_valid(call, "/jobs/job", "Job")
        handover = (await get_valid(call, "/handover", "Handover"))["occurrences"]
    marks = [True if REASON_KINDS.get(reason) is ReasonKind.MISSED else None for reason in reasons]
    assert [(row["outcome"], row.get("missed")) for row in reversed(runs)] == [("skipped", mark) for mark in marks]
    assert [row.get("missed") for row in job["history"]][-20:] == marks[-20:]
    assert job["last_run"]["missed"] is True
    assert [(row["reason"], row.get("missed")) for row in handover[:2]] == [("outside-window", True), ("fenced", None)]


async def test_many_late_starts_do_not_push_a_miss_out_of_the_handover(host, serve, make_job):
    skip = RunRecord(RunKey("", "job", 1), Outcome.SKIPPED, None, None, 1, None, skip_reason="outside-window")
    late = RunRecord(RunKey("", "job", 2, trigger=Trigger.CATCHUP), Outcome.SUCCESS, 0, 2, 2, None)
    rows = (skip, *(replace(late, key=replace(late.key, scheduled_at=at)) for at in range(2, 103)))
    host.add(make_job("job", "* * * * *"))
    host.set(history={"job": rows})
    async with serve() as call:
        answer = await get_valid(call, "/handover", "Handover")
    assert [row["reason"] for row in answer["occurrences"]] == ["catch-up"] * 99 + ["outside-window"]

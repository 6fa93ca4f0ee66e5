"""GET /jobs/{name}/decisions, and the fields that identify a run in the history."""

from collections.abc import Sequence
from types import MappingProxyType
from typing import Any
from urllib.parse import quote

import anyio
import pytest

from cronstable.api import (
    Decision,
    DecisionRecord,
    FleetReport,
    NodeDecisions,
    Outcome,
    Reason,
    RunKey,
    RunRecord,
    Trigger,
    Verdict,
)
from cronstable_daemon.builtin.web.documents import fleet_decisions

pytestmark = pytest.mark.anyio

NOON = 1_800_000_000


def decided(
    job: str, scheduled_at: int | None, verdict: Verdict, reason: Reason, run_id: str | None = None, **evidence: Any
) -> DecisionRecord:
    at = (scheduled_at or NOON) + 0.25
    decision = Decision(verdict, reason, MappingProxyType(evidence))
    return DecisionRecord("node-a", job, scheduled_at, at, decision, run_id, verdict is Verdict.DEFER)


async def test_decisions_are_listed_newest_first_with_all_fields(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"), make_job("b"))
    host.decided = [
        decided("a", NOON, Verdict.SKIP, Reason.NOT_LEADER, leader="node-b", quorate=True),
        decided("b", NOON, Verdict.RUN, Reason.LEADER, "of-b"),
        decided("a", NOON + 60, Verdict.RUN, Reason.LEADER, "0123", fence=7),
        decided("a", NOON + 120, Verdict.DEFER, Reason.QUEUED, "4567", behind="0123"),
        decided("a", None, Verdict.RUN, Reason.MANUAL, "89ab"),
    ]
    async with serve() as call:
        reply = await call("GET", "/jobs/a/decisions")
    assert (reply.status, reply.headers["content-type"]) == (200, "application/json")
    assert list(reply.json) == ["job", "decisions"]
    assert reply.json["job"] == "a"
    rows = reply.json["decisions"]
    assert [(row["verdict"], row["reason"], row["run_id"]) for row in rows] == [
        ("run", "manual", "89ab"),
        ("defer", "queued", "4567"),
        ("run", "leader", "0123"),
        ("skip", "not-leader", None),
    ]
    assert rows[0]["scheduled_at"] is None
    assert [row["provisional"] for row in rows] == [False, True, False, False]
    assert rows[3] == {
        "node": "node-a",
        "scheduled_at": "2027-01-15T08:00:00+00:00",
        "decided_at": "2027-01-15T08:00:00.250000+00:00",
        "verdict": "skip",
        "reason": "not-leader",
        "word": "may have run",
        "evidence": {"leader": "node-b", "quorate": True},
        "run_id": None,
        "provisional": False,
    }


async def test_limit_keeps_the_newest_decisions_and_defaults_to_100(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    host.decided = [decided("a", NOON + i, Verdict.RUN, Reason.NO_ELECTION) for i in range(150)]
    async with serve() as call:
        two = (await call("GET", "/jobs/a/decisions?limit=2")).json["decisions"]
        some = (await call("GET", "/jobs/a/decisions")).json["decisions"]
        every = (await call("GET", "/jobs/a/decisions?limit=10000")).json["decisions"]
    assert [row["scheduled_at"][14:19] for row in two] == ["02:29", "02:28"]
    assert (len(some), len(every)) == (100, 150)


@pytest.mark.parametrize("limit", ["0", "-1", "x", "", "1.5", "٣", "9999999999"])
async def test_an_invalid_decision_limit_is_refused(serve: Any, host: Any, make_job: Any, limit: str) -> None:
    host.add(make_job("a"))
    async with serve() as call:
        reply = await call("GET", f"/jobs/a/decisions?limit={quote(limit)}")
    assert reply.status == 400
    assert "limit" in reply.json["error"]


async def test_decisions_are_404_for_an_unknown_job_and_empty_for_a_new_one(
    serve: Any, host: Any, make_job: Any
) -> None:
    host.add(make_job("a/b 50%"))
    host.decided = [decided("gone", NOON, Verdict.RUN, Reason.LEADER)]
    async with serve() as call:
        gone = await call("GET", "/jobs/gone/decisions")
        empty = await call("GET", f"/jobs/{quote('a/b 50%', safe='')}/decisions")
        posted = await call("POST", "/jobs/gone/decisions")
    assert (gone.status, gone.json) == (
        404,
        {"error": "there is no job 'gone'", "code": "unknown-job", "values": {"job": "gone"}},
    )
    assert (empty.status, empty.json) == (200, {"job": "a/b 50%", "decisions": []})
    assert posted.status == 405


async def test_non_finite_evidence_is_sent_as_text(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    host.decided = [decided("a", NOON, Verdict.RUN, Reason.LEADER, until=float("inf"), left=0.5, odd="\udcff")]
    async with serve() as call:
        reply = await call("GET", "/jobs/a/decisions")
    assert reply.json["decisions"][0]["evidence"] == {"until": "inf", "left": 0.5, "odd": "\udcff"}


async def test_decisions_need_the_view_scope(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    async with serve(authToken={"value": "sesame"}) as call:
        without = await call("GET", "/jobs/a/decisions")
        allowed = await call("GET", "/jobs/a/decisions", {"Authorization": "Bearer sesame"})
    assert (without.status, allowed.status) == (401, 200)


async def test_a_history_row_names_its_attempt_and_occurrence(serve: Any, host: Any, make_job: Any) -> None:
    host.add(make_job("a"))
    skipped, retried, manual = (
        RunKey("", "a", NOON),
        RunKey("beef", "a", NOON - 60, 2, Trigger.RETRY),
        RunKey("cafe", "a", None, 0, Trigger.MANUAL),
    )
    host.set(
        history={
            "a": (
                RunRecord(manual, Outcome.SUCCESS, 0, NOON - 90.0, NOON - 80.0, 10.0),
                RunRecord(retried, Outcome.FAILURE, 1, NOON - 10.0, NOON - 5.0, 5.0),
                RunRecord(skipped, Outcome.SKIPPED, None, None, NOON + 0.5, None, skip_reason="paused"),
            )
        }
    )
    async with serve() as call:
        runs = (await call("GET", "/jobs/a/runs")).json["runs"]
        last_run = (await call("GET", "/jobs/a")).json["last_run"]
    summary = [[row[key] for key in ("run_id", "scheduled_at", "attempt", "trigger", "node")] for row in runs]
    assert summary == [
        [None, "2027-01-15T08:00:00+00:00", None, None, "node-a"],
        ["beef", "2027-01-15T07:59:00+00:00", 2, "retry", "node-a"],
        ["cafe", None, 0, "manual", "node-a"],
    ]
    assert "run_id" not in last_run, "GET /jobs stays as it is"


def row(t: int, verdict: str, reason: str, **more: Any) -> dict[str, Any]:
    at = f"2027-01-15T08:{t // 60:02}:{t % 60:02}"
    decided = {"scheduled_at": f"{at}+00:00", "decided_at": f"{at}.500000+00:00", "verdict": verdict, "reason": reason}
    return {**decided, "evidence": {}, "run_id": None, "provisional": False, **more}


def set_up_fleet(host: Any, make_job: Any, **report: Any) -> None:
    host.add(make_job("a"))
    host.decided = [decided("a", NOON + t, Verdict.SKIP, Reason.NOT_LEADER) for t in (0, 60)]
    if report:
        host.set(fleet=FleetReport("gossip", **report))


async def test_the_missed_skips_of_all_nodes_are_marked(serve: Any, host: Any, make_job: Any) -> None:
    cases = [(Verdict.SKIP, Reason.DOWNTIME), (Verdict.SKIP, Reason.PAUSED), (Verdict.DEFER, Reason.STORE_UNAVAILABLE)]

    async def ask(job: str, limit: int) -> Sequence[NodeDecisions]:
        return (NodeDecisions("node-b", "b:1", tuple(row(0, verdict.value, why.value) for verdict, why in cases)),)

    set_up_fleet(host, make_job, nodes=(), decisions=ask)
    host.decided = [decided("a", NOON + at, *case) for at, case in enumerate(cases)]
    async with serve() as call:
        rows = (await call("GET", "/jobs/a/decisions?fleet=true")).json["decisions"]
    marked = sorted((one["node"], one["reason"], one["missed"]) for one in rows if "missed" in one)
    assert (len(rows), marked) == (6, [("node-a", "downtime", True), ("node-b", "downtime", True)])


async def test_fleet_decisions_are_grouped_by_scheduled_time(serve: Any, host: Any, make_job: Any) -> None:
    asked: list[tuple[str, int]] = []

    async def ask(job: str, limit: int) -> Sequence[NodeDecisions]:
        asked.append((job, limit))
        return (
            NodeDecisions("node-b", "b:1", (row(60, "run", "leader", node="node-a"), row(0, "run", "leader"))),
            NodeDecisions(None, "c:1", (), "not in contact"),
        )

    set_up_fleet(host, make_job, nodes=(), decisions=ask)
    async with serve() as call:
        plain = (await call("GET", "/jobs/a/decisions")).json
        whole = (await call("GET", "/jobs/a/decisions?fleet=true&limit=7")).json
    assert list(plain) == ["job", "decisions"]
    assert asked == [("a", 7)], "peers are asked only with fleet=true"
    summary = [(one["scheduled_at"][14:19], one["node"], one["verdict"]) for one in whole["decisions"]]
    assert summary == [
        ("01:00", "node-b", "run"),
        ("01:00", "node-a", "skip"),
        ("00:00", "node-b", "run"),
        ("00:00", "node-a", "skip"),
    ]
    assert whole["channel"] == "gossip"
    assert whole["nodes"] == [
        {"node": "node-a", "host": None, "self": True, "answered": True, "count": 2, "problem": None},
        {"node": "node-b", "host": "b:1", "self": False, "answered": True, "count": 2, "problem": None},
        {"node": None, "host": "c:1", "self": False, "answered": False, "count": 0, "problem": "not in contact"},
    ]


async def test_without_a_channel_only_local_decisions_are_returned(serve: Any, host: Any, make_job: Any) -> None:
    set_up_fleet(host, make_job)
    async with serve() as call:
        alone = (await call("GET", "/jobs/a/decisions?fleet=true")).json
        wrong = await call("GET", "/jobs/a/decisions?fleet=yes")
    assert (alone["channel"], len(alone["decisions"]), len(alone["nodes"])) == ("none", 2, 1)
    assert wrong.status == 400


async def test_an_unsupported_or_hanging_channel_is_reported_per_node(
    serve: Any, host: Any, make_job: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never(job: str, limit: int) -> Sequence[NodeDecisions]:
        await anyio.sleep_forever()
        return ()

    monkeypatch.setattr(fleet_decisions, "CHANNEL_TIMEOUT", 0.01)
    nodes: tuple[Any, ...] = ({"node_name": "node-a", "self": True}, {"node_name": "node-b", "host": "b:1"}, {})
    set_up_fleet(host, make_job, nodes=nodes)
    async with serve() as call:
        mute = (await call("GET", "/jobs/a/decisions?fleet=true")).json
        host.set(fleet=FleetReport("gossip", nodes, decisions=never))
        slow = (await call("GET", "/jobs/a/decisions?fleet=true")).json
    assert [one["problem"] for one in mute["nodes"]][1:] == ["not asked: the nodes do not share their decisions"] * 2
    assert [(one["node"], one["problem"]) for one in slow["nodes"]][1:] == [
        ("node-b", "no answer in time"),
        (None, "no answer in time"),
    ]
    assert len(mute["decisions"]) == len(slow["decisions"]) == 2

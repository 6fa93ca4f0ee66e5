"""Collects the decisions of all nodes about one job, on demand and for display only."""

from collections.abc import Mapping, Sequence
from typing import Final, cast

import anyio

from cronstable.api import DecisionRecord, FleetReport, Json, NodeDecisions, Seconds, Verdict, is_missed
from cronstable_daemon.builtin.web.documents.encoding import dumps_with
from cronstable_daemon.builtin.web.documents.runs import describe_decision, describe_miss, describe_skip
from cronstable_daemon.http_api.runs import DecisionJson, DecisionsJson, NodeAskedJson

CHANNEL_TIMEOUT: Final[Seconds] = 3.0
"""Seconds to wait for the peers' decisions. The gossip plugin itself gives up after 2 seconds."""


async def ask_peers(fleet: FleetReport | None, job: str, limit: int) -> tuple[NodeDecisions, ...]:
    """Return each peer's newest ``limit`` decisions about ``job``, or the reason why they are missing."""
    if fleet is None:
        return ()
    if fleet.decisions is None:
        return _mark_unanswered(fleet, "not asked: the nodes do not share their decisions")
    with anyio.move_on_after(CHANNEL_TIMEOUT):
        return tuple(await fleet.decisions(job, limit))
    return _mark_unanswered(fleet, "no answer in time")


def encode(
    job: str, node_name: str, own: Sequence[DecisionRecord], fleet: FleetReport | None, others: Sequence[NodeDecisions]
) -> bytes:
    """Return the encoded body of GET /jobs/{name}/decisions?fleet=true, sorted by scheduled time, newest first.

    Each row is attributed to the node that sent it, even if the row names another node.
    """
    rows = [describe_decision(record) for record in own]
    rows += (_describe_remote(row, other.node) for other in others for row in other.decisions)
    rows.sort(key=_get_sort_key, reverse=True)
    nodes = [_describe_node(node_name, host=None, count=len(own), problem=None, is_self=True)]
    nodes += (_describe_node(other.node, other.host, len(other.decisions), other.problem) for other in others)
    channel = "none" if fleet is None else fleet.source
    return dumps_with(DecisionsJson(job=job, decisions=[], channel=channel, nodes=nodes), "decisions", rows)


def _describe_remote(row: Mapping[str, Json], node: str | None) -> DecisionJson:
    """Return a peer's decision as the API shows it. Peers do not send the fields ``missed`` and ``word``."""
    decision = cast("DecisionJson", {**row, "node": node})
    if decision.get("verdict") == Verdict.SKIP:
        reason = decision.get("reason", "")
        decision |= describe_miss(missed=is_missed(reason))
        decision |= describe_skip(reason, decision.get("evidence", {}))
    return decision


def _get_sort_key(row: DecisionJson) -> tuple[str, str]:
    """Return a row's scheduled time and decision time. ISO 8601 strings in UTC sort chronologically."""
    decided = str(row.get("decided_at"))
    return str(row.get("scheduled_at") or decided), decided


def _describe_node(
    node: str | None, host: str | None, count: int, problem: str | None, *, is_self: bool = False
) -> NodeAskedJson:
    return {
        "node": node,
        "host": host,
        "self": is_self,
        "answered": problem is None,
        "count": count,
        "problem": problem,
    }


def _mark_unanswered(fleet: FleetReport, problem: str) -> tuple[NodeDecisions, ...]:
    others = (node for node in fleet.nodes if node.get("self") is not True)
    return tuple(
        NodeDecisions(_get_text(node.get("node_name")), _get_text(node.get("host")) or "", (), problem)
        for node in others
    )


def _get_text(value: Json) -> str | None:
    return value if isinstance(value, str) else None

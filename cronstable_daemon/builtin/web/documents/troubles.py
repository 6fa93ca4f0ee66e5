"""Decides what is wrong with a node, for the dashboard's banners and for ``cronstable status``."""

from collections.abc import Iterator, Mapping

from cronstable_daemon.http_api.summary import ClusterSummaryJson, NodeCountsJson, SummaryJson, TroubleJson
from cronstable_daemon.http_api.troubles import LEADER, NODES, format_nodes


def list_troubles(summary: SummaryJson) -> list[TroubleJson]:
    """Return the troubles, beginning with those of the whole cluster."""
    conditions = {row["reason"]: row["message"] for row in summary.get("conditions", ())}
    troubles = [*_judge_leader(summary, conditions), *_judge_nodes(summary, conditions)]
    if troubles and troubles[-1]["reason"] == NODES and "peer-unreachable" in conditions:
        troubles[-1]["message"] += f"; {conditions.pop('peer-unreachable')}"  # One lost node is one trouble.
    for reason, message in _join_store_errors(conditions).items():
        troubles.append({"reason": reason, "severity": _rate(reason, summary), "message": message})
    runs = summary.get("runs")
    note = runs.get("note") if runs else None
    if note:
        troubles.append({"reason": "runs", "severity": "warning", "message": note})
    if (reload := summary.get("reload")) and not reload["ok"]:
        beginning = "" if reload.get("faults") else "the configuration could not be reloaded: "
        troubles.append(_make_error("reload", f"{beginning}{reload['error']}"))
    return troubles


def _judge_nodes(summary: SummaryJson, conditions: Mapping[str, str]) -> Iterator[TroubleJson]:
    """An unknown node is no trouble of its own. Another trouble says why this node has no news."""
    if (nodes := summary.get("nodes")) is None:
        return
    text = format_nodes(nodes)
    missing = nodes["total"] - nodes["up"] - len(nodes.get("unknown", ()))
    if "node-unreachable" in conditions:
        yield _make_error(NODES, f"a peer cannot reach this node; {text}")
    elif missing:
        yield _make_error(NODES, text)
    elif any(name != summary["node_name"] for name in nodes["drained"]):  # This node's own drain is a condition.
        yield {"reason": NODES, "severity": "warning", "message": text}


def _judge_leader(summary: SummaryJson, conditions: Mapping[str, str]) -> Iterator[TroubleJson]:
    cluster = summary.get("cluster")
    if not cluster or not cluster["enabled"] or cluster.get("elect_leader") is False or "stopping" in conditions:
        return
    if not cluster.get("quorate"):
        severity = "warning" if cluster.get("majority") else "error"
        yield {"reason": LEADER, "severity": severity, "message": _describe_outage(cluster, conditions)}
    elif cluster.get("distribution") != "spread" and not cluster.get("leader"):
        causes = _list_non_candidates(summary["nodes"]) if "nodes" in summary else []
        yield _make_error(LEADER, "; ".join(["nobody leads, so Leader jobs do not run", *causes]))


def _describe_outage(cluster: ClusterSummaryJson, conditions: Mapping[str, str]) -> str:
    cause = "no contact with the cluster's store" if "cluster-store" in conditions else "no quorum"
    text = f"{cause}: {_locate_leader_jobs(cluster)}"
    if cluster.get("has_prefer_leader_jobs"):
        text += "; PreferLeader jobs now run on each node that is cut off, so they can run on several nodes at once"
    return text


def _locate_leader_jobs(cluster: ClusterSummaryJson) -> str:
    """Say whether the jobs run elsewhere or nowhere, while this node has no quorum."""
    majority = cluster.get("majority")
    if majority is None:
        return "Leader jobs do not run on this node, which cannot tell whether they run elsewhere"
    if not majority:
        return "nobody leads, so Leader jobs do not run on any node"
    if cluster.get("distribution") == "spread":
        return f"this node is in the minority, and the Leader jobs run on {', '.join(majority)}"
    return f"this node is in the minority; {majority[0]} leads, and runs the Leader jobs that it has"


def _list_non_candidates(nodes: NodeCountsJson) -> list[str]:
    causes = [f"{name} never leads" for name in nodes.get("never_leading", ())]
    causes += [f"{name} is drained" for name in nodes["drained"]]
    causes += [f"{row['node']} is silent" for row in nodes["silent"]]
    causes += [f"{name} is stopped" for name in nodes.get("stopped", ())]
    return causes


def _join_store_errors(conditions: Mapping[str, str]) -> Mapping[str, str]:
    """Return the conditions with one error for both stores, if they are one server."""
    cluster, state = (conditions.get(key, "").partition(": ")[2] for key in ("cluster-store", "state-store"))
    if not cluster or cluster != state:
        return conditions
    joined = {**conditions, "cluster-store": f"the cluster's store fails, and so does the state store: {cluster}"}
    del joined["state-store"]
    return joined


def _rate(reason: str, summary: SummaryJson) -> str:
    if reason == "lead-warning" and summary["cluster"].get("never_leads"):
        return "note"  # The configuration asks for it.
    if reason in ("stopping", "drained", "standby") or reason.endswith("-warning"):
        return "warning"
    return "error"


def _make_error(reason: str, message: str) -> TroubleJson:
    return {"reason": reason, "severity": "error", "message": message}

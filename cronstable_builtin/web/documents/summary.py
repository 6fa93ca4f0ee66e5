"""Builds the body of GET /summary, and the reason why a node is not ready."""

from __future__ import annotations

from collections.abc import Iterable

from cronstable.api import (
    HostSnapshot,
)
from cronstable_builtin.answers.summary import ClusterSummaryJson, RunningCountsJson, SummaryJson
from cronstable_builtin.web.documents.cluster import SPREAD
from cronstable_builtin.web.documents.conditions import describe_conditions
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.documents.jobs import (
    has_no_future_run,
    is_failing,
)
from cronstable_builtin.web.documents.peer_conditions import describe_peers


def summarize(snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Return the body of GET /summary."""
    jobs = snapshot.jobs.values()
    enabled = [job for job in jobs if job.options.enabled]
    due = [(t, job.name) for job in enabled if (t := snapshot.next_fires.get(job.name)) is not None]
    lasts = filter(None, (snapshot.last_runs.get(job.name) for job in enabled))
    interrupted = sum(last.run.interrupted and not last.failing for last in lasts)
    soonest = min(due, default=None, key=lambda pair: pair[0])
    summary: SummaryJson = {
        "version": snapshot.version,
        "node_name": snapshot.node_name,
        "generated_at": format_time(wall),
        "jobs": {
            "total": len(jobs),
            "enabled": len(enabled),
            "disabled": len(jobs) - len(enabled),
            **count_running(map(len, snapshot.live.values())),
            "paused": sum(1 for job in jobs if job.name in snapshot.paused),
            "failing": sum(1 for job in enabled if is_failing(snapshot, job)),
            "never_fires": sum(1 for job in enabled if has_no_future_run(snapshot, job)),
        },
        "next_fire": None
        if soonest is None
        else {"job": soonest[1], "in": round(soonest[0] - wall, 6), "at": format_time(soonest[0])},
        "reload": {
            "ok": snapshot.reload.ok,
            "at": format_time(snapshot.reload.at),
            "last_success": format_time(snapshot.reload.last_success),
            "error": snapshot.reload.error,
        },
        "cluster": _summarize_cluster(snapshot),
        **describe_conditions(snapshot, **describe_peers(snapshot)),
    }
    if interrupted:
        summary["jobs"]["interrupted"] = interrupted
    return summary


def count_running(counts: Iterable[int]) -> RunningCountsJson:
    """Sum up each job's number of active runs. ``active_runs`` is left out if it equals the ``running`` jobs."""
    runs = [count for count in counts if count]
    return {"running": len(runs), "active_runs": sum(runs)} if sum(runs) > len(runs) else {"running": len(runs)}


def _summarize_cluster(snapshot: HostSnapshot) -> ClusterSummaryJson:
    view = snapshot.cluster
    if not snapshot.cluster_configured:
        return {"enabled": False}
    if view is None:
        return {"enabled": True, "quorate": False, "is_leader": False, "leader": None}
    spread = view.distribution == SPREAD
    summary: ClusterSummaryJson = {
        "enabled": True,
        "distribution": view.distribution,
        "quorate": view.quorate,
        "is_leader": view.is_leader and not spread,
        "leader": None if spread else view.leader,
    }
    return summary if view.elect_leader else summary | {"elect_leader": False}


def explain_not_ready(snapshot: HostSnapshot) -> str | None:
    """Return why this node is not ready, or None if it is. The text is public, so it holds no details."""
    if snapshot.stopping:
        return "shutting down"
    if snapshot.reload.last_success <= 0:
        return "the configuration has not been loaded"
    if not snapshot.ready:
        return "still starting"
    if snapshot.cluster_configured and snapshot.cluster is None:
        return "the cluster backend is not running"
    return None

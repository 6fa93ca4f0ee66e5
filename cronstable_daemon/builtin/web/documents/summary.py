"""Builds the body of GET /summary, and the reason why a node is not ready."""

from collections.abc import Iterable

from cronstable.api import (
    ClusterPolicy,
    HostSnapshot,
    ReloadHealth,
)
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.conditions import describe_conditions
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import (
    has_no_future_run,
    is_failing,
)
from cronstable_daemon.builtin.web.documents.maintenance import is_paused_by_window
from cronstable_daemon.builtin.web.documents.peer_conditions import describe_peers
from cronstable_daemon.http_api.summary import (
    ClusterSummaryJson,
    JobCountsJson,
    NextFireJson,
    ReloadJson,
    RunningCountsJson,
    SummaryJson,
)


def summarize(snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Return the body of GET /summary."""
    summary: SummaryJson = {
        "version": snapshot.version,
        "node_name": snapshot.node_name,
        "generated_at": format_time(wall),
        "jobs": _count_jobs(snapshot),
        "next_fire": _describe_next_fire(snapshot, wall),
        "reload": _describe_reload(snapshot.reload),
        "cluster": _summarize_cluster(snapshot),
        **describe_conditions(snapshot, **describe_peers(snapshot)),
    }
    state = snapshot.state
    if state is not None and state.is_default and state.info is not None:
        summary["default_store"] = state.info.location
    return summary


def _describe_reload(health: ReloadHealth) -> ReloadJson:
    reload: ReloadJson = {
        "ok": health.ok,
        "at": format_time(health.at),
        "last_success": format_time(health.last_success),
        "error": health.error,
    }
    if health.faults:
        reload["faults"] = health.faults
    return reload


def _count_jobs(snapshot: HostSnapshot) -> JobCountsJson:
    jobs = snapshot.jobs.values()
    enabled = [job for job in jobs if job.options.enabled]
    counts: JobCountsJson = {
        "total": len(jobs),
        "enabled": len(enabled),
        "disabled": len(jobs) - len(enabled),
        **count_running(map(len, snapshot.live.values())),
        "paused": sum(1 for job in jobs if job.name in snapshot.paused or is_paused_by_window(snapshot, job.name)),
        "failing": sum(1 for job in enabled if is_failing(snapshot, job)),
        "never_fires": sum(1 for job in enabled if has_no_future_run(snapshot, job)),
    }
    interrupted = 0
    for job in enabled:
        last = snapshot.last_runs.get(job.name)
        if last is not None and last.run.interrupted and not last.failing:
            interrupted += 1
    if interrupted:
        counts["interrupted"] = interrupted
    return counts


def _describe_next_fire(snapshot: HostSnapshot, wall: float) -> NextFireJson | None:
    """Return the enabled job that is due next. In a tie, the first job of the configuration counts."""
    due = {}
    for job in snapshot.jobs.values():
        at = snapshot.next_fires.get(job.name)
        if job.options.enabled and at is not None:
            due[job.name] = at
    if not due:
        return None
    soonest = min(due, key=lambda name: due[name])
    return {"job": soonest, "in": round(due[soonest] - wall, 6), "at": format_time(due[soonest])}


def count_running(counts: Iterable[int]) -> RunningCountsJson:
    """Sum up each job's number of active runs. ``active_runs`` is left out if it equals the ``running`` jobs."""
    runs = [count for count in counts if count]
    fields: RunningCountsJson = {"running": len(runs)}
    if sum(runs) > len(runs):
        fields["active_runs"] = sum(runs)
    return fields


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
    if view.majority is not None:
        summary["majority"] = [*view.majority]
    if not view.elect_leader:
        summary["elect_leader"] = False
    members = () if snapshot.cluster_runs is None else snapshot.cluster_runs.list_members()
    if any(each.never_leads for each in members if each.name == snapshot.node_name):
        summary["never_leads"] = True
    if view.elect_leader and not view.quorate and _has_prefer_leader_jobs(snapshot):
        summary["has_prefer_leader_jobs"] = True
    return summary


def _has_prefer_leader_jobs(snapshot: HostSnapshot) -> bool:
    policies = (job.options.cluster_policy for job in snapshot.jobs.values() if job.options.enabled)
    return ClusterPolicy.PREFER_LEADER in policies


def explain_not_ready(snapshot: HostSnapshot) -> str | None:
    """Return why this node is not ready, or None if it is. The text is public, so it holds no details."""
    if snapshot.stopping:
        return "shutting down"
    if snapshot.reload.last_success <= 0:
        return "the configuration has not been loaded"
    # An orchestrator stops the old daemon only when the new one is ready.
    if not snapshot.ready and snapshot.standby is None:
        return "still starting"
    if snapshot.cluster_configured and snapshot.cluster is None:
        return "the cluster backend is not running"
    return None

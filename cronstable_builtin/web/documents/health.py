"""Describes the health of jobs and of this node."""

from __future__ import annotations

from collections import Counter
from typing import Final

from cronstable.api import (
    ConcurrencyPolicy,
    HealthJudge,
    HostSnapshot,
    Job,
    JobHealth,
    PeerStatus,
    Trigger,
    make_judge,
)
from cronstable_builtin.answers.job_state import is_all_in_doubt
from cronstable_builtin.answers.jobs import JobExtrasJson
from cronstable_builtin.answers.summary import NodeCountsJson, SummaryExtrasJson, SummaryJson
from cronstable_builtin.web.documents.account.undone import describe_undone
from cronstable_builtin.web.documents.cluster_runs import get_coverage, get_job_runs, list_members
from cronstable_builtin.web.documents.encoding import format_time
from cronstable_builtin.web.documents.removed_jobs import add_removed
from cronstable_builtin.web.documents.runs import describe_run

LISTED_SERIES: Final = 10
MIN_LATE_JOBS: Final = 20
MAX_DELAY: Final = 3.0
RECENT: Final = 30.0
"""A node is behind if at least ``MIN_LATE_JOBS`` have run in these seconds, half of them ``MAX_DELAY`` late or more."""


def describe_health(judge: HealthJudge, job: Job, own_node: str) -> JobExtrasJson:
    """Return the fields about a job's health, its incident and its occurrences to repair."""
    health = judge.judge(job)
    fields: JobExtrasJson = {"health": health.name}
    if health.note:
        fields["health_note"] = health.note
    if health.undone:
        items = [describe_undone(judge.advise(job, *each), own_node) for each in health.undone[:LISTED_SERIES]]
        fields["undone"] = {"count": sum(series.count for _, series in health.undone), "series": items}
    if health.to_repair:
        fields |= _count_repairs(health)
        if (entry := judge.advise_next(job)) is not None:
            fields["next_repair"] = describe_undone(entry, own_node)
    if (run := health.incident) is not None:
        run_id, at = run.key.run_id or None, format_time(run.key.nominal_time)
        fields["incident"] = {**describe_run(run), "run_id": run_id, "scheduled_at": at, "node": run.node}
    return fields


def _count_repairs(health: JobHealth) -> JobExtrasJson:
    fields: JobExtrasJson = {"to_repair": health.to_repair}
    if counts := health.may_have_run:
        fields["may_have_run"] = [{"node": node, "count": count} for node, count in counts.items()]
    return fields


def summarize_health(snapshot: HostSnapshot, node: str | None) -> SummaryExtrasJson:
    """Return the fields ``health``, ``to_repair`` and ``may_have_run`` of GET /summary."""
    found = [*map(make_judge(snapshot, node).judge, add_removed(snapshot).jobs.values())]
    fields: SummaryExtrasJson = {"health": dict(Counter[str](each.name for each in found))}
    if listed := [each for each in found if each.to_repair]:
        fields["to_repair"] = sum(each.to_repair for each in listed)
    if doubtful := [each.name for each in listed if is_all_in_doubt(_count_repairs(each))]:
        fields["may_have_run"] = dict(Counter[str](doubtful))
    return fields


def add_delay(summary: SummaryJson, snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Add the condition ``behind`` to a summary if many runs have started late with nothing to wait for."""
    delays = []
    for job in snapshot.jobs.values():
        if job.name in snapshot.scopes or job.options.concurrency_policy is ConcurrencyPolicy.QUEUE:
            continue
        run = last.run if (last := get_job_runs(snapshot, job).last) is not None else None
        if run is None or run.key.trigger is not Trigger.SCHEDULE or run.key.scheduled_at is None:
            continue
        if run.started_at is not None and run.started_at > wall - RECENT:
            delays.append(run.started_at - run.key.scheduled_at)
    if len(delays) < MIN_LATE_JOBS or (delay := sorted(delays)[len(delays) // 2]) < MAX_DELAY:
        return summary
    message = (
        f"{'the leader' if snapshot.election_configured else 'this node'} is behind: runs start {delay:.0f} s late, "
        "because more are due than it can start; spread the schedules, or run fewer jobs"
    )
    return {**summary, "conditions": [*summary.get("conditions", ()), {"reason": "behind", "message": message}]}


def list_problems(snapshot: HostSnapshot) -> list[str]:
    """Return what keeps a ready node from doing all its work. The texts are public, so they hold no details."""
    streams = (name for name in ("stdout", "stderr") if name in snapshot.output_faults)
    outputs = [f"the daemon's {name} takes no output" for name in streams]
    outputs += ["logs are not being saved"] if "log-store" in snapshot.output_faults else []
    return [*_list_cluster_and_store_problems(snapshot), *outputs]


def _list_cluster_and_store_problems(snapshot: HostSnapshot) -> list[str]:
    view, state, problems = snapshot.cluster, snapshot.state, list[str]()
    if view is not None and view.lease is not None and (view.store_error or not view.quorate):
        problems.append(f"no contact with the cluster's store ({view.backend})")
    elif view is not None and view.elect_leader and not view.quorate:
        problems.append("no quorum")
    elif snapshot.blocked is not None:
        problems.append("this node cannot start jobs as the leader")
    elif make_judge(snapshot).lacks_leader:
        problems.append("no node leads")
    if view is not None and view.elect_leader and view.conflict:
        problems.append("the nodes conflict")
    if view is not None and any(peer.status is PeerStatus.UNTRUSTED for peer in view.peers):
        problems.append("a peer is untrusted")
    if state is not None and (state.info is None or state.error):
        problems.append(f"no contact with the state store ({state.backend})")
    elif state is not None and state.write_error:
        problems.append(f"the state store ({state.backend}) refuses writes")
    return problems


def count_nodes(snapshot: HostSnapshot) -> SummaryExtrasJson:
    """Return the field ``nodes`` of GET /summary, if this node hears of others.

    A stopped node is missing only if ``notify.minNodes`` or the list of peers asks for it.
    """
    members, view = [each for each in list_members(snapshot) if each.status != "stopped"], snapshot.cluster
    if get_coverage(snapshot).source in ("local", "none") or (len(members) < 2 and not snapshot.cluster_configured):
        return {}
    silent = [each for each in members if each.status != "up"]
    nodes: NodeCountsJson = {
        "up": len(members) - len(silent),
        "total": max(
            len(members), snapshot.min_nodes, view.cluster_size if view is not None and view.lease is None else 0
        ),
        "silent": [{"node": each.name, "since": format_time(each.last_contact)} for each in silent],
        "drained": [each.name for each in members if each.drained and each.status == "up"],
    }
    return {"nodes": nodes}

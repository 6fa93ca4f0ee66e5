"""Describes the health of jobs and of this node."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from cronstable.api import (
    ConcurrencyPolicy,
    HealthJudge,
    HostSnapshot,
    Job,
    JobHealth,
    Member,
    PeerStatus,
    Trigger,
    make_judge,
)
from cronstable_daemon.builtin.web.documents.account.undone import describe_undone
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage, get_job_runs, list_members, name_status
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.job_state import is_all_in_doubt
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.builtin.web.documents.runs import describe_run
from cronstable_daemon.http_api.jobs import JobExtrasJson
from cronstable_daemon.http_api.summary import NodeCountsJson, SummaryExtrasJson, SummaryJson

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
        entries = (judge.advise(job, node, series) for node, series in health.undone[:LISTED_SERIES])
        items = [describe_undone(each, own_node) for each in entries]
        fields["undone"] = {"count": sum(series.count for _, series in health.undone), "series": items}
    if health.to_repair:
        fields |= _count_repairs(health)
        if (entry := judge.advise_next(job)) is not None:
            fields["next_repair"] = describe_undone(entry, own_node)
    if (run := health.incident) is not None:
        fields["incident"] = {
            **describe_run(run),
            "run_id": run.key.run_id or None,
            "scheduled_at": format_time(run.key.nominal_time),
            "node": run.node,
        }
    return fields


def _count_repairs(health: JobHealth) -> JobExtrasJson:
    fields: JobExtrasJson = {"to_repair": health.to_repair}
    if counts := health.may_have_run:
        fields["may_have_run"] = [{"node": node, "count": count} for node, count in counts.items()]
    return fields


def summarize_health(snapshot: HostSnapshot, node: str | None) -> SummaryExtrasJson:
    """Return the fields ``health``, ``to_repair`` and ``may_have_run`` of GET /summary."""
    judge = make_judge(snapshot, node)
    healths = [judge.judge(job) for job in add_removed(snapshot).jobs.values()]
    with_repairs = [health for health in healths if health.to_repair]
    in_doubt = [health for health in with_repairs if is_all_in_doubt(_count_repairs(health))]
    fields: SummaryExtrasJson = {"health": _count_jobs_by_health(healths)}
    if with_repairs:
        fields["to_repair"] = sum(health.to_repair for health in with_repairs)
    if in_doubt:
        fields["may_have_run"] = _count_jobs_by_health(in_doubt)
    return fields


def _count_jobs_by_health(healths: list[JobHealth]) -> dict[str, int]:
    return dict(Counter[str](health.name for health in healths))


def add_delay(summary: SummaryJson, snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Add the condition ``behind`` to a summary if many runs have started late with nothing to wait for."""
    delays = _list_start_delays(snapshot, since=wall - RECENT)
    if len(delays) < MIN_LATE_JOBS:
        return summary
    median = sorted(delays)[len(delays) // 2]
    if median < MAX_DELAY:
        return summary
    message = (
        f"{'the leader' if snapshot.election_configured else 'this node'} is behind: runs start {median:.0f} s late, "
        "because more are due than it can start; spread the schedules, or run fewer jobs"
    )
    return {**summary, "conditions": [*summary.get("conditions", ()), {"reason": "behind", "message": message}]}


def _list_start_delays(snapshot: HostSnapshot, since: float) -> list[float]:
    """Return how late each job's last run began, if the schedule started it after ``since``."""
    delays = []
    for job in snapshot.jobs.values():
        may_wait = job.name in snapshot.scopes or job.options.concurrency_policy is ConcurrencyPolicy.QUEUE
        if may_wait:
            continue
        last = get_job_runs(snapshot, job).last
        if last is None or last.run.key.trigger is not Trigger.SCHEDULE:
            continue
        run = last.run
        if run.key.scheduled_at is not None and run.started_at is not None and run.started_at > since:
            delays.append(run.started_at - run.key.scheduled_at)
    return delays


def list_problems(snapshot: HostSnapshot) -> list[str]:
    """Return what keeps a ready node from doing all its work. The texts are public, so they hold no details."""
    problems = _list_cluster_and_store_problems(snapshot)
    if snapshot.standby is not None and snapshot.standby.is_overdue:
        problems.append("it still stands by for another daemon, and runs no job")
    if snapshot.left_out_jobs is not None:
        problems.append("errors in the files have left out some jobs")
    for stream in ("stdout", "stderr"):
        if stream in snapshot.output_faults:
            problems.append(f"the daemon's {stream} takes no output")
    if "log-store" in snapshot.output_faults:
        problems.append("logs are not being saved")
    return problems


def _list_cluster_and_store_problems(snapshot: HostSnapshot) -> list[str]:
    view = snapshot.cluster
    state = snapshot.state
    problems = []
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
    """Return the field ``nodes`` of GET /summary, if this node hears of others."""
    known = list_members(snapshot)
    members = [each for each in known if each.status != "stopped"]
    stopped = [each for each in known if each.status == "stopped"]
    is_alone = len(members) < 2 and not snapshot.cluster_configured
    if get_coverage(snapshot).source in ("local", "none") or is_alone:
        return {}
    total = _count_expected(snapshot, members, len(stopped))
    up = [each for each in members if each.status == "up"]
    silent = [each for each in members if name_status(each) == "silent"]
    drained = [each.name for each in up if each.drained]
    nodes: NodeCountsJson = {
        "up": len(up),
        "total": total,
        "silent": [{"node": each.name, "since": format_time(each.last_contact)} for each in silent],
        "drained": drained,
    }
    stopped.sort(key=lambda each: each.last_contact or 0, reverse=True)  # An earlier one has likely been replaced.
    if missing := stopped[: total - len(members)]:
        nodes["stopped"] = sorted(each.name for each in missing)
    if unknown := [each.name for each in members if name_status(each) == "unknown"]:
        nodes["unknown"] = unknown
    if never_leading := [each.name for each in up if each.never_leads]:
        nodes["never_leading"] = never_leading
    return {"nodes": nodes}


def _count_expected(snapshot: HostSnapshot, members: Sequence[Member], stopped: int) -> int:
    """Return how many nodes should be up. ``members`` are those that have not stopped.

    A stopped node is missing only if ``notify.minNodes`` or the list of peers asks for it, or if no other can lead.
    """
    total = max(len(members), snapshot.min_nodes)
    view = snapshot.cluster
    if view is not None and view.lease is None:  # Only a backend without a lease has a list of peers.
        total = max(total, view.cluster_size)
    none_can_lead = all(each.drained or each.never_leads for each in members)
    if snapshot.election_configured and none_can_lead:
        total = max(total, len(members) + stopped)
    return total

"""The parts of the API's documents that cover the runs and members of the whole cluster."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from cronstable.api import ClusterPolicy, Coverage, HostSnapshot, Job, JobRuns, LiveRun, Member, PeerStatus, RunRecord
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import describe_history, find_last_row
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed, is_stand_in
from cronstable_daemon.builtin.web.documents.runs import describe_failure, describe_key, describe_run
from cronstable_daemon.builtin.web.documents.summary import count_running, summarize
from cronstable_daemon.http_api.cluster import MemberJson, MembersJson
from cronstable_daemon.http_api.jobs import JobExtrasJson, JobTailJson, ProgressJson, RecentRunsJson
from cronstable_daemon.http_api.runs import ActiveRunJson, RunJson
from cronstable_daemon.http_api.summary import RunCountsJson, SummaryJson

SLOW_FACTOR: Final = 2
MIN_SLOW_SECONDS: Final = 1.0
"""A shorter run is never slow, because the time to start a process varies too much."""


def get_coverage(snapshot: HostSnapshot) -> Coverage:
    """Return how this node learns of other nodes' runs."""
    return Coverage("local") if snapshot.cluster_runs is None else snapshot.cluster_runs.get_coverage()


def get_job_runs(snapshot: HostSnapshot, job: Job, node: str | None = None) -> JobRuns:
    """Return a job's runs on all nodes, or on ``node``."""
    if snapshot.cluster_runs is not None:
        return snapshot.cluster_runs.get_job(job, node)
    running = tuple((snapshot.node_name, run) for run in snapshot.live.get(job.name, ()))
    history = snapshot.history.get(job.name, ())
    missed = history[-1] if history and history[-1].missed else None
    return JobRuns(history, snapshot.last_runs.get(job.name), running, missed=missed)


def get_measured_runs(snapshot: HostSnapshot, job: Job) -> JobRuns:
    """Return the runs behind a job's gauges: those of all nodes, unless this node runs the job for itself."""
    runs = get_job_runs(snapshot, job)
    if not runs.nodes:
        return runs
    own = runs.nodes.get(snapshot.node_name, JobRuns())
    if job.options.cluster_policy is ClusterPolicy.EVERY_NODE:
        return own
    # Without an election, each node runs the job. A node that has not done so yet may have replaced the others.
    return runs if own.last is None else own


def list_members(snapshot: HostSnapshot) -> Sequence[Member]:
    """Return the known nodes, including this one."""
    if snapshot.cluster_runs is None:
        return [Member(snapshot.node_name, "up", version=snapshot.version, last_contact=snapshot.at)]
    return snapshot.cluster_runs.list_members()


def name_status(member: Member) -> str:
    """Return the status to show. A silence proves nothing while this node could not have heard the member."""
    return "unknown" if member.is_unheard else member.status


def describe_start_nodes(job: Job, members: Sequence[Member], own_node: str) -> JobExtrasJson:
    """Return the field ``start_on``, if ``cluster.neverLead`` keeps this node from starting the job."""
    if job.options.cluster_policy is ClusterPolicy.EVERY_NODE:
        return {}
    if not any(each.never_leads and each.name == own_node for each in members):
        return {}
    return {"start_on": [each.name for each in members if each.status == "up" and not each.never_leads]}


def widen(snapshot: HostSnapshot, node: str | None) -> HostSnapshot:
    """Return the snapshot with the finished runs of all nodes, or of ``node``, in place of this node's."""
    runs = {name: get_job_runs(snapshot, job, node) for name, job in snapshot.jobs.items()}
    history = {name: found.history for name, found in runs.items()}
    last_runs = {name: found.last for name, found in runs.items() if found.last is not None}
    return replace(snapshot, history=history, last_runs=last_runs)


def widen_days(snapshot: HostSnapshot, node: str | None) -> HostSnapshot:
    """Return the snapshot with the daily counts of all nodes, or of ``node``, in place of this node's."""
    if (runs := snapshot.cluster_runs) is None:
        return snapshot
    days = {name: runs.get_day(name, snapshot.days.get(name), node) for name in snapshot.jobs}
    return replace(snapshot, days={name: day for name, day in days.items() if day is not None})


def find_slow_jobs(snapshot: HostSnapshot, wall: float) -> set[str]:
    """Return the jobs with a run on this node that is slower than usual."""
    slow = set()
    for name, live in snapshot.live.items():
        usual = get_job_runs(snapshot, snapshot.jobs[name]).usual_duration if name in snapshot.jobs else None
        if usual is not None and any(wall - run.started_at >= _compute_slow_after(usual) for run in live):
            slow.add(name)
    return slow


def _compute_slow_after(usual: float) -> float:
    return max(MIN_SLOW_SECONDS, SLOW_FACTOR * usual)


def add_job_runs(entry: JobTailJson, job: Job, runs: JobRuns, coverage: Coverage) -> None:
    """Add the runs of all nodes to a job's entry. The entry of a single daemon already has its finished runs."""
    if coverage.source == "local":
        entry.update(_describe_progress(runs))
    else:
        entry.update(_describe_state(job, runs))
    if runs.running and (usual := runs.usual_duration) is not None:
        entry.update({"usual_duration": round(usual, 6), "slow_after": round(_compute_slow_after(usual), 6)})
    if is_stand_in(job):
        entry["removed"] = True
    if coverage.source == "local":
        return
    entry["runs_source"] = coverage.source
    if coverage.note is not None and not runs.history:
        entry["runs_note"] = coverage.note
    if runs.nodes:
        entry["nodes"] = [{"node": node, **_describe_state(job, part)} for node, part in runs.nodes.items()]


def find_shown_run(job: Job, runs: JobRuns) -> RunRecord | None:
    """Return the row that stands for a job: the latest, unless that would hide a failure on another node."""
    if runs.nodes and runs.last is not None and runs.last.failing:
        return runs.last.run
    return find_last_row(job, runs.history)


def _describe_state(job: Job, runs: JobRuns) -> RecentRunsJson:
    last = find_shown_run(job, runs)
    last_run: RunJson | None = None
    if last is not None:
        last_run = {**describe_run(last), "run_id": last.key.run_id or None, "node": last.node}
    return {
        "last_run": last_run,
        "failing": job.options.enabled and runs.last is not None and runs.last.failing,
        "history": describe_history(runs.history),
        **_describe_progress(runs),
    }


def _describe_active(node: str, run: LiveRun) -> ActiveRunJson:
    entry: ActiveRunJson = {"node": node, **describe_key(run.key), "started_at": format_time(run.started_at)}
    if run.handle is not None:
        entry["handle"] = run.handle
    return entry


def _describe_progress(runs: JobRuns) -> ProgressJson:
    """Return the fields about a job's active runs and its failures in a row, where it has any."""
    fields: ProgressJson = {}
    if runs.running:
        fields["running_on"] = [_describe_active(node, run) for node, run in runs.running]
    if runs.streak and runs.last is not None and (failed := runs.last.judged) is not None:
        fields["failure_streak"] = {
            "count": runs.streak,
            "since": format_time(runs.failing_since),
            "last_success": format_time(runs.last_success),
            "run_id": failed.key.run_id,
            "node": failed.node,
            "fail_reason": failed.fail_reason,
            **describe_failure(failed),
        }
    return fields


def summarize_cluster(snapshot: HostSnapshot, wall: float, node: str | None) -> SummaryJson:
    """Return the body of GET /summary, with the failures and active runs of all nodes or of ``node``."""
    coverage = get_coverage(snapshot)
    if coverage.source == "local":
        return summarize(snapshot, wall)
    counts = (len(get_job_runs(snapshot, job, node).running) for job in add_removed(snapshot).jobs.values())
    runs: RunCountsJson = {"source": coverage.source, "note": coverage.note, **count_running(counts)}
    return {**summarize(widen(snapshot, node), wall), "runs": runs}


def describe_members(snapshot: HostSnapshot) -> MembersJson:
    """Return the body of GET /members."""
    coverage = get_coverage(snapshot)
    known = list_members(snapshot)
    members = [_describe_member(snapshot, member) for member in (*known, *_list_unreached_peers(snapshot, known))]
    return {"source": coverage.source, "note": coverage.note, "members": members}


def _list_unreached_peers(snapshot: HostSnapshot, known: Sequence[Member]) -> list[Member]:
    """Return the peers that have not answered since this node's start. Only their addresses are known."""
    view = snapshot.cluster
    if view is None or len(known) >= view.cluster_size:  # A shared store knows such peers by their names.
        return []
    nameless = (peer for peer in view.peers if peer.node_name is None and peer.status is not PeerStatus.SELF)
    return [Member(peer.host, "unknown") for peer in nameless]


def _describe_member(snapshot: HostSnapshot, member: Member) -> MemberJson:
    has_url = member.address is not None and member.address.startswith(("http://", "https://"))
    entry: MemberJson = {
        "node": member.name,
        "self": member.name == snapshot.node_name,
        "status": name_status(member),
        "role": _find_role(snapshot, member),
        "address": member.address if has_url else None,
        "version": member.version,
        "last_contact": format_time(member.last_contact),
    }
    if member.drained:
        entry["drained"] = True
    if member.gives_way:
        entry["gives_way"] = True
    if member.never_leads:
        entry["never_leads"] = True
    return entry


def _find_role(snapshot: HostSnapshot, member: Member) -> str | None:
    """Return the member's role, or None if it is not up or this node cannot tell who leads."""
    view = snapshot.cluster
    if view is not None and view.elect_leader and view.leader == member.name:
        return "leader"
    if member.status != "up":
        return None
    if not snapshot.election_configured:
        return "member"
    if view is None:
        return None
    if view.distribution == SPREAD:
        return "member"
    if view.majority and member.name in view.majority:
        return "leader" if member.name == view.majority[0] else "follower"
    return "follower" if view.quorate else None

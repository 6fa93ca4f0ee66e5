"""Applies the rules of health and repairs to a snapshot."""

from dataclasses import replace
from functools import partial

from cronstable.model.cluster_facts import ClusterFacts
from cronstable.model.cluster_runs import JobRuns, Member
from cronstable.model.cluster_view import SPREAD
from cronstable.model.decision import Reason
from cronstable.model.health import HealthJudge
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.contract.host import HostSnapshot
from cronstable.plugin.contract.state_store import Topology


def make_judge(snapshot: HostSnapshot, node: str | None = None) -> HealthJudge:
    """Return the judge of a snapshot's jobs, by the runs of all nodes or of ``node``. Call it on the event loop."""
    runs = snapshot.cluster_runs
    state = snapshot.state
    source = "local" if runs is None else runs.get_coverage().source
    info = None if state is None else state.info
    has_history = info is not None and (source == "local" or info.topology is Topology.SHARED)
    jobs = {**snapshot.jobs, **snapshot.hidden_jobs} if snapshot.hidden_jobs else snapshot.jobs
    only_elsewhere = {name for each in snapshot.different_jobs for name in each.only_there}
    facts = ClusterFacts(
        node=snapshot.node_name,
        now=int(snapshot.at),
        jobs=jobs,
        hidden=snapshot.hidden_jobs,
        scopes=snapshot.scopes,
        paused=snapshot.paused,
        undone=snapshot.undone,
        blocked_jobs=snapshot.blocked_jobs,
        alerts=snapshot.alerts,
        get_runs=partial(_get_own_runs, snapshot) if runs is None else runs.get_job,
        members=_list_members(snapshot),
        cluster=snapshot.cluster,
        source=source,
        only_elsewhere=only_elsewhere,
        left_out=snapshot.left_out_jobs or (),
        stopped_jobs=snapshot.stopped_jobs,
        stopped_policies=_find_stopped_policies(snapshot),
        has_history=has_history,
        rows_kept=None if state is None else state.max_runs_per_job,
    )
    return HealthJudge(facts, node)


def _list_members(snapshot: HostSnapshot) -> list[Member]:
    """Return the nodes of the cluster. This node is always among them, with its waiting attempts and retries."""
    listed = () if snapshot.cluster_runs is None else snapshot.cluster_runs.list_members()
    members = {each.name: each for each in listed}
    own = members.get(snapshot.node_name, Member(snapshot.node_name, "up"))
    members[own.name] = replace(own, waiting=snapshot.waiting, retries=snapshot.retries)
    return list(members.values())


def _get_own_runs(snapshot: HostSnapshot, job: Job, _node: str | None) -> JobRuns:
    running = tuple((snapshot.node_name, run) for run in snapshot.live.get(job.name, ()))
    return JobRuns(snapshot.history.get(job.name, ()), snapshot.last_runs.get(job.name), running)


def _find_stopped_policies(snapshot: HostSnapshot) -> dict[ClusterPolicy, str]:
    """Return the policies whose jobs no node can start, as far as this node sees, each with the cause."""
    cause = _explain_no_leader(snapshot)
    if cause is None:
        return {}
    if _stops_prefer_leader_jobs(snapshot):
        return {ClusterPolicy.LEADER: cause, ClusterPolicy.PREFER_LEADER: cause}
    return {ClusterPolicy.LEADER: cause}


def _explain_no_leader(snapshot: HostSnapshot) -> str | None:
    """Return why no node is known to start ``Leader`` jobs, or None if one is."""
    view = snapshot.cluster
    if not snapshot.election_configured or snapshot.stopping:
        return None
    if view is None:
        return "the cluster backend is not running"
    if view.leader is not None:
        is_blocked = snapshot.blocked is not None and view.leader == snapshot.node_name
        return "this node leads, but cannot start jobs" if is_blocked else None
    if view.quorate:
        return None if view.distribution == SPREAD else "nobody leads"
    if view.lease is not None:
        return "this node has no contact with the cluster's store"
    if view.majority is None:
        return Reason.NO_QUORUM.clause
    return None if view.majority else "no node has a quorum, so nobody leads"


def _stops_prefer_leader_jobs(snapshot: HostSnapshot) -> bool:
    """Return True if no node leads, and this one does not start ``PreferLeader`` jobs in a leader's place."""
    view = snapshot.cluster
    if view is None:
        return snapshot.drained
    if view.leader is not None or view.distribution == SPREAD:
        return False
    is_unavailable = view.lease is not None and not view.available
    return snapshot.drained or is_unavailable

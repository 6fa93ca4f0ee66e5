"""The parts of the API's documents about admission rules: parents, pools, and what waits on all nodes."""

from collections.abc import Mapping, Sequence

from cronstable.api import ClusterPolicy, HostSnapshot, Member, PendingRetry, PoolUse, RuleScope, WaitingAttempt
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.http_api.jobs import JobExtrasJson, WaitingAttemptJson
from cronstable_daemon.http_api.summary import PoolUseJson, SummaryJson

type Waiting = Sequence[tuple[str, WaitingAttempt]]
"""A job's waiting attempts with their nodes, oldest first."""
type Retries = Sequence[tuple[str, PendingRetry]]
"""A job's pending retries with their nodes. The last stands for the job: this node's, or else the leader's."""


def _list_members(snapshot: HostSnapshot, node: str | None) -> list[Member]:
    """Return all nodes, or ``node``, with this one's attempts, pools and retries filled in. The leader is last."""
    known = () if snapshot.cluster_runs is None else snapshot.cluster_runs.list_members()
    members = [each for each in known if each.name != snapshot.node_name]
    own = Member(snapshot.node_name, "up", waiting=snapshot.waiting, pools=snapshot.pools, retries=snapshot.retries)
    members.append(own)
    if node is not None:
        members = [each for each in members if each.name == node]
    leader = _get_leader(snapshot)
    return sorted(members, key=lambda each: each.name == leader)


def _get_leader(snapshot: HostSnapshot) -> str | None:
    return None if snapshot.cluster is None else snapshot.cluster.leader


def _is_per_node(snapshot: HostSnapshot, name: str) -> bool:
    """Return True if each node runs the job for itself."""
    if not snapshot.election_configured:
        return True
    job = snapshot.jobs.get(name)
    return job is not None and job.options.cluster_policy is ClusterPolicy.EVERY_NODE


def find_waiting(snapshot: HostSnapshot, node: str | None) -> Mapping[str, Waiting]:
    """Return the waiting attempts of all nodes, or of ``node``, by job. In a handover, the leader's copy counts."""
    found: dict[str, dict[object, tuple[str, WaitingAttempt]]] = {}
    for member in _list_members(snapshot, node):
        for job, attempts in member.waiting.items():
            place = member.name if _is_per_node(snapshot, job) else None
            for each in attempts:
                identity = (place, each.scheduled_at, each.attempt)
                found.setdefault(job, {})[identity] = (member.name, each)  # The leader is last, and overwrites.
    return {job: sorted(pairs.values(), key=lambda pair: pair[1].since) for job, pairs in found.items()}


def find_retries(snapshot: HostSnapshot, node: str | None) -> Mapping[str, Retries]:
    """Return the pending retries of all nodes, or of ``node``, by job."""
    found: dict[str, list[tuple[str, PendingRetry]]] = {}
    this_node_last = sorted(_list_members(snapshot, node), key=lambda each: each.name == snapshot.node_name)
    for member in this_node_last:
        for job, retry in member.retries.items():
            found.setdefault(job, []).append((member.name, retry))
    return found


def add_retries(entry: JobExtrasJson, retries: Retries) -> None:
    """Add the field ``retry`` to a job, and to each of its ``nodes`` that has a pending one."""
    parts = {part["node"]: part for part in entry.get("nodes", ())}
    for node, retry in retries:
        entry["retry"] = {
            "attempt": retry.attempt,
            "maxAttempts": retry.maximum,
            "nextRetryAt": format_time(retry.at),
            "scheduledAt": format_time(retry.scheduled_at),
            "delaySeconds": round(retry.delay, 6),
            "node": node,
        }
        if node in parts:
            parts[node]["retry"] = entry["retry"]


def describe_admission(scopes: Sequence[RuleScope], waiting: Waiting) -> JobExtrasJson:
    """Return the fields ``parents``, ``pools`` and ``waiting`` of a job. Empty ones are left out."""
    if not scopes and not waiting:
        return {}
    fields: JobExtrasJson = {}
    if parents := list_parents(scopes):
        fields["parents"] = parents
    pools = [scope.pool for scope in scopes if scope.pool is not None]
    if pools:
        fields["pools"] = [*dict.fromkeys(pools)]
    if waiting:
        fields["waiting"] = [_describe_attempt(node, each) for node, each in waiting]
    return fields


def list_parents(scopes: Sequence[RuleScope]) -> list[str]:
    """Return the parents that a job's admission rules name, each once."""
    return [*dict.fromkeys(parent for scope in scopes for parent in scope.parents)]


def list_hidden_descendants(snapshot: HostSnapshot, job: str) -> list[str]:
    """Return the jobs that come after ``job``, and that a limited token does not reach."""
    if not snapshot.hidden_jobs:
        return []
    reached = [job]
    for parent in reached:  # The list grows while it is read.
        for name, scopes in snapshot.scopes.items():
            is_child = any(parent in scope.parents for scope in scopes)
            if is_child and name not in reached:
                reached.append(name)
    return [name for name in reached if name in snapshot.hidden_jobs]


def _describe_attempt(node: str, waiting: WaitingAttempt) -> WaitingAttemptJson:
    return {
        "node": node,
        "scheduled_at": format_time(waiting.scheduled_at),
        "attempt": waiting.attempt,
        "since": format_time(waiting.since),
        "deadline": format_time(waiting.deadline),
        "pool": waiting.pool,
        "detail": waiting.reason,
    }


def add_admission(summary: SummaryJson, snapshot: HostSnapshot, node: str | None) -> SummaryJson:
    """Return the body of GET /summary with the number of waiting jobs and the pools, if there are any."""
    waiting = find_waiting(snapshot, node).keys() & snapshot.jobs
    pools = _describe_pools(snapshot, node)
    if waiting:
        summary = {**summary, "jobs": {**summary["jobs"], "waiting": len(waiting)}}
    return {**summary, "pools": pools} if pools else summary


def _describe_pools(snapshot: HostSnapshot, node: str | None) -> list[PoolUseJson]:
    """Return an entry for each pool and node that uses it.

    The leader's entry replaces the others, because it counts their runs. Pools with limits per node keep all entries.
    """
    limits: dict[str, int | None] = {}
    per_node: set[str] = set()
    for job, scopes in snapshot.scopes.items():
        for scope in scopes:
            if scope.pool is not None:
                limits[scope.pool] = scope.limit
                if _is_per_node(snapshot, job):
                    per_node.add(scope.pool)

    members = _list_members(snapshot, node)
    leader = _get_leader(snapshot)
    entries: list[PoolUseJson] = []
    for pool, limit in sorted(limits.items()):
        uses = _find_uses(pool, members)
        if not uses:
            entries.append(_describe_use(pool, PoolUse(limit), node=None))
        elif leader in uses and pool not in per_node:
            entries.append(_describe_use(pool, uses[leader], leader))
        else:
            entries += [_describe_use(pool, uses[name], name) for name in sorted(uses)]
    return entries


def _find_uses(pool: str, members: Sequence[Member]) -> dict[str, PoolUse]:
    """Return the pool's use on each node that has a run or a waiting attempt in it."""
    uses = {}
    for member in members:
        use = member.pools.get(pool)
        if use is not None and (use.active or use.waiting):
            uses[member.name] = use
    return uses


def _describe_use(pool: str, use: PoolUse, node: str | None) -> PoolUseJson:
    return {"name": pool, "node": node, "limit": use.limit, "active": [*use.active], "waiting": use.waiting}

"""The parts of the API's documents about admission rules: parents, pools, and what waits on all nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TypeAlias

from cronstable.api import ClusterPolicy, HostSnapshot, Member, PendingRetry, PoolUse, RuleScope, WaitingAttempt
from cronstable_builtin.answers.jobs import JobExtrasJson, WaitingAttemptJson
from cronstable_builtin.answers.summary import PoolUseJson, SummaryJson
from cronstable_builtin.web.documents.encoding import format_time

Waiting: TypeAlias = Sequence[tuple[str, WaitingAttempt]]
"""A job's waiting attempts with their nodes, oldest first."""
Retries: TypeAlias = Sequence[tuple[str, PendingRetry]]
"""A job's pending retries with their nodes. The last stands for the job: this node's, or else the leader's."""


def _list_members(snapshot: HostSnapshot, node: str | None) -> list[Member]:
    """Return all nodes, or ``node``, with this one's attempts, pools and retries filled in. The leader is last."""
    runs, own = snapshot.cluster_runs, Member(snapshot.node_name, "up")
    members = [each for each in (() if runs is None else runs.list_members()) if each.name != own.name]
    members.append(replace(own, waiting=snapshot.waiting, pools=snapshot.pools, retries=snapshot.retries))
    leader = None if snapshot.cluster is None else snapshot.cluster.leader
    return sorted((each for each in members if node in (None, each.name)), key=lambda each: each.name == leader)


def _is_per_node(snapshot: HostSnapshot, name: str) -> bool:
    job = snapshot.jobs.get(name)
    return not snapshot.election_configured or (
        job is not None and job.options.cluster_policy is ClusterPolicy.EVERY_NODE
    )


def find_waiting(snapshot: HostSnapshot, node: str | None) -> Mapping[str, Waiting]:
    """Return the waiting attempts of all nodes, or of ``node``, by job. In a handover, the leader's copy counts."""
    found: dict[str, dict[object, tuple[str, WaitingAttempt]]] = {}
    for member in _list_members(snapshot, node):
        for job, attempts in member.waiting.items():
            place = member.name if _is_per_node(snapshot, job) else None
            for each in attempts:
                found.setdefault(job, {})[place, each.scheduled_at, each.attempt] = member.name, each
    return {job: sorted(pairs.values(), key=lambda pair: pair[1].since) for job, pairs in found.items()}


def find_retries(snapshot: HostSnapshot, node: str | None) -> Mapping[str, Retries]:
    """Return the pending retries of all nodes, or of ``node``, by job."""
    found: dict[str, list[tuple[str, PendingRetry]]] = {}
    for member in sorted(_list_members(snapshot, node), key=lambda each: each.name == snapshot.node_name):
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
    if parents := [*dict.fromkeys(parent for scope in scopes for parent in scope.parents)]:
        fields["parents"] = parents
    if pools := [*dict.fromkeys(scope.pool for scope in scopes if scope.pool is not None)]:
        fields["pools"] = pools
    if waiting:
        fields["waiting"] = [_describe_attempt(node, each) for node, each in waiting]
    return fields


def list_hidden_descendants(snapshot: HostSnapshot, job: str) -> list[str]:
    """Return the jobs that come after ``job``, and that a limited token does not reach."""
    reached = [job] if snapshot.hidden_jobs else []
    for parent in reached:
        children = (name for name, own in snapshot.scopes.items() if any(parent in each.parents for each in own))
        reached += [name for name in children if name not in reached]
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
    waiting, pools = find_waiting(snapshot, node).keys() & snapshot.jobs, _describe_pools(snapshot, node)
    if waiting:
        summary = {**summary, "jobs": {**summary["jobs"], "waiting": len(waiting)}}
    return {**summary, "pools": pools} if pools else summary


def _describe_pools(snapshot: HostSnapshot, node: str | None) -> list[PoolUseJson]:
    """Return an entry for each pool and node that uses it.

    The leader's entry replaces the others, because it counts their runs. Pools with limits per node keep all entries.
    """
    scopes = [(job, scope) for job, each in snapshot.scopes.items() for scope in each if scope.pool is not None]
    limits = {str(scope.pool): scope.limit for _, scope in scopes}
    per_node = {scope.pool for job, scope in scopes if _is_per_node(snapshot, job)}
    members, leader = _list_members(snapshot, node), None if snapshot.cluster is None else snapshot.cluster.leader
    entries: list[PoolUseJson] = []
    for name, limit in sorted(limits.items()):
        uses: dict[str | None, PoolUse] = {
            each.name: use for each in members if (use := each.pools.get(name)) and (use.active or use.waiting)
        }
        if leader in uses and name not in per_node:
            uses = {leader: uses[leader]}
        entries += [
            {"name": name, "node": where, "limit": use.limit, "active": [*use.active], "waiting": use.waiting}
            for where, use in sorted((uses or {None: PoolUse(limit)}).items(), key=lambda pair: pair[0] or "")
        ]
    return entries

"""Finds the runs on other nodes that a manual start would overlap, although the job's policy excludes that."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from cronstable.api import ClusterPolicy, ConcurrencyPolicy, Host, HostSnapshot, Job, Topology
from cronstable_builtin.answers.actions import StartWarningJson
from cronstable_builtin.answers.refusals import Code, CodedJson
from cronstable_builtin.web.endpoints.start_request import wants_refusal
from cronstable_builtin.web.server.responses import ApiError
from cronstable_builtin.web.server.routes import Query

ON_OVERLAP: Final = Query(
    "onOverlap",
    "What to do if another node runs a job whose concurrencyPolicy holds per node",
    {"type": "string", "enum": ["warn", "refuse"], "default": "warn"},
)


async def check_overlap(host: Host, request: web.Request) -> StartWarningJson:
    """Return the fields that warn of an overlap, if there is one. With ``?onOverlap=refuse``, fail with 409 instead."""
    refuses = wants_refusal(request, ON_OVERLAP)
    snapshot = host.snapshot()
    job = snapshot.jobs.get(request.match_info["name"])
    runs = snapshot.cluster_runs
    if job is None or runs is None or not _may_overlap(snapshot, job):
        return {}
    await runs.refresh()
    found = runs.get_job(job)
    if nodes := sorted({node for node, _ in found.running} - {snapshot.node_name}):
        policy = job.options.concurrency_policy.value
        warning = f"the job is already running on {', '.join(nodes)}, and its concurrencyPolicy {policy} holds per node"
        coded: CodedJson = {"code": Code.RUNNING_ELSEWHERE, "values": {"nodes": nodes, "policy": policy}}
    elif found.lost is not None and job.runner is not None and not found.running:
        nodes = [found.lost[0]]
        warning = f"the job may still be running, because {nodes[0]} was lost during a run that no node follows yet"
        coded = {"code": Code.MAY_BE_RUNNING, "values": {"node": nodes[0]}}
    else:
        return {}
    if refuses:
        raise ApiError(409, warning, {**coded, "overlaps": [*nodes]})
    return {"warning": warning, "overlaps": [*nodes]}


def _may_overlap(snapshot: HostSnapshot, job: Job) -> bool:
    """Return True if the job is meant to run once at a time in the cluster, and only this node would check that."""
    options = job.options
    store = None if snapshot.state is None else snapshot.state.info
    if options.concurrency_policy is ConcurrencyPolicy.ALLOW or options.cluster_policy is ClusterPolicy.EVERY_NODE:
        return False
    if options.cluster_scoped and store is not None and store.topology is Topology.SHARED:
        return False
    is_forbidden_here = options.concurrency_policy is ConcurrencyPolicy.FORBID and job.name in snapshot.live
    can_start = options.enabled and not is_forbidden_here and not snapshot.stopping
    return snapshot.election_configured and can_start

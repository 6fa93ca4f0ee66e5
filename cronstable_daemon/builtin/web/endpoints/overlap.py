"""Finds the runs on other nodes that a manual start would overlap, although the job's policy excludes that."""

from typing import Final

from aiohttp import web

from cronstable.api import ClusterPolicy, ConcurrencyPolicy, Host, HostSnapshot, Job, Refused, Seconds, Topology
from cronstable_daemon.builtin.web.endpoints.start_request import wants_refusal
from cronstable_daemon.builtin.web.server.routes import Query
from cronstable_daemon.http_api.actions import StartWarningJson
from cronstable_daemon.http_api.refusal_codes import Code, Values

NEWS_DELAY: Final[Seconds] = 1.0
"""The time in which the other nodes learn that a run has ended."""

ON_OVERLAP: Final = Query(
    "onOverlap",
    "What to do if another node runs a job that must not overlap. The default is refuse, or warn if the job has "
    "concurrencyScope: node",
    {"type": "string", "enum": ["warn", "refuse"]},
)


async def check_overlap(host: Host, request: web.Request) -> tuple[StartWarningJson, Refused | None]:
    """Return the fields that warn of an overlap, if there is one, and the refusal unless ``onOverlap`` is ``warn``."""
    snapshot = host.snapshot()
    job = snapshot.jobs.get(request.match_info["name"])
    accepts_overlaps = job is not None and job.options.raw.get("concurrencyScope") == "node"
    refuses = wants_refusal(request, ON_OVERLAP, "warn" if accepts_overlaps else "refuse")
    runs = snapshot.cluster_runs
    if job is None or runs is None or not _may_overlap(snapshot, job):
        return {}, None
    await runs.refresh()
    found = runs.get_job(job)
    if refuses and any(node != snapshot.node_name for node, _ in found.running):
        # The caller may just have seen that run end, on its own node.
        await host.clock.sleep(NEWS_DELAY)
        await runs.refresh()
        found = runs.get_job(job)
    if others := [(node, run) for node, run in found.running if node != snapshot.node_name]:
        nodes = sorted({node for node, _ in others})
        _, oldest = others[0]
        run_id, policy = oldest.key.run_id, job.options.concurrency_policy.value
        cause = (
            f"the job is already running on {', '.join(nodes)} (run {run_id}), and its concurrencyPolicy is {policy}"
        )
        code = Code.RUNNING_ELSEWHERE
        values: Values = {"policy": policy, "run": run_id}
    elif found.lost is not None and job.runner is not None and not found.running:
        node, lost = found.lost
        nodes, run_id = [node], lost.key.run_id
        cause = f"the job may still be running, because {node} was lost during run {run_id}, which no node follows yet"
        code = Code.MAY_BE_RUNNING
        values = {"node": node, "run": run_id}
    else:
        return {}, None
    text = f"{cause}; to start it anyway, add ?onOverlap=warn"
    refusal = Refused(text, code=code, values={**values, "nodes": nodes, "cause": cause})
    return {"warning": cause, "overlaps": nodes}, refusal if refuses else None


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

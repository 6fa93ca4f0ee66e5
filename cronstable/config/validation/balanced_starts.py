"""Warns of a job that a load balancer can start on two nodes at once, against its ``concurrencyPolicy``.

This is no hook of the web plugin, because a site's wrapper may turn the advisories of hooks into errors.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.model import ClusterConfig, StateConfig
from cronstable.config.validation.peers import has_peers, is_store_shared
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy

_LOOPBACK: Final = re.compile(r"https?://(127\.[\d.]+|localhost|\[::1\]):")
_MESSAGE: Final = "`{}` holds per node, so a start through a load balancer can overlap a run on another node"


def check_balanced_starts(
    job_set: JobCollector, sections: Mapping[str, Mapping[str, Json]], cluster: ClusterConfig, state: StateConfig | None
) -> None:
    """Report the jobs that must not overlap and that the API can start, unless their scope is written out."""
    web = sections.get("web", {})
    if not _may_have_balancer(web):
        return
    lacks_store = is_store_shared(state) is False
    patterns = _list_startable(web)
    for job in filter(_can_overlap, job_set.jobs):
        if _has_pool_of_one(job, sections.get("pools", {})):
            continue
        layers = job_set.list_layers(job.name)
        if any(layer.has(("concurrencyScope",)) for layer in layers):
            continue
        is_startable = job.name in patterns or any(fnmatchcase(job.name, each) for each in patterns)
        problem = _describe_problem(
            job.options.concurrency_policy, lacks_store=lacks_store, lacks_pools=has_peers(cluster)
        )
        written = [layer for layer in layers if layer.has(problem.path)]
        if is_startable and written:
            job_set.report_once(written[0], problem)


def _describe_problem(policy: ConcurrencyPolicy, *, lacks_store: bool, lacks_pools: bool) -> Problem:
    if policy is ConcurrencyPolicy.QUEUE and lacks_pools:
        remedy = "use `Forbid` with `concurrencyScope: cluster` and a shared `state` store"
    elif policy is ConcurrencyPolicy.QUEUE:
        remedy = "give the job a `pool` with `limit: 1`, which refuses such a start"
    elif lacks_store:
        remedy = "add `concurrencyScope: cluster` and a shared `state` store"
    else:
        remedy = "add `concurrencyScope: cluster`"
    hint = f"{remedy}, or write `concurrencyScope: node` to accept the overlap"
    return Problem(("concurrencyPolicy",), _MESSAGE.format(policy.value), Severity.ADVISORY, hint=hint)


def _may_have_balancer(web: Mapping[str, Json]) -> bool:
    """Return True if other hosts reach the API. On a loopback address, only a ``publicUrl`` suggests that."""
    addresses = [str(each).strip().lower() for each in _to_list(web.get("listen"))]
    ports = [each for each in addresses if each.startswith("http")]
    if web.get("publicUrl"):
        return bool(ports)
    return not all(map(_LOOPBACK.match, ports))


def _list_startable(web: Mapping[str, Json]) -> set[str]:
    """Return the names and patterns of the jobs that some caller may start."""
    tokens = [each for each in _to_list(web.get("authTokens")) if isinstance(each, dict)]
    if web.get("authToken") or not tokens:
        return {"*"}
    patterns: set[str] = set()
    for token in tokens:
        scopes = _to_list(token.get("scopes"))
        if "start" in scopes or "control" in scopes:
            patterns.update(map(str, _to_list(token.get("jobs")) or ["*"]))
    return patterns


def _can_overlap(job: Job) -> bool:
    options = job.options
    if options.concurrency_policy is ConcurrencyPolicy.ALLOW:
        return False
    # An `EveryNode` job is meant to run on several nodes at once.
    return options.enabled and options.cluster_policy is not ClusterPolicy.EVERY_NODE


def _has_pool_of_one(job: Job, pools: Mapping[str, Json]) -> bool:
    pool = pools.get(str(job.options.raw.get("pool")))
    return isinstance(pool, dict) and pool.get("limit") == 1


def _to_list(value: Json) -> Sequence[Json]:
    return value if isinstance(value, list) else ()

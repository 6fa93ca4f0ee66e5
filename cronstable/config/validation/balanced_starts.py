"""Warns of a ``Forbid`` or ``Replace`` job that a load balancer can start on two nodes at once.

This is no hook of the web plugin, because a site's wrapper may turn the advisories of hooks into errors.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.model import StateConfig
from cronstable.config.validation.peers import is_store_shared
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy

_LOOPBACK: Final = re.compile(r"https?://(127\.[\d.]+|localhost|\[::1\]):")
_MESSAGE: Final = "`{}` holds per node, so a start through a load balancer can overlap a run on another node"


def check_balanced_starts(job_set: JobCollector, web: Mapping[str, Json], state: StateConfig | None) -> None:
    """Report such jobs of a cluster that the API can start, unless their scope is written out."""
    if not _may_have_balancer(web):
        return
    store = " and a shared `state` store" if is_store_shared(state) is False else ""
    hint = f"add `concurrencyScope: cluster`{store}, or write `concurrencyScope: node` to accept that"
    patterns = _list_startable(web)
    for job in filter(_can_overlap, job_set.jobs):
        layers = job_set.list_layers(job.name)
        if any(layer.has(("concurrencyScope",)) for layer in layers):
            continue
        is_startable = job.name in patterns or any(fnmatchcase(job.name, each) for each in patterns)
        message = _MESSAGE.format(job.options.concurrency_policy.value)
        problem = Problem(("concurrencyPolicy",), message, Severity.ADVISORY, hint=hint)
        written = [layer for layer in layers if layer.has(problem.path)]
        if is_startable and written:
            job_set.report_once(written[0], problem)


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
    if options.concurrency_policy not in (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE):
        return False  # Only these two have a cluster scope to advise.
    # An `EveryNode` job is meant to run on several nodes at once.
    return options.enabled and options.cluster_policy is not ClusterPolicy.EVERY_NODE


def _to_list(value: Json) -> Sequence[Json]:
    return value if isinstance(value, list) else ()

"""Looks up run IDs, which users may abbreviate."""

from typing import Final

from cronstable_daemon.cli.remote.client import NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.terminal import sanitize
from cronstable_daemon.http_api.audit import AuditSeriesJson
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import ActiveRunJson, DecisionJson, DecisionsJson, RunRowJson

FULL_LENGTH: Final = 16
MAX_SHOWN: Final = 10
_ALL: Final = "?limit=10000"


def expand_run_id(node: NodeClient, job: str, prefix: str) -> str:
    """Return the ID that starts with ``prefix``, or ``prefix`` if there is none. Raise ``NodeError`` for several."""
    if len(prefix) >= FULL_LENGTH:
        return prefix
    matches = sorted(run_id for run_id in _fetch_run_ids(node, job) if run_id.startswith(prefix.lower()))
    if len(matches) > 1:
        shown = "".join(f"\n  {sanitize(run_id)}" for run_id in matches[:MAX_SHOWN])
        raise NodeError(f"{len(matches)} runs of {job!r} start with {prefix!r}; give more of the ID:{shown}")
    return matches[0] if matches else prefix


def require_run(node: NodeClient, job: str, run_id: str) -> None:
    """Raise ``NodeError`` unless the node knows the run."""
    if run_id not in _fetch_run_ids(node, job):
        raise NodeError(f"unknown run {run_id!r} of {sanitize(job)}; `cronstable runs` lists a job's runs")


def _fetch_run_ids(node: NodeClient, job: str) -> set[str]:
    # Read the history last, so that a run that ends in between is found.
    entry = node.get(JobJson, build_job_path(job, "?removed=true"))
    rows: list[ActiveRunJson | AuditSeriesJson | DecisionJson | RunRowJson] = [
        *to_rows(entry.get("running_on")),
        # These may have left the history.
        *to_rows(to_object(entry.get("undone")).get("series")),
        *to_rows(node.get(DecisionsJson, build_job_path(job, f"/decisions{_ALL}")).get("decisions")),
        *node.get_runs(job, _ALL),
    ]
    return {run_id for row in rows if (run_id := row.get("run_id"))}

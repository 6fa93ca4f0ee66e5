"""Gives the alerts and the ``sla`` checks the runs that ``status`` and the dashboard show."""

from cronstable.model.cluster_runs import JobRuns
from cronstable.model.job import Job, is_every_node
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable_daemon.engine.reporting.incident_queue import find_only_node


def select_runs(cluster_runs: ClusterRuns | None, job: Job, node: str) -> JobRuns:
    """Return a job's runs on all nodes. If each node runs the job for itself, return only those on ``node``."""
    if cluster_runs is None:
        return JobRuns()
    runs = cluster_runs.get_job(job)
    # An imported job has one server at a time, and keeps its past if it gets another.
    has_one_server = bool(job.options.imported_from) and find_only_node(job) is not None
    if is_every_node(job) and runs.nodes and not has_one_server:
        return runs.nodes.get(node, JobRuns())
    return runs

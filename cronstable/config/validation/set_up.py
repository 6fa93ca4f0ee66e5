"""Reports the keys that need another set-up: a state store, a lease, or no election."""

from collections.abc import Mapping, Sequence

from cronstable.config.document import YamlDocument
from cronstable.config.jobs import JobCollector
from cronstable.config.model import (
    ClusterConfig,
    StateConfig,
)
from cronstable.config.validation import peers
from cronstable.model.finding import Finding, Severity
from cronstable.model.job import Job, read_key
from cronstable.model.job_keys import JOB_KEYS
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.descriptors import Capability


def check_elected_starts(job_set: JobCollector) -> None:
    """Report ``atEachStart`` on the jobs that an elected leader runs."""
    jobs = [job for job in job_set.jobs if job.schedule.reboot and job.options.at_each_start]
    jobs = [job for job in jobs if job.options.cluster_policy is not ClusterPolicy.EVERY_NODE]
    if jobs:
        message = f"`atEachStart` has no effect on a job that the leader runs; it is set for {_format_names(jobs)}"
        _report_at_job(job_set, jobs[0], message, "write `clusterPolicy: EveryNode` in a YAML job", Severity.ADVISORY)


def check_jobs_without_state(job_set: JobCollector, cluster: ClusterConfig | None) -> None:
    """Report the jobs that use features which need a state store."""
    jobs = [job for job in job_set.jobs if job.options.cluster_scoped]
    if jobs:
        message = f"`concurrencyScope: cluster` needs a `state` section; it is set for {_format_names(jobs)}"
        severity = Severity.ERROR if any(job.options.enabled for job in jobs) else Severity.ADVISORY
        _report_at_job(job_set, jobs[0], message, "add `state`, or leave the scope at `node`", severity)
    has_claims = cluster is not None and Capability.OCCURRENCE_CLAIMS in cluster.backend.capabilities
    has_peers = cluster is not None and cluster.elect_leader and peers.has_peers(cluster)
    for name, key in sorted(JOB_KEYS.items(), reverse=True):
        if not key.needs_state:
            continue
        jobs = [job for job in job_set.jobs if read_key(job.options, key) != key.default]
        if name == "onMissed" and (has_claims or has_peers):
            # The claim log or the peers remember what the other jobs have missed.
            jobs = [job for job in jobs if job.options.cluster_policy is ClusterPolicy.EVERY_NODE]
        if jobs:
            lack = "does not cover downtime" if name == "onMissed" else "has no effect"
            message = f"`{name}` {lack} without a `state` section; it is set for {_format_names(jobs)}"
            _report_at_job(job_set, jobs[0], message, f"add `state`, or remove `{name}`", Severity.ADVISORY)
    if cluster is not None and cluster.elect_leader:
        job = next((job for job in job_set.jobs if job.options.has_alert), None)
        if job is not None:
            message = "without a `state` section, a new leader repeats an `alert` and can miss its recovery"
            _report_at_job(job_set, job, message, "add `state` with a store that the nodes share", Severity.ADVISORY)


def check_peer_cluster(
    job_set: JobCollector, cluster: ClusterConfig, state: StateConfig | None, documents: Mapping[str, YamlDocument]
) -> None:
    """Report the keys that need more than peers: a lease, an election or a shared store."""
    durable = [name for name, provided in job_set.options.plugins.runners.items() if provided.descriptor.durable]
    for jobs, problem in peers.check_jobs(job_set.jobs, cluster, state, durable):
        message = f"{problem.message}; it is set for {_format_names(jobs)}"
        _report_at_job(job_set, jobs[0], message, problem.hint, problem.severity)
    written = {key: document.root[key] for key, document in documents.items() if document.root is not None}
    for problem in peers.check_sections(cluster, written):
        document, owner = documents[str(problem.path[0])], job_set.composed.find_owner(problem.path)
        job_set.findings.add_problem(problem, document.file, *document.locate(problem.path)[:2], owner)


def _report_at_job(job_set: JobCollector, job: Job, message: str, hint: str | None, severity: Severity) -> None:
    file, _, line = job.source.rpartition(":")
    job_set.findings.add(Finding(file, int(line), 1, (), message, severity, hint=hint))


def _format_names(jobs: Sequence[Job]) -> str:
    return ", ".join(f"`{job.name}`" for job in jobs[:10]) + (" and more" if len(jobs) > 10 else "")

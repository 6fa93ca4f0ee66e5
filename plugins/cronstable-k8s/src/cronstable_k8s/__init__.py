"""Hooks of the ``kubernetes`` election backend and the ``kubernetesJob`` runner. Each is imported only when used."""

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from cronstable.api import (
    Capability,
    CliCommand,
    ElectionBackend,
    Json,
    Problem,
    RunnerBackend,
    Severity,
    hookimpl,
)
from cronstable_k8s.job_schema import SCHEMA, VERBATIM
from cronstable_k8s.jobs.settings import check as check_job
from cronstable_k8s.jobs.settings import parse as parse_job
from cronstable_k8s.settings import find_advisories, parse

CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.REBOOT_MARKS, Capability.OCCURRENCE_CLAIMS})


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``kubernetes`` election backend."""
    yield ElectionBackend(
        name="kubernetes",
        factory="cronstable_k8s.backend:make",
        schema=json.loads(Path(__file__).with_name("schema.json").read_bytes()),
        capabilities=CAPABILITIES,
        parse=parse,
    )


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Register the job key ``kubernetesJob``."""
    yield RunnerBackend(
        name="kubernetesJob",
        factory="cronstable_k8s.jobs.runner:JobRunner",
        lifespan="cronstable_k8s.jobs.clusters:open_clusters",
        schema=SCHEMA,
        parse=parse_job,
        check=check_job,
        describe=str,
        idempotent=True,
        capture_stdout=True,
        verbatim=VERBATIM,
    )


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable import cronjob``."""
    target = "cronstable_k8s.importer.command:cronjob_command"
    yield CliCommand(name="import cronjob", help="Print Kubernetes CronJobs as jobs.", target=target)


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report advisories for valid but risky ``cluster.kubernetes`` settings."""
    cluster = config.get("cluster")
    if not isinstance(cluster, Mapping) or cluster.get("backend") != "kubernetes":
        return
    section = cluster.get("kubernetes")
    for problem in find_advisories(section if isinstance(section, Mapping) else {}):
        yield Problem(("cluster", "kubernetes", *problem.path), problem.message, problem.severity, hint=problem.hint)
    if isinstance(section, Mapping) and section.get("kubeconfig"):
        yield from _check_job_access(config.get("jobs"))


def _check_job_access(jobs: object) -> Iterable[Problem]:
    """Warn about the first job that seems to rely on the election's kubeconfig."""
    if os.environ.get("KUBECONFIG") or os.environ.get("KUBERNETES_SERVICE_HOST") or not isinstance(jobs, Sequence):
        return
    for i, job in enumerate(jobs):
        if isinstance(section := job.get("kubernetesJob"), Mapping) and "kubeconfig" not in section:
            message = "has no credentials outside a pod; `cluster.kubernetes.kubeconfig` is only for the election"
            hint = "set KUBECONFIG for the daemon, or `kubeconfig` in each `kubernetesJob`"
            yield Problem(("jobs", i, "kubernetesJob"), message, Severity.ADVISORY, hint=hint)
            return

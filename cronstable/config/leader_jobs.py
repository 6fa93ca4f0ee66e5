"""What a node needs for the jobs that follow the leader: their users, groups, files and secrets."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from cronstable.config.model import ClusterConfig, Findings
from cronstable.config.problems import MachineProblem, SwitchProblem
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, JobOptions
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.descriptors import Capability

_COMMAND_KEYS: Final = ("user", "group", "env_file", "environment")
_ENV_FILE_HINT: Final = (
    "this node never leads, but its jobs differ from the others' without the file; its values may be empty"
)


def follows_leader(options: JobOptions) -> bool:
    """Return True if a job with these options runs on the leader of a cluster."""
    return options.cluster_policy is not ClusterPolicy.EVERY_NODE


def excuse_on_follower(problems: Iterable[Problem]) -> Iterator[Problem]:
    """Yield the problems of a job that follows the leader, as a node with ``neverLead`` has them."""
    for problem in problems:
        if not isinstance(problem, MachineProblem):
            yield problem
        elif problem.path == ("env_file",):
            # The names of its variables are part of the job-set ID.
            yield replace(problem, severity=Severity.ADVISORY, hint=_ENV_FILE_HINT)


def is_unrunnable(job: Job, problems: Iterable[Problem], findings: Findings) -> bool:
    """Return True if the job follows the leader, and the daemon starts with a problem that fails its runs."""
    if not job.options.enabled or not follows_leader(job.options):
        return False
    # A run does not need the secrets of its reporters, and a runner ignores an inherited user.
    needed = _COMMAND_KEYS if job.runner is None else ("environment", job.runner)
    for problem in problems:
        if not problem.path or problem.path[0] not in needed:
            continue
        if isinstance(problem, SwitchProblem) and not findings.offline:
            return True
        if findings.is_tolerated(replace(problem, path=("jobs", *problem.path))):
            return True
    return False


def list_account_files(jobs: Iterable[Job]) -> list[str]:
    """Return the files whose change can take a user or group from a job that follows the leader."""
    for job in jobs:
        has_name = isinstance(job.options.user, str) or isinstance(job.options.group, str)
        if has_name and job.options.enabled and follows_leader(job.options):
            return ["/etc/passwd", "/etc/group"]
    return []


def check_fixed_leader(cluster: ClusterConfig | None) -> Iterator[Problem]:
    """Advise a node with an unrunnable job, if its election has no lease that the node could give up."""
    if cluster is not None and cluster.elect_leader and Capability.LEASE not in cluster.backend.capabilities:
        message = f"this node cannot run the job, but `backend: {cluster.backend.name}` can still elect it for that"
        yield Problem((), message, Severity.ADVISORY, hint="give the node what it lacks, or stop the node")

"""Decides what an edit of a job means for a retry that was planned before it."""

from dataclasses import replace

from cronstable.model.crontab_lines import identify_lines
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import MASK, Job, JobOptions
from cronstable.model.policies import ClusterPolicy, RetryPolicy, read_retry_policy
from cronstable.model.runs import Params
from cronstable_daemon.engine.retry.rules.records import PlannedAttempt


def read_policy(job: Job) -> RetryPolicy:
    """Return the retry policy of this definition of a job."""
    return read_retry_policy(job.options.raw, retries_stderr=job.options.fails_when.retries_stderr)


def find_policy(job: Job, planned: PlannedAttempt) -> RetryPolicy:
    """Return the job's policy for the round of retries that ``planned`` belongs to."""
    policy = read_policy(job)
    if not planned.round_start and planned.job_digest == hash_job(job):
        return policy  # Version 2.10 stores no round. The limit is the same, so the attempt's number tells the round.
    return replace(policy, round_start=planned.round_start)


def takes_params(options: JobOptions, params: Params) -> bool:
    """Return True if the job still accepts the values that a caller has given to a run."""
    for name, value in params:
        if name not in options.params:
            return False
        if value == MASK and name not in options.secret_params:
            return False  # The run would get the placeholder of what was a secret.
        choices = options.params[name].get("choices")
        if choices and value not in choices:
            return False
    return True


def find_line_key(job: Job) -> str | None:
    """Return the line key of a crontab's job, or None for any other job."""
    return identify_lines([job]).get(job.name)


def is_pinned(job: Job) -> bool:
    """Return True if the job's retries stay on their node, also in a cluster with a shared store."""
    is_reboot = job.schedule.reboot and not job.schedule.timed
    return is_reboot or job.options.cluster_policy is ClusterPolicy.EVERY_NODE

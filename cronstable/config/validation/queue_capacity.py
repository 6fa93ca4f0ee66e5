"""Warns when more jobs of one schedule would wait for pools and parents than the claim log holds."""

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

from cronstable.model.admission import (
    BACKLOG_BYTES,
    BACKLOG_BYTES_IN_LARGE_LOG,
    GROUP_SHARE,
    WAIT_BYTES,
    WAIT_BYTES_IN_LARGE_LOG,
)
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.descriptors import Capability

_BYTES_BESIDE_NAME: Final = 31
"""The bytes that a wait with a deadline takes in the claim log, besides the job's name."""
_BACKLOG_BYTES_BESIDE_NAME: Final = 29
"""The same for a backlog of one time."""


def get_backlog_bytes(election: Collection[Capability]) -> int:
    """Return the bytes for the backlog in the claim log of a backend with these capabilities."""
    return BACKLOG_BYTES_IN_LARGE_LOG if Capability.LARGE_CLAIM_LOG in election else BACKLOG_BYTES


def count_fitting_backlogs(names: Sequence[str], election: Collection[Capability]) -> int:
    """Return how many of these jobs can have one time in the backlog."""
    sizes = accumulate(len(name) + _BACKLOG_BYTES_BESIDE_NAME for name in names)
    return bisect_right(list(sizes), get_backlog_bytes(election))


def get_wait_bytes(election: Collection[Capability]) -> int:
    """Return the bytes for waiting occurrences in the claim log of a backend with these capabilities."""
    return WAIT_BYTES_IN_LARGE_LOG if Capability.LARGE_CLAIM_LOG in election else WAIT_BYTES


def check_capacity(
    rules: JobRules, jobs: Mapping[str, Job], election: Collection[Capability]
) -> Iterator[tuple[str, Problem]]:
    """Yield a warning for each such schedule, with the first job that does not fit into the log."""
    if Capability.OCCURRENCE_CLAIMS not in election:
        return
    by_schedule: dict[tuple[str, str], list[Job]] = {}
    for job in (jobs[name] for name in rules.by_job if name in jobs):
        if job.options.enabled and job.schedule.timed and job.options.cluster_policy is not ClusterPolicy.EVERY_NODE:
            by_schedule.setdefault((job.schedule.resolved, str(job.schedule.zone)), []).append(job)
    for due_together in by_schedule.values():
        waiting = _list_waiting(rules, due_together)
        if (capacity := _count_fitting(waiting, get_wait_bytes(election))) < len(waiting):
            message = (
                f"{len(waiting):,} jobs with this schedule wait for a pool or a parent at once, but only about "
                f"{capacity:,} can wait; the others are missed"
            )
            hint = "spread the schedules, for example with `H`, or raise the pool's `limit`"
            yield waiting[capacity].name, Problem(("schedule",), message, Severity.ADVISORY, hint=hint)


def _list_waiting(rules: JobRules, due_together: Sequence[Job]) -> list[Job]:
    """Return the jobs that cannot start when all are due together."""
    started, waiting = Counter[str](), []
    for job in due_together:
        pools = rules.list_pools(job.name)
        is_full = any(started[pool] >= (rules.limits[pool] or math.inf) for pool in pools)
        if is_full or any(applied.scope.parents for applied in rules.by_job[job.name]):
            waiting.append(job)
        else:
            started.update(pools)
    return waiting


def _count_fitting(waiting: Sequence[Job], capacity: int) -> int:
    free_bytes = capacity * GROUP_SHARE // (GROUP_SHARE + 1)
    for count, job in enumerate(waiting):
        if (free_bytes := free_bytes - len(job.name) - _BYTES_BESIDE_NAME) < 0:
            return count
    return len(waiting)

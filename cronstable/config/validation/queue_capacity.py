"""Warns when more jobs of one schedule would wait for pools and parents than the admission queue holds."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from cronstable.model.admission import MAX_WAITING, WAIT_BYTES, JobRules
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import ClusterPolicy, Job

_BYTES_BESIDE_NAME: Final = 31
"""The bytes that a wait with a deadline takes in the claim log, besides the job's name."""


def check_capacity(rules: JobRules, jobs: Mapping[str, Job], *, has_claims: bool) -> Iterator[tuple[str, Problem]]:
    """Yield a warning for each such schedule, with the first job that does not fit into the queue."""
    by_schedule: dict[tuple[str, str], list[Job]] = {}
    for job in (jobs[name] for name in rules.by_job if name in jobs):
        if job.options.enabled and job.schedule.timed:
            by_schedule.setdefault((job.schedule.resolved, str(job.schedule.zone)), []).append(job)
    for due_together in by_schedule.values():
        waiting = _list_waiting(rules, due_together)
        if (capacity := _count_fitting(waiting, has_claims)) < len(waiting):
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


def _count_fitting(waiting: Sequence[Job], has_claims: bool) -> int:
    free_bytes = WAIT_BYTES
    for count, job in enumerate(waiting[:MAX_WAITING]):
        if has_claims and job.options.cluster_policy is not ClusterPolicy.EVERY_NODE:
            free_bytes -= len(job.name) + _BYTES_BESIDE_NAME
        if free_bytes < 0:
            return count
    return min(len(waiting), MAX_WAITING)

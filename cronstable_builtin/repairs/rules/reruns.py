"""Which occurrences a rerun covers, and when it is refused."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final, TypeAlias

from cronstable.engine.occurrences.ids import format_scheduled_at
from cronstable.model.account import JobHistory, Series
from cronstable.model.admission import OccurrenceStatus
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.model.job_rules import JobRules
from cronstable.model.results import is_done
from cronstable.model.runs import RunRecord

MAX_RERUNS: Final = 200
"""The most occurrences that one command repeats."""

_Occurrence: TypeAlias = tuple[str, EpochSeconds, OccurrenceStatus]


def list_occurrences(
    jobs: Mapping[str, Job], rules: JobRules, name: str, at: EpochSeconds, now: EpochSeconds
) -> list[tuple[str, EpochSeconds]]:
    """Return an occurrence and the past ones that depend on it, parents first. Stop soon after ``MAX_RERUNS``.

    An occurrence of a child depends on each parent's newest occurrence at or before its own time.
    """
    children: dict[str, list[str]] = {}
    for child, scopes in rules.scopes.items():
        for parent in {parent: None for scope in scopes for parent in scope.parents}:
            children.setdefault(parent, []).append(child)
    found: dict[tuple[str, EpochSeconds], list[tuple[str, EpochSeconds]]] = {(name, at): []}  # with their parents
    queue = [(name, at)]
    for parent, since in queue:
        following = jobs[parent].schedule.next_after(since)
        until = now if following is None else min(now, following - 1)
        for child in (each for each in children.get(parent, ()) if each in jobs and jobs[each].options.enabled):
            for time in _list_times(jobs[child], since, until):
                if (child, time) not in found:
                    queue.append((child, time))
                found.setdefault((child, time), []).append((parent, since))
            if len(found) > MAX_RERUNS:
                return queue
    try:
        return list(TopologicalSorter(found).static_order())
    except CycleError:  # Only a third party's rule can have one.
        return queue


def _list_times(job: Job, first: EpochSeconds, last: EpochSeconds) -> Sequence[EpochSeconds]:
    """Return the times to repeat. They would start together, so a job that cannot overlap gets only its newest."""
    if job.options.concurrency_policy is ConcurrencyPolicy.ALLOW:
        return job.schedule.fires(first - 1, last, MAX_RERUNS)
    newest = job.schedule.prev_before(last + 1)
    return () if newest is None or newest < first else (newest,)


def select_trusted(history: JobHistory, undone: Sequence[Series]) -> list[RunRecord]:
    """Return the rows on which a rerun may rely.

    A peer that cannot be asked may have repaired a failure. That is ruled out for the ``undone`` occurrences, because
    their list follows each new row of any node.
    """

    def is_undone(row: RunRecord) -> bool:
        return any(each.first <= (row.key.nominal_time or 0) <= each.last for each in undone)

    return [row for row in history.rows if not history.problems or is_done(row) or is_undone(row)]


def needs_force(job: Job, status: OccurrenceStatus) -> bool:
    """Return True if an occurrence has or may have succeeded, and the job is not known to be safe to repeat."""
    if status is OccurrenceStatus.INTERRUPTED:
        return not job.options.rerun_unfinished
    return status in (OccurrenceStatus.SUCCESS, OccurrenceStatus.UNKNOWN)


def explain_refusal(job: Job, statuses: Sequence[_Occurrence], *, force: bool) -> str | None:
    """Return why these occurrences may not be repeated, or None. The one that the operator named comes first."""
    for name, at, status in statuses:
        if status is OccurrenceStatus.PENDING:
            return explain_pending(name, at)
    name, at, status = statuses[0]
    if force or not needs_force(job, status):
        return None
    if status is OccurrenceStatus.INTERRUPTED:
        remedy = "check its work, and force the rerun (--force) if it is not done"
        return f"{name} for {format_scheduled_at(at)} was interrupted, so it may have succeeded; {remedy}"
    left = [each for each in statuses[1:] if each[2] is not OccurrenceStatus.SUCCESS]
    if status is OccurrenceStatus.SUCCESS and left:
        parent, child = (f"{each} for {format_scheduled_at(time)}" for each, time, _ in (statuses[0], left[0]))
        return f"{parent} has succeeded, but {child} has not; name that job, or force the rerun"
    fact = "has succeeded" if status is OccurrenceStatus.SUCCESS else "has no known result, so it may have succeeded"
    manual = "" if status is OccurrenceStatus.SUCCESS else "; if the run that failed was manual, use `cronstable run`"
    return f"{name} for {format_scheduled_at(at)} {fact}; name a job and a time that failed, or force the rerun{manual}"


def explain_pending(name: str, at: EpochSeconds) -> str:
    """Return the refusal for an occurrence that has not ended."""
    return f"{name} for {format_scheduled_at(at)} still waits, runs or will be retried; let it end, or cancel it"

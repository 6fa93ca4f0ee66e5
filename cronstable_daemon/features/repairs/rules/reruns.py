"""Which occurrences a rerun covers, and which rows it trusts."""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from cronstable.model.account import JobHistory, Series
from cronstable.model.admission import ParentOccurrence
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.results import ends_work
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at

MAX_RERUNS: Final = 200
"""The most occurrences that one command repeats."""


def list_descendants(jobs: Mapping[str, Job], rules: JobRules, name: str) -> dict[str, list[str]]:
    """Return the enabled children of a job, and those of each of its descendants."""
    children: dict[str, list[str]] = {}
    for child in rules.scopes:
        if child in jobs and jobs[child].options.enabled:
            for parent in dict.fromkeys(rules.list_parents(child)):
                children.setdefault(parent, []).append(child)
    found: dict[str, list[str]] = {}
    queue = deque([name])
    while queue:
        parent = queue.popleft()
        if parent not in found:
            found[parent] = children.get(parent, [])
            queue.extend(found[parent])
    return found


def fill_histories(
    jobs: Mapping[str, Job], names: Iterable[str], found: Mapping[str, JobHistory]
) -> dict[str, JobHistory]:
    """Return a history for each name. It is empty if none was ``found``."""
    return {name: found.get(name) or JobHistory(jobs[name], ()) for name in names}


def estimate_chain_end(
    jobs: Mapping[str, Job], children: Mapping[str, Sequence[str]], at: EpochSeconds
) -> EpochSeconds:
    """Return up to which time ``list_occurrences`` needs rows, if the jobs had their present schedules at ``at``."""
    for parent in filter(children.get, children):
        at = jobs[parent].schedule.next_after(at) or at
    return at


def has_chain_ended(
    histories: Mapping[str, JobHistory],
    children: Mapping[str, Sequence[str]],
    root: ParentOccurrence,
    until: EpochSeconds,
) -> bool:
    """Return True if each parent has its next occurrence by ``until``, so that no later time depends on ``root``."""
    found = list_occurrences(histories, children, root, until)
    return all(histories[name].judge_each(at + 1, until, 1) for name, at in found if children[name])


def list_occurrences(
    histories: Mapping[str, JobHistory],
    children: Mapping[str, Sequence[str]],
    root: ParentOccurrence,
    now: EpochSeconds,
) -> dict[ParentOccurrence, list[ParentOccurrence]]:
    """Return an occurrence and the past ones that depend on it, parents first, each with its parents among them.

    An occurrence of a child depends on each parent's newest occurrence at or before its own time. The times are those
    that the jobs had then. The search stops soon after ``MAX_RERUNS``.
    """
    found: dict[ParentOccurrence, list[ParentOccurrence]] = {root: []}
    queue = [root]
    for parent, since in queue:  # The queue grows during the loop.
        following = _list_times(histories[parent], since + 1, now, 1, like=since)
        until = following[0] - 1 if following else now
        for child in filter(histories.__contains__, children[parent]):
            for time in _choose_times(histories[child], since, until):
                if (child, time) not in found:
                    queue.append((child, time))
                found.setdefault((child, time), []).append((parent, since))
            if len(found) > MAX_RERUNS:
                return found
    try:
        return {each: found[each] for each in TopologicalSorter(found).static_order()}
    except CycleError:  # Only a third party's rule can have one.
        return found


def _list_times(
    history: JobHistory, first: EpochSeconds, last: EpochSeconds, limit: int, *, like: EpochSeconds
) -> Sequence[EpochSeconds]:
    """Return the job's oldest times in a range. If its history does not know the time ``like``, the schedule counts."""
    version = history.get_version(like)
    known = [each.first for each in history.judge_each(first, last, limit)]
    schedule = version.job.schedule if version.job.schedule.timed else history.job.schedule
    if version.due_after < like or any(schedule.next_after(at - 1) != at for at in known):
        return known
    return schedule.fires(first - 1, last, limit)


def _choose_times(history: JobHistory, first: EpochSeconds, last: EpochSeconds) -> Sequence[EpochSeconds]:
    """Return the times to repeat. They would start together, so a job that cannot overlap gets only its newest."""
    times = _list_times(history, first, last, MAX_RERUNS, like=first)
    if history.job.options.concurrency_policy is ConcurrencyPolicy.ALLOW:
        return times
    is_cut = len(times) == MAX_RERUNS
    return [history.get_version(last).job.schedule.prev_before(last + 1) or times[-1]] if is_cut else times[-1:]


def find_series(history: JobHistory, at: EpochSeconds) -> Series | None:
    """Return what has become of an occurrence, or None if the history does not know it."""
    return next(iter(history.judge(at, at)), None)


def select_trusted(history: JobHistory, undone: Sequence[Series]) -> list[RunRecord]:
    """Return the rows on which a rerun may rely.

    A peer that cannot be asked may have repaired a failure. That is ruled out for the ``undone`` occurrences, because
    their list follows each new row of any node.
    """
    if not history.problems:
        return list(history.rows)

    def is_undone(row: RunRecord) -> bool:
        return any(each.first <= (row.key.nominal_time or 0) <= each.last for each in undone)

    return [row for row in history.rows if ends_work(row) or is_undone(row)]


def explain_foreign_retry(due: float) -> str:
    """Return why an occurrence waits whose retry the leader has not taken over. ``due`` is a wall time."""
    when = format_scheduled_at(int(due))
    return f"an earlier leader's retry is due at {when}; wait for it, or do the work now with `cronstable run`"


def explain_pending(name: str, at: EpochSeconds) -> str:
    """Return the refusal for an occurrence that has not ended."""
    return f"{name} for {format_scheduled_at(at)} still waits, runs or will be retried; let it end, or cancel it"

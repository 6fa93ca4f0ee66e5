"""Combines the plans for several reruns, so that each occurrence is repeated once and after its parents."""

from collections.abc import Mapping, Sequence

from cronstable.model.account import Standing
from cronstable.model.admission import OccurrenceStatus, ParentOccurrence
from cronstable.plugin.contract.commands import Refused, Rerun
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.features.repairs.planned_reruns import get_key
from cronstable_daemon.features.repairs.refusing import refuse
from cronstable_daemon.features.repairs.rerun_planner import RerunPlan
from cronstable_daemon.http_api.refusal_codes import Refusal


def combine(plans: Sequence[RerunPlan]) -> tuple[list[list[int]], dict[int, Refused]]:
    """Return the numbers of the plans to execute, in groups, and why others are left out.

    A plan is in neither if another plan repeats its occurrence.
    """
    # Each plan begins with the occurrence that was asked for. Its descendants follow.
    keys = [[*map(get_key, plan.reruns)] for plan in plans]
    reasons = {}
    for number, plan in enumerate(plans):
        if reason := _explain_omission(plan):
            reasons[number] = reason
    reasons = _find_blocked(plans, keys, [*reasons]) | reasons
    accepted = {number: own for number, own in enumerate(keys) if number not in reasons}
    covered = {key for own in accepted.values() for key in own[1:]}
    roots = {}
    for number, own in accepted.items():
        if own[0] not in covered:
            covered.add(own[0])
            roots[number] = own
    omitted = {
        number: refuse(reason, temporary=plans[number].is_temporary)
        for number, reason in reasons.items()
        if covered.isdisjoint(keys[number][:1])
    }
    return _group_overlapping(roots), omitted


def _explain_omission(plan: RerunPlan) -> Refusal | None:
    """Return why a plan is left out. That includes some that are accepted if a person names the job alone."""
    if not plan.reruns:
        return plan.get_refusal()
    root = plan.reruns[0]
    label = format_scheduled_at(root.scheduled_at)
    if root.status is OccurrenceStatus.SUCCESS and plan.needs_force:
        return Refusal(f"{label} has succeeded")
    is_needed = plan.refusal is None and any(each.standing is Standing.NOT_DONE for each in plan.reruns)
    if root.standing is Standing.LEFT_OUT and not is_needed:
        return Refusal(f"{label} was {root.text}")
    if root.status is OccurrenceStatus.INTERRUPTED or plan.needs_force:
        return Refusal(f"{label} may have succeeded; check its work, and repair this job alone")
    return plan.get_refusal()


def _find_blocked(
    plans: Sequence[RerunPlan], keys: Sequence[Sequence[ParentOccurrence]], omitted: Sequence[int]
) -> dict[int, Refusal]:
    """Return a reason for each plan that would be skipped again, because an unsuccessful ancestor is left out."""
    blocking_jobs: dict[ParentOccurrence, str] = {}
    for number in omitted:
        for descendant in keys[number][1:]:
            ancestor = plans[number].reruns[0]
            if ancestor.status is not OccurrenceStatus.SUCCESS:
                blocking_jobs[descendant] = ancestor.job
    reasons = {}
    for number, plan in enumerate(plans):
        if not plan.reruns:
            continue
        root = keys[number][0]
        if root in blocking_jobs and plan.reruns[0].status is OccurrenceStatus.SKIPPED:
            reasons[number] = Refusal(f"it needs {blocking_jobs[root]}, which is not rerun")
    return reasons


def _group_overlapping(plans: Mapping[int, Sequence[ParentOccurrence]]) -> list[list[int]]:
    """Group the plans that share a descendant. If they were added one by one, it would find a parent still failed."""
    groups: list[tuple[list[int], set[ParentOccurrence]]] = []
    for number, keys in plans.items():
        joined = [group for group in groups if not group[1].isdisjoint(keys)]
        groups = [group for group in groups if group[1].isdisjoint(keys)]
        numbers = [each for group in joined for each in group[0]]
        groups.append(([*numbers, number], set(keys).union(*(group[1] for group in joined))))
    return [numbers for numbers, _ in groups]


def merge(plans: Sequence[RerunPlan]) -> list[Rerun]:
    """Return each occurrence once, at its last place, which is after all its parents."""
    backwards = {get_key(each): each for plan in reversed(plans) for each in reversed(plan.reruns)}
    return list(reversed(backwards.values()))

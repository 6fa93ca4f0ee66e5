"""Decides from their standings which occurrences a rerun repeats, and when it is refused."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from msgspec import Struct

from cronstable.model.account import (
    DISMISSED,
    MEMBER_LEFT,
    NO_HISTORY,
    JobHistory,
    Series,
    Standing,
    has_joined_later,
    is_repairable,
)
from cronstable.model.admission import OccurrenceStatus, ParentOccurrence
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable.model.repairs import advise_alone, format_confirmation
from cronstable.model.runs import INTERRUPTED, Outcome
from cronstable.plugin.contract.commands import Rerun
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.features.repairs.rules.reruns import explain_pending
from cronstable_daemon.http_api.refusal_codes import Code, Refusal, advise_force


class PlannedRerun(Struct, frozen=True):
    """The attempt that would repeat an occurrence, and what the audit says of that occurrence."""

    job: Job
    rerun: Rerun
    series: Series | None
    has_joined_later: bool = False
    has_foreign_retry: bool = False  # the state store has a retry that this node has not taken over
    is_before_job: bool = False  # the job was added after this time

    @property
    def is_dismissed(self) -> bool:
        """True if an operator has given it up, or an ancestor."""
        return self.series is not None and self.series.is_dismissed

    @property
    def is_in_doubt(self) -> bool:
        """True if it may have succeeded, and the job is not known to be safe to repeat."""
        if self.rerun.status is OccurrenceStatus.INTERRUPTED:
            return not self.job.options.rerun_unfinished
        return self.rerun.status is OccurrenceStatus.UNKNOWN

    @property
    def may_have_started(self) -> bool:
        """True if it was due, and no row says whether it has started, as after a restore of the store."""
        if self.series is None or self.rerun.standing is None:
            return False
        return self.series.may_have_run and self.series.cause not in (INTERRUPTED, NO_HISTORY)

    @property
    def key(self) -> ParentOccurrence:
        """The job's name and the time."""
        return get_key(self.rerun)

    @property
    def label(self) -> str:
        """The occurrence in words."""
        return describe_occurrence(self.rerun)


def get_key(rerun: Rerun) -> ParentOccurrence:
    """Return the job's name and the time."""
    return rerun.job, rerun.scheduled_at


def describe_occurrence(rerun: Rerun) -> str:
    """Return the job's name and the time in words."""
    return f"{rerun.job} for {format_scheduled_at(rerun.scheduled_at)}"


def list_roots(reruns: Sequence[Rerun], rules: JobRules) -> list[Rerun]:
    """Return the first of the reruns, and the others that have no parent among them."""
    names = {each.job for each in reruns}
    return [*reruns[:1], *(each for each in reruns[1:] if names.isdisjoint(rules.list_parents(each.job)))]


def choose_status(job: Job, known: OccurrenceStatus, series: Series | None) -> OccurrenceStatus:
    """Return an occurrence's status. ``known`` is that of its last attempt, which the claim log may know alone."""
    if series is None or known in (OccurrenceStatus.PENDING, OccurrenceStatus.SUCCESS) or not series.may_have_run:
        return known
    if series.cause == INTERRUPTED:
        return known if known is OccurrenceStatus.UNKNOWN else OccurrenceStatus.INTERRUPTED
    if series.cause == MEMBER_LEFT:
        return OccurrenceStatus.UNKNOWN  # This node's own skip says nothing about the node that has left.
    is_doubtful = series.row is not None and known is OccurrenceStatus.SKIPPED and not job.options.rerun_unfinished
    return OccurrenceStatus.UNKNOWN if is_doubtful else known


def add_standing(rerun: Rerun, series: Series) -> Rerun:
    """Return the rerun with what the audit says, unless the last attempt's result has no row yet."""
    if (series.standing is Standing.DONE) != (rerun.status is OccurrenceStatus.SUCCESS):
        return rerun
    return replace(rerun, standing=series.standing, text=series.text, cause=series.cause)


def mark_if_newer(planned: PlannedRerun, history: JobHistory, root: JobHistory) -> PlannedRerun:
    """Mark a descendant that was not yet in the chain of ``root``, unless it has succeeded or is in progress."""
    rerun = planned.rerun
    is_newer = has_joined_later(rerun.scheduled_at, joined_at=history.joined_at, ancestor_added_at=root.added_at)
    if not is_newer or history is root or rerun.status in (OccurrenceStatus.SUCCESS, OccurrenceStatus.PENDING):
        return planned
    rerun = replace(rerun, detail=rerun.detail or "the job has joined the chain later")
    return PlannedRerun(planned.job, rerun, planned.series, has_joined_later=True)


def split_spared(
    planned: Sequence[PlannedRerun],
    parents: Mapping[ParentOccurrence, Sequence[ParentOccurrence]],
    rules: JobRules,
    *,
    force: bool,
) -> tuple[list[PlannedRerun], list[PlannedRerun]]:
    """Return the occurrences that a rerun repeats, and the descendants that it spares. ``planned[0]`` is the root.

    - A descendant's own dismissal always stands.
    - A descendant that would only be skipped again is spared.
    - ``force`` repeats a descendant that has or may have succeeded, unless the root needs ``force`` for being in doubt.
    - A descendant that has joined the chain later may have succeeded, because another job may have done its work.
    - A child that follows any end of its parent, such as a clean-up, follows the repeated parent too.

    Only ``force`` can repeat a successful root, so the successful descendants of such a root are never spared. A client
    that follows a rerun with dry runs therefore finds them in the same list to the end.
    """
    root = planned[0]
    repeated = {root.key: root}
    spared: list[PlannedRerun] = []
    repeats_all = force and not root.is_in_doubt
    repeats_successes = repeats_all or root.rerun.status is OccurrenceStatus.SUCCESS
    without_result: set[ParentOccurrence] = set()
    for each in planned[1:]:
        status = each.rerun.status
        own_parents = parents[each.key]
        required = {name for scope in rules.scopes.get(each.job.name, ()) for name in scope.required}
        has_own_dismissal = each.series is not None and each.series.cause == DISMISSED
        is_given_up = has_own_dismissal or (each.is_dismissed and not root.is_dismissed)
        is_blocked = status is OccurrenceStatus.SKIPPED and not without_result.isdisjoint(own_parents)
        may_have_run = each.has_joined_later or (status is OccurrenceStatus.INTERRUPTED and each.is_in_doubt)
        may_have_run |= each.may_have_started and not force
        if is_given_up or is_blocked or (may_have_run and not repeats_all):
            without_result.add(each.key)
        repeated_parents = {name for name, at in own_parents if (name, at) in repeated}
        follows_any_end = bool(repeated_parents - required)
        keeps_success = status is OccurrenceStatus.SUCCESS and not (repeats_successes or follows_any_end)
        is_spared = each.key in without_result or keeps_success
        if is_spared and status is not OccurrenceStatus.PENDING:
            spared.append(each)
        else:
            repeated[each.key] = each
    return list(repeated.values()), spared


def explain_refusal(planned: Sequence[PlannedRerun], *, force: bool) -> Refusal | None:
    """Return why these occurrences may not be repeated, or None. The one that the operator named comes first."""
    for each in planned:
        if each.has_foreign_retry:
            return Refusal(f"{each.label} will be retried: {each.rerun.detail}")
        if each.rerun.status is OccurrenceStatus.PENDING:
            return Refusal(explain_pending(each.rerun.job, each.rerun.scheduled_at))
    root = planned[0]
    if force:
        return None
    if root.series is not None and root.is_dismissed:
        cause = f"{root.label} was {(root.series.left_out_with or root.series).text}"
        return advise_force(Code.DISMISSED, cause, "force the rerun (--force) to do it after all")
    if root.rerun.status is OccurrenceStatus.SUCCESS:
        left = [each for each in planned[1:] if each.rerun.status is not OccurrenceStatus.SUCCESS]
        if left:
            cause = f"{root.label} has succeeded, but {left[0].label} has not"
            return advise_force(Code.CHILD_NOT_DONE, cause, "name that job, or force the rerun")
        remedy = "--force would do it twice, and `cronstable audit` lists what is not done"
        return Refusal(f"{root.label} has succeeded; {remedy}")
    return _explain_doubt(root) if root.is_in_doubt else None


def _explain_doubt(root: PlannedRerun) -> Refusal:
    """Return the refusal for an occurrence that may have succeeded."""
    confirm = format_confirmation(root.job, root.rerun.scheduled_at)
    remedy = f"check its work; if it has succeeded, use `{confirm}`; if not, force the rerun (--force)"
    if root.rerun.status is OccurrenceStatus.INTERRUPTED:
        cause = f"{root.label} was interrupted, so it may have succeeded"
        return advise_force(Code.MAY_HAVE_SUCCEEDED, cause, remedy, confirm=confirm)
    if root.series is not None and root.series.cause == Outcome.FAILURE:
        cause = f"{root.label} has failed, but a later attempt may have succeeded"
        remedy = f"`cronstable audit --to-repair` may have a safe repair; otherwise {remedy}"
        return advise_force(Code.RETRY_MAY_HAVE_SUCCEEDED, cause, remedy, confirm=confirm)
    if root.rerun.standing is Standing.NOT_DONE:
        return advise_force(Code.MAY_HAVE_SUCCEEDED, f"{root.label} may have run", remedy, confirm=confirm)
    if root.is_before_job:
        remedy = "another scheduler may have run it, so check that before you force the rerun (--force)"
        return advise_force(Code.BEFORE_JOB, f"{root.label} is from before the job was added", remedy)
    if root.series is None and not root.job.options.enabled:
        return Refusal(f"{root.job.name} is disabled; to run it, remove `enabled: false` from its file")
    remedy = "check its work before you force the rerun (--force); to repeat a manual run, use `cronstable run`"
    return advise_force(Code.NO_RESULT, f"{root.label} may have run, and has no known result", remedy)


def explain_blocked(root: PlannedRerun, rules: JobRules, jobs: Iterable[Job]) -> str | None:
    """Return the refusal for a child that would only be skipped again, because an ancestor is not done."""
    cause = root.series.blocked_by if root.series and root.rerun.status is OccurrenceStatus.SKIPPED else None
    if cause is None or not is_repairable(cause) or cause.job not in rules.list_required([root.job.name]):
        return None
    fact = f"{root.label} needs {cause.job}"
    if cause.first != root.rerun.scheduled_at:
        fact += f" for {format_scheduled_at(cause.first)}"
    ancestor = next((job for job in jobs if job.name == cause.job), None)
    if ancestor is not None and cause.cause == Outcome.FAILURE:
        repair = advise_alone(ancestor, None, cause)
        if repair.action == "rerun" and not repair.force:
            return f"{fact}, which failed; to repair: {repair.command}"
    return f"{fact}, which is not done; `cronstable audit --to-repair` has the repair"

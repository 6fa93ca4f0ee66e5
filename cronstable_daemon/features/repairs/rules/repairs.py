"""What a manual start asks about its occurrence, and the words for what it finds."""

from collections.abc import Iterator
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.account import MEMBER_LEFT, Series, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.repairs import RepairEntry
from cronstable.model.results import is_done, stands_for
from cronstable.model.runs import INTERRUPTED, Params, RunKey, RunRecord
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.http_api.refusal_codes import Code, Refusal, advise_force

STORE_AWAY: Final = "whether that time has succeeded, because the state store does not answer"
NO_HISTORY: Final = "whether that time has succeeded on another node, because the nodes share no state store"


class AskHold(Struct, frozen=True, omit_defaults=True, tag="hold"):
    """Asks the leader to hold a retry while the manual run ``run_id`` does the same work. It answers ``WorkFacts``.

    ``params`` are the values that differ from the defaults. ``given`` are all values that the caller has named.
    ``takes_time`` is set if the caller has named no time. The run then gets the time of a pending retry with the same
    parameters, and ``at`` is the time of such a retry that the asking node already knows.
    """

    job: str
    run_id: str
    at: EpochSeconds | None
    params: Params = ()
    given: Params = ()
    takes_time: bool = False

    @property
    def key(self) -> RunKey:
        """A key that stands for the work."""
        return RunKey("", self.job, None, requested_for=self.at, params=self.params)

    def covers(self, work: RunKey) -> bool:
        """Return True if the manual run does the same work as the run ``work``."""
        own = replace(self, at=work.nominal_time) if self.takes_time else self
        return self.job == work.job and stands_for(own.key, work)


class WorkFacts(Struct, frozen=True, omit_defaults=True):
    """What a node knows of the work for the time ``at``.

    ``has_retry``: a retry waits. ``is_retrying``: one is active. ``is_open``: another run waits or is active.
    ``success``: the id of the run that has done the work. ``skip``: why an admission rule has skipped it.
    ``unchecked``: what could not be found out, and why. ``interrupted``: the id of a run that may have done the work.
    ``dismissal``: how an operator has given the work up. ``date_doubt``: why the run may get a wrong date.
    ``has_left``: its result has left the cluster with a member.
    """

    at: EpochSeconds | None
    has_retry: bool = False
    is_retrying: bool = False
    is_open: bool = False
    success: str | None = None
    skip: str | None = None
    unchecked: str | None = None
    interrupted: str | None = None
    dismissal: str | None = None
    date_doubt: str | None = None
    has_left: bool = False

    def merge(self, own: WorkFacts) -> WorkFacts:
        """Add to the leader's facts what only the asking node may know, which are its own runs."""
        success, interrupted = self.success or own.success, self.interrupted or own.interrupted
        return replace(self, success=success, interrupted=interrupted, is_open=self.is_open or own.is_open)


class UnfinishedWork(Struct, frozen=True):
    """The attempts that have not ended, for the work that a manual run asks about."""

    has_waiting_retry: bool
    has_active_retry: bool
    has_active_run: bool  # on any node, and with any trigger
    has_manual_run: bool  # another manual run does the work, or is about to
    is_in_progress: bool  # this node starts the job, and has an attempt of the occurrence that waits or runs


class PastWork(Struct, frozen=True):
    """What the history says about the work that a manual run asks about."""

    result: RunRecord | None
    skip: str | None  # why an admission rule has skipped it
    is_store_away: bool
    lacks_other_nodes: bool  # other nodes may have run the job, and this one cannot see their rows
    interrupted: str | None  # the run that may have done the work, unless the job is safe to repeat


def sum_up_work(request: AskHold, at: EpochSeconds, unfinished: UnfinishedWork, past: PastWork) -> WorkFacts:
    """Return the answer to ``request``, for the work of the time ``at``."""
    success = past.result.key.run_id if past.result is not None and is_done(past.result) else None
    # The claim log may still list a retry that has started or ended.
    has_retry = unfinished.has_waiting_retry and not unfinished.has_active_retry and success is None
    # A waiting retry also keeps its occurrence in progress, but counts as no other run.
    has_other_run = unfinished.has_active_run or (unfinished.is_in_progress and not unfinished.has_waiting_retry)
    is_open = unfinished.has_manual_run or (has_other_run and not request.takes_time)
    return WorkFacts(
        at,
        has_retry=has_retry,
        is_retrying=unfinished.has_active_retry,
        is_open=is_open,
        success=success,
        skip=past.skip,
        unchecked=_explain_unchecked(unfinished, past),
        interrupted=None if has_retry or request.takes_time else past.interrupted,
    )


def _explain_unchecked(unfinished: UnfinishedWork, past: PastWork) -> str | None:
    """Return why it is not known whether the work has succeeded, or None if that is known."""
    if past.is_store_away:
        return STORE_AWAY
    is_known = unfinished.has_waiting_retry or is_done(past.result)
    return NO_HISTORY if past.lacks_other_nodes and not is_known else None


def add_series(job: Job, found: WorkFacts, series: Series, *, is_named: bool) -> WorkFacts:
    """Add the audit's standing, which also knows dismissals, the peers' stores and the job's former names."""
    if series.is_dismissed:
        return replace(found, dismissal=(series.left_out_with or series).text)
    if series.cause == MEMBER_LEFT and not (is_named or found.has_retry):
        return replace(found, has_left=True)
    if is_named or series.row is None or found.has_retry:
        return found
    if series.standing is Standing.DONE:
        return replace(found, success=found.success or series.row.key.run_id, skip=None)
    is_doubtful = series.cause == INTERRUPTED and not job.options.rerun_unfinished
    return replace(found, interrupted=found.interrupted or series.row.key.run_id) if is_doubtful else found


def explain_need_for_force(found: WorkFacts) -> Refusal | None:
    """Return the refusal of a manual run that the operator has to check first, or None."""
    if refusal := explain_dismissed(found) or explain_interrupted(found):
        return refusal
    if found.date_doubt is None:
        return None
    advice = "if that date is right, use `cronstable run --force` for that time"
    return advise_force(Code.START_DATE_IN_DOUBT, f"not started: {found.date_doubt}", advice)


def explain_dismissed(found: WorkFacts) -> Refusal | None:
    """Return the refusal of a manual run for a time that was given up, or None."""
    if found.dismissal is None:
        return None
    cause = f"not started: {_name(found)} was {found.dismissal}"
    return advise_force(Code.DISMISSED, cause, "force the start to do it after all")


def explain_retrying(found: WorkFacts) -> Refusal | None:
    """Return the refusal of a manual run beside an active retry of its time, or None."""
    if not found.is_retrying:
        return None
    cause = f"not started: a retry of {_name(found)} is running"
    return advise_force(Code.RETRY_RUNNING, cause, "let it end, cancel it, or force the start")


def explain_repeat(found: WorkFacts) -> str | None:
    """Return why a manual run may do the work a second time, or None."""
    if found.success is not None:
        return f"{_name(found)} has already succeeded, in run {found.success}"
    if found.has_left:
        return f"{_name(found)} may have succeeded on a node that was removed or reinstalled since"
    if found.is_retrying:
        return f"a retry of {_name(found)} is running"
    return f"another run for {_name(found)} waits or is running" if found.is_open else None


def explain_interrupted(found: WorkFacts) -> Refusal | None:
    """Return the refusal of a manual run for a time whose run was interrupted, or None."""
    if found.interrupted is None or found.success is not None:
        return None
    cause = f"not started: run {found.interrupted} for {_name(found)} was interrupted, so it may have succeeded"
    return advise_force(Code.INTERRUPTED, cause, "check its work, and force the start if it is not done")


def list_warnings(request: AskHold, found: WorkFacts, *, is_parent: bool) -> Iterator[str]:
    """Yield what the caller of a manual run may not expect. ``is_parent``: other jobs wait for this work."""
    if (repeat := explain_repeat(found)) is not None:
        yield repeat
    if request.takes_time and found.has_retry and found.at is not None:
        yield f"{_name(found)} has a pending retry, so the run is for that time, and its success ends the retry"
    if found.skip is not None:
        yield f"{_name(found)} was skipped ({found.skip}), and a manual run does not check its parents"
    if is_parent and request.at is not None and not (found.has_retry or found.is_retrying or found.is_open):
        yield "the job's children do not follow a manual run; `cronstable rerun` repeats a job with its children"
    if found.date_doubt is not None:
        yield found.date_doubt
    if found.unchecked is not None:
        yield f"it was not checked {found.unchecked}"


def _name(found: WorkFacts) -> str:
    return format_scheduled_at(found.at or 0)


def explain_no_repair(entry: RepairEntry) -> str:
    """Return the warning for a manual run without a time, while the job has an entry to repair."""
    subject = f"this run does not repair {format_scheduled_at(entry.series.first)} ({entry.text})"
    if entry.repair.note:
        return f"{subject}; see `cronstable audit --to-repair`"
    return f"{subject}; to repair it: `{entry.repair.command}`"

"""Decides whether a stored or inherited attempt is resumed, ended or left alone."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.policies import MIN_DEFERRAL, RetryPolicy
from cronstable.model.results import ends_work, stands_for
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.retry.rules.records import (
    FailedRun,
    Handoff,
    OpenRecord,
    Pending,
    PlannedAttempt,
    RetryRecord,
    SettleReason,
    drop_settled,
    get_writer,
    round_to_microseconds,
)

TAKEOVER_GRACE: Final[Seconds] = 30.0
"""Seconds by which another node's attempt must be overdue for a takeover, if that node could still start it."""
CLOCK_TOLERANCE: Final[Seconds] = 5.0
"""How far a time may lie in the future. A later one comes from a wrong clock."""
RECHECK_DELAY: Final[Seconds] = 5.0
"""The delay before an attempt that waits for another sequence of its job is checked again."""

_NO_FAILURE: Final = frozenset({SettleReason.LAUNCHED, SettleReason.SUCCEEDED, SettleReason.CANCELLED})


class JobFacts(Struct, frozen=True):
    """This node's knowledge of the job that a retry record belongs to.

    ``policy``: for the record's round of retries. ``deadline``: the job's ``startingDeadlineSeconds``.
    ``can_repeat``: False if the job does other work after an edit, so that it cannot repeat the failed run.
    ``runs``: its latest history rows. ``current``: the first run of the sequence that it has on this node.
    """

    exists: bool
    enabled: bool
    reboot: bool
    policy: RetryPolicy
    deadline: Seconds | None = None
    runs: Sequence[RunRecord] = ()
    current: RunKey | None = None
    can_repeat: bool = True


class Leave(Struct, frozen=True):
    """Action: leave the record alone, and check it again at the wall time ``until``."""

    until: float


class Settle(Struct, frozen=True):
    """Action: record that the attempt will not run."""

    reason: SettleReason


class Rearm(Struct, frozen=True):
    """Action: resume this node's own pending attempt, which is due in ``delay`` seconds."""

    delay: Seconds


class TakeOver(Struct, frozen=True):
    """Action: try to take the attempt over from ``claimed_from``."""

    planned: PlannedAttempt
    claimed_from: str


def is_failure(reason: SettleReason) -> bool:
    """Return True if an attempt that is closed for ``reason`` makes the last failure permanent."""
    return reason not in _NO_FAILURE


def decide_at_startup(record: Pending, facts: JobFacts, *, boot_id: str | None, now: float) -> Rearm | Settle:
    """Decide what a starting daemon does with an attempt that its node has saved. ``now`` is in wall seconds."""
    planned = record.planned
    if facts.reboot and None not in (record.boot_id, boot_id) and record.boot_id != boot_id:
        return Settle(SettleReason.REBOOTED)
    reason = _find_later_run(planned, facts, now) or _find_obsolete_reason(planned, facts, now)
    if reason is None and _must_wait(planned, facts):
        reason = SettleReason.SUPERSEDED_BY_RUN
    # Cap the delay, in case the clock was ahead when the record was written.
    delay = min(planned.not_before - now, max(facts.policy.longest, MIN_DEFERRAL))
    return Rearm(max(0.0, delay)) if reason is None else Settle(reason)


def decide_in_scan(
    record: OpenRecord, facts: JobFacts, *, grace: Seconds | None, now: float
) -> TakeOver | Settle | Leave:
    """Decide what to do with an open attempt that this daemon does not hold, on the node that owns the job.

    ``grace``: how overdue the attempt must be, or None if no daemon holds it. ``now`` is in wall seconds.
    """
    planned = record.planned
    if (reason := _find_later_run(planned, facts, now)) is not None:
        return Settle(reason)
    if planned.armed_at > now + CLOCK_TOLERANCE + (grace or 0.0):
        # The writer's clock was ahead. Only the length of the delay can be trusted.
        delay = min(planned.not_before - planned.armed_at, max(facts.policy.longest, MIN_DEFERRAL))
        planned = replace(planned, armed_at=now, not_before=round_to_microseconds(now + max(0.0, delay)))
    elif grace is not None and not isinstance(record, Handoff) and now < planned.not_before + grace:
        return Leave(planned.not_before + grace)
    if (reason := _find_obsolete_reason(planned, facts, now)) is not None:
        return Settle(reason)
    return Leave(now + RECHECK_DELAY) if _must_wait(planned, facts) else TakeOver(planned, get_writer(record))


def plan_retry(failed: RunRecord, digest: str, policy: RetryPolicy, node: str) -> Handoff | None:
    """Return the attempt that follows a run whose daemon may have died before it planned one.

    Return None unless the run has certainly failed, has a scheduled time and has a retry left.
    """
    key = failed.key
    ended = round_to_microseconds(failed.finished_at)
    if failed.outcome is not Outcome.FAILURE or key.scheduled_at is None:
        return None
    if not policy.follows(key.attempt, failed.exit_code, failed.end_cause):
        return None
    due = ended + policy.compute_delay(key.attempt + 1, key.run_id)
    summary = FailedRun.from_record(failed, node)
    planned = PlannedAttempt(
        attempt=key.attempt + 1,
        first_run_id=key.run_id,
        scheduled_at=key.scheduled_at,
        job_digest=digest,
        not_before=round_to_microseconds(due),
        armed_at=ended,
        failed=summary,
        round_start=policy.find_round_start(key.attempt),
        line_key=failed.line_key,
    )
    return Handoff(planned, summary.node, "", ended)


def is_duplicate(offer: Handoff, tail: Sequence[RetryRecord]) -> bool:
    """Return True if another sequence in ``tail`` has planned an attempt after the same failed run."""
    failed = offer.planned.failed
    if failed is None:
        return False
    attempts = (record.planned for record in drop_settled(tail))
    others = (planned.failed for planned in attempts if planned.first_run_id != offer.planned.first_run_id)
    return any(other is not None and other.run_id == failed.run_id for other in others)


def has_no_row(planned: PlannedAttempt, runs: Sequence[RunRecord]) -> bool:
    """Return True if ``runs`` contain the run that the attempt follows, and no run of the attempt."""
    ids = [run.key.run_id for run in runs]
    if planned.failed is None or planned.failed.run_id not in ids:
        return False
    later = runs if planned.scheduled_at is not None else runs[ids.index(planned.failed.run_id) :]
    return not any(planned.is_reached_by(run.key) for run in later)


def has_newer_occurrence(keys: Iterable[RunKey], scheduled_at: EpochSeconds, now: float) -> bool:
    """Return True if one of the runs belongs to an occurrence after ``scheduled_at``, and not to one in the future."""
    times = (key.scheduled_at for key in keys if key.run_id)
    return any(scheduled_at < at <= now + CLOCK_TOLERANCE for at in times if at is not None)


def _find_later_run(planned: PlannedAttempt, facts: JobFacts, now: float) -> SettleReason | None:
    """Return how a later run has ended the wait for the attempt, or None."""
    runs = [run for run in facts.runs if run.key.run_id]
    since = [run for run in runs if planned.armed_at < (run.started_at or 0) <= now + CLOCK_TOLERANCE]
    if any(planned.is_reached_by(run.key) for run in (runs if planned.scheduled_at else since)):
        return SettleReason.LAUNCHED
    past = (run for run in runs if run.finished_at <= now + CLOCK_TOLERANCE)
    if any(ends_sequence(run, planned.make_first_key(run.key.job), planned.armed_at) for run in past):
        return SettleReason.SUCCEEDED
    counts_all_runs = planned.scheduled_at is not None and not facts.policy.is_repeated(planned.attempt)
    is_superseded = _is_superseded(planned, runs if counts_all_runs else since, facts.current, now)
    return SettleReason.SUPERSEDED_BY_RUN if is_superseded else None


def _is_superseded(planned: PlannedAttempt, runs: Sequence[RunRecord], current: RunKey | None, now: float) -> bool:
    """Return True if one of ``runs``, or this node's sequence ``current``, stands for newer work than the attempt."""
    keys = [run.key for run in runs]
    if current is not None:
        keys.append(current)
    if planned.scheduled_at is None:
        return any(key.scheduled_at is not None or key.trigger is Trigger.REBOOT for key in keys)
    # An occurrence that a wrong clock started early is older than one that began after the correction.
    was_early = planned.scheduled_at > now + CLOCK_TOLERANCE + TAKEOVER_GRACE
    return has_newer_occurrence(keys, planned.scheduled_at, now) or (was_early and current is not None)


def ends_sequence(run: RunRecord, first: RunKey, since: float) -> bool:
    """Return True if ``run`` or ``first`` is manual, and ``run`` has done the work of ``first`` after ``since``."""
    is_manual = None in (run.key.scheduled_at, first.scheduled_at) and run.key.trigger is not Trigger.REBOOT
    return is_manual and ends_work(run) and run.finished_at > since and stands_for(run.key, first)


def _must_wait(planned: PlannedAttempt, facts: JobFacts) -> bool:
    """Return True if this node's sequence is a manual one or belongs to the same occurrence. Its end decides."""
    return facts.current is not None and facts.current.scheduled_at in (None, planned.scheduled_at)


def _find_obsolete_reason(planned: PlannedAttempt, facts: JobFacts, now: float) -> SettleReason | None:
    """Return why the job's configuration rules the attempt out, or None."""
    if not facts.exists:
        return SettleReason.JOB_REMOVED
    if not facts.enabled:
        return SettleReason.DISABLED
    if not facts.can_repeat:
        return SettleReason.CONFIG_CHANGED
    if not facts.policy.allows(planned.attempt):
        return SettleReason.EXHAUSTED
    if facts.deadline is not None and now > planned.not_before + facts.deadline:
        return SettleReason.STARTING_DEADLINE
    return None


def find_failed_run(job: str, planned: PlannedAttempt, runs: Sequence[RunRecord]) -> RunRecord:
    """Return the record of the run that the attempt follows: its history row, or else what the attempt knows of it."""
    failures = [run for run in runs if run.outcome is Outcome.FAILURE]
    if planned.failed is not None:
        stored = next((run for run in failures if run.key.run_id == planned.failed.run_id), None)
        return stored or planned.failed.to_record(planned.make_first_key(job))
    key = planned.make_first_key(job)
    unknown = make_unstarted_row(key, Outcome.FAILURE, at=planned.armed_at, reason="the run's record is lost")
    return next((run for run in reversed(failures) if run.key.scheduled_at == planned.scheduled_at), unknown)

"""The state of a job: which of its rows still need a person. Health, alerts, pages and the gate all ask here.

There is one rule. A row that went wrong stays open until a later success, confirmation or dismissal ``covers`` it.
A run that had nothing to do covers no row. It only ``settles`` the rows of its own occurrence, and releases no hold.
An excused miss is the exception: it is also over once a newer time had nothing to do, or was ruled out by a parent.
"""

import math
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import EXCUSES, Reason
from cronstable.model.job import JobOptions, get_alert_policy
from cronstable.model.policies import read_retry_policy
from cronstable.model.runs import Outcome, Params, RowKind, RunRecord, Trigger, had_nothing_to_do

CLOSING: Final = frozenset({RowKind.SUCCESS, RowKind.CONFIRMATION, RowKind.DISMISSAL})
FAILED: Final = frozenset({RowKind.FAILURE, RowKind.LOST, RowKind.INTERRUPTED, RowKind.UNKNOWN})
_FAILED_OR_CLOSING: Final = FAILED | CLOSING
_HOLDING: Final = FAILED | {RowKind.CANCELLED, RowKind.REPLACED}
_DECIDING: Final = CLOSING | _HOLDING | {RowKind.MISSED}
_WRONG: Final = FAILED | {RowKind.MISSED}
REPAIRS_KEPT: Final = 20
"""How many rows of one kind for ever older times are kept, besides the one for the newest time."""

type _Work = tuple[EpochSeconds | None, Params]
"""The last time and the parameters of a row. All manual runs without a time stand for the same work."""


@dataclass(frozen=True, slots=True)
class JobState:
    """The rows of a job that no success or dismissal has closed. Of several, each field has that for the newest time.

    ``failure``: a run that has failed, or has no result. ``missed``: a row of missed occurrences.
    ``held``: the run because of which ``onlyIfLastSucceeded`` skips the job.
    """

    failure: RunRecord | None = None
    missed: RunRecord | None = None
    held: RunRecord | None = None

    @property
    def incident(self) -> RunRecord | None:
        """The row that needs a person, or None if the job has recovered."""
        if self.failure and self.missed and _is_retry_of(self.missed, self.failure):
            return self.missed  # It may have succeeded.
        return self.failure or self.held or self.missed

    @property
    def note(self) -> str | None:
        """How to release a held job. It is meant for people, and its wording may change."""
        return None if self.held is None else f"held by onlyIfLastSucceeded {explain_release(self.held.key.job)}"


def _is_retry_of(row: RunRecord, failure: RunRecord) -> bool:
    """Return True if a row stands for the retry of a manual run. The account judges those of occurrences."""
    is_manual = row.key.scheduled_at is None and failure.key.scheduled_at is None
    return is_manual and row.key.trigger is Trigger.RETRY and row.order >= failure.order


def explain_release(job: str, node: str | None = None) -> str:
    """Return what ends the hold of ``onlyIfLastSucceeded``. Pass the ``node`` of an ``EveryNode`` job."""
    target = shlex.join([job] if node is None else [job, "--node", node])
    return f"until a rerun or a manual run succeeds, or until `cronstable dismiss {target} --reason WHY`"


def judge_job(rows: Sequence[RunRecord], *, needs_time: bool = False, holds: bool = False) -> JobState:
    """Return the state that follows from a job's rows, which are oldest first.

    ``needs_time`` is as in ``covers``. ``holds``: the job has ``onlyIfLastSucceeded``.
    """
    rows = _skip_to_recovery(rows)
    unsettled = drop_settled(rows)
    failure = _find_open((row for row in unsettled if row.kind in _FAILED_OR_CLOSING), needs_time=needs_time)
    missed = _find_open(_iter_for_missed(unsettled), needs_time=needs_time)
    held = _find_open(_iter_for_hold(rows), needs_time=False) if holds else None
    return JobState(failure, missed, held)


def list_failed(rows: Sequence[RunRecord], *, with_missed: bool = False, needs_time: bool = False) -> list[RunRecord]:
    """Return the rows that have gone wrong since the job last recovered.

    ``rows`` are oldest first. A success ends the list only if it ``covers`` them all, as it must to end an alert.
    """
    failed: list[RunRecord] = []
    failed_time = None
    for row in drop_settled(rows):
        if row.kind in CLOSING and covers(row, failed_time, needs_time=needs_time):
            failed = []
            failed_time = None
        elif row.kind in FAILED or (with_missed and row.missed):
            failed_time = add_failed_time(failed_time, row)
            failed.append(row)
    return failed


def count_failed(rows: Sequence[RunRecord], *, with_missed: bool = False, needs_time: bool = False) -> int:
    """Return how many occurrences and manual runs ``list_failed`` has."""
    count = 0
    for row in list_failed(rows, with_missed=with_missed, needs_time=needs_time):
        if not row.key.attempt or not count:  # A further attempt counts only if it begins the failures.
            count += row.occurrences
    return count


def is_tolerated(options: JobOptions, occurrences: int, runs: int, limit: int | None = None) -> bool:
    """Return True while failures in a row are within the job's retries and its ``alert.afterFailures``.

    ``occurrences`` counts those that no retry follows. ``runs`` also counts retries, as those may have no limit.
    ``limit`` replaces ``afterFailures``.
    """
    if not limit:
        alert = get_alert_policy(options)
        limit = 1 if alert is None else alert.after_failures
    retries = max(0, read_retry_policy(options.raw).maximum)  # Unlimited retries are -1, and count as none.
    if runs >= limit * (retries + 1):
        occurrences += 1  # The occurrence that is still retried counts too, or endless retries would hide it.
    return occurrences < limit


def get_failed_time(failed: RunRecord) -> EpochSeconds | None:
    """Return the time that a success must cover: the row's last, or 0 if it has none. None: any success will do."""
    if failed.key.params:
        return None
    return _get_time(failed) or 0


def covers(row: RunRecord, failed_time: EpochSeconds | None, *, needs_time: bool = False) -> bool:
    """Return True if a row stands for the work of an earlier one: it has no other parameters, and no older time.

    With ``needs_time``, a run without a time covers no occurrence. That is for a job whose occurrences each count, or
    start other jobs. A dismissal without a time covers everything.
    """
    if failed_time is None:
        return True
    if row.key.params:
        return False
    at = _get_time(row)
    if at is None:
        lacks_time = needs_time and failed_time != 0
        return not lacks_time or row.kind is RowKind.DISMISSAL
    # A failed time that is later than the row's end comes from a wrong clock.
    return at >= failed_time or failed_time > row.finished_at


def add_failed_time(failed_time: EpochSeconds | None, failed: RunRecord) -> EpochSeconds | None:
    """Return what a success must cover after one more row has gone wrong."""
    return get_failed_time(failed) if covers(failed, failed_time, needs_time=True) else failed_time


def may_settle(row: RunRecord) -> bool:
    """Return True for a run that had nothing to do, and that can follow another row for the same work."""
    if not had_nothing_to_do(row):
        return False
    key = row.key
    return key.attempt > 0 or key.requested_for is not None or key.trigger is Trigger.CATCHUP


def settles(run: RunRecord, row: RunRecord) -> bool:
    """Return True if a run had nothing to do, and has repeated the work of an earlier row or is its real result."""
    if had_nothing_to_do(run) and run.key.run_id == row.key.run_id:
        return True
    return may_settle(run) and _name_work(run) == _name_work(row) and row.finished_at <= run.order


def drop_settled(rows: Sequence[RunRecord]) -> Sequence[RunRecord]:
    """Return the rows without the failures and misses that a later one ``settles``. They are oldest first."""
    rows = _drop_made_up(rows)
    if not any(map(had_nothing_to_do, rows)):
        return rows
    settled: set[_Work] = set()
    kept = []
    for row in reversed(rows):
        if may_settle(row):
            settled.add(_name_work(row))
        elif row.kind in _WRONG and _name_work(row) in settled:
            continue
        kept.append(row)
    return kept[::-1]


def _drop_made_up(rows: Sequence[RunRecord]) -> Sequence[RunRecord]:
    """Return the rows without the excused misses that a newer time has made up for, even before they were recorded."""
    if not any(row.skip_cause in EXCUSES for row in rows):
        return rows
    done = filter(_leaves_no_work, rows)
    newest = max((row.key.scheduled_at or 0 for row in done), default=0)
    return [row for row in rows if row.skip_cause not in EXCUSES or (_get_time(row) or 0) >= newest]


def _leaves_no_work(row: RunRecord) -> bool:
    """Return True if an occurrence is done or not needed. If a parent has failed, the parent needs the repair."""
    return row.outcome is Outcome.SUCCESS or had_nothing_to_do(row) or row.skip_reason == Reason.NOT_ADMITTED


def _name_work(row: RunRecord) -> _Work:
    return _get_time(row), row.key.params


def _find_open(rows: Iterable[RunRecord], *, needs_time: bool) -> RunRecord | None:
    """Return the row that went wrong and that no later row has closed, or None.

    One row stands for all that are open, because a row that covers it covers the others too.
    """
    found = None
    for row in rows:
        closes = row.kind in CLOSING
        if found is None or covers(row, get_failed_time(found), needs_time=needs_time or not closes):
            found = None if closes else row
    return found


def _iter_for_missed(rows: Sequence[RunRecord]) -> Iterable[RunRecord]:
    """Yield the closing and the missed rows, but no gap that was recorded after a newer occurrence had succeeded."""
    newest_done = 0
    for row in rows:
        at = _get_time(row)
        if row.outcome is Outcome.SUCCESS and at is not None and not row.key.params and at <= row.order:
            newest_done = max(newest_done, at)
        is_made_up_for = at is not None and at <= newest_done
        if row.kind in CLOSING or (row.kind is RowKind.MISSED and not is_made_up_for):
            yield row


def _iter_for_hold(rows: Sequence[RunRecord]) -> Iterable[RunRecord]:
    """Yield the rows that hold or release a job with ``onlyIfLastSucceeded``.

    An interruption holds no job if it was noticed only after a newer run had succeeded.
    The dismissal of an occurrence releases no job, because the next occurrence may depend on its work.
    """
    success_began = -math.inf
    for row in rows:
        if row.outcome is Outcome.SUCCESS:
            if row.started_at is not None and not row.key.params:
                success_began = row.started_at
            yield row
        elif row.kind is RowKind.INTERRUPTED and (row.started_at or math.inf) < success_began <= row.finished_at:
            continue
        elif row.kind in _HOLDING or (row.kind is RowKind.DISMISSAL and _get_time(row) is None):
            yield row


def _get_time(row: RunRecord) -> EpochSeconds | None:
    return row.skipped_until or row.key.nominal_time


def _skip_to_recovery(rows: Sequence[RunRecord]) -> Sequence[RunRecord]:
    """Return the rows from the last success that fell due after all earlier rows had ended, and so covers them."""
    for index in range(len(rows) - 1, 0, -1):
        row = rows[index]
        is_plain_success = row.outcome is Outcome.SUCCESS and not row.key.params
        if is_plain_success and rows[index - 1].order < (row.key.scheduled_at or 0):
            return rows[index:]
    return rows


def select_deciding(rows: Sequence[RunRecord]) -> tuple[RunRecord, ...]:
    """Return the few rows that give the same state as all ``rows``. A short history keeps them, however old they are.

    They also do so together with the rows of other nodes. So a row is dropped only for a later one that covers it.
    """
    recent = _drop_made_up(_skip_to_recovery(rows))
    last_idle = next(filter(had_nothing_to_do, reversed(rows)), None)
    if len(recent) == 1 and last_idle is None:
        return tuple(recent)
    kept = _select_covering(recent)
    if last_idle is not None:
        kept += _select_for_settling(recent, kept)
        kept.append(last_idle)  # It shows the next selection that this job's failures can be settled.
    ids = set(map(id, kept))
    return tuple(row for row in rows if id(row) in ids)


def _select_for_settling(rows: Sequence[RunRecord], covering: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the further rows that decide the state of a job whose runs can have nothing to do.

    If a retry settles the newest failure, the failure before it counts again. So several open ones are kept.
    """
    unsettled = drop_settled(rows)
    open_rows = {_name_work(row): row for row in list_failed(unsettled, with_missed=True, needs_time=True)}
    kept = [*open_rows.values()][-REPAIRS_KEPT:]
    kept += _select_covering(unsettled)
    settling = [row for row in rows if may_settle(row)]
    kept += settling[-REPAIRS_KEPT:]  # Another node may have the rows that these settle.
    # A settled failure is among the `covering` rows, because it still holds the job.
    by_work = {_name_work(row): row for row in settling}
    kept += filter(None, (by_work.get(_name_work(row)) for row in covering))
    return kept


def _select_covering(rows: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the deciding rows that no later row of their kind, and no later success, covers."""
    # By (kind, has a time, has parameters). A group begins with its latest row, and ends with its newest time.
    groups: dict[tuple[RowKind, bool, bool], list[RunRecord]] = {}
    timed_success = (RowKind.SUCCESS, True, False)
    for row in reversed(rows):
        if (kind := row.kind) not in _DECIDING:
            continue
        successes = groups.get(timed_success)
        if kind not in CLOSING and successes and covers(successes[-1], get_failed_time(row)):
            continue
        at = _get_time(row)
        group = groups.setdefault((kind, at is not None, bool(row.key.params)), [])
        if not group:
            group.append(row)
        elif (at or 0) > (_get_time(group[-1]) or 0):
            del group[REPAIRS_KEPT:]
            group.append(row)
    return [row for group in groups.values() for row in group]

"""Reads results from a job's rows: whether an occurrence is done, and its last run."""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import ELECTION_SKIPS, Reason
from cronstable.model.job_state import covers, drop_settled, get_failed_time, may_settle, select_deciding
from cronstable.model.runs import (
    LiveRun,
    Outcome,
    Params,
    RowKind,
    RunKey,
    RunRecord,
    Trigger,
    had_nothing_to_do,
    is_skipped_start,
    merge_rows,
    rank_certainty,
)

OUTCOME_ORDER: Final = (Outcome.SKIPPED, Outcome.UNKNOWN, Outcome.CANCELLED, Outcome.FAILURE, Outcome.SUCCESS)
"""Of two results of one attempt, the later in this list is the true one. The claim log stores these positions."""


def rank_outcome(outcome: Outcome, *, has_nothing_to_do: bool) -> float:
    """Return the position in ``OUTCOME_ORDER``. A run that had nothing to do gives way only to a success."""
    if has_nothing_to_do:
        return OUTCOME_ORDER.index(Outcome.SUCCESS) - 0.5
    return OUTCOME_ORDER.index(outcome)


def stands_for(key: RunKey, work: RunKey) -> bool:
    """Return True if both runs are for the same time and have the same parameters."""
    return (key.nominal_time, key.params) == (work.nominal_time, work.params)


def name_occurrence(job: str, at: EpochSeconds) -> RunKey:
    """Return a key that stands for an occurrence as the schedule starts it."""
    return RunKey("", job, at)


def select_rows(
    rows: Iterable[RunRecord], at: EpochSeconds, given: Params = (), defaults: Params = ()
) -> list[RunRecord]:
    """Return the runs and skips for the time ``at`` that had the ``given`` parameters.

    Any other parameter must have had the default of its day, or the value that it now has in ``defaults``.
    """
    wanted = dict((*defaults, *given))

    def matches(row: RunRecord) -> bool:
        had = dict((*defaults, *row.param_values, *row.key.params))
        return all(had.get(name) == wanted.get(name) for name, _ in (*given, *row.key.params))

    timed = (row for row in rows if _is_result_for(row, at))
    return [*filter(matches, timed)]


def select_period(rows: Sequence[RunRecord], since: EpochSeconds, until: EpochSeconds | None) -> Sequence[RunRecord]:
    """Return each row for a time from ``since`` to ``until``, however late it was written. With None, return all.

    The rows for the newest earlier time are included. They show that the job did not begin with the period.
    """
    if until is None:
        return rows
    begun: list[tuple[EpochSeconds, RunRecord]] = []
    for row in rows:
        first = row.key.nominal_time
        if first is not None and first <= until:
            begun.append((row.skipped_until or first, row))
    previous = max((last for last, _ in begun if last < since), default=since)
    return [row for last, row in begun if last >= previous]


def _is_result_for(row: RunRecord, at: EpochSeconds) -> bool:
    first = row.key.nominal_time
    if first is None or not first <= at <= _get_last(row):
        return False
    # An abandoned retry has a row, but is neither a run nor a skip.
    return bool(row.key.run_id) or row.outcome is Outcome.SKIPPED


def find_result(
    rows: Iterable[RunRecord], at: EpochSeconds, given: Params = (), defaults: Params = ()
) -> RunRecord | None:
    """Return the row that says how an occurrence has ended. The occurrence is done if that row is a success.

    It is the row of the last attempt, or a manual run's success that no rerun has followed. A manual run that had
    nothing to do takes the place of an earlier attempt that has not succeeded. Any other manual run changes nothing.
    See ``select_rows`` for the arguments.
    """
    own = select_rows(rows, at, given, defaults)
    attempts = [row for row in own if row.key.scheduled_at is not None]
    last_rerun = max((row.finished_at for row in attempts if is_rerun(row.key)), default=-math.inf)
    for row in own:
        if row.key.scheduled_at is None and is_done(row) and last_rerun < row.finished_at:
            return row
    last = max(attempts, key=_rank_attempt, default=None)
    if is_done(last):
        return last
    since = -math.inf if last is None else last.finished_at
    for row in own:
        if row.key.scheduled_at is None and had_nothing_to_do(row) and since < row.finished_at:
            return row
    return last


def _rank_attempt(row: RunRecord) -> tuple[int, float, bool]:
    return row.key.attempt, rank_outcome(row.outcome, has_nothing_to_do=had_nothing_to_do(row)), row.missed


def is_rerun(key: RunKey) -> bool:
    """Return True for a further attempt that no retry policy has planned."""
    return key.attempt > 0 and key.trigger is not Trigger.RETRY


def find_interrupted(
    rows: Iterable[RunRecord], at: EpochSeconds, given: Params = (), defaults: Params = ()
) -> RunRecord | None:
    """Return the last run for an occurrence if its result is unknown. That may be a manual run."""
    last = merge_rows(1, (row for row in select_rows(rows, at, given, defaults) if row.key.run_id))
    return last[0] if last and last[0].outcome is Outcome.UNKNOWN else None


def is_done(result: RunRecord | None) -> bool:
    """Return True if the row from ``find_result`` is a success."""
    return result is not None and result.outcome is Outcome.SUCCESS


def ends_work(run: RunRecord) -> bool:
    """Return True if the work of a run needs no retry or repair after it: it has succeeded, or it ``may_settle``."""
    return is_done(run) or may_settle(run)


def _get_last(row: RunRecord) -> EpochSeconds:
    return row.skipped_until or row.key.nominal_time or 0


def drop_outranked(
    rows: Sequence[RunRecord], running: Iterable[tuple[str, LiveRun]] = (), *, per_node: bool = False
) -> Sequence[RunRecord]:
    """Return a job's rows without the skips that a run outranks, however new they are. Each row must name its node.

    ``running`` is as in ``JobRuns``. With ``per_node``, each node runs the job for itself, and has its own occurrences.
    """
    if not any(map(is_skipped_start, rows)):
        return rows
    ranking = _SkipRanking(rows, [run.key for _, run in running], per_node=per_node)
    return [row for row in rows if not ranking.is_outranked(row)]


class _SkipRanking:
    """Compares a skip with a job's other rows and its active runs."""

    def __init__(self, rows: Sequence[RunRecord], running: Sequence[RunKey], *, per_node: bool) -> None:
        self._per_node = per_node
        self._node_of_run = {(row.key.scheduled_at, row.key.attempt): row.node for row in rows if row.key.run_id}
        self._first_runs = _sort_times(at for at, attempt in self._node_of_run if not attempt)
        self._has_run = bool(self._node_of_run) or any(key.run_id for key in running)
        decided = [row for row in rows if row.skip_reason not in ELECTION_SKIPS]
        self._gaps = [row for row in decided if row.skipped_until]
        keys = [*running, *(row.key for row in decided)]
        self._times = _sort_times(key.scheduled_at for key in keys)

    def is_outranked(self, row: RunRecord) -> bool:
        """Return True for a skip whose times another node or another row has settled."""
        if not is_skipped_start(row):
            return False
        if (first := row.key.scheduled_at) is None:
            return self._has_run and row.skip_reason == Reason.REBOOT_ALREADY_RAN
        if self._per_node or row.kind is RowKind.DISMISSAL:
            return False
        last = row.skipped_until or first
        if row.skip_reason in ELECTION_SKIPS:
            # The skip left its times to another node, so any other row outranks it too.
            return _count_between(self._times, first, last) > 0 or self._has_gap(first, last)
        if row.occurrences > 1:
            return _count_between(self._first_runs, first, last) >= row.occurrences
        ran_on = self._node_of_run.get((first, row.key.attempt), row.node)
        return ran_on != row.node

    def _has_gap(self, first: EpochSeconds, last: EpochSeconds) -> bool:
        starts = (gap.key.scheduled_at for gap in self._gaps if first <= _get_last(gap))
        return any(start is not None and start <= last for start in starts)


def _sort_times(times: Iterable[EpochSeconds | None]) -> list[EpochSeconds]:
    return sorted(at for at in times if at is not None)


def _count_between(times: Sequence[EpochSeconds], first: EpochSeconds, last: EpochSeconds) -> int:
    return bisect_right(times, last) - bisect_left(times, first)


@dataclass(frozen=True, slots=True)
class LastRun:
    """A job's last finished ``run``. ``judged`` is its last run that succeeded or failed, if any.

    Both are kept apart from the history, where a series of skips would push them out.
    A run with parameters of its own, or for an older time, leaves a failure in ``judged``.
    A run that had nothing to do is never ``judged``, and neither is a failure that it has settled.
    """

    run: RunRecord
    judged: RunRecord | None

    @property
    def failing(self) -> bool:
        """True if the last run failed, ignoring skipped, cancelled and unknown outcomes."""
        return self.judged is not None and self.judged.outcome is Outcome.FAILURE


def update_last_run(before: LastRun | None, rows: Iterable[RunRecord]) -> LastRun | None:
    """Return ``before`` updated with ``rows``, which may be in any order.

    A row that ``may_settle`` does not change what ``before`` has judged. With such a row, pass all rows and None.
    """
    run = None if before is None else before.run
    judged = None if before is None else before.judged
    for row in drop_settled(sorted(rows, key=lambda row: row.order)):
        if is_skipped_start(row):
            continue
        run = _pick_later(run, row)
        failed = get_failed_time(judged) if judged is not None and judged.outcome is Outcome.FAILURE else None
        if row.outcome in (Outcome.SUCCESS, Outcome.FAILURE) and covers(row, failed):
            judged = _pick_later(judged, row)
    is_unchanged = before is not None and run is before.run and judged is before.judged
    if run is None or is_unchanged:
        return before
    return LastRun(run, judged)


def select_results(rows: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the rows that decisions need: the last success, those of ``LastRun``, and those of the job's state.

    ``rows`` and the result are oldest first.
    """
    kinds = ({Outcome.SUCCESS}, {Outcome.SUCCESS, Outcome.FAILURE}, set(Outcome) - {Outcome.SKIPPED})
    kept = set(map(id, select_deciding(rows)))
    for outcomes in kinds:
        latest = next((row for row in reversed(rows) if row.outcome in outcomes), None)
        kept.add(id(latest))
    return [row for row in rows if id(row) in kept]


def _pick_later(old: RunRecord | None, new: RunRecord) -> RunRecord:
    if old is None:
        return new
    if old.key.run_id and old.key.run_id == new.key.run_id:
        # A real outcome wins over the row of a daemon that presumed the run dead or lost.
        return old if new.outcome is Outcome.UNKNOWN or rank_certainty(new) < rank_certainty(old) else new
    return new if new.order >= old.order else old

"""Finds the rows that the history needs after its store went back in time."""

from collections.abc import Sequence

from cronstable.model.account import JobHistory, Series, Standing, judge_row
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import ROLLED_BACK, Reason
from cronstable.model.rows import make_gap_row
from cronstable.model.runs import RowKind, RunKey, RunRecord


def find_backup_end(stored: Sequence[RunRecord], after: EpochSeconds, until: EpochSeconds) -> EpochSeconds:
    """Return a job's last time that the backup may have a result for. The forgotten period is ``after`` to ``until``.

    The stamp follows the rows by some seconds, so a backup can have rows from within that period.
    """
    results = (row for row in stored if row.kind is not RowKind.NOT_HERE and row.finished_at <= until)
    return max([after, *(judge_row(row).last for row in results)])


def make_doubts(history: JobHistory, until: EpochSeconds, now: float) -> list[RunRecord]:
    """Return rows which say that the occurrences that were not done at ``until`` may have been repaired since.

    Each row stands for a rerun, so it has the next attempt number.
    """
    if history.node is not None:
        return []
    found = history.judge(0, until)
    if not history.has_needed_each:
        # A later success makes up for an occurrence, so only those after the last success were to repair.
        last_success = max((each.last for each in found if each.standing is Standing.DONE), default=0)
        found = [each for each in found if each.first > last_success]
    return [_make_doubt(history, each, now) for each in found if _needs_doubt(each)]


def _needs_doubt(series: Series) -> bool:
    """A time without a row was waiting when the backup was made. ``status`` counts it only once it has a row."""
    return series.standing is Standing.NOT_DONE and (series.row is None or not series.may_have_run)


def _make_doubt(history: JobHistory, series: Series, now: float) -> RunRecord:
    rows = [row for row in history.rows if _begins_in(row, series)]
    if series.row is not None:
        rows.append(series.row)
    attempt = 1 + max((row.key.attempt for row in rows), default=-1)
    key = RunKey("", series.job, series.first, attempt)
    return make_gap_row(
        key, at=now, reason=Reason.FATE_UNKNOWN.value, detail=ROLLED_BACK, last=series.last, count=series.count
    )


def _begins_in(row: RunRecord, series: Series) -> bool:
    return series.first <= (row.key.scheduled_at or 0) <= series.last


def list_lost_rows(remembered: Sequence[RunRecord], stored: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the ``remembered`` rows that are not stored, oldest first. Of two copies, the later one counts."""
    known = set(map(_identify, stored))
    distinct = {_identify(row): row for row in remembered}
    lost = [row for key, row in distinct.items() if key not in known]
    return sorted(lost, key=lambda row: row.finished_at)


def _identify(row: RunRecord) -> object:
    return row.key.run_id, row.key.scheduled_at, row.key.attempt, row.outcome, row.skip_reason

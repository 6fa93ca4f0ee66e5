"""Finds the occurrence of a child that a parent has blocked, and that no later success has made up for."""

from collections.abc import Sequence

from cronstable.model.account import JobHistory, Series, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job_state import CLOSING, covers
from cronstable.model.runs import RowKind
from cronstable_daemon.features.audit.rules.undone import replace_all


def has_recovered(history: JobHistory) -> bool:
    """Return True if a history is empty, or ends with the success of an occurrence at its first attempt."""
    newest = history.rows[-1:]
    return all(row.kind is RowKind.SUCCESS and row.key.scheduled_at and not row.key.attempt for row in newest)


def update_blocked(
    history: JobHistory, known: Sequence[Series], since: EpochSeconds, now: EpochSeconds
) -> list[Series]:
    """Return the newest blocked occurrence, if any. The arguments are those of ``update_undone``.

    Its standing is unknown if the parent's rows are gone. It then counts too, because the work is not done either way.
    """
    history = replace_all(history, active={})
    found = [each for each in known if each.first < since]
    for each in history.judge(since, now):
        # The required parents have succeeded, and another condition has not asked for a run.
        is_needless = (
            each.cause == Reason.NOT_ADMITTED and each.standing is Standing.LEFT_OUT and not each.left_out_with
        )
        if each.standing is Standing.DONE or each.is_dismissed or is_needless:
            found = []
        elif each.standing is Standing.UNKNOWN and history.problems:
            unconfirmed = [old for old in known if each.first <= old.first <= each.last]
            found = unconfirmed or found
        elif each.cause == Reason.NOT_ADMITTED and each.standing is not Standing.LEFT_OUT:
            found = [each]
    if found and found[0].count > 1:
        found = history.judge(found[0].last, found[0].last)
    return [each for each in found if not _is_closed(history, each)]


def _is_closed(history: JobHistory, series: Series) -> bool:
    """Return True if a later success or dismissal closes the series. A row without a time counts too."""
    if series.row is None:
        return False
    later = (row for row in history.rows if row.order > series.row.order)
    return any(row.kind in CLOSING and covers(row, series.last) for row in later)

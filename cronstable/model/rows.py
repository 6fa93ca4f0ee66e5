"""Builds the history rows that have no ordinary result: skips, gaps, and runs without a start or a known end.

In each function, ``at`` is the wall time of the row, its ``finished_at``. The scheduled time is part of ``key``.
"""

from typing import Final, Literal

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.runs import Outcome, RunKey, RunRecord

BY_EDIT: Final = "an edit of the configuration"

type Edit = Literal["disabled", "edited", "removed"]
"""What has happened to a job whose alert ends. An edited job has lost only the reporters of that alert."""


def make_skipped_row(
    key: RunKey,
    *,
    at: float,
    reason: str | None,
    detail: str | None = None,
    node: str | None = None,
    started_at: float | None = None,
) -> RunRecord:
    """Return the row of a skipped occurrence. ``reason`` is a reason code, and ``detail`` explains the skip in words.

    Only the row that reports a stuck run has a ``started_at``.
    """
    return RunRecord(
        key,
        Outcome.SKIPPED,
        exit_code=None,
        started_at=started_at,
        finished_at=at,
        duration=None,
        skip_reason=reason,
        skip_detail=detail,
        node=node,
    )


def make_edit_row(job: str, *, at: float, edit: Edit) -> RunRecord:
    """Return the row of the last message about a job whose alert an edit has ended. It goes into no history.

    It is a dismissal, so that receivers which know the end of an alert without a success need no new case.
    """
    key = RunKey("", job, None, started_by=BY_EDIT)
    return make_skipped_row(key, at=at, reason=Reason.DISMISSED.value, detail=edit)


def is_edit_row(row: RunRecord) -> bool:
    """Return True for a row of ``make_edit_row``."""
    return row.skip_reason == Reason.DISMISSED and row.key.started_by == BY_EDIT


def make_gap_row(
    key: RunKey,
    *,
    at: float,
    reason: str,
    last: EpochSeconds,
    count: int | None,
    detail: str | None = None,
    node: str | None = None,
) -> RunRecord:
    """Return one row for ``count`` skipped occurrences, from the scheduled time of ``key`` up to ``last``."""
    return RunRecord(
        key,
        Outcome.SKIPPED,
        exit_code=None,
        started_at=None,
        finished_at=at,
        duration=None,
        skip_reason=reason,
        skip_detail=detail,
        node=node,
        skipped_until=last,
        skipped_count=count,
    )


def make_unstarted_row(
    key: RunKey, outcome: Outcome, *, at: float, reason: str | None = None, exit_code: int | None = None
) -> RunRecord:
    """Return the row of a run that never started, or whose start is not known. ``reason`` is its ``fail_reason``."""
    return RunRecord(key, outcome, exit_code, started_at=None, finished_at=at, duration=None, fail_reason=reason)


def make_unknown_end_row(key: RunKey, *, started_at: float, at: float, reason: str) -> RunRecord:
    """Return the row of a run that has started and has no known result. Its duration is counted up to ``at``."""
    return RunRecord(
        key,
        Outcome.UNKNOWN,
        exit_code=None,
        started_at=started_at,
        finished_at=at,
        duration=max(0.0, at - started_at),  # The clock may have been set back.
        fail_reason=reason,
    )

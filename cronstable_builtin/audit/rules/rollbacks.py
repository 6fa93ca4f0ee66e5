"""Finds the rows that the history needs after its store went back in time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cronstable.model.account import JobHistory, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import ROLLED_BACK, Reason
from cronstable.model.runs import Outcome, RunKey, RunRecord


def make_doubts(history: JobHistory, until: EpochSeconds, now: float) -> list[RunRecord]:
    """Return rows which say that the occurrences that were not done at ``until`` may have been repaired since.

    Each row stands for a rerun, so it has the next attempt number.
    """
    rows = []
    for each in history.judge(0, until) if history.node is None else ():
        if each.standing is Standing.NOT_DONE and not each.may_have_run and each.row is not None:
            own = (row.key for row in history.rows if each.first <= (row.key.scheduled_at or 0) <= each.last)
            key = RunKey("", each.job, each.first, 1 + max(key.attempt for key in (each.row.key, *own)))
            skip = RunRecord(key, Outcome.SKIPPED, None, None, now, None, skip_reason=Reason.FATE_UNKNOWN.value)
            rows.append(replace(skip, skip_detail=ROLLED_BACK, skipped_until=each.last, skipped_count=each.count))
    return rows


def list_lost_rows(remembered: Sequence[RunRecord], stored: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the ``remembered`` rows that are not stored, oldest first. Of two copies, the later one counts."""
    known = set(map(_identify, stored))
    lost = {key: row for row in remembered if (key := _identify(row)) not in known}
    return sorted(lost.values(), key=lambda row: row.finished_at)


def _identify(row: RunRecord) -> object:
    return row.key.run_id, row.key.scheduled_at, row.key.attempt, row.outcome, row.skip_reason

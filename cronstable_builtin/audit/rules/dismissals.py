"""The row of a dismissal, and the words for its refusals."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from cronstable.engine.occurrences.ids import format_scheduled_at
from cronstable.model.account import DISMISSED, Series, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import MAX_LABEL, Outcome, RunKey, RunRecord, Trigger

MAX_REASON: Final = 300


def check_command(first: EpochSeconds, last: EpochSeconds, reason: str, *, is_dry_run: bool) -> str | None:
    """Return what is wrong with a command, or None."""
    if not 0 < first <= last:
        return "the range must begin after 1970, and must not end before it begins"
    if len(reason) > MAX_REASON or not (reason.strip() or is_dry_run):
        return f"a dismissal needs a reason of 1 to {MAX_REASON} characters"
    return None


def make_row(series: Series, by: str, reason: str, now: float) -> RunRecord:
    """Return the row that dismisses a series. It is a skip of attempt 0, so it replaces the result of no run."""
    key = RunKey("", series.job, series.first, trigger=Trigger.MANUAL, started_by=by[:MAX_LABEL])
    # The row must sort after the one that it dismisses, whose node may have a clock that is ahead.
    at = now if series.row is None else max(now, series.row.order)
    row = RunRecord(key, Outcome.SKIPPED, None, None, at, None, None, DISMISSED, skip_detail=" ".join(reason.split()))
    return replace(row, skipped_until=series.last, skipped_count=series.count) if series.last > series.first else row


def explain_nothing_undone(job: str, found: Sequence[Series]) -> str:
    """Return the refusal for a range whose occurrences, ``found``, need no dismissal."""
    if not found:
        return f"nothing is dismissed, because {job} has no known past occurrence at that time"
    worst = max(found, key=lambda each: list(Standing).index(each.standing))
    remedy = "; let it end, or cancel it" if worst.standing is Standing.OPEN else ""
    subject = f"{job} for {format_scheduled_at(worst.last)}"
    return f"nothing is dismissed, because nothing is known to be undone ({subject}: {worst.text}){remedy}"

"""The rows of a dismissal and of a confirmation, and the words for their refusals."""

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from cronstable.model.account import DISMISSED, Series, Standing
from cronstable.model.rows import make_skipped_row, make_unstarted_row
from cronstable.model.runs import MAX_LABEL, Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at

MAX_REASON: Final = 300


def make_row(series: Series, node: str | None, by: str, reason: str, now: float) -> RunRecord:
    """Return the row that dismisses a series. It is a skip of attempt 0, so it replaces the result of no run."""
    key = RunKey("", series.job, series.first, trigger=Trigger.MANUAL, started_by=by[:MAX_LABEL])
    detail = " ".join(reason.split())
    row = make_skipped_row(key, at=_find_order(series.row, now), reason=DISMISSED, detail=detail, node=node)
    return replace(row, skipped_until=series.last, skipped_count=series.count) if series.last > series.first else row


def make_closing_row(job: str, last: RunRecord | None, node: str | None, by: str, reason: str, now: float) -> RunRecord:
    """Return the row that dismisses a job's incident. It has no time, so it gives no occurrence up."""
    row = make_row(Series(job, Standing.NOT_DONE, DISMISSED, 0, 0, row=last), node, by, reason, now)
    return replace(row, key=replace(row.key, scheduled_at=None))


def make_confirmation(series: Series, node: str | None, by: str, reason: str, now: float, run_id: str) -> RunRecord:
    """Return the row that confirms an occurrence. It is the success of a manual run, which every release counts."""
    key = RunKey(
        run_id,
        series.job,
        scheduled_at=None,
        trigger=Trigger.MANUAL,
        requested_for=series.first,
        started_by=by[:MAX_LABEL],
    )
    row = make_unstarted_row(key, Outcome.SUCCESS, at=_find_order(series.row, now))
    return replace(row, node=node, skip_detail=" ".join(reason.split()) or "its work was checked")


def _find_order(settled: RunRecord | None, now: float) -> float:
    """The new row must sort after the one that it settles, whose node may have a clock that is ahead."""
    return now if settled is None else max(now, math.nextafter(settled.order, math.inf))


def explain_unconfirmable(series: Series, *, only_unknown: bool) -> str | None:
    """Return why an occurrence that is not done cannot be confirmed, or None."""
    subject = f"{series.job} for {format_scheduled_at(series.first)}"
    if (root := series.blocked_by) is not None:
        return f"{subject} waits for {root.job}; repair or confirm that"
    if only_unknown and not series.may_have_run:
        return f"{subject} has a known result ({series.text})"
    return None


def explain_nothing_undone(job: str, found: Sequence[Series]) -> str:
    """Return why the occurrences of a range, ``found``, need no dismissal."""
    if not found:
        return f"{job} has no known past occurrence at that time"
    worst = max(found, key=lambda each: list(Standing).index(each.standing))
    remedy = "; let it end, or cancel it" if worst.standing is Standing.OPEN else ""
    return f"no occurrence counts as not done ({job} for {format_scheduled_at(worst.last)}: {worst.text}){remedy}"

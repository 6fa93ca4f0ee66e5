"""Tracks a job's last run separately from its history, where a series of skips would push it out."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cronstable.model.runs import Outcome, RunRecord, rank_certainty


@dataclass(frozen=True, slots=True)
class LastRun:
    """A job's last finished ``run``. ``judged`` is its last run that succeeded or failed, if any."""

    run: RunRecord
    judged: RunRecord | None

    @property
    def failing(self) -> bool:
        """True if the last run failed, ignoring skipped, cancelled and unknown outcomes."""
        return self.judged is not None and self.judged.outcome is Outcome.FAILURE


def update_last_run(before: LastRun | None, rows: Iterable[RunRecord]) -> LastRun | None:
    """Return ``before`` updated with ``rows``, which may be in any order."""
    run, judged = (None, None) if before is None else (before.run, before.judged)
    for row in rows:
        if row.outcome is Outcome.SKIPPED:
            continue
        run = _pick_later(run, row)
        if row.outcome in (Outcome.SUCCESS, Outcome.FAILURE):
            judged = _pick_later(judged, row)
    if run is None or (before is not None and run is before.run and judged is before.judged):
        return before
    return LastRun(run, judged)


def select_results(rows: Sequence[RunRecord]) -> list[RunRecord]:
    """Return the rows that decisions need: the last success, the last success or failure, and the last run.

    ``rows`` and the result are oldest first.
    """
    kinds = ({Outcome.SUCCESS}, {Outcome.SUCCESS, Outcome.FAILURE}, set(Outcome) - {Outcome.SKIPPED})
    latest = {max((i for i, row in enumerate(rows) if row.outcome in kind), default=-1) for kind in kinds}
    return [row for index, row in enumerate(rows) if index in latest]


def _pick_later(old: RunRecord | None, new: RunRecord) -> RunRecord:
    if old is None:
        return new
    if old.key.run_id and old.key.run_id == new.key.run_id:
        # A real outcome wins over the row of a daemon that presumed the run dead or lost.
        return old if new.outcome is Outcome.UNKNOWN or rank_certainty(new) < rank_certainty(old) else new
    return new if new.order >= old.order else old

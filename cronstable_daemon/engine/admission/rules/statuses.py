"""Gives the rules the status of an occurrence, and collects the occurrences whose status must be looked up."""

from collections.abc import Iterable, Mapping
from typing import Final

from cronstable.model.admission import OccurrenceStatus, ParentOccurrence
from cronstable.model.clock import EpochSeconds
from cronstable.model.results import find_result, select_rows
from cronstable.model.runs import Outcome, RunRecord, had_nothing_to_do
from cronstable_daemon.engine.claims.values import OccurrenceResult, ResultTracker

STATUSES: Final[Mapping[Outcome, OccurrenceStatus]] = {
    Outcome.SUCCESS: OccurrenceStatus.SUCCESS,
    Outcome.FAILURE: OccurrenceStatus.FAILURE,
    Outcome.CANCELLED: OccurrenceStatus.CANCELLED,
    Outcome.UNKNOWN: OccurrenceStatus.INTERRUPTED,
    Outcome.SKIPPED: OccurrenceStatus.SKIPPED,
}


class ParentStatusTracker:
    """The statuses of parent jobs. A success is final at once. Others need ``conclude``, as a retry may follow."""

    def __init__(self, results: ResultTracker) -> None:
        self.results = results
        self.wanted: dict[ParentOccurrence, None] = {}
        """The occurrences that a rule has asked for, and that have no final status yet."""
        self.recorded_here: set[ParentOccurrence] = set()
        """The occurrences whose last row this node has just written. They need no lookup in the store."""
        self.never_due: set[ParentOccurrence] = set()
        """The wanted times that no row has, and that the job's schedule did not have either when they passed."""
        self.stored_times: dict[ParentOccurrence, set[EpochSeconds]] = {}
        """The scheduled times in the rows that the lookup of an occurrence has read."""
        self._kept_pending: set[ParentOccurrence] = set()
        self._final: dict[ParentOccurrence, OccurrenceStatus] = {}

    def find(self, job: str, at: EpochSeconds) -> OccurrenceStatus:
        """Return the status of an occurrence that has no waiting or active attempt."""
        if (job, at) in self._kept_pending:
            return OccurrenceStatus.PENDING
        result = self.results.get(job, at)
        if result is not None and result.outcome is Outcome.SUCCESS:
            return OccurrenceStatus.SUCCESS
        if (job, at) not in self._final:
            self.wanted[job, at] = None
        return self._final.get((job, at), OccurrenceStatus.PENDING)

    def keep_pending(self, job: str, at: EpochSeconds) -> None:
        """Treat a skipped occurrence as pending until ``release``. It may still get another attempt."""
        self._kept_pending.add((job, at))

    def release(self, job: str, at: EpochSeconds) -> None:
        """Undo ``keep_pending``."""
        self._kept_pending.discard((job, at))

    def list_times(self, job: str, wanted: EpochSeconds) -> Iterable[EpochSeconds]:
        """Return the job's times that have a result in memory, or in the rows that were read for ``wanted``."""
        return (*self.results.list_times(job), *self.stored_times.get((job, wanted), ()))

    def conclude(self, job: str, at: EpochSeconds, status: OccurrenceStatus) -> None:
        """Give a wanted occurrence its final status."""
        self.wanted.pop((job, at), None)
        self._final[job, at] = status

    def reopen(self, job: str, at: EpochSeconds) -> None:
        """Forget a final status, because the occurrence has a new attempt or result."""
        self._final.pop((job, at), None)
        self.recorded_here.discard((job, at))
        self.never_due.discard((job, at))

    def list_known(self) -> list[ParentOccurrence]:
        """Return the occurrences about which anything but a result is kept."""
        return [*self.wanted, *self._final, *self.recorded_here, *self.stored_times]

    def forget(self, job: str, at: EpochSeconds) -> None:
        """Forget all but the result of an occurrence."""
        self.reopen(job, at)
        self.wanted.pop((job, at), None)
        self.stored_times.pop((job, at), None)


def read_result(rows: Iterable[RunRecord], at: EpochSeconds) -> OccurrenceResult | None:
    """Return what the rows say about the occurrence at ``at``. A manual run's success counts for the last attempt."""
    own = select_rows(rows, at)
    if (found := find_result(own, at)) is None:
        return None
    last = max((row.key.attempt for row in own if row.key.scheduled_at is not None), default=0)
    return OccurrenceResult(found.outcome, last, found.missed, had_nothing_to_do(found))

"""Finds how an occurrence of any job has ended, and whether an attempt of it is still in progress."""

from collections.abc import Sequence

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.admission import OccurrenceStatus
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import because
from cronstable.model.job import Job
from cronstable.model.results import find_result, name_occurrence, select_rows, stands_for
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.lookups import OccurrenceReader, StatusLookups
from cronstable_daemon.engine.admission.rules.statuses import STATUSES, read_result
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.retry.lookup import RetryLookup


class OccurrenceEnd(Struct, frozen=True):
    """The status and the last attempt of an occurrence. ``detail`` says why it waits or was skipped.

    ``manual_run`` is the last manual run for an occurrence that has no result of its own.
    ``retry_at`` is the wall time of a stored retry that this node has not taken over.
    """

    status: OccurrenceStatus
    attempt: int
    detail: str | None
    manual_run: RunRecord | None = None
    retry_at: float | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class ResultFinder:
    """Combines this node's memory, the claim log and the state store."""

    _loaded: LoadedConfig
    _admissions: AdmissionController
    _lookups: StatusLookups
    _claims: ClaimLogClient
    _active: ActiveRuns
    _advisers: Advisers
    _recorder: RunRecorder
    _occurrences: OccurrenceReader
    _retries: RetryLookup

    def is_in_progress(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if this node's memory shows an attempt of the occurrence that waits, runs or is planned."""
        self._active.ends.flush(job.name)
        if any(stands_for(run.key, name_occurrence(job.name, at)) for run in self._active.list_runs(job.name)):
            return True
        if self.is_on_peer(job, at):
            return True
        log = self._claims.open_log if self._claims.needs_claim(job) else None
        return (log is not None and log.is_running(job.name, at)) or self._lookups.is_open(job, at)

    def is_on_peer(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a peer's run of the occurrence has no row yet. A follower knows that too."""
        return self._advisers.overlap.is_unfinished(job, at)

    def find_last_attempt(self, name: str, at: EpochSeconds) -> int:
        """Return the highest attempt number of an occurrence in this node's memory and the claim log, or 0."""
        rows = self._recorder.recent.get_history().get(name, ())
        keys = (*(row.key for row in select_rows(rows, at)), *(run.key for run in self._active.list_runs(name)))
        numbers = [key.attempt for key in keys if key.scheduled_at == at]
        if (decision := self._recorder.decisions.get(name, at)) is not None:
            numbers.append(decision.rerun)
        if (result := self._admissions.statuses.results.get(name, at)) is not None:
            numbers.append(result.attempt)
        if (log := self._claims.open_log) is not None:
            numbers.append(log.get_last_attempt(name, at))
        return max([0, *numbers])

    async def read(
        self, job: Job, times: Sequence[EpochSeconds], peer_rows: Sequence[RunRecord] = ()
    ) -> list[OccurrenceEnd] | None:
        """Return how each occurrence has ended, or None if the state store does not answer."""
        was_open = set()
        for at in times:
            if self.is_in_progress(job, at) or await self._occurrences.is_listed(job, at):
                was_open.add(at)
        own_rows = await self._occurrences.read_rows(job, min(times), is_thorough=True, until=max(times))
        if own_rows is None:
            return None
        rows = [*own_rows, *peer_rows]
        endings = []
        for at in times:
            ending = self._find_ending(job, at, rows)
            has_failed = ending.status is OccurrenceStatus.FAILURE
            is_retried = has_failed and await self._retries.is_stored(job, at, ending.attempt)
            if is_retried or at in was_open or self.is_in_progress(job, at):
                retry_at = await self._retries.find_foreign_time(job, at, ending.attempt) if is_retried else None
                detail = self._explain_wait(job.name, at)
                ending = OccurrenceEnd(OccurrenceStatus.PENDING, ending.attempt, detail, retry_at=retry_at)
            endings.append(ending)
        return endings

    def _find_ending(self, job: Job, at: EpochSeconds, rows: Sequence[RunRecord]) -> OccurrenceEnd:
        """Return how the last attempt of an occurrence has ended, by its ``rows``, this node's memory and the log."""
        log = self._claims.open_log
        known = (
            self._admissions.statuses.results.get(job.name, at),
            None if log is None else log.find_skip(job.name, at),
        )
        if self._loaded.names.lines.has_had_another(job.name, at):
            known = None, None  # Both go by name, while the rows follow a line of a crontab.
        result = max(filter(None, (*known, read_result(rows, at))), key=lambda each: each.rank, default=None)
        last = max(self.find_last_attempt(job.name, at), 0 if result is None else result.attempt)
        row = find_result(rows, at)
        if row is not None and row.key.scheduled_at is None:
            # A manual run has succeeded, or had nothing to do. The last attempt may have no row.
            return OccurrenceEnd(STATUSES[row.outcome], last, explain_skip(row) if row.skip_reason else None)
        if result is None:
            manual_run = max(select_rows(rows, at), key=lambda each: each.finished_at, default=None)
            return OccurrenceEnd(OccurrenceStatus.UNKNOWN, last, None, manual_run)
        status = OccurrenceStatus.UNKNOWN if result.attempt < last else STATUSES[result.outcome]
        is_skip = status is OccurrenceStatus.SKIPPED
        return OccurrenceEnd(status, last, explain_skip(row) if row is not None and is_skip else None)

    def _explain_wait(self, name: str, at: EpochSeconds) -> str | None:
        """Return why an attempt of the occurrence waits for an admission rule, or None if none does."""
        waits = (each.wait for each in self._admissions.queue.list_waiters(name) if each.key.scheduled_at == at)
        return next((wait.reason for wait in waits if wait), None)


def explain_skip(row: RunRecord) -> str:
    """Return the reason of a skip in words."""
    return row.skip_detail or because(row.skip_reason or "")

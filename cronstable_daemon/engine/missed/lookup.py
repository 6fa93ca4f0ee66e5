"""Answers the admission rules' questions about an occurrence: whether it may still start, and which rows it has."""

from collections.abc import Sequence

from attrs import define

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.results import select_period
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS
from cronstable_daemon.engine.state.rules.late_rows import reaches_back


@define(kw_only=True, eq=False, repr=False, slots=False)
class OccurrenceLookup:
    """The view of a job's past and pending occurrences that admission rules and repairs get.

    It implements ``OccurrenceReader`` of ``engine/admission/lookups.py``, which documents the methods.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _undecided: UndecidedGaps
    _catch_up: CatchUp
    _history: RunHistory
    _history_reader: HistoryReader
    _recorder: RunRecorder

    @property
    def is_store_unreachable(self) -> bool:
        return self._state.configured and not self._state.is_open

    def may_still_start(self, job: Job, at: EpochSeconds) -> bool:
        if job.name not in self._due:
            return False
        is_ahead = self._due.through is None or at > self._due.through
        return is_ahead or not self._undecided.is_decided(job.name) or self._catch_up.may_start(job, at)

    def has_all_rows(self, job: Job) -> bool:
        return self._state.shared or not self._claims.needs_claim(job)

    def was_due(self, job: Job, at: EpochSeconds) -> bool:
        edited_at = self._snapshots.find_edit_time(job)
        if not self.has_all_rows(job) and (log := self._claims.open_log) is not None:
            edited_at = max(edited_at, log.edited_at)
        return job.schedule.next_after(at - 1) == at and (at > edited_at or not job.options.enabled)

    async def read_rows(
        self, job: Job, at: EpochSeconds, *, is_thorough: bool, until: EpochSeconds | None = None
    ) -> Sequence[RunRecord] | None:
        stored: Sequence[RunRecord] | None = ()
        limits = (HISTORY_LENGTH, MAX_SEARCHED_ROWS, MAX_HISTORY_ROWS) if self._state.configured else ()
        for limit in limits:
            stored = await self._history.read_stored(job.name, limit)
            if stored is None or len(stored) < limit or not is_thorough or reaches_back(stored, limit, at):
                break
        if stored is None:
            return None
        rows = (*stored, *self._recorder.recent.combine(job.name, (), HISTORY_LENGTH))
        return [row for row in select_period(rows, at, until) if self._history_reader.is_own(job, row)]

    async def is_listed(self, job: Job, at: EpochSeconds) -> bool:
        if self._claims.needs_claim(job) or not self._state.configured:
            return False
        snapshot = await self._history_reader.read_runs()
        runs = (run for run in snapshot.listed.get(job.name, ()) if self._history_reader.is_own(job, run))
        return not snapshot.has_lists or any(run.key.scheduled_at == at for run in runs)

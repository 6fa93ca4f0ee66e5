"""Chooses how one job's gaps are decided, by what the nodes share and what the store has answered so far."""

import logging

from attrs import define

from cronstable.model.decision import Reason, Verdict
from cronstable.model.job import Job
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.reader import ProgressReader
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.history_reader import RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.saved_waits import SavedWaits
from cronstable_daemon.engine.scope import JobScopes, StreamChoice
from cronstable_daemon.engine.state.client import StateClient


@define(kw_only=True, eq=False, repr=False, slots=False)
class JobVisitor:
    """Keeps a job's gaps until the stored state is restored, and then passes them on."""

    _gaps: UndecidedGaps
    _skipper: UnverifiableGapSkipper
    _reader: ProgressReader
    _scopes: JobScopes
    _claims: ClaimLogClient
    _pauses: PauseTracker
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _waits: SavedWaits
    _woken: Wakeup
    _log: logging.Logger

    async def resume_waits(self) -> None:
        """Resume the last daemon's waiting attempts, and then decide the downtime at once."""
        await self._waits.run()
        self._woken.set()
        await self._waits.follow_repairs()

    async def visit(self, runs: RunsSnapshot, job: Job) -> None:
        """Decide the job's gaps, or queue another visit if that is not possible yet."""
        try:
            if not await self._decide(job, runs):
                self._gaps.queue_visit(job.name)
        except Exception:  # noqa: BLE001 - a bug may lose this job's gap, but must not stop the daemon
            self._log.exception("job %s: settling missed runs failed", job.name)
            self._gaps.forget(job.name)

    async def _decide(self, job: Job, runs: RunsSnapshot) -> bool:
        """Catch up or skip the job's gaps, or leave them to its owner. Return False to be called again soon."""
        if self._claims.needs_claim(job):
            self._gaps.forget(job.name)
            return True
        if self._scopes.get(job).snapshot is StreamChoice.NONE:
            return self._skipper.skip(job)
        if not self._is_restored:
            if not (self._checkpoints.keeps(job) or self._scopes.is_elected(job)):
                # Only this node runs the job, so the rows of its late gaps need no stored state. A late start would.
                self._reader.recall_and_decide(job, runs)
            return False
        return await self._reader.read_and_decide(job, runs)

    @property
    def _is_restored(self) -> bool:
        """True once the job-set snapshots, the pauses and the waiting attempts have been read from the store."""
        return self._snapshots.is_read and self._pauses.is_restored and self._waits.is_restored


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnverifiableGapSkipper:
    """Skips the late gaps of an elected job. Without a log or a shared store, they may have run elsewhere."""

    _gaps: UndecidedGaps
    _state: StateClient
    _gate: Gate
    _advisers: Advisers
    _missed: MissedRuns
    _log: logging.Logger

    def skip(self, job: Job) -> bool:
        """Skip the job's late gaps, and forget its downtime. Return False to be called again soon."""
        if self._state.configured and self._state.info is None:
            return False  # The store may still turn out to be shared.
        if self._advisers.occurrences.asks_about_gaps():
            # Nodes that elect among themselves can ask each other, so their gaps come to `LostTimesDecider` instead.
            self._gaps.forget(job.name)
            return True
        if self._gaps.has_downtime(job.name) and has_checkpoint(job) and job.options.enabled:
            text = "job %s: onMissed has no effect: the nodes elect, but share neither a claim log nor the state store"
            self._log.warning(text, job.name)
        leadership = self._gate.check_leadership(job)
        reason = Reason.LATE_RESYNC if leadership.verdict is Verdict.RUN else leadership.reason
        self._missed.skip(job, self._gaps.take_late(job, after=0), reason)
        self._gaps.forget(job.name)
        return True

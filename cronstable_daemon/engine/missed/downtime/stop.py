"""Records how far the daemon has come when it stops."""

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import Reason
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient


@define(kw_only=True, eq=False, repr=False, slots=False)
class StopRecorder:
    """Stores where the next downtime begins, and records the backlog that no later daemon can continue."""

    _gaps: UndecidedGaps
    _state: StateClient
    _scopes: JobScopes
    _gate: Gate
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _restart_window: RestartWindow
    _late_starts: LateStartQueue
    _missed: MissedRuns
    _clock: Clock

    async def begin(self) -> None:
        """Store that the stop has begun. The next daemon may start before ``finish``, or this one may be killed."""
        self._late_starts.leave()
        if self._restart_window.length:
            await self._snapshots.write(None, stopped_at=int(self._clock.now().wall))

    async def finish(self) -> None:
        """At the stop, write the job-set snapshot.

        The snapshot says up to which time the daemon has decided, unless one of this node's own jobs still has a gap.
        """
        jobs = self._gate.jobs
        for job in filter(has_checkpoint, jobs.values()):
            if (added_at := self._snapshots.find_added_ahead(job)) is not None:
                self._checkpoints.forget_early_load(job, added_at)
        is_decided = all(self._scopes.is_elected(job) for job in self._gaps.list_undecided(jobs))
        through = self._due.through if is_decided else None
        await self._snapshots.write(through, stopped_at=self._find_stop_time(through))

    def _find_stop_time(self, through: EpochSeconds | None) -> EpochSeconds | None:
        """Return the time after which the next daemon's window may start the occurrences that have no row."""
        if through is None:
            return self._snapshots.last_stop  # This daemon stops before it has decided its own downtime.
        return through

    async def abandon_backlog(self) -> None:
        """At the stop, record the backlog of this node's own jobs as missed, if it is only kept in memory."""
        unstored = {} if self._state.configured else dict(self._checkpoints.backlog)
        for name, times in unstored.items():
            job = self._gate.jobs.get(name)
            if job is not None and not self._scopes.is_elected(job):
                self._missed.skip(job, [TimeRange.of(at) for at in times], Reason.WAIT_ABANDONED)
        self._missed.summarise()

"""Records how far the daemon has come when it stops."""

from __future__ import annotations

from attrs import define

from cronstable.engine.gate.gate import Gate
from cronstable.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable.engine.missed.downtime.undecided import UndecidedGaps
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.occurrences.ranges import TimeRange
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.model.decision import Reason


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
    _missed: MissedRuns

    async def finish(self) -> None:
        """At the stop, write the job-set snapshot.

        The snapshot says up to which time the daemon has decided, unless one of this node's own jobs still has a gap.
        """
        jobs = self._gate.jobs
        for job in filter(has_checkpoint, jobs.values()):
            if (added_at := self._snapshots.find_added_ahead(job)) is not None:
                self._checkpoints.forget_early_load(job, added_at)
        is_decided = all(self._scopes.is_elected(job) for job in self._gaps.list_undecided(jobs))
        await self._snapshots.write(self._due.through if is_decided else None)

    async def abandon_backlog(self) -> None:
        """At a stop without a state store, record the backlog of this node's own jobs as missed."""
        if not self._state.configured:
            for name, times in list(self._checkpoints.backlog.items()):
                job = self._gate.jobs.get(name)
                if job is not None and not self._scopes.is_elected(job):
                    self._missed.skip(job, [TimeRange.of(at) for at in times], Reason.WAIT_ABANDONED)
        self._missed.summarise()

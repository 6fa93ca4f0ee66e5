"""Takes the occurrences that the scheduler cannot start on time."""

import math
from collections.abc import Iterable

from attrs import define

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.due import DueQueue, Missed
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable_daemon.engine.scope import JobScopes, StreamChoice
from cronstable_daemon.engine.state.client import StateClient


@define(kw_only=True, eq=False, repr=False, slots=False)
class LateGapCollector:
    """Turns late occurrences into late gaps, and wakes ``DowntimeDetector`` to decide them."""

    _gaps: UndecidedGaps
    _state: StateClient
    _scopes: JobScopes
    _claims: ClaimLogClient
    _gate: Gate
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _catch_up: CatchUp
    _woken: Wakeup

    def add_late(self, missed: Missed) -> None:
        """Queue a gap for the occurrences that the scheduler has noticed too late."""
        job = missed.job
        self._gaps.add_late(missed)
        self._gaps.queue_visit(job.name)
        if self._scopes.is_cluster_wide(job):
            self._checkpoints.release(job.name)
        self._woken.set()

    def postpone(self, job: Job, at: EpochSeconds) -> None:
        """Take an occurrence that falls into a maintenance window. With a claim log, the sweep finds it by itself."""
        if not self._claims.needs_claim(job):
            self.add_late(Missed(job, at, at))

    def add_downtime(self, names: Iterable[str]) -> None:
        """Queue the downtime of the jobs that the start has left out, and that a reload has now brought."""
        if self._snapshots.is_first_store:
            self._gaps.add_downtime(names)

    def put_behind(self, job: Job, at: EpochSeconds) -> bool:
        """Queue a due occurrence of a ``run-all`` job behind the older ones that are still to be caught up.

        Return True if it was queued, and False if the caller has to start it.
        """
        if (
            job.options.on_missed is not OnMissed.RUN_ALL
            or self._claims.needs_claim(job)
            or not self._gate.may_start(job)
        ):
            return False
        if self._scopes.get(job).snapshot is StreamChoice.NONE:
            return False
        if self._state.configured and not self._state.is_open:
            return False
        if self._scopes.is_elected(job) and at <= self._snapshots.find_start(job):
            return False  # A peer had the job earlier, and has left this time open. No gap reaches back to it.
        if not self._gaps.is_decided(job.name):
            self.add_late(Missed(job, at, at))
            self._catch_up.hurry(job.name)
            return True
        is_behind = self._checkpoints.is_adopted(job.name) and self._catch_up.is_behind(job, at)
        return is_behind and self._catch_up.add_to_backlog(job, [at])

    def follow_step_back(self, wall: float, step: Seconds) -> None:
        """Handle a clock that was set back. ``step`` is negative, and the scheduler goes on from the time ``wall``.

        A job that was added while the clock was ahead gets its real load time, and a late gap for the times since.
        """
        for job in self._gate.jobs.values():
            loaded_at = self._due.get_loaded_at(job.name)
            added_at = math.ceil(loaded_at + step)
            if job.name in self._due and loaded_at > wall and self._snapshots.may_be_added_at(job, added_at):
                self._due.backdate(job.name, added_at)
                self._checkpoints.backdate(job, added_at)
                if not self._claims.needs_claim(job) and has_occurrence(job.schedule, TimeRange(added_at, int(wall))):
                    self.add_late(Missed(job, added_at + 1, int(wall)))

"""Notices downtime for jobs that need no claim: the time before this daemon started, suspensions and clock jumps."""

from functools import partial

from attrs import define

from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.ownership import IDLE_INTERVAL, OwnershipWatch
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.downtime.visitor import JobVisitor
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.system.concurrency import for_each


@define(kw_only=True, eq=False, repr=False, slots=False)
class DowntimeDetector:
    """The loop that visits each job with a gap, until the state store answers and the gap is decided."""

    _gaps: UndecidedGaps
    _ownership: OwnershipWatch
    _visitor: JobVisitor
    _gate: Gate
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _history_reader: HistoryReader
    _missed: MissedRuns
    _catch_up: CatchUp
    _late_starts: LateStartQueue
    _woken: Wakeup

    def wake(self) -> None:
        """Check now which jobs this node has and owns."""
        self._woken.set()

    async def run(self) -> None:
        """Decide gaps until cancelled."""
        self._gaps.begin(self._gate.jobs if self._snapshots.is_first_store else ())
        are_orphans_dropped = False
        while True:
            self._woken.clear()
            await self._ownership.queue_visits()
            if not are_orphans_dropped:
                are_orphans_dropped = await self._drop_orphans()
            if self._gaps.count_visits():
                await self._visit_queued()
            self._late_starts.release()
            delay = self._ownership.compute_delay()
            await self._woken.wait(delay if are_orphans_dropped else min(IDLE_INTERVAL, delay))

    async def _visit_queued(self) -> None:
        """Visit the queued jobs, beginning with the jobs that may catch up."""
        jobs = self._gaps.take_visits(self._gate.jobs)
        jobs.sort(key=lambda job: not has_checkpoint(job))
        runs = await self._history_reader.read_runs()
        await for_each(jobs, partial(self._visitor.visit, runs))
        self._missed.summarise()
        self._catch_up.wake()

    async def _drop_orphans(self) -> bool:
        """Skip the stored backlog of the jobs that the restart has removed. Return True once that is done."""
        if not self._snapshots.is_first_store or self._gaps.lacks_jobs:
            return True  # A job that is only left out keeps its backlog.
        known = set(self._checkpoints.postponable)
        is_done = self._snapshots.is_read and await self._checkpoints.drop_orphans(self._snapshots.has_had)
        for name in sorted(self._checkpoints.postponable - known):
            self._gaps.queue_visit(name)
        return is_done

"""Reads how far earlier daemons have come with a job."""

from attrs import define
from msgspec.structs import replace

from cronstable.model.decision import Verdict
from cronstable.model.job import Job
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.decider import GapDecider, StoredProgress
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import KnownOccurrences, TimeRange, has_occurrence, span
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod


@define(kw_only=True, eq=False, repr=False, slots=False)
class ProgressReader:
    """Reads a job's checkpoint and history, and passes them to ``GapDecider`` if this node still owns the job."""

    _gaps: UndecidedGaps
    _decider: GapDecider
    _gate: Gate
    _advisers: Advisers
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _forgotten: ForgottenPeriod
    _checkpoints: CheckpointStore
    _restart_window: RestartWindow
    _history_reader: HistoryReader
    _missed: MissedRuns

    async def read_and_decide(self, job: Job, runs: RunsSnapshot) -> bool:
        """Read the job's checkpoint and history, and then decide its gaps. Return False to be called again soon."""
        if not self._owns(job):
            return True
        name = job.name
        was_down = self._gaps.has_downtime(name) and self._snapshots.is_first_store
        if was_down and not self._advisers.occurrences.release(name, self._due.since):
            return False
        await self._missed.wait_for_capacity()
        if (checkpoint := await self._checkpoints.read(job)) is None:
            return False
        progress = self._find_progress(job, checkpoint, was_down=was_down)
        if progress.downtime is not None or (checkpoint.backlog and not progress.is_adopted):
            progress = replace(progress, forgot_until=await self._forgotten.read_end())
        if progress.downtime is not None:
            window = await self._restart_window.find_after_restart(job, progress.presence)
            progress = replace(progress, window=window)
        if progress.downtime is not None or self._gaps.get_late(name):
            progress = replace(progress, cron_until=await self._advisers.cron.find_end(job))
        past = await self._read_past(job, runs, progress)
        # A reload or an election may have happened during the reads.
        has_changed = self._gate.jobs.get(name) is not job or self._checkpoints.is_adopted(name) != progress.is_adopted
        if past is None or has_changed:
            return False
        if self._owns(job):
            if progress.is_adopted:
                # The checkpoint may have advanced meanwhile.
                progress = replace(progress, checkpoint=await self._checkpoints.read(job) or checkpoint)
            self._decider.decide(job, past, progress)
        return True

    def recall_and_decide(self, job: Job, runs: RunsSnapshot) -> None:
        """Skip the job's late gaps from what this daemon remembers, without reading the store."""
        self._decider.skip_late(job, self._history_reader.recall(job, runs))

    def _owns(self, job: Job) -> bool:
        """Return True if the election, if there is one, lets this node start the job."""
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    def _find_progress(self, job: Job, checkpoint: Checkpoint, *, was_down: bool) -> StoredProgress:
        """Compare the checkpoint with the job-set snapshot. ``was_down``: the job's downtime is not decided yet."""
        is_adopted = self._checkpoints.is_adopted(job.name)
        through = None if is_adopted else self._snapshots.find_through(job, checkpoint)
        reached = through if has_checkpoint(job) else None  # The other kind stays behind between two windows.
        presence = self._snapshots.find(job, reached) if job.name in self._due else Presence()
        until = self._due.get_downtime_end(job.name)
        downtime = TimeRange(presence.after, until) if was_down and presence.after is not None else None
        if downtime is not None and not has_occurrence(job.schedule, downtime):
            downtime = None
        return StoredProgress(checkpoint, is_adopted, through, presence, downtime)

    async def _read_past(self, job: Job, runs: RunsSnapshot, progress: StoredProgress) -> KnownOccurrences | None:
        """Return which times of the job's gaps have a run or a row, or None if the store did not answer."""
        wanted = [] if progress.downtime is None else [progress.downtime]
        if not progress.is_adopted:
            wanted += progress.checkpoint.list_unfinished()
        if self._decider.late_gaps_need_history(job, progress):
            wanted += self._gaps.get_late(job.name)
        if not wanted:
            return self._history_reader.recall(job, runs)
        return await self._history_reader.read(job, runs, span(wanted), is_tail_enough=wanted == [progress.downtime])

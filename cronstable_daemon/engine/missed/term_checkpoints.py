"""Takes over the checkpoints of the claimed jobs, for as long as this node leads."""

from collections.abc import Mapping, Sequence
from functools import partial

from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip, span, subtract
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.system.concurrency import for_each


@define(kw_only=True, eq=False, repr=False, slots=False)
class TermCheckpoints:
    """The checkpoints that the leader of a claim log has adopted in its present term.

    They show what has run if the log is lost. A catch-up that one of them still holds moves into the log.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _gate: Gate
    _pauses: PauseTracker
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _history_reader: HistoryReader
    _missed: MissedRuns

    def __attrs_post_init__(self) -> None:
        self._jobs: Mapping[str, Job] | None = None  # the job set from which `_unread` was made
        self._unread: list[str] = []
        self._first_read: dict[str, EpochSeconds | None] = {}  # by job; see `get_through`

    def is_read(self, name: str) -> bool:
        """Return True if the job's checkpoint has been read in this term."""
        return name in self._first_read

    def get_through(self, name: str) -> EpochSeconds | None:
        """Return the time that the job's checkpoint had when this term first read it, or None if it had none."""
        return self._first_read.get(name)

    def end_term(self) -> None:
        """Release the checkpoints, because another node may lead now."""
        for name in self._first_read:
            self._checkpoints.release(name)
        self._jobs = None
        self._unread = []
        self._first_read = {}

    async def adopt_all(self) -> bool:
        """Adopt the checkpoints that this term does not have yet. Return False if some have to be tried again."""
        if self._jobs is not self._gate.jobs:
            self._jobs = self._gate.jobs
            self._unread = [name for name, job in self._jobs.items() if self._needs_adoption(job)]
        if self._unread and self._state.is_open and self._snapshots.is_read and self._pauses.is_restored:
            names, self._unread = self._unread, []
            await for_each(names, partial(self._adopt, await self._history_reader.read_runs()))
        return not (self._unread and self._state.configured)

    def _needs_adoption(self, job: Job) -> bool:
        """Return True if the job is claimed and has a checkpoint, which this term has not read or has released."""
        if not (has_checkpoint(job) and self._claims.needs_claim(job)):
            return False
        return not (self.is_read(job.name) and self._checkpoints.is_adopted(job.name))

    async def _adopt(self, runs: RunsSnapshot, name: str) -> None:
        """Adopt one job's checkpoint, or list the job as unread again."""
        if (job := self._gate.jobs.get(name)) is None:
            return
        await self._missed.wait_for_capacity()
        self._checkpoints.release(name)
        found = await self._checkpoints.read(job)
        if found is not None and self._gate.jobs.get(name) is job:
            self._first_read.setdefault(name, self._snapshots.find_through(job, found))
            with self._checkpoints.adopt(job, found, 0):
                pass
            if not found.list_unfinished() or await self._continue(job, found, runs):
                return
        self._unread.append(name)

    async def _continue(self, job: Job, found: Checkpoint, runs: RunsSnapshot) -> bool:
        """Move a catch-up from the checkpoint into the log. Return False if that has to wait."""
        gaps: Sequence[TimeRange] = ()
        absent_until = self._snapshots.find(job, found.through).absent_until
        left = [*map(TimeRange.of, found.list_due(job, absent_until))]
        if found.gap and found.is_for(job):
            left += clip([found.gap], absent_until)
        if self._state.shared and left:
            if (past := await self._history_reader.read(job, runs, span(left), is_tail_enough=False)) is None:
                return False
            # The sweep decides the times in the catch-up window, and the log's backlog needs no second entry.
            others = [TimeRange(int(self._claims.wall - self._claims.window), span(left).until)]
            others += map(TimeRange.of, self._open_gaps.backlog.get(job.name, ()))
            gaps = subtract((part for gap in left for part in past.find_open(gap, is_proven=True)), others)
        if not self._checkpoints.is_adopted(job.name) or (adopted := await self._checkpoints.read(job)) is None:
            return False
        # The times leave the checkpoint first, so that no other leader finds them both there and in the log.
        is_stored = await self._checkpoints.store(job, replace(adopted, gap=None, backlog=()))
        if is_stored and self._missed.catch_up_or_skip(job, gaps, Reason.OUTSIDE_WINDOW, self._claims.wall):
            return True
        self._checkpoints.set_backlog(job, found.backlog, found.gap)
        return False

    async def save_unclaimed_starts(self) -> None:
        """Advance the checkpoints over the runs that this node has started without a claim, while the log is away."""
        await for_each(list(self._checkpoints.unwritten), self._save_unclaimed_start)

    async def _save_unclaimed_start(self, name: str) -> None:
        job = self._gate.jobs.get(name)
        if job is not None and self._claims.needs_claim(job) and (found := await self._checkpoints.read(job)):
            with self._checkpoints.adopt(job, found, 0):
                pass
            self._checkpoints.release(name)

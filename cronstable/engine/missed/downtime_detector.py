"""Notices downtime for jobs that need no claim: the time before this daemon started, suspensions and clock jumps."""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.election.manager import ClusterManager
from cronstable.election.seen_writes import SeenWrites
from cronstable.engine.advisers import AdviserRegistry
from cronstable.engine.claims.client import ClaimLogClient
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import PauseTracker
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.rules.missed import NO_CHECKPOINT, Checkpoint
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.occurrences.due import REPLAY_LIMIT, DueQueue, Missed
from cronstable.engine.occurrences.ranges import (
    KnownOccurrences,
    TimeRange,
    clip,
    has_occurrence,
    span,
    subtract,
)
from cronstable.engine.scope import JobScopes, StreamChoice
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.forgotten import ForgottenPeriod
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decision import ROLLED_BACK, SILENT_SKIPS, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.system.concurrency import for_each
from cronstable.system.wakeup import Wakeup

POLL_INTERVAL: Final[Seconds] = 1.0
IDLE_INTERVAL: Final[Seconds] = 15.0
"""How often a node of an election checks which jobs it owns."""
ELECTION_PERIOD: Final[Seconds] = 60.0
"""How long a new daemon waits for the election. A job's downtime is then left to its owner, if that is another node."""
LATE_GAPS_KEPT: Final = 8


class _StoredProgress(Struct, frozen=True):
    """How far a job's occurrences were decided before, according to its checkpoint and the job-set snapshot."""

    checkpoint: Checkpoint
    is_held: bool  # this node already maintains the checkpoint, so it shows nothing about other daemons
    through: EpochSeconds | None  # the time up to which another daemon has decided, if the checkpoint shows that
    presence: Presence
    downtime: TimeRange | None  # the undecided gap before this daemon's start, if an occurrence falls into it
    forgot_until: EpochSeconds = 0  # a rollback may have removed the starts up to this time


class LostTimes(Struct, frozen=True, kw_only=True):
    """The occurrences of a job for which no peer has a run or a row."""

    unstarted: Sequence[TimeRange]  # ``onMissed`` applies
    only_missed: Sequence[TimeRange]  # not started either, but never caught up
    unknown: Sequence[TimeRange]  # a lost node may have started them
    detail: str | None  # why no node has started the first two kinds
    unknown_detail: str | None  # why the third kind is in doubt, unless a node was lost


@define(kw_only=True, eq=False, repr=False, slots=False)
class DowntimeDetector:
    """The loop that decides the gaps of the jobs that need no claim.

    A job has two kinds of gap. Its *downtime* lies before this daemon's start. A *late gap* holds occurrences that the
    scheduler noticed too late, as after a suspension. Both are decided as soon as the state store answers and this node
    owns the job.
    """

    _state: StateClient
    _cluster: ClusterManager
    _scopes: JobScopes
    _claims: ClaimLogClient
    _gate: Gate
    _advisers: AdviserRegistry
    _pauses: PauseTracker
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _waits: SavedWaits
    _forgotten: ForgottenPeriod
    _checkpoints: CheckpointStore
    _history_reader: HistoryReader
    _missed: MissedRuns
    _seen_writes: SeenWrites
    _catch_up: CatchUp
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._elected_by = self._clock.now().boot + ELECTION_PERIOD
        self._down: set[str] | None = None  # the jobs whose downtime is not decided; None until `run` starts
        self._late: dict[str, list[TimeRange]] = {}  # the undecided late gaps, by job
        self._waiting: dict[str, None] = {}  # the jobs to visit
        self._seen: tuple[Mapping[str, Job], object] | None = None  # the jobs and the election when last listed

    def add_late(self, missed: Missed) -> None:
        """Queue a gap for the occurrences that the scheduler has noticed too late."""
        job = missed.job
        earlier = self._late.get(job.name, [])[1 - LATE_GAPS_KEPT :]
        follows = bool(earlier) and job.schedule.next_after(earlier[-1].until) == missed.first
        after = earlier.pop().after if follows else missed.first - 1
        self._late[job.name] = [*earlier, TimeRange(after, missed.last)]
        self._waiting[job.name] = None
        if self._scopes.is_cluster_wide(job):
            self._checkpoints.release(job.name)
        self.wake()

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
        if self._scopes.get(job).snapshot is StreamChoice.NONE or (self._state.configured and not self._state.is_open):
            return False
        if self._scopes.is_elected(job) and at <= self._snapshots.find_start(job):
            return False  # A peer had the job earlier, and has left this time open. No gap reaches back to it.
        if not self.is_decided(job.name):
            self.add_late(Missed(job, at, at))
            self._catch_up.hurry(job.name)
            return True
        is_behind = self._checkpoints.is_held(job.name) and self._catch_up.is_behind(job, at)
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

    def is_decided(self, name: str) -> bool:
        """Return True if the job has no gap that is still to be decided."""
        return self._down is not None and name not in self._down and name not in self._late

    def decide_lost(self, job: Job, lost: LostTimes) -> bool:
        """Decide the times that the peers have left. Return False, and do nothing, while other gaps come first."""
        needs_checkpoint = has_checkpoint(job) and not self._checkpoints.is_held(job.name)
        if not self.is_decided(job.name) or (needs_checkpoint and self._scopes.is_cluster_wide(job)):
            return False
        until = max((gap.until for gap in (*lost.unstarted, *lost.only_missed, *lost.unknown)), default=0)
        if not self._advisers.occurrences.release(job.name, until):
            return False
        if needs_checkpoint:
            # A local store's backlog is not continued, because another node may have taken it over.
            with self._checkpoints.adopt(job, NO_CHECKPOINT, self._due.get_loaded_at(job.name)):
                pass
        now = self._clock.now().wall
        self._missed.catch_up_or_skip(job, lost.unstarted, Reason.OUTSIDE_WINDOW, now, detail=lost.detail)
        self._missed.skip(job, lost.only_missed, Reason.OUTSIDE_WINDOW, lost.detail)
        self._missed.skip(job, lost.unknown, Reason.FATE_UNKNOWN, lost.unknown_detail)
        return True

    def end_lost(self) -> None:
        """Finish a series of ``decide_lost`` calls: log the remaining missed occurrences, and start the catch-up."""
        self._missed.summarise()
        self._catch_up.wake()

    def wake(self) -> None:
        """Check now which jobs this node has and owns."""
        self._woken.set()

    async def abandon_backlog(self) -> None:
        """At a stop without a state store, record the backlog of this node's own jobs as missed."""
        for name, times in () if self._state.configured else list(self._checkpoints.backlog.items()):
            if (job := self._gate.jobs.get(name)) is not None and not self._scopes.is_elected(job):
                self._missed.skip(job, [TimeRange.of(at) for at in times], Reason.WAIT_ABANDONED)
        self._missed.summarise()

    async def finish(self) -> None:
        """At the stop, write the job-set snapshot. If all gaps are decided, it also says up to which time."""
        jobs = self._gate.jobs
        for job in filter(has_checkpoint, jobs.values()):
            if (added_at := self._snapshots.find_added_ahead(job)) is not None:
                self._checkpoints.forget_early_load(job, added_at)
        left = (jobs.get(name) for name in (*(jobs if self._down is None else self._down), *self._late))
        is_decided = all(job is None or self._scopes.is_elected(job) for job in left)
        await self._snapshots.write(self._due.through if is_decided else None)

    async def resume_waits(self) -> None:
        """Resume the last daemon's waiting attempts, and then decide the downtime at once."""
        await self._waits.run()
        self.wake()

    async def run(self) -> None:
        """Decide gaps until cancelled."""
        self._down = set(self._gate.jobs) if self._snapshots.is_first_store else set()
        is_pruned = False
        while True:
            self._woken.clear()
            await self._list_jobs()
            is_pruned = is_pruned or await self._drop_orphans()
            if self._waiting:
                jobs = [job for name in self._waiting if (job := self._gate.jobs.get(name)) is not None]
                self._waiting = {}
                jobs.sort(key=lambda job: not has_checkpoint(job))
                await for_each(jobs, partial(self._visit, await self._history_reader.read_runs()))
                self._missed.summarise()
                self._catch_up.wake()
            await self._woken.wait(self._compute_delay() if is_pruned else min(IDLE_INTERVAL, self._compute_delay()))

    async def _drop_orphans(self) -> bool:
        """Skip the stored backlog of the jobs that the restart has removed. Return True once that is done."""
        if not self._snapshots.is_first_store:
            return True
        return self._snapshots.is_read and await self._checkpoints.drop_orphans(self._snapshots.has_had)

    def _compute_delay(self) -> Seconds:
        """Return the seconds until the next round. An election without a claim log has to be polled."""
        now, must_poll = self._clock.now(), self._cluster.elects and self._cluster.claims is None
        if self._waiting or (must_poll and self._down and now.boot < self._elected_by):
            return POLL_INTERVAL if self._state.is_open or len(self._waiting) < 1000 else IDLE_INTERVAL
        return time_until_next_tick(IDLE_INTERVAL, now) if must_poll else math.inf

    async def _list_jobs(self) -> None:
        """After a reload or a change of the election, find the jobs that need a visit."""
        jobs, situation = self._gate.jobs, self._describe_election()
        if self._seen is None or self._seen[0] is not jobs or self._seen[1] != situation:
            self._seen = (jobs, situation)
            self._late = {name: gaps for name, gaps in self._late.items() if name in jobs}
            await for_each(jobs.values(), self._list_job)

    def _describe_election(self) -> object:
        """Return a value that changes whenever this node may have gained or lost jobs."""
        is_over = self._clock.now().boot >= self._elected_by
        if self._cluster.claims is not None or not self._cluster.elects:
            return self._cluster.elects
        with suppress(Exception):  # The view comes from a plugin. The gate logs its failure.
            if (view := self._cluster.view()) is not None:
                flags = (view.is_leader, view.available, view.quorate, view.settled, view.stale, view.conflict)
                return is_over, flags, view.owners, view.available_owners
        return None

    async def _list_job(self, job: Job) -> None:
        """Queue a visit if this node owns the job and has work on it. Let go of a job that is another node's."""
        name, down = job.name, self._down or set()
        if self._claims.needs_claim(job):
            self._finish_job(name)
            return
        if not (name in down or name in self._late or has_checkpoint(job)):
            return
        decision = self._gate.check_leadership(job)
        if decision.verdict is Verdict.RUN:
            if name in down or name in self._late or not self._checkpoints.is_held(name):
                self._waiting[name] = None
            return
        self._checkpoints.release(name)
        is_over = self._clock.now().boot >= self._elected_by
        if is_over and decision.reason in SILENT_SKIPS and not has_checkpoint(job):
            self._finish_job(name)

    def _finish_job(self, name: str) -> None:
        """Forget the job's gaps, because they are decided or are not this loop's to decide."""
        self._late.pop(name, None)
        if self._down:
            self._down.discard(name)

    # -- one job ------------------------------------------------------------------------------------------------------

    async def _visit(self, runs: RunsSnapshot, job: Job) -> None:
        try:
            if not await self._decide(job, runs):
                self._waiting[job.name] = None
        except Exception:  # noqa: BLE001 - a bug may lose this job's gap, but must not stop the daemon
            self._log.exception("job %s: settling missed runs failed", job.name)
            self._finish_job(job.name)

    async def _decide(self, job: Job, runs: RunsSnapshot) -> bool:
        """Catch up or skip the job's gaps, or leave them to its owner. Return False to be called again soon."""
        if self._claims.needs_claim(job):
            self._finish_job(job.name)
            return True
        if self._scopes.get(job).snapshot is StreamChoice.NONE:
            if self._state.configured and self._state.info is None:
                return False  # The store may still turn out to be shared.
            self._skip_unverifiable(job)
            return True
        if not self._is_restored:
            if not (has_checkpoint(job) or self._scopes.is_elected(job)):
                # Only this node runs the job, and nothing is caught up, so its late gaps need no stored state.
                self._decide_late(job, self._history_reader.recall(job, runs), Presence(), None)
            return False
        return not self._owns(job) or await self._decide_as_owner(job, runs)

    @property
    def _is_restored(self) -> bool:
        """True once the job-set snapshots, the pauses and the waiting attempts have been read from the store."""
        return self._snapshots.is_read and self._pauses.is_restored and self._waits.is_restored

    def _owns(self, job: Job) -> bool:
        """Return True if the election, if there is one, lets this node start the job."""
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    async def _decide_as_owner(self, job: Job, runs: RunsSnapshot) -> bool:
        """Read the job's checkpoint and history, and then decide its gaps. Return False to be called again soon."""
        name = job.name
        was_down = name in (self._down or ()) and self._snapshots.is_first_store
        if was_down and not self._advisers.occurrences.release(name, self._due.since):
            return False
        await self._missed.wait_for_capacity()
        if (checkpoint := await self._checkpoints.read(job)) is None:
            return False
        progress = self._find_progress(job, checkpoint, was_down=was_down)
        if progress.downtime is not None or (checkpoint.backlog and not progress.is_held):
            progress = replace(progress, forgot_until=await self._forgotten.read_end())
        past = await self._read_past(job, runs, progress)
        # A reload or an election may have happened during the reads.
        has_changed = self._gate.jobs.get(name) is not job or self._checkpoints.is_held(name) != progress.is_held
        if past is None or has_changed:
            return False
        if self._owns(job):
            if progress.is_held:
                # The checkpoint may have advanced meanwhile.
                progress = replace(progress, checkpoint=await self._checkpoints.read(job) or checkpoint)
            self._decide_gaps(job, past, progress)
        return True

    def _find_progress(self, job: Job, checkpoint: Checkpoint, *, was_down: bool) -> _StoredProgress:
        """Compare the checkpoint with the job-set snapshot. ``was_down``: the job's downtime is not decided yet."""
        is_held = self._checkpoints.is_held(job.name)
        through = None if is_held else self._snapshots.find_through(job, checkpoint)
        presence = self._snapshots.find(job, through) if job.name in self._due else Presence()
        downtime = TimeRange(presence.after, self._due.since) if was_down and presence.after is not None else None
        if downtime is not None and not has_occurrence(job.schedule, downtime):
            downtime = None
        return _StoredProgress(checkpoint, is_held, through, presence, downtime)

    async def _read_past(self, job: Job, runs: RunsSnapshot, progress: _StoredProgress) -> KnownOccurrences | None:
        """Return which times of the job's gaps have a run or a row, or None if the store did not answer."""
        wanted = [] if progress.downtime is None else [progress.downtime]
        if not progress.is_held:
            wanted += progress.checkpoint.list_unfinished()
        if self._late_gaps_need_history(job, progress):
            wanted += self._late.get(job.name, ())
        if not wanted:
            return self._history_reader.recall(job, runs)
        return await self._history_reader.read(job, runs, span(wanted), is_tail_enough=wanted == [progress.downtime])

    def _late_gaps_need_history(self, job: Job, progress: _StoredProgress) -> bool:
        """Return True if the late gaps may be caught up, or if another daemon may have handled some of their times."""
        if has_checkpoint(job) or self._scopes.is_cluster_wide(job) or progress.downtime is not None:
            return True
        earlier = self._find_earlier_uptime(job, progress.presence)
        return any(gap.after < earlier.until for gap in self._late.get(job.name, ()))

    def _decide_gaps(self, job: Job, past: KnownOccurrences, progress: _StoredProgress) -> None:
        """Decide an unfinished catch-up, the downtime and the late gaps. The checkpoint is written once, at the end."""
        with self._checkpoints.adopt(job, progress.checkpoint, self._due.get_loaded_at(job.name)):
            if not progress.is_held:
                past = self._continue(job, past, progress)
            if progress.downtime is not None:
                self._decide_downtime(job, progress.downtime, past, progress)
            self._decide_late(job, past, progress.presence, progress.through)
        self._finish_job(job.name)
        if job.name in self._checkpoints.backlog:
            self._catch_up.wake_soon()

    def _continue(self, job: Job, past: KnownOccurrences, progress: _StoredProgress) -> KnownOccurrences:
        """Take over the unfinished catch-up that an earlier owner has left in the checkpoint.

        Return ``past`` with the times of that catch-up added, so that they are not decided again.
        """
        found, presence = progress.checkpoint, progress.presence
        left, now = found.list_unfinished(), self._clock.now().wall
        if not left:
            return past
        due = found.list_due(job, presence.absent_until) if job.name in self._due else ()
        backlog = [at for at in found.backlog if subtract([TimeRange.of(at)], past.known)]
        kept = [at for at in backlog if at in due]
        self._checkpoints.set_backlog(job, [at for at in kept if at > progress.forgot_until])
        doubtful = [TimeRange.of(at) for at in kept if at <= progress.forgot_until]
        self._missed.skip(job, doubtful, Reason.FATE_UNKNOWN, ROLLED_BACK)
        self._checkpoints.record_dropped(job, (at for at in backlog if at not in kept))
        if found.gap is not None and job.name in self._due and found.is_for(job):
            gaps = clip(past.find_open(found.gap, is_proven=True), presence.absent_until)
            self._missed.catch_up_or_skip(job, gaps, Reason.DOWNTIME, now)
        return replace(past, known=(*past.known, *left))

    def _decide_downtime(self, job: Job, gap: TimeRange, past: KnownOccurrences, progress: _StoredProgress) -> None:
        """Catch up or skip the times after an earlier daemon last handled the job. Skip the open times before that."""
        presence, through = progress.presence, progress.through
        if early := self._snapshots.list_early(job):
            past = replace(past, on_time=tuple(subtract(past.on_time, early)))
            through = through if through is not None and subtract([TimeRange.of(through)], early) else None
        holes, tail = (presence.keep_due(job, each) for each in past.split(gap, through, is_proven=presence.is_proven))
        if until := progress.forgot_until:
            both, holes, tail = [*holes, *tail], clip(holes, until), clip(tail, until)
            self._missed.skip(job, subtract(both, [*holes, *tail]), Reason.FATE_UNKNOWN, ROLLED_BACK)
        if not self._scopes.is_elected(job):
            # No rollback shows if only the state was restored. This node's disk says when its downtime began.
            down = clip(tail, self._seen_writes.up_until - int(REPLAY_LIMIT))
            holes, tail = [*holes, *subtract(tail, down)], down
        self._missed.catch_up_or_skip(job, tail, Reason.DOWNTIME, self._clock.now().wall)
        # A daemon was running at these times. It may have started them, and died before it stored their rows.
        self._missed.skip(job, holes, Reason.FATE_UNKNOWN)

    def _decide_late(self, job: Job, past: KnownOccurrences, presence: Presence, through: int | None) -> None:
        """Catch up or skip the job's late gaps. Times that another daemon may have started are skipped."""
        now, earlier = self._clock.now().wall, self._find_earlier_uptime(job, presence)
        late = self._take_late(job, earlier.after)
        # A late gap reaches back into an earlier daemon's uptime only if the clock was behind. That daemon may have
        # started those times.
        for gap in subtract(late, clip(late, earlier.until)):
            self._missed.skip(job, past.find_open(gap, is_proven=False), Reason.FATE_UNKNOWN)
        for gap in clip(late, earlier.until):
            if self._scopes.is_elected(job):
                holes, tail = past.split(gap, through, is_proven=through is not None)
            else:
                holes, tail = [], past.find_open(gap, is_proven=True)
            self._missed.catch_up_or_skip(job, tail, Reason.LATE_RESYNC, now)
            self._missed.skip(job, holes, Reason.FATE_UNKNOWN)

    def _find_earlier_uptime(self, job: Job, presence: Presence) -> TimeRange:
        """Return the times at which an earlier daemon had the job, and may have started it without storing a row."""
        after, stored = presence.after or 0, self._snapshots.get_stored(job)
        if stored is None or stored.at > self._clock.now().wall:
            return TimeRange(after, after)
        is_exact = stored.through is not None and not self._scopes.is_elected(job)
        until = max(after, int(min(stored.at, stored.through or 0) if is_exact else stored.at))
        return TimeRange(after or until, until)

    def _take_late(self, job: Job, after: int) -> Sequence[TimeRange]:
        """Remove and return the job's late gaps, without the future and the times before ``after`` or its load."""
        now = int(self._clock.now().wall)
        gaps = self._late.pop(job.name, []) if job.name in self._due else []
        return clip(
            (TimeRange(gap.after, min(gap.until, now)) for gap in gaps), max(after, self._due.get_loaded_at(job.name))
        )

    def _skip_unverifiable(self, job: Job) -> None:
        """Skip the late gaps of an elected job. Without a log or a shared store, they may have run elsewhere.

        Nodes that elect among themselves can ask each other, so their gaps come to ``decide_lost`` instead.
        """
        if self._advisers.occurrences.asks_about_gaps():
            self._finish_job(job.name)
            return
        if job.name in (self._down or ()) and has_checkpoint(job) and job.options.enabled:
            text = "job %s: onMissed has no effect: the nodes elect, but share neither a claim log nor the state store"
            self._log.warning(text, job.name)
        owner = self._gate.check_leadership(job)
        self._missed.skip(
            job, self._take_late(job, 0), Reason.LATE_RESYNC if owner.verdict is Verdict.RUN else owner.reason
        )
        self._finish_job(job.name)

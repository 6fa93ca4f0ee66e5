"""Divides a job's gaps into the times that were surely missed, and the times that a daemon may have started."""

from collections.abc import Sequence
from typing import Final

from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import NOT_LOADED, ROLLED_BACK, Reason
from cronstable.model.job import Job
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.postponed import list_window_times
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.missed.rules.missed import NO_CHECKPOINT, Checkpoint, Picks
from cronstable_daemon.engine.occurrences.due import REPLAY_LIMIT, DueQueue
from cronstable_daemon.engine.occurrences.ranges import KnownOccurrences, TimeRange, clip, intersect, subtract
from cronstable_daemon.engine.scope import JobScopes, StreamChoice

IN_CRON: Final = "its line may have been active in cron"
"""The detail of an unknown fate after a return to cron."""


class StoredProgress(Struct, frozen=True):
    """How far a job's occurrences were decided before, according to its checkpoint and the job-set snapshot."""

    checkpoint: Checkpoint
    is_adopted: bool  # this node already maintains the checkpoint, so it shows nothing about other daemons
    through: EpochSeconds | None  # the time up to which another daemon has decided, if the checkpoint shows that
    presence: Presence
    downtime: TimeRange | None  # the undecided gap before this daemon's start, if an occurrence falls into it
    forgot_until: EpochSeconds = 0  # a rollback may have removed the starts up to this time
    window: Picks | None = None  # the part of the downtime that starts late without `onMissed`
    cron_until: EpochSeconds = 0  # cron may have run the line of an imported job up to this time


@define(kw_only=True, eq=False, repr=False, slots=False)
class GapDecider:
    """Decides a job's gaps from what ``ProgressReader`` has read. It never waits, so no reload comes in between.

    The *tail* of a gap lies after the last time that a daemon handled. ``onMissed`` or the window applies to it.
    The *holes* are the other times without a run or a row. They are skipped, because they may have started.
    """

    _gaps: UndecidedGaps
    _scopes: JobScopes
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _checkpoints: CheckpointStore
    _missed: MissedRuns
    _seen_writes: SeenWrites
    _catch_up: CatchUp
    _restart_window: RestartWindow
    _clock: Clock

    def late_gaps_need_history(self, job: Job, progress: StoredProgress) -> bool:
        """Return True if the late gaps may be caught up, or if another daemon may have handled some of their times."""
        if has_checkpoint(job) or self._scopes.is_cluster_wide(job) or progress.downtime is not None:
            return True
        may_take_turns = self._scopes.get(job).snapshot is StreamChoice.OWN_ELSE_COMMON
        if may_take_turns and self._restart_window.covers(job):
            return True
        earlier = self._find_earlier_uptime(job, progress.presence)
        return any(gap.after < earlier.until for gap in self._gaps.get_late(job.name))

    def decide(self, job: Job, past: KnownOccurrences, progress: StoredProgress) -> None:
        """Decide an unfinished catch-up, the downtime and the late gaps. The checkpoint is written once, at the end."""
        with self._checkpoints.adopt(job, progress.checkpoint, self._due.get_loaded_at(job.name)):
            if not progress.is_adopted:
                past = self._continue_catch_up(job, past, progress)
            if progress.downtime is not None:
                self._decide_downtime(job, progress.downtime, past, progress)
            if self._gaps.get_late(job.name):
                self._decide_late(job, past, progress, self._restart_window.find_after_freeze(job))
        self._gaps.forget(job.name)
        if job.name in self._checkpoints.backlog:
            self._catch_up.wake_soon()

    def _continue_catch_up(self, job: Job, past: KnownOccurrences, progress: StoredProgress) -> KnownOccurrences:
        """Take over the unfinished catch-up that an earlier owner has left in the checkpoint.

        Return ``past`` with the times of that catch-up added, so that they are not decided again.
        """
        checkpoint, presence = progress.checkpoint, progress.presence
        unfinished = checkpoint.list_unfinished()
        now = self._clock.now().wall
        if not unfinished:
            return past
        due = checkpoint.list_due(job, presence.absent_until) if job.name in self._due else ()
        unhandled = [at for at in checkpoint.backlog if subtract([TimeRange.of(at)], past.known)]
        kept = [at for at in unhandled if at in due]
        self._checkpoints.set_backlog(job, [at for at in kept if at > progress.forgot_until])
        doubtful = [TimeRange.of(at) for at in kept if at <= progress.forgot_until]
        self._missed.skip(job, doubtful, Reason.FATE_UNKNOWN, ROLLED_BACK)
        self._checkpoints.record_dropped(job, (at for at in unhandled if at not in kept))
        if checkpoint.gap is not None and job.name in self._due and checkpoint.is_for(job):
            gaps = clip(past.find_open(checkpoint.gap, is_proven=True), presence.absent_until)
            self._missed.catch_up_or_skip(job, gaps, Reason.DOWNTIME, now)
        return replace(past, known=(*past.known, *unfinished))

    def _decide_downtime(self, job: Job, gap: TimeRange, past: KnownOccurrences, progress: StoredProgress) -> None:
        """Catch up or skip the times after an earlier daemon last handled the job. Skip the open times before that."""
        presence, through = progress.presence, progress.through
        if early := self._snapshots.list_early(job):
            past = replace(past, on_time=tuple(subtract(past.on_time, early)))
            if through is not None and not subtract([TimeRange.of(through)], early):
                through = None  # The checkpoint was written under a clock that was ahead.
        holes, tail = past.split(gap, through, is_proven=presence.is_proven)
        holes = presence.keep_due(job, holes)
        tail = presence.keep_due(job, tail)
        if progress.forgot_until:
            open_times = [*holes, *tail]
            holes = clip(holes, progress.forgot_until)
            tail = clip(tail, progress.forgot_until)
            forgotten = subtract(open_times, [*holes, *tail])
            self._missed.skip(job, forgotten, Reason.FATE_UNKNOWN, ROLLED_BACK)
        held = list_window_times(self._snapshots.find_former_windows(job), tail)
        if not (self._scopes.is_elected(job) or presence.was_left_out):
            # No rollback shows if only the state was restored. This node's disk says when its downtime began.
            down_after = self._seen_writes.up_until - int(REPLAY_LIMIT)
            # If that was in a window, the node had started none of the window's times.
            down = clip(tail, min([down_after, *(each.after for each in held if each.until > down_after)]))
            holes = [*holes, *subtract(tail, down)]
            tail = down
        tail = self._skip_times_of_cron(job, tail, progress.cron_until)
        # If the daemon was also down for a part of the gap, the row names only the file.
        detail = NOT_LOADED if presence.was_left_out else None
        if not (has_checkpoint(job) or presence.is_proven):
            # The last daemon may have started the times of a window that it lacked, and died without their rows.
            doubtful = intersect(tail, subtract(list_window_times(job.windows.pausing, tail), held))
            self._missed.skip(job, doubtful, Reason.DOWNTIME, detail)
            tail = subtract(tail, doubtful)
        now = self._clock.now().wall
        self._missed.catch_up_or_skip(job, tail, Reason.DOWNTIME, now, progress.window, detail=detail)
        # A daemon was running at these times. It may have started them, and died before it stored their rows.
        self._missed.skip(job, holes, Reason.FATE_UNKNOWN)

    def _skip_times_of_cron(self, job: Job, gaps: Sequence[TimeRange], cron_until: EpochSeconds) -> list[TimeRange]:
        """Skip the times that cron may have run. Return the others."""
        later = clip(gaps, cron_until)
        self._missed.skip(job, subtract(gaps, later), Reason.FATE_UNKNOWN, IN_CRON)
        return later

    def skip_late(self, job: Job, past: KnownOccurrences) -> None:
        """Skip the late gaps of a job without ``onMissed``, while nothing is known of earlier daemons."""
        unknown = StoredProgress(NO_CHECKPOINT, is_adopted=False, through=None, presence=Presence(), downtime=None)
        self._decide_late(job, past, unknown, window=None)

    def _decide_late(self, job: Job, past: KnownOccurrences, progress: StoredProgress, window: Picks | None) -> None:
        """Catch up or skip the job's late gaps. Times that another daemon may have started are skipped."""
        now = self._clock.now().wall
        through = progress.through
        earlier = self._find_earlier_uptime(job, progress.presence)
        late = self._gaps.take_late(job, after=earlier.after)
        # A late gap reaches back into an earlier daemon's uptime only if the clock was behind. That daemon may have
        # started those times.
        for gap in subtract(late, clip(late, earlier.until)):
            self._missed.skip(job, past.find_open(gap, is_proven=False), Reason.FATE_UNKNOWN)
        for gap in clip(late, earlier.until):
            if self._scopes.is_elected(job):
                holes, tail = past.split(gap, through, is_proven=through is not None)
            else:
                holes, tail = [], past.find_open(gap, is_proven=True)
            tail = self._skip_times_of_cron(job, tail, progress.cron_until)
            self._missed.catch_up_or_skip(job, tail, Reason.LATE_RESYNC, now, window)
            self._missed.skip(job, holes, Reason.FATE_UNKNOWN)

    def _find_earlier_uptime(self, job: Job, presence: Presence) -> TimeRange:
        """Return the times at which an earlier daemon had the job, and may have started it without storing a row."""
        after = presence.after or 0
        stored = self._snapshots.get_stored(job)
        if stored is None or stored.at > self._clock.now().wall:
            return TimeRange(after, after)
        last_seen = stored.at
        if stored.through is not None and not self._scopes.is_elected(job):
            last_seen = min(stored.at, stored.through)  # That daemon's stop has recorded how far it came.
        until = max(after, int(last_seen))
        return TimeRange(after or until, until)  # empty if the beginning is not known

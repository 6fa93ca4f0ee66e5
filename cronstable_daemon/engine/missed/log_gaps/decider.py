"""Decides one job's part of a gap in the claim log. The state store fills in what the log does not show."""

from collections.abc import Sequence

from attrs import define
from msgspec import Struct

from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import IN_ROLLOUT, LEADER_LACKED, MAY_BE_RENAMED, Reason
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import CatchUpMode, Gap, GapKind, LackedJobs, Leftover, is_exclusive
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import Presence
from cronstable_daemon.engine.missed.last_leader import LastLeader
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.rules.missed import MAX_WINDOW_RUNS, Window
from cronstable_daemon.engine.missed.rules.schedules import FormerSchedule
from cronstable_daemon.engine.occurrences.due import REPLAY_LIMIT, DueQueue
from cronstable_daemon.engine.occurrences.ranges import (
    KnownOccurrences,
    TimeRange,
    clip,
    has_occurrence,
    span,
    subtract,
)
from cronstable_daemon.engine.state.client import StateClient


class JobGap(Struct, frozen=True):
    """One job's part of an open gap, with what is known about those times."""

    log: OpenLog
    gap: Gap
    job: Job
    ranges: Sequence[TimeRange]  # the times that the log has not decided, and at which the job was due
    past: KnownOccurrences
    has_shared_history: bool  # `past` was read from a store that all nodes share
    through: EpochSeconds | None  # the time in the job's shared checkpoint at the beginning of the term
    presence: Presence
    history_after: EpochSeconds  # in a new log: nothing was due up to this time
    must_give_up: bool  # the backlog has been full for too long, so what does not fit is missed


def is_rolled_back(gap: Gap, log: OpenLog) -> bool:
    """Return True for the gap of the times that a rollback has removed from the log."""
    return gap.kind is GapKind.UNKNOWN and 0 < gap.after < log.forgot_until


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGapDecider:
    """The leader's decisions on which of a claimed job's unhandled times are certain enough to be caught up.

    Those go to ``MissedRuns``, which applies ``onMissed``. The other times are skipped.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _due: DueQueue
    _last_leader: LastLeader
    _seen_writes: SeenWrites
    _history_reader: HistoryReader
    _missed: MissedRuns
    _clock: Clock

    def decide(self, found: JobGap) -> bool:
        """Give each occurrence a late run or a history row. Return False, and do neither, if the backlog is full."""
        if is_rolled_back(found.gap, found.log):
            self._missed.skip_forgotten(found.job, found.ranges, found.past)
            return True
        if found.gap.lacked is not None:
            return self._decide_lacked(found, found.gap.lacked)
        return self._decide_unknown(found) if found.gap.kind is GapKind.UNKNOWN else self._decide_unclaimed(found)

    async def decide_leftover(self, runs: RunsSnapshot, leftover: Leftover) -> None:
        """Decide the times that were left open when a reload removed, disabled or rescheduled a job.

        Those that the job's new schedule has too are caught up. The others are skipped.
        """
        job = leftover.job
        ranges = [each for each in leftover.ranges if has_occurrence(job.schedule, each)]
        if not ranges:
            return
        await self._missed.wait_for_capacity()
        past = await self._history_reader.read(job, runs, span(ranges), is_tail_enough=False)
        ranges = subtract(ranges, (past or self._history_reader.recall(job, runs)).known)
        log = self._claims.open_log
        if log is not None and log.nonce == leftover.term and (edited := log.jobs.get(job.name)) is not None:
            common = FormerSchedule("", job.schedule).keep_due(edited, ranges, leftover.until)
            self._catch_up_or_skip(edited, common, self._get_window(log, edited), must_give_up=True)
            ranges = subtract(ranges, common)
        recent = clip(ranges, int(leftover.until - self._claims.window))
        self._missed.skip(job, subtract(ranges, recent), Reason.OUTSIDE_WINDOW)
        self._missed.skip(job, recent, Reason.DISABLED)

    def _decide_unclaimed(self, found: JobGap) -> bool:
        """Catch up or skip the occurrences that the log shows to be unclaimed. Return False if the backlog is full."""
        log, job, present_after = found.log, found.job, found.presence.after
        parts = [part for each in found.ranges for part in found.past.find_open(each, is_proven=True)]
        certain = parts
        window = None
        if found.gap.kind is GapKind.UNLISTED:
            # Such a gap reaches into the window, and the sweep leaves those times to it.
            window = self._get_window(log, job)
            loaded_at = self._due.get_loaded_at(job.name)
            certain = clip(parts, loaded_at if present_after is None else min(present_after, loaded_at))
            if log.is_new_job(job.name):
                # The job is new, unless the state store shows that an earlier daemon had it.
                if loaded_at < self._find_load(log, job) - REPLAY_LIMIT:
                    return True  # The clock was slow at the load, so the snapshot has a wrong time too.
                return self._catch_up_or_skip(job, certain, window, found.must_give_up)
        if not self._catch_up_or_skip(job, certain, window, found.must_give_up):
            return False
        self._missed.skip(job, subtract(parts, certain), Reason.JOB_NOT_REMEMBERED)
        return True

    def _decide_lacked(self, found: JobGap, lacked: LackedJobs) -> bool:
        """Decide the times that a leader has passed without the job. Return False if the backlog is full."""
        job, past = found.job, found.past
        # The log lists each claim above its floor.
        claimed_until = found.log.floor if lacked.claimed_until is None else lacked.claimed_until
        proven = clip(found.ranges, claimed_until)
        lost = [part for each in proven for part in past.find_open(each, is_proven=True)]
        late = [] if lacked.has_removed else clip(lost, lacked.loads[job.name])
        if found.has_shared_history:
            doubted = subtract(found.ranges, proven)
            lost += [part for each in doubted for part in past.find_open(each, is_proven=False)]
        reason = Reason.OUTSIDE_WINDOW
        detail = MAY_BE_RENAMED if lacked.has_removed else LEADER_LACKED
        if self._missed.catch_up_or_skip(job, late, reason, self._claims.wall, detail=detail, cause=IN_ROLLOUT):
            lost = subtract(lost, late)
        elif not found.must_give_up:
            return False
        self._missed.skip(job, subtract(lost, ()), reason, detail, IN_ROLLOUT)
        return True

    def _decide_unknown(self, found: JobGap) -> bool:
        """Decide times that the log has no records of. Return False if the backlog is full.

        Only occurrences that are known not to have started are caught up. The others are skipped.
        """
        job = found.job
        proof = self._find_proof(found)
        whole = TimeRange(max(self._find_beginning(found), found.history_after), found.gap.until)
        decided = subtract([whole], found.ranges)
        without_row = found.past.split(whole, found.through, is_proven=proof is not None)
        holes, tail = (subtract(parts, decided) for parts in without_row)
        certain = [] if proof is None else clip(tail, proof)
        if not self._catch_up_or_skip(job, certain, self._get_window(found.log, job), found.must_give_up):
            return False
        # Without a shared store, other nodes have the rows of the holes before a new log.
        if found.gap.after or self._state.shared:
            self._missed.skip(job, holes, Reason.FATE_UNKNOWN)
        self._missed.skip(job, subtract(tail, certain), Reason.FATE_UNKNOWN)
        return True

    def _find_proof(self, found: JobGap) -> EpochSeconds | None:
        """Return the time after which an occurrence without a row or a listed run is known not to have started."""
        if not found.has_shared_history:
            return None
        proofs = (found.through, self._last_leader.get_proof(max(self._list_foreign_starts(found), default=0)))
        proof = min((at for at in proofs if at is not None), default=None)
        if proof is None or self._last_leader.has_stopped_since(self._seen_writes.up_until):
            return proof
        # The state store may be an old backup, which lacks the runs of the cluster that this node has seen.
        return max(proof, self._seen_writes.up_until)

    def _list_foreign_starts(self, found: JobGap) -> list[EpochSeconds]:
        """Return the times up to the end of the gap at which another daemon has started the job on time."""
        others = subtract(found.past.on_time, self._due.list_handled(found.job.name))
        return [each.until for each in others if each.until <= found.gap.until]

    def _find_beginning(self, found: JobGap) -> EpochSeconds:
        """Return where an unknown gap begins for the job. A new log does not say, so the job's oldest trace counts."""
        after = found.gap.after or found.presence.after
        if after is not None:
            return after
        loads = (self._due.get_loaded_at(found.job.name), self._find_load(found.log, found.job))
        return min([*loads, *(each.after for each in found.past.known)])

    def _catch_up_or_skip(self, job: Job, gaps: Sequence[TimeRange], window: Window | None, must_give_up: bool) -> bool:
        """Apply ``onMissed`` or the ``window``. Return False if the backlog is full, unless the gap must give up."""
        if self._missed.catch_up_or_skip(job, gaps, Reason.OUTSIDE_WINDOW, self._claims.wall, window):
            return True
        if must_give_up:
            self._missed.skip(job, gaps, Reason.OUTSIDE_WINDOW)
        return must_give_up

    def _find_load(self, log: OpenLog, job: Job) -> EpochSeconds:
        """Return when this node loaded the job. A clock that was wrong at the time does not affect the result."""
        if job.name not in log.jobs:
            return self._due.get_loaded_at(job.name)
        return log.find_load_time(job.name, self._clock.now())

    def _get_window(self, log: OpenLog, job: Job) -> Window:
        """Return the cluster's catch-up window, with the number of the job's occurrences in it that may start late."""
        mode = log.catch_up_mode
        if mode is CatchUpMode.NONE:
            limit = 0
        elif mode is CatchUpMode.LAST or is_exclusive(job):
            limit = 1
        else:
            limit = MAX_WINDOW_RUNS
        return Window(int(self._claims.wall - self._claims.window), limit)

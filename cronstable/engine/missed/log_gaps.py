"""Notices a cluster's downtime from the gaps in its claim log, and has the leader catch up or skip their runs.

Where the log does not show whether an occurrence has started, the state store is consulted.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct, field, to_builtins
from msgspec.structs import replace

from cronstable.config.zones import find_zone
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.open_gaps import OpenGaps
from cronstable.engine.claims.open_log import OpenLog
from cronstable.engine.claims.values import CatchUpMode, Gap, GapKind, Leftover, is_exclusive
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import Pauses
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.missed.checkpoints import Checkpoints, has_checkpoint
from cronstable.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.rules.missed import Checkpoint, Window
from cronstable.engine.missed.rules.schedules import WEEK, FormerSchedule, Schedules
from cronstable.engine.occurrences.due import REPLAY_LIMIT, DueQueue
from cronstable.engine.occurrences.ranges import KnownOccurrences, TimeRange, clip, has_occurrence, span, subtract
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decision import Reason
from cronstable.model.decoding import decode_as
from cronstable.model.job import Job
from cronstable.system.concurrency import for_each
from cronstable.system.wakeup import Wakeup

POLL_INTERVAL: Final[Seconds] = 1.0
IDLE_INTERVAL: Final[Seconds] = 15.0
STORE_TIMEOUT: Final[Seconds] = 60.0
"""How long a gap waits for a state store that is away. The log is not trimmed meanwhile."""
BACKLOG_TIMEOUT: Final[Seconds] = 900.0
"""How long a gap waits for a full backlog that does not shrink. What does not fit is then missed."""
FIRST_SECONDS: Final[Seconds] = 30.0
"""Unknown occurrences of a new job count as missed only if they begin this long before the end of the gap."""
LOGGED_BYTES: Final = 8 * 1024
"""The capacity for schedules in the claim log. The log's list of jobs takes its share first."""
BYTES_PER_LISTED_JOB: Final = 6
MAX_WINDOW_RUNS: Final = 200
"""The most occurrences of a job that are caught up because they are in the window of a new log."""


class _Work(Struct):
    """The progress with one open gap. Times are boot times."""

    gap: Gap
    left: list[str]
    store_deadline: float
    shrunk_at: float
    backlog: int = 0
    is_full: bool = False


class _Term(Struct):
    """What this leader has learnt in its term. ``found`` has the time in each checkpoint when it was first read."""

    log: OpenLog
    schedules: Schedules  # those of the last leader
    recorded: tuple[object, int] = (None, 0)  # the jobs and the week of this leader's
    jobs: object = None
    unread: list[str] = field(default_factory=list)
    found: dict[str, EpochSeconds | None] = field(default_factory=dict)
    work: dict[Gap, _Work] = field(default_factory=dict)


class _JobGap(Struct, frozen=True):
    """One job's part of an open gap, with what is known about those times."""

    log: OpenLog
    gap: Gap
    job: Job
    ranges: Sequence[TimeRange]  # the times that the log has not decided, and at which the job was due
    past: KnownOccurrences
    has_shared_history: bool  # `past` was read from a store that all nodes share
    through: EpochSeconds | None  # the time in the job's shared checkpoint at the beginning of the term
    presence: Presence
    must_give_up: bool  # the backlog has been full for too long, so what does not fit is missed


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGaps(RunObserver):
    """Decides each open gap for all claimed jobs and closes it. It also takes over their checkpoints for the term."""

    _state: StateClient
    _claims: LocalClaims
    _open_gaps: OpenGaps
    _gate: Gate
    _pauses: Pauses
    _history: RunHistory
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _checkpoints: Checkpoints
    _last_leader: LastLeader
    _history_reader: HistoryReader
    _missed: MissedRuns
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._term: _Term | None = None
        self._led: OpenLog | None = None  # of the last term

    def wake(self) -> None:
        """Look at the term and its gaps now."""
        self._woken.set()

    def on_gap(self) -> None:
        self.wake()

    async def run(self) -> None:
        """Decide gaps until cancelled."""
        while True:
            self._woken.clear()
            try:
                is_done = await self._step()
            except Exception:  # noqa: BLE001 - a bug delays the gap, but must not stop the daemon
                self._log.exception("cluster: settling missed runs failed")
                await self._clock.sleep(IDLE_INTERVAL)
                continue
            self._missed.summarise()
            idle = time_until_next_tick(IDLE_INTERVAL, self._clock.now()) if self._claims.follows_log else math.inf
            await self._woken.wait(idle if is_done else POLL_INTERVAL)

    async def _step(self) -> bool:
        """Follow a change of the term, adopt checkpoints and decide the open gaps. Return False if work is left."""
        claims = self._claims
        if (claims.open_log or not claims.has_lease) and (leftovers := self._open_gaps.take_leftovers()):
            await for_each(leftovers, partial(self._decide_leftover, await self._history_reader.read_runs()))
        log = claims.open_log
        if self._term is not None and not self._term.log.has_same_term(log):
            for name in self._term.found:
                self._checkpoints.release(name)
            self._term = None
        if self._led is not None and not claims.follows_log_of(self._led):
            # A reload has moved this node to another election.
            self._led = None
            await self._last_leader.finish()
        if log is None:
            if claims.has_lost_store:
                await for_each(list(self._checkpoints.unwritten), self._save_unclaimed_start)
            return not claims.has_lease
        if self._term is None:
            self._term, self._led = _Term(log, decode_as(Schedules, log.schedules) or Schedules()), log
            self._last_leader.begin_term()
            if log.may_lack_records and (wait := log.floor + 1 - self._clock.now().wall) > 0:
                text = "cluster: no earlier runs are on record, as in a new cluster; Leader jobs start in %d s"
                self._log.info(text, math.ceil(wait))
        term = self._term
        is_done = await self._last_leader.announce()
        is_done &= await self._adopt_checkpoints(term)
        boot = self._clock.now().boot
        term.work = {
            gap: term.work.get(gap) or _Work(gap, list(log.jobs), boot + STORE_TIMEOUT, boot)
            for gap in self._open_gaps.ready
        }
        for work in term.work.values():
            is_done &= await self._decide_gap(term, work)
        self._record_schedules(term)
        return is_done

    def _record_schedules(self, term: _Term) -> None:
        """Log the schedules for the next leader, as soon as no gap needs those of the last."""
        jobs, week = term.log.jobs, int(self._claims.wall) // WEEK
        is_recorded = term.recorded[0] is jobs and term.recorded[1] == week
        if is_recorded or self._open_gaps.ready or not term.log.has_same_term(self._claims.open_log):
            return
        term.recorded = (jobs, week)
        found = Schedules.record(jobs.values(), self._claims.wall, LOGGED_BYTES - BYTES_PER_LISTED_JOB * len(jobs))
        if found != (decode_as(Schedules, term.log.schedules) or Schedules()):
            term.log.record_schedules(to_builtins(found))
            self._claims.wake()

    async def _decide_leftover(self, runs: RunsSnapshot, leftover: Leftover) -> None:
        """Catch up the undecided occurrences of an old definition that the job still has, and skip the others."""
        job = leftover.job
        if not (ranges := [each for each in leftover.ranges if has_occurrence(job.schedule, each)]):
            return
        await self._missed.wait_for_capacity()
        past = await self._history_reader.read(job, runs, span(ranges), is_tail_enough=False)
        ranges = subtract(ranges, (past or self._history_reader.recall(job, runs)).known)
        log = self._claims.open_log
        if log is not None and log.nonce == leftover.term and (edited := log.jobs.get(job.name)) is not None:
            common = FormerSchedule("", job.schedule).keep_due(edited, ranges, leftover.until)
            self._decide(edited, common, self._get_window(log, edited), must_give_up=True)
            ranges = subtract(ranges, common)
        recent = clip(ranges, int(leftover.until - self._claims.window))
        self._missed.skip(job, subtract(ranges, recent), Reason.OUTSIDE_WINDOW)
        self._missed.skip(job, recent, Reason.DISABLED)

    # -- checkpoints --------------------------------------------------------------------------------------------------

    async def _save_unclaimed_start(self, name: str) -> None:
        job = self._gate.jobs.get(name)
        if job is not None and self._claims.needs_claim(job) and (found := await self._checkpoints.read(job)):
            with self._checkpoints.adopt(job, found, 0):
                pass
            self._checkpoints.release(name)

    async def _adopt_checkpoints(self, term: _Term) -> bool:
        if term.jobs is not self._gate.jobs:
            term.jobs = jobs = self._gate.jobs
            tracked = (name for name, job in jobs.items() if has_checkpoint(job) and self._claims.needs_claim(job))
            term.unread = [name for name in tracked if name not in term.found or not self._checkpoints.is_held(name)]
        if term.unread and self._state.is_open and self._snapshots.is_read and self._pauses.is_restored:
            names, term.unread = term.unread, []
            await for_each(names, partial(self._adopt, term, await self._history_reader.read_runs()))
        return not (term.unread and self._state.configured)

    async def _adopt(self, term: _Term, runs: RunsSnapshot, name: str) -> None:
        if (job := self._gate.jobs.get(name)) is None:
            return
        await self._missed.wait_for_capacity()
        self._checkpoints.release(name)
        found = await self._checkpoints.read(job)
        if found is not None and self._gate.jobs.get(name) is job:
            term.found.setdefault(name, self._snapshots.find_through(job, found))
            with self._checkpoints.adopt(job, found, 0):
                pass
            if not found.list_unfinished() or await self._continue(job, found, runs):
                return
        term.unread.append(name)

    async def _continue(self, job: Job, found: Checkpoint, runs: RunsSnapshot) -> bool:
        """Move a catch-up from the checkpoint into the log. Return False if that has to wait."""
        gaps: Sequence[TimeRange] = ()
        absent_until = self._snapshots.find(job, found.through).absent_until
        left = [*map(TimeRange.of, found.list_due(job, absent_until))]
        left += clip([found.gap] if found.gap and found.is_for(job) else (), absent_until)
        if self._state.shared and left:
            if (past := await self._history_reader.read(job, runs, span(left), is_tail_enough=False)) is None:
                return False
            # The sweep decides what is in the window.
            others = [TimeRange(int(self._claims.wall - self._claims.window), span(left).until)]
            others += map(TimeRange.of, self._open_gaps.backlog.get(job.name, ()))
            gaps = subtract((part for gap in left for part in past.find_open(gap, is_proven=True)), others)
        if not self._checkpoints.is_held(job.name) or (held := await self._checkpoints.read(job)) is None:
            return False
        # The times leave the checkpoint first, so that no other leader finds them both there and in the log.
        is_stored = await self._checkpoints.store(job, replace(held, gap=None, backlog=()))
        if is_stored and self._missed.catch_up_or_skip(job, gaps, Reason.OUTSIDE_WINDOW, self._claims.wall):
            return True
        self._checkpoints.set_backlog(job, found.backlog, found.gap)
        return False

    # -- gaps ---------------------------------------------------------------------------------------------------------

    async def _decide_gap(self, term: _Term, work: _Work) -> bool:
        gap, boot = work.gap, self._clock.now().boot
        may_wait = boot < work.store_deadline
        is_ready = (
            self._snapshots.is_read and self._pauses.is_restored and (self._state.is_open or not self._state.configured)
        )
        if may_wait and not (is_ready and (gap.kind is not GapKind.UNKNOWN or self._last_leader.is_read)):
            return False
        backlog = sum(map(len, self._open_gaps.backlog.values()))
        if backlog < work.backlog or not work.is_full:
            work.shrunk_at = boot
        work.backlog, work.is_full = backlog, False
        names, work.left = work.left, []
        try:
            await for_each(names, partial(self._visit, term, work, await self._history_reader.read_runs()))
        except BaseException:
            work.left = names
            raise
        if work.left:
            return False
        await self._history.wait_stored(STORE_TIMEOUT if self._state.is_open else 0.0)
        if self._is_open(term, gap):
            self._open_gaps.close(gap)
        return True

    def _is_open(self, term: _Term, gap: Gap) -> bool:
        return term.log.has_same_term(self._claims.open_log) and gap in self._open_gaps.ready

    async def _visit(self, term: _Term, work: _Work, runs: RunsSnapshot, name: str) -> None:
        """Decide one job's part of a gap, or leave the job in ``work`` for the next round."""
        job, gap = self._gate.jobs.get(name), work.gap
        if job is None or not self._claims.needs_claim(job) or not (ranges := self._list_ranges(gap, job)):
            return
        if (found := await self._read_job_gap(term, work, runs, job, span(ranges))) is None:
            work.left.append(name)
            return
        is_done = self._decide_unknown(found) if gap.kind is GapKind.UNKNOWN else self._decide_unclaimed(found)
        if not is_done:
            work.is_full = True
            work.left.append(name)

    async def _read_job_gap(
        self, term: _Term, work: _Work, runs: RunsSnapshot, job: Job, times: TimeRange
    ) -> _JobGap | None:
        """Read what is known of the job's ``times``. Return None if the job has to wait for the next round."""
        gap, boot = work.gap, self._clock.now().boot
        may_wait = boot < work.store_deadline
        if has_checkpoint(job) and (work.is_full or (may_wait and self._lacks_checkpoint(term, job))):
            return None
        await self._missed.wait_for_capacity()
        stored = await self._history_reader.read(job, runs, times, is_tail_enough=gap.kind is GapKind.UNKNOWN)
        if (stored is None and may_wait) or self._gate.jobs.get(job.name) is not job or not self._is_open(term, gap):
            return None
        has_shared_history = self._state.shared and stored is not None
        through = term.found.get(job.name) if has_shared_history else None
        presence = self._find_presence(term, gap, job, through)
        return _JobGap(
            log=term.log,
            gap=gap,
            job=job,
            ranges=presence.keep_due(job, self._list_ranges(gap, job)),
            past=stored or self._history_reader.recall(job, runs),
            has_shared_history=has_shared_history,
            through=through,
            presence=presence,
            must_give_up=boot >= work.shrunk_at + BACKLOG_TIMEOUT,
        )

    def _lacks_checkpoint(self, term: _Term, job: Job) -> bool:
        """Return True if the store is shared, and this term has not read the job's checkpoint from it yet."""
        return self._state.shared and job.name not in term.found

    def _find_presence(self, term: _Term, gap: Gap, job: Job, through: EpochSeconds | None) -> Presence:
        """Return since when the job has been in force, and under which schedule.

        The state store may lack the schedule before an edit, so the last leader's record in the log comes first.
        """
        is_new = gap.kind is GapKind.UNLISTED and term.log.is_new_job(job.name)
        if not is_new or (former := term.schedules.find_former(job, find_zone)) is None:
            return self._snapshots.find(job, through)
        loaded_at = self._due.get_loaded_at(job.name)
        # Another daemon may have had the present schedule before this one.
        return Presence(0, former=former, edited_at=self._snapshots.find_edit_time(job) or loaded_at)

    def _list_ranges(self, gap: Gap, job: Job) -> list[TimeRange]:
        return [each for each in self._open_gaps.list_ranges(gap, job.name) if has_occurrence(job.schedule, each)]

    def _decide(self, job: Job, gaps: Sequence[TimeRange], window: Window | None, must_give_up: bool) -> bool:
        if self._missed.catch_up_or_skip(job, gaps, Reason.OUTSIDE_WINDOW, self._claims.wall, window):
            return True
        if must_give_up:
            self._missed.skip(job, gaps, Reason.OUTSIDE_WINDOW)
        return must_give_up

    def _decide_unclaimed(self, found: _JobGap) -> bool:
        """Catch up or skip the occurrences that the log shows to be unclaimed. Return False if the backlog is full."""
        log, job, present_after = found.log, found.job, found.presence.after
        parts = [part for each in found.ranges for part in found.past.find_open(each, is_proven=True)]
        certain = parts
        if found.gap.kind is GapKind.UNLISTED:
            loaded_at = self._due.get_loaded_at(job.name)
            certain = clip(parts, loaded_at if present_after is None else min(present_after, loaded_at))
            if log.is_new_job(job.name):
                # The job is new, unless the state store shows that an earlier daemon had it.
                if loaded_at < self._find_load(log, job) - REPLAY_LIMIT:
                    return True  # The clock was slow at the load, so the snapshot has a wrong time too.
                return self._decide(job, certain, self._get_window(log, job), found.must_give_up)
        if not self._decide(job, certain, None, found.must_give_up):
            return False
        self._missed.skip(job, subtract(parts, certain), Reason.JOB_NOT_REMEMBERED)
        return True

    def _decide_unknown(self, found: _JobGap) -> bool:
        """Decide times that the log has no records of. Return False if the backlog is full.

        Only occurrences that are known not to have started are caught up. The others are skipped.
        """
        job, proof = found.job, self._find_proof(found)
        whole = TimeRange(self._find_beginning(found), found.gap.until)
        decided = subtract([whole], found.ranges)
        without_row = found.past.split(whole, found.through, is_proven=proof is not None)
        holes, tail = (subtract(parts, decided) for parts in without_row)
        certain = [] if proof is None else clip(tail, proof)
        if not self._decide(job, certain, self._get_window(found.log, job), found.must_give_up):
            return False
        self._skip_holes(found, holes)
        self._skip_unproven(found, subtract(tail, certain))
        return True

    def _find_proof(self, found: _JobGap) -> EpochSeconds | None:
        """Return the time after which an occurrence without a row or a listed run is known not to have started."""
        if not found.has_shared_history:
            return None
        proofs = (found.through, self._last_leader.get_proof(max(self._list_foreign_starts(found), default=0)))
        return min((at for at in proofs if at is not None), default=None)

    def _list_foreign_starts(self, found: _JobGap) -> list[EpochSeconds]:
        """Return the times up to the end of the gap at which another daemon has started the job on time."""
        others = subtract(found.past.on_time, self._due.list_handled(found.job.name))
        return [each.until for each in others if each.until <= found.gap.until]

    def _find_beginning(self, found: _JobGap) -> EpochSeconds:
        """Return where an unknown gap begins for the job. A new log does not say, so the job's oldest trace counts."""
        if (after := found.gap.after or found.presence.after) is not None:
            return after
        loads = (self._due.get_loaded_at(found.job.name), self._find_load(found.log, found.job))
        return min([*loads, *(each.after for each in found.past.known)])

    def _skip_holes(self, found: _JobGap, holes: Sequence[TimeRange]) -> None:
        """Skip the times without a row that lie before the job was last handled."""
        if is_alone := not (found.gap.after or self._state.shared):
            # Other nodes have the rows of the older times.
            holes = clip(holes, max(self._find_load(found.log, found.job), int(found.gap.until - FIRST_SECONDS)))
        self._missed.skip(found.job, holes, Reason.FATE_UNKNOWN, is_expected=is_alone)

    def _skip_unproven(self, found: _JobGap, times: Sequence[TimeRange]) -> None:
        """Skip the later times, which may have started. The first seconds of a new cluster are not reported."""
        if not times:
            return
        job, gap = found.job, found.gap
        is_old = has_occurrence(job.schedule, TimeRange(times[0].after, int(gap.until - FIRST_SECONDS)))
        is_new_cluster = not (is_old or self._list_foreign_starts(found) or gap.after)
        self._missed.skip(job, times, Reason.FATE_UNKNOWN, is_expected=is_new_cluster)

    def _find_load(self, log: OpenLog, job: Job) -> EpochSeconds:
        """Return when this node loaded the job. A clock that was wrong at the time does not affect the result."""
        if job.name not in log.jobs:
            return self._due.get_loaded_at(job.name)
        return log.find_load_time(job.name, self._clock.now())

    def _get_window(self, log: OpenLog, job: Job) -> Window:
        """Return the cluster's catch-up window, with the number of the job's occurrences in it that may start late."""
        mode = log.catch_up_mode
        limit = (
            0 if mode is CatchUpMode.NONE else 1 if mode is CatchUpMode.LAST or is_exclusive(job) else MAX_WINDOW_RUNS
        )
        return Window(int(self._claims.wall - self._claims.window), limit)

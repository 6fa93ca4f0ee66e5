"""Notices a cluster's downtime from the gaps in its claim log, and closes each gap once it is decided."""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct, field, to_builtins

from cronstable.config.zones import find_zone
from cronstable.engine.claims.client import ClaimLogClient
from cronstable.engine.claims.open_gaps import OpenGaps
from cronstable.engine.claims.open_log import OpenLog
from cronstable.engine.claims.values import Gap, GapKind
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import PauseTracker
from cronstable.engine.journal.observer import Observers, RunObserver
from cronstable.engine.missed.beginning import HistoryBeginning
from cronstable.engine.missed.checkpoints import has_checkpoint
from cronstable.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gap_decider import JobGap, LogGapDecider, is_rolled_back
from cronstable.engine.missed.loss_detector import LossDetector
from cronstable.engine.missed.loss_recorder import LossRecorder
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.rules.schedules import WEEK, ScheduleRecord
from cronstable.engine.missed.term_checkpoints import TermCheckpoints
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.occurrences.ranges import TimeRange, has_occurrence, span
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decoding import decode_as
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunRecord
from cronstable.system.concurrency import for_each
from cronstable.system.wakeup import Wakeup

POLL_INTERVAL: Final[Seconds] = 1.0
IDLE_INTERVAL: Final[Seconds] = 15.0
STORE_TIMEOUT: Final[Seconds] = 60.0
"""How long a gap waits for a state store that is away. The log is not trimmed meanwhile."""
BACKLOG_TIMEOUT: Final[Seconds] = 900.0
"""How long a gap waits for a full backlog that does not shrink. What does not fit is then missed."""
LOGGED_BYTES: Final = 8 * 1024
"""The capacity for schedules in the claim log. The log's list of jobs takes its share first."""
BYTES_PER_LISTED_JOB: Final = 6


class _GapProgress(Struct):
    """The progress with one open gap. Times are boot times."""

    gap: Gap
    left: list[str]  # the jobs whose part is not decided
    store_deadline: float  # until then, the gap waits for the state store
    shrunk_at: float  # when the backlog last had room or became shorter
    backlog: int = 0  # its length in the last round
    is_full: bool = False  # a job's late runs did not fit into the backlog in this round


class _Term(Struct):
    """The state of ``LogGaps`` that lasts for one term of this leader."""

    log: OpenLog
    schedules: ScheduleRecord  # those of the last leader
    recorded: tuple[object, int] = (None, 0)  # the job set and the week for which this leader has logged its own
    work: dict[Gap, _GapProgress] = field(default_factory=dict)


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGaps(RunObserver):
    """The leader's loop over the open gaps of the claim log.

    For each gap it reads what is known of every claimed job, and passes that to ``LogGapDecider``. It closes the gap
    when all jobs are decided and their rows are stored.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _gate: Gate
    _pauses: PauseTracker
    _history: RunHistory
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _term_checkpoints: TermCheckpoints
    _log_gap_decider: LogGapDecider
    _last_leader: LastLeader
    _loss_detector: LossDetector
    _loss_recorder: LossRecorder
    _beginning: HistoryBeginning
    _history_reader: HistoryReader
    _missed: MissedRuns
    _observers: Observers
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._term: _Term | None = None
        self._led: OpenLog | None = None  # the log in which this node last led

    def wake(self) -> None:
        """Look at the term and its gaps now."""
        self._woken.set()

    def on_gap(self) -> None:
        self.wake()

    def on_started(self, job: Job, run: LiveRun) -> None:
        self.note_work()

    def on_recorded(self, record: RunRecord) -> None:
        self.note_work()

    def note_work(self) -> None:
        """Have the leader raise the stamp, so that a restore to an earlier moment is noticed."""
        if self._state.shared and not self._loss_detector.needs_stamp:
            self._loss_detector.needs_stamp = True
            self.wake()

    def may_have_unrecorded_loss(self) -> bool:
        """Return True while this leader has yet to compare its stores, or to tell the observers of a rollback."""
        log = self._claims.open_log
        can_compare = self._state.shared and self._state.is_open
        if log is None or not can_compare:
            return False
        if self._term is None or not self._term.log.has_same_term(log) or not self._loss_detector.is_checked:
            return True
        return log.has_open_loss or any(is_rolled_back(gap, log) for gap in self._open_gaps.unsettled)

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
        awaits_log = claims.open_log is None and claims.has_lease
        if not awaits_log and (leftovers := self._open_gaps.take_leftovers()):
            runs = await self._history_reader.read_runs()
            await for_each(leftovers, partial(self._log_gap_decider.decide_leftover, runs))
        log = claims.open_log
        await self._end_old_term(log)
        if log is None:
            if claims.has_lost_store:
                await self._term_checkpoints.save_unclaimed_starts()
            return not claims.has_lease
        term = self._term or self._begin_term(log)
        is_done = await self._last_leader.announce()
        is_done &= await self._loss_detector.check(log)
        is_done &= await self._loss_recorder.settle(log)
        is_done &= await self._term_checkpoints.adopt_all()
        boot = self._clock.now().boot
        term.work = {
            gap: term.work.get(gap) or _GapProgress(gap, list(log.jobs), boot + STORE_TIMEOUT, boot)
            for gap in self._open_gaps.ready
        }
        for work in term.work.values():
            is_done &= await self._decide_gap(term, work)
        self._record_schedules(term)
        return is_done

    async def _end_old_term(self, log: OpenLog | None) -> None:
        """Forget the last term, unless ``log`` belongs to it."""
        if self._term is not None and not self._term.log.has_same_term(log):
            self._term_checkpoints.end_term()
            self._term = None
        if self._led is not None and not self._claims.follows_log_of(self._led):
            # A reload has moved this node to another election.
            self._led = None
            await self._last_leader.finish()

    def _begin_term(self, log: OpenLog) -> _Term:
        self._term = _Term(log, decode_as(ScheduleRecord, log.schedules) or ScheduleRecord())
        self._led = log
        self._last_leader.begin_term()
        self._loss_detector.begin_term()
        if log.may_lack_records and (wait := log.floor + 1 - self._clock.now().wall) > 0:
            text = "cluster: the claim log has no earlier runs, so Leader jobs start in %d s"
            self._log.info(text, math.ceil(wait))
        return self._term

    def _record_schedules(self, term: _Term) -> None:
        """Log the schedules for the next leader, as soon as no gap needs those of the last."""
        jobs = term.log.jobs
        week = int(self._claims.wall) // WEEK
        recorded_jobs, recorded_week = term.recorded
        is_recorded = recorded_jobs is jobs and recorded_week == week
        if is_recorded or self._open_gaps.ready or not term.log.has_same_term(self._claims.open_log):
            return
        term.recorded = (jobs, week)
        found = ScheduleRecord.record(jobs.values(), self._claims.wall, LOGGED_BYTES - BYTES_PER_LISTED_JOB * len(jobs))
        if found != (decode_as(ScheduleRecord, term.log.schedules) or ScheduleRecord()):
            term.log.record_schedules(to_builtins(found))
            self._claims.wake()

    # -- gaps ---------------------------------------------------------------------------------------------------------

    async def _decide_gap(self, term: _Term, work: _GapProgress) -> bool:
        """Visit the jobs that are left, and close the gap after the last. Return False if some are still left."""
        gap = work.gap
        boot = self._clock.now().boot
        if boot < work.store_deadline and not await self._is_store_read(term, gap):
            return False
        if not gap.after and gap.until <= self._beginning.at:
            work.left = []  # The cluster is new, so nothing was due.
        backlog = sum(map(len, self._open_gaps.backlog.values()))
        if backlog < work.backlog or not work.is_full:
            work.shrunk_at = boot
        work.backlog = backlog
        work.is_full = False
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
            if is_rolled_back(gap, term.log):
                self._observers.notify(RunObserver.on_rolled_back, gap.after, gap.until)
            self._open_gaps.close(gap)
        return True

    async def _is_store_read(self, term: _Term, gap: Gap) -> bool:
        """Return True if the state store, if there is one, is open, and all that the gap needs has been read."""
        if term.log.has_open_loss:
            return False  # A catch-up would end the retries in the dump, as if they had failed.
        if gap.kind is GapKind.UNKNOWN and not self._loss_detector.is_checked:
            return False
        if not gap.after and not await self._beginning.refresh():
            return False
        is_away = self._state.configured and not self._state.is_open
        return self._snapshots.is_read and self._pauses.is_restored and not is_away

    def _is_open(self, term: _Term, gap: Gap) -> bool:
        """Return True if this node still leads in ``term``, and the gap has not been closed."""
        return term.log.has_same_term(self._claims.open_log) and gap in self._open_gaps.ready

    async def _visit(self, term: _Term, work: _GapProgress, runs: RunsSnapshot, name: str) -> None:
        """Decide one job's part of a gap, or leave the job in ``work`` for the next round."""
        job = self._gate.jobs.get(name)
        if job is None or not self._claims.needs_claim(job):
            return
        ranges = self._list_ranges(work.gap, job)
        if not ranges:
            return
        if (found := await self._read_job_gap(term, work, runs, job, span(ranges))) is None:
            work.left.append(name)
        elif not self._log_gap_decider.decide(found):
            work.is_full = True
            work.left.append(name)

    async def _read_job_gap(
        self, term: _Term, work: _GapProgress, runs: RunsSnapshot, job: Job, times: TimeRange
    ) -> JobGap | None:
        """Read what is known of the job's ``times``. Return None if the job has to wait for the next round."""
        gap = work.gap
        boot = self._clock.now().boot
        may_wait = boot < work.store_deadline
        if has_checkpoint(job):
            awaits_checkpoint = may_wait and self._lacks_checkpoint(job)
            if work.is_full or awaits_checkpoint:
                return None
        await self._missed.wait_for_capacity()
        stored = await self._history_reader.read(job, runs, times, is_tail_enough=gap.kind is GapKind.UNKNOWN)
        if stored is None and may_wait:
            return None
        if self._gate.jobs.get(job.name) is not job or not self._is_open(term, gap):
            return None
        has_shared_history = self._state.shared and stored is not None
        through = self._term_checkpoints.get_through(job.name) if has_shared_history else None
        presence = self._find_presence(term, gap, job, through)
        return JobGap(
            log=term.log,
            gap=gap,
            job=job,
            ranges=presence.keep_due(job, self._list_ranges(gap, job)),
            past=stored or self._history_reader.recall(job, runs),
            has_shared_history=has_shared_history,
            through=through,
            presence=presence,
            history_after=0 if gap.after else self._beginning.at,
            must_give_up=boot >= work.shrunk_at + BACKLOG_TIMEOUT,
        )

    def _lacks_checkpoint(self, job: Job) -> bool:
        """Return True if the store is shared, and this term has not read the job's checkpoint from it yet."""
        return self._state.shared and not self._term_checkpoints.is_read(job.name)

    def _find_presence(self, term: _Term, gap: Gap, job: Job, through: EpochSeconds | None) -> Presence:
        """Return since when the job has been in force, and under which schedule.

        The state store may lack the schedule before an edit, so the last leader's record in the log comes first.
        """
        is_new = gap.kind is GapKind.UNLISTED and term.log.is_new_job(job.name)
        names = self._snapshots.list_former_names(job)
        if not is_new or (former := term.schedules.find_former(job, find_zone, names)) is None:
            return self._snapshots.find(job, through)
        loaded_at = self._due.get_loaded_at(job.name)
        # Another daemon may have had the present schedule before this one.
        return Presence(0, former=former, edited_at=self._snapshots.find_edit_time(job) or loaded_at)

    def _list_ranges(self, gap: Gap, job: Job) -> list[TimeRange]:
        """Return the job's undecided times in the gap, without the ranges that hold no occurrence."""
        return [each for each in self._open_gaps.list_ranges(gap, job.name) if has_occurrence(job.schedule, each)]

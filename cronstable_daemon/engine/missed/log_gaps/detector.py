"""Notices a cluster's downtime from the gaps in its claim log."""

import logging
import math
from typing import Final

from attrs import define
from msgspec import to_builtins

from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunRecord
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.last_leader import LastLeader
from cronstable_daemon.engine.missed.log_gaps.closer import LogGapCloser
from cronstable_daemon.engine.missed.log_gaps.decider import is_rolled_back
from cronstable_daemon.engine.missed.log_gaps.term import Term
from cronstable_daemon.engine.missed.log_gaps.visitor import LogGapVisitor
from cronstable_daemon.engine.missed.loss_detector import LossDetector
from cronstable_daemon.engine.missed.loss_recorder import LossRecorder
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.rules.schedules import WEEK, ScheduleRecord
from cronstable_daemon.engine.missed.term_checkpoints import TermCheckpoints
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.model.decoding import decode_as

POLL_INTERVAL: Final[Seconds] = 1.0
IDLE_INTERVAL: Final[Seconds] = 15.0
LOGGED_BYTES: Final = 8 * 1024
"""The capacity for schedules in the claim log. The log's list of jobs takes its share first."""
BYTES_PER_LISTED_JOB: Final = 6


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGapDetector(RunObserver):
    """The leader's loop over the open gaps of the claim log.

    It follows the changes of the term, has the stores checked for a loss, and leaves the gaps to ``LogGapCloser``.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _term_checkpoints: TermCheckpoints
    _visitor: LogGapVisitor
    _closer: LogGapCloser
    _last_leader: LastLeader
    _loss_detector: LossDetector
    _loss_recorder: LossRecorder
    _missed: MissedRuns
    _woken: Wakeup
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._term: Term | None = None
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
            await self._visitor.visit_leftovers(leftovers)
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
        is_done &= await self._closer.decide_gaps(term, log)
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

    def _begin_term(self, log: OpenLog) -> Term:
        self._term = Term(log, decode_as(ScheduleRecord, log.schedules) or ScheduleRecord())
        self._led = log
        self._last_leader.begin_term()
        self._loss_detector.begin_term()
        if log.may_lack_records and (wait := log.floor + 1 - self._clock.now().wall) > 0:
            text = "cluster: the claim log has no earlier runs, so Leader jobs start in %d s"
            self._log.info(text, math.ceil(wait))
        return self._term

    def _record_schedules(self, term: Term) -> None:
        """Log the schedules for the next leader, as soon as no gap needs those of the last."""
        jobs = term.log.jobs
        week = int(self._claims.wall) // WEEK
        recorded_jobs, recorded_week = term.recorded
        is_recorded = recorded_jobs is jobs and recorded_week == week
        if is_recorded or self._open_gaps.unsettled or not term.log.has_same_term(self._claims.open_log):
            return
        term.recorded = (jobs, week)
        found = ScheduleRecord.record(jobs.values(), self._claims.wall, LOGGED_BYTES - BYTES_PER_LISTED_JOB * len(jobs))
        if found != (decode_as(ScheduleRecord, term.log.schedules) or ScheduleRecord()):
            term.log.record_schedules(to_builtins(found))
            self._claims.wake()

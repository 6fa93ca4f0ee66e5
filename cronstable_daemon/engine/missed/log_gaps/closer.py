"""Closes each gap in the claim log once it is decided."""

from typing import Final

from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import Gap, GapKind
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.log_gaps.decider import is_rolled_back
from cronstable_daemon.engine.missed.log_gaps.term import GapProgress, Term, is_gap_open
from cronstable_daemon.engine.missed.log_gaps.visitor import LogGapVisitor
from cronstable_daemon.engine.missed.loss_detector import LossDetector
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory

STORE_TIMEOUT: Final[Seconds] = 60.0
"""How long a gap waits for a state store that is away. The log is not trimmed meanwhile."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class LogGapCloser:
    """Keeps a gap until the state store is read, and then passes it to ``LogGapVisitor``.

    It closes the gap when all jobs are decided and their rows are stored.
    """

    _state: StateClient
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _pauses: PauseTracker
    _history: RunHistory
    _snapshots: JobSetSnapshots
    _visitor: LogGapVisitor
    _loss_detector: LossDetector
    _beginning: HistoryBeginning
    _observers: Observers
    _clock: Clock

    async def decide_gaps(self, term: Term, log: OpenLog) -> bool:
        """Work on each gap that is ready. Return False if work is left."""
        boot = self._clock.now().boot
        term.work = {
            gap: term.work.get(gap) or GapProgress(gap, list(log.jobs), boot + STORE_TIMEOUT, boot)
            for gap in self._open_gaps.ready
        }
        is_done = True
        for work in term.work.values():
            is_done &= await self._decide_gap(term, work)
        return is_done

    async def _decide_gap(self, term: Term, work: GapProgress) -> bool:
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
        await self._visitor.visit_jobs(term, work)
        if work.left:
            return False
        await self._history.wait_stored(STORE_TIMEOUT if self._state.is_open else 0.0)
        if is_gap_open(term, gap, self._claims, self._open_gaps):
            if is_rolled_back(gap, term.log):
                self._observers.notify(RunObserver.on_rolled_back, gap.after, gap.until)
            self._open_gaps.close(gap)
        return True

    async def _is_store_read(self, term: Term, gap: Gap) -> bool:
        """Return True if the state store, if there is one, is open, and all that the gap needs has been read."""
        if term.log.has_open_loss:
            return False  # A catch-up would end the retries in the dump, as if they had failed.
        if gap.kind in (GapKind.UNKNOWN, GapKind.LACKED) and not self._loss_detector.is_checked:
            return False
        if not gap.after and not await self._beginning.refresh():
            return False
        is_away = self._state.configured and not self._state.is_open
        return self._snapshots.is_read and self._pauses.is_restored and not is_away

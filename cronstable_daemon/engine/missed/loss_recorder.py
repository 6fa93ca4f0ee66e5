"""Gives the occurrences of a logged loss their rows, and then tells the observers."""

from attrs import define

from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence, subtract
from cronstable_daemon.engine.state.client import FLUSH_TIMEOUT
from cronstable_daemon.engine.state.history import RunHistory


@define(kw_only=True, eq=False, repr=False, slots=False)
class LossRecorder:
    """The leader's work on the loss that ``LossDetector`` has logged. A successor continues it."""

    _claims: ClaimLogClient
    _history: RunHistory
    _snapshots: JobSetSnapshots
    _history_reader: HistoryReader
    _missed: MissedRuns
    _observers: Observers

    async def settle(self, log: OpenLog) -> bool:
        """Record and close the loss, if there is one. Return False to be called again soon."""
        if (loss := log.logged_loss) is None:
            return not log.has_open_loss
        if self._claims.wall < loss.until + 1 or not self._snapshots.is_read:
            return False
        runs = await self._history_reader.read_runs()
        for job in tuple(log.jobs.values()):
            if not await self._record(log, job, TimeRange(loss.after, loss.until), runs):
                return False
        await self._history.wait_stored(FLUSH_TIMEOUT)
        if not log.has_same_term(self._claims.open_log):
            return False
        self._observers.notify(RunObserver.on_rolled_back, 0 if loss.is_total else loss.after, loss.until)
        log.close_loss(loss)
        self._claims.wake()
        return True

    async def _record(self, log: OpenLog, job: Job, period: TimeRange, runs: RunsSnapshot) -> bool:
        if not has_occurrence(job.schedule, period):
            return True
        await self._missed.wait_for_capacity()
        # These get their own rows. They are listed first, because one may end during the read.
        unfinished = [TimeRange.of(at) for at in log.list_unfinished(job.name)]
        if (past := await self._history_reader.read(job, runs, period, is_tail_enough=False)) is None:
            return False
        due = self._snapshots.find(job, None).keep_due(job, [period])
        self._missed.skip_forgotten(job, subtract(due, unfinished), past)
        return True

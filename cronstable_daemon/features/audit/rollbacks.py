"""Tells the operator of a store that went back in time, and corrects its history."""

import logging
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.messages.report_text import NAMED_JOBS
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.printable import format_names
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.cluster_runs import Histories
from cronstable.plugin.contract.notifier import HealthChange
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.log_gaps.detector import LogGapDetector
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.reporting.deferred_events import DeferredEvents
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS
from cronstable_daemon.features.audit.rules.rollbacks import find_backup_end, list_lost_rows, make_doubts
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.system.background_tasks import BackgroundTasks

MAX_WAIT: Final[Seconds] = 2.0
POLL_INTERVAL: Final[Seconds] = 0.1
TEXT: Final = (
    "The store has forgotten what happened {}, as after a restore. The work of that time may have run, "
    "and does not start by itself. Check each entry of `cronstable audit --to-repair` before you repair it. "
    "Check the pauses too, because one that has ended may be back."
)
EMPTIED: Final = (
    "The store is empty, although the cluster has run before. It has forgotten what happened until {}. No earlier "
    "occurrence starts by itself. `cronstable audit --to-repair` lists what was due while the store was away. Check "
    "older work in the jobs' own records, and check the pauses."
)
EDITED: Final = " The audit may not know when these jobs were edited, so check them by their own records: {}."


@define(kw_only=True, eq=False, repr=False, slots=False)
class RollbackHandler(RunObserver, ReplicaObserver):
    """The leader's steps after the forgotten times have got their rows."""

    _loaded: LoadedConfig
    _state: StateClient
    _history: RunHistory
    _histories: Histories
    _versions: JobVersions
    _recorder: RunRecorder
    _replica: Replica
    _missed: MissedRuns
    _log_gap_detector: LogGapDetector
    _events: DeferredEvents
    _background: BackgroundTasks
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._corrections = 0  # that are under way

    async def wait_corrected(self) -> bool:
        """Wait briefly while this leader's history may show a failure whose repair was lost. Return False if it may."""
        with anyio.move_on_after(MAX_WAIT) as wait:
            while self._corrections or self._log_gap_detector.may_have_unrecorded_loss():
                await self._clock.sleep(POLL_INTERVAL)
        return not wait.cancelled_caught

    def on_shared_row(self, row: RunRecord) -> None:
        self._log_gap_detector.note_work()  # A restore can also lose the run of a follower.

    def on_rolled_back(self, after: EpochSeconds, until: EpochSeconds) -> None:
        text = self._describe(after, until)
        loaded = self._loaded
        self._log.warning("cluster: %s", text)
        message = HealthChange("store_rollback", loaded.node, self._clock.now().wall, text, loaded.hostname)
        self._events.announce(message)
        if self._state.shared:
            self._corrections += 1
            self._background.start(partial(self._correct, after, until))

    def _describe(self, after: EpochSeconds, until: EpochSeconds) -> str:
        end = format_scheduled_at(until)
        if not after:
            return EMPTIED.format(end)
        period = f"from {format_scheduled_at(after)} to {end}" if after < until else f"between its backup and {end}"
        text = TEXT.format(period)
        starts = {name: self._versions.index.get_start(name) or 0 for name in self._loaded.jobs}
        edited = sorted(name for name, start in starts.items() if start >= after)
        if edited:
            text += EDITED.format(format_names(edited, NAMED_JOBS))
        return text

    async def _correct(self, after: EpochSeconds, until: EpochSeconds) -> None:
        try:
            await self._add_doubts(after, until)
        finally:
            self._corrections -= 1
        await self._store_lost_rows(after, until)

    async def _add_doubts(self, after: EpochSeconds, until: EpochSeconds) -> None:
        """Mark the old failures that may have been repaired."""
        doubts: list[RunRecord] = []
        for name in dict.fromkeys([*self._versions.counted, *self._loaded.jobs]):
            stored = await self._history.read_stored(name, MAX_SEARCHED_ROWS)
            end = until if stored is None else find_backup_end(stored, after, until)
            with suppress(TimeoutError):
                for history in await self._histories.read([name], 0):
                    doubts += make_doubts(history, end, self._clock.now().wall)
        for row in doubts:
            await self._missed.wait_for_capacity()
            self._recorder.add_row(row)

    async def _store_lost_rows(self, after: EpochSeconds, until: EpochSeconds) -> None:
        """Store the lost rows that this node still has."""
        own = self._recorder.recent.get_history()
        for name in tuple(self._loaded.jobs):
            rows = (*self._replica.table.list_rows(name), *own.get(name, ()))
            recent = [row for row in rows if after <= int(row.finished_at) <= until]
            if not recent:
                continue
            await self._missed.wait_for_capacity()
            stored = await self._history.read_stored(name, MAX_SEARCHED_ROWS)
            if stored is not None:
                for row in list_lost_rows(recent, stored):
                    self._history.store(row)

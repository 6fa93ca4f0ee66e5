"""Tells from the rows in memory which jobs a read of recent rows can leave out."""

from collections.abc import Callable, Sequence
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.row_reader import RowReader
from cronstable_daemon.engine.state.rules.late_rows import LATE_ROWS, MARGIN
from cronstable_daemon.features.audit.stored_order import StoredOrder
from cronstable_daemon.features.cluster_view.rules.merging import ROWS_KEPT
from cronstable_daemon.features.cluster_view.rules.messages import Update
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.features.cluster_view.runs.store_feed import StoreFeed

FULL_LOAD: Final = ROWS_KEPT - LATE_ROWS
"""A load of so many rows may have left older ones in the store. It is a little short if a row is damaged."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class KnownRows(RunObserver, ReplicaObserver):
    """Knows for which jobs the run table has all recent rows of the store.

    A node can be killed after it has stored a row, and before it has shared the run or its start. If the row is for no
    occurrence that this node awaits, as after a manual run, it counts once that node has missed an update.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _history: RunHistory
    _rows: RowReader
    _order: StoredOrder
    _active: ActiveRuns
    _replica: Replica
    _feed: StoreFeed

    def __attrs_post_init__(self) -> None:
        self._stale: set[str] = set()  # the jobs whose rows must be loaded again before they are trusted
        self._longer: set[str] = set()  # the jobs that may have more rows in the store than were loaded

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        if len(rows) >= FULL_LOAD:
            self._longer.add(job)

    def on_loss(self, last: Update, retried: Sequence[Sequence[RunRecord]]) -> None:
        self._distrust_loaded()

    def on_update(self, update: Update) -> None:
        is_new_member = update.sender.name not in self._replica.members  # `state join` has stored its rows.
        has_kept_rows_back = update.stopped and update.more
        if is_new_member or has_kept_rows_back:
            self._distrust_loaded()

    def _distrust_loaded(self) -> None:
        self._stale = set(filter(self._history.is_loaded, self._loaded.jobs))

    def has_short_history(self, job: str) -> bool:
        """Return True if the store seems to have only a few rows of the job."""
        if job in self._longer or not self._history.is_loaded(job):
            return False
        return len(self._replica.table.list_newest(job)) < ROWS_KEPT

    async def select(self, jobs: Sequence[str], since: EpochSeconds, test: Callable[[RunRecord], bool]) -> list[str]:
        """Return the jobs that may have a row that passes ``test`` and has ended at ``since`` or later."""
        if not self._hears_all_nodes():
            return [*jobs]
        selected = []
        for job in jobs:
            if job in self._stale:
                await self._load(job)
            if await self._may_have(job, since, test):
                selected.append(job)
        return selected

    def _hears_all_nodes(self) -> bool:
        """Return True if the store answers, and the updates of the other nodes have come through it."""
        if self._state.configured and not self._state.is_open:
            return False
        if not self._state.shared:
            return self._loaded.config.cluster is None  # A peer does not say whether it has loaded its own store.
        if not self._feed.readable:
            return False
        updates = filter(None, map(self._replica.get_update, self._replica.members))
        return not any(update.more or self._replica.is_overdue(update.sender.name) for update in updates)

    async def _load(self, job: str) -> None:
        if (rows := await self._rows.read(job, ROWS_KEPT)) is not None:
            self._stale.discard(job)
            self.on_restored(job, rows)
            self._replica.add_rows(job, rows, share=not self._state.shared)

    async def _may_have(self, job: str, since: EpochSeconds, test: Callable[[RunRecord], bool]) -> bool:
        if self._may_lack_rows(job):
            return True
        rows = self._replica.table.list_newest(job)
        if any(map(test, rows)):
            return True
        if len(rows) < ROWS_KEPT and job not in self._longer:
            return False  # These are all its rows.
        # The table has the newest rows of each node, so only the newest of all have no gap between them.
        newest = sorted(row.order for row in rows)[-ROWS_KEPT:]
        if not newest or newest[0] >= since - MARGIN:
            return True
        return await self._order.is_in_doubt(job, since)

    def _may_lack_rows(self, job: str) -> bool:
        """Return True if the store may have a new row of the job that is not in the table."""
        if job in self._stale or job not in self._loaded.jobs or not self._history.is_loaded(job):
            return True
        for run in tuple(self._active.list_runs(job)):
            self._active.ends.flush(run.key.job)
        runs_elsewhere = any(node != self._replica.node for node, _ in self._replica.table.list_running(job))
        return runs_elsewhere or self._feed.may_lack_rows(job)

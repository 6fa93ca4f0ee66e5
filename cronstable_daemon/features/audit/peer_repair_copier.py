"""Stores a peer's repair beside the row that it settles, where each node has its own store.

That row would otherwise count as not done again while the peer is away, and a rerun would do the work twice.
"""

from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory
from cronstable.model.clock import Seconds
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.features.audit.rules.rollbacks import list_lost_rows
from cronstable_daemon.features.audit.rules.undone import is_repair, select_settling

STORE_TIMEOUT: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class PeerRepairCopier:
    """Gets each history that ``UndoneWatch`` reads."""

    _loaded: LoadedConfig
    _state: StateClient
    _history: RunHistory

    async def store(self, history: JobHistory) -> None:
        """Store the repairs in a history that this node's store needs and lacks."""
        if self._state.shared or not self._state.is_open or history.node is not None:
            return
        node = self._loaded.node
        rows_of_peers = (row for row in history.rows if row.node != node)
        repairs = [*filter(is_repair, rows_of_peers)]
        if not repairs:
            return
        await self._history.wait_stored(STORE_TIMEOUT)
        stored = await self._history.read_stored(history.job.name, len(history.rows)) or ()
        for row in select_settling(list_lost_rows(repairs, stored), stored):
            self._history.store(row)

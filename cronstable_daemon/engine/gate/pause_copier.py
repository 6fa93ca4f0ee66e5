"""Keeps the pauses and the mutes in the node's copy, and puts them into force if the daemon starts without its store.

That store is the state store, or else the claim log. The copy ends when the store answers, and is never sent anywhere.
A change that the state store has not taken yet reaches it through the reserve.
"""

import logging
from contextlib import suppress
from typing import Final

import anyio
from attrs import define
from msgspec import Struct

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.gate.rules.pause_copy import PauseCopy
from cronstable_daemon.engine.state.node_copy import NodeCopy

PART: Final = "pauses"
CHECK_INTERVAL: Final[Seconds] = 0.5
EXCHANGE_TIME: Final[Seconds] = 15.0
"""How long a node without a state store may need to hear of the changes from the other nodes."""
UNKNOWN: Final = (
    "this node's pauses and mutes are unknown, so paused jobs can run here: "
    "it has started without its store, and has no copy of them"
)


class _Part(Struct, frozen=True):
    """Without ``is_complete``, the copy has only the changes that were given since a start without the store."""

    is_complete: bool
    pauses: PauseCopy
    mutes: PauseCopy


@define(kw_only=True, eq=False, repr=False, slots=False)
class PauseCopier:
    """Connects the two trackers with the node's copy."""

    _copy: NodeCopy
    _pauses: PauseTracker
    _mutes: PauseTracker
    _cluster: ClusterManager
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._is_complete = False
        self._has_answered = False
        self._recalled = anyio.Event()
        self._changed = EventWakeup()
        self._pauses.watch_changes(self._changed.set)
        self._mutes.watch_changes(self._changed.set)
        self.warning: str | None = None
        """The text for ``status`` while the pauses are unknown."""

    def load(self) -> None:
        """Follow a reload. Until the state store has answered, only the copy can tell that a job was renamed."""
        may_use = self._copy.has_state_store and not self._has_answered
        if may_use and (part := self._copy.get(PART, _Part)) is not None:
            self._use(part)
        self._changed.set()

    async def recall(self) -> None:
        """Read the copy, and use it unless the store has answered. Call this before the first decision."""
        await self._copy.read()
        part = self._copy.get(PART, _Part)
        is_outdated = self._copy.has_state_store and self._does_store_answer()
        if part is not None and not is_outdated:
            self._is_complete = part.is_complete
            self._use(part)
            if self._pauses.in_force or self._mutes.in_force:
                self._log.info("this node uses its copy of the pauses and mutes until the store answers")
        self._recalled.set()

    async def run(self) -> None:
        """Keep the copy up to date, until cancelled."""
        await self._recalled.wait()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._give_way_to_store)
            while True:
                await self._changed.wait()
                self._changed.clear()
                self._save()

    async def finish(self) -> None:
        """Write the last changes at shutdown."""
        if self._recalled.is_set():
            self._save()
            await self._copy.write()

    def _use(self, part: _Part) -> None:
        self._pauses.use_copy(part.pauses)
        self._mutes.use_copy(part.mutes)

    def _save(self) -> None:
        self._copy.put(PART, _Part(self._is_complete, self._pauses.make_copy(), self._mutes.make_copy()))

    async def _give_way_to_store(self) -> None:
        while not self._does_store_answer():
            if self.warning is None and not self._is_complete and self._is_store_away():
                self.warning = UNKNOWN
                self._log.warning("%s", UNKNOWN)
            await self._clock.sleep(CHECK_INTERVAL)
        self.warning = None
        self._is_complete = self._has_answered = True
        self._changed.set()
        if not self._copy.has_state_store:
            await self._clock.sleep(EXCHANGE_TIME)  # A resume that the node hears of meanwhile takes effect at once.
        self._pauses.use_copy(PauseCopy())
        self._mutes.use_copy(PauseCopy())

    def _does_store_answer(self) -> bool:
        if self._copy.has_state_store:
            return self._pauses.is_restored and self._mutes.is_restored
        if not self._copy.has_claim_log:
            return True
        view = self._find_view()
        return view is not None and view.quorate and view.leader is not None

    def _is_store_away(self) -> bool:
        """The daemon has already waited for a state store. An election may only be slow to find its first leader."""
        if self._copy.has_state_store:
            return True
        view = self._find_view()
        return view is None or view.store_error is not None

    def _find_view(self) -> ClusterView | None:
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            return self._cluster.view()
        return None

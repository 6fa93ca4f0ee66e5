"""Keeps the time at which a cluster's history begins. No elected job was due before its first leader."""

import logging
import math
from contextlib import suppress
from typing import Final

import anyio
from attrs import define
from msgspec import Struct, to_builtins

from cronstable.election.manager import ClusterManager
from cronstable.election.seen_writes import SeenWrites
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.state.client import Absent, StateClient, Stored, Unavailable
from cronstable_daemon.model.decoding import decode_as

DOCUMENT: Final = "roster/beginning"
POLL_INTERVAL: Final[Seconds] = 1.0
MAX_AGE: Final[Seconds] = 10.0
"""How long a read counts. Another node moves the time if it finds a shared store emptied."""
FIRST_CLAIM_DELAY: Final = 7
"""A new claim log allows no start for five seconds. Only its leader knows the exact time, so others add a margin."""


class _Beginning(Struct, frozen=True):
    """The content of the document. ``at`` is None until there has been a leader."""

    at: EpochSeconds | None


@define(kw_only=True, eq=False, repr=False, slots=False)
class HistoryBeginning:
    """The document that the first daemon of a state store writes. A store without it has a past of unknown length."""

    _state: StateClient
    _cluster: ClusterManager
    _snapshots: JobSetSnapshots
    _seen_writes: SeenWrites
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._own: EpochSeconds | None = None  # the beginning by the first leader that this daemon has seen
        self._known: _Beginning | None = None
        self._has_run_alone = False  # the jobs were due before a reload added the election
        self._read_at = -math.inf
        self._lock = anyio.Lock()

    @property
    def at(self) -> EpochSeconds:
        """The time up to which no elected job was due, or 0. Before the first leader, it is the present."""
        if self._known is None:
            return 0
        return self._known.at or int(self._clock.now().wall)

    async def run(self) -> None:
        """Wait for the first leader, and store its time."""
        self._has_run_alone = not self._cluster.elects
        while self._cluster.elects:
            if await self.refresh() and self._own is not None:
                return
            await self._clock.sleep(POLL_INTERVAL)

    async def refresh(self) -> bool:
        """Bring ``at`` and the document up to date. Return False if the state store must be tried again."""
        self._note_leader()
        if not self._snapshots.is_read:
            return False
        async with self._lock:
            if self._clock.now().boot < self._read_at + MAX_AGE:
                return True
            if not self._state.is_lasting:
                self._follow_memory()
            elif not await self._follow_store():
                return False
            self._read_at = self._clock.now().boot
            return True

    async def move_to(self, at: EpochSeconds) -> bool:
        """Let the history begin after a time. Return False if the state store must be tried again."""
        async with self._lock:
            if self._state.is_lasting:
                return await self._write(_Beginning(at), await self._state.get(DOCUMENT))
            self._known = _Beginning(at)
            return True

    def _note_leader(self) -> None:
        if self._own is None and self._has_leader():
            delay = 0 if self._cluster.claims is None else FIRST_CLAIM_DELAY
            self._own = int(self._clock.now().wall) + delay
            self._read_at = -math.inf

    def _has_leader(self) -> bool:
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            if (view := self._cluster.view()) is not None and view.settled:
                return bool(view.leader or view.owners)
        return False

    def _follow_memory(self) -> None:
        """Without a state store, only the node's file can tell a new cluster from a restarted one."""
        is_new = self._cluster.claims is not None and not self._seen_writes.up_until
        if self._known == _Beginning(None) or (is_new and self._known is None):
            self._known = _Beginning(self._own)

    async def _follow_store(self) -> bool:
        found = await self._state.get(DOCUMENT)
        if isinstance(found, Unavailable):
            return False
        if isinstance(found, Stored):
            self._known = decode_as(_Beginning, found.data)
            must_write = self._known == _Beginning(None) and self._own is not None
        else:
            is_new = self._snapshots.is_first_daemon and not self._has_run_alone
            must_write = is_new and self._known is None
        if not must_write:
            return True
        if not await self._write(_Beginning(self._own), found):
            return False
        if self._own is not None and self._cluster.claims is None:  # The leader of a claim log has its own line.
            self._log.info("cluster: the history in this state store begins at %s", format_scheduled_at(self._own + 1))
        return True

    async def _write(self, beginning: _Beginning, found: Stored | Absent | Unavailable) -> bool:
        version = found.version if isinstance(found, Stored) else None
        if not isinstance(await self._state.put(DOCUMENT, to_builtins(beginning), version), Stored):
            return False
        self._known = beginning
        return True

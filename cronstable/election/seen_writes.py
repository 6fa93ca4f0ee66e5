"""Keeps the newest write of the lease that this node has seen, so that it recognises a restored store."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import Final, Protocol, runtime_checkable

import msgspec

from cronstable.election.rules.rollback import RollbackWatch, Version
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.plugin.contract.election import ElectionContext
from cronstable.plugin.contract.system import Threads
from cronstable.system.node_files import NodeFiles
from cronstable.system.wakeup import EventWakeup

LANE: Final = "node-files"
TIMEOUT: Final[Seconds] = 5.0


class _SeenWrite(msgspec.Struct, frozen=True):
    """The content of the file. ``at`` is the wall time at which the write was first seen."""

    version: Version
    at: EpochSeconds


class SeenWrites:
    """One write for each node name and backend, in memory and on the local disk. The store's address does not count."""

    def __init__(self, files: NodeFiles | None, threads: Threads, clock: Clock, log: logging.Logger) -> None:
        self._files = files
        self._threads = threads
        self._clock = clock
        self._log = log
        self._key = ""
        self._newest: _SeenWrite | None = None
        self._changed = EventWakeup()
        self._watch = RollbackWatch()
        self._rolled_back = EventWakeup()
        self._rolled_back_at: EpochSeconds = 0
        self._has_warned = False
        self.up_until: EpochSeconds = 0
        """When this node last saw a working cluster before its present election began, or 0."""

    @property
    def forgot_until(self) -> EpochSeconds:
        """When this daemon last found a rollback, or 0. While one is likely but not certain, it is the present."""
        is_likely = not self._watch.is_settled and self._watch.found_at is None
        return int(self._clock.now().wall) if is_likely else self._rolled_back_at

    @property
    def is_undecided(self) -> bool:
        """True while reads show an older write, which may come from a cache."""
        return self._watch.older_since is not None

    async def wait_for_rollback(self) -> None:
        """Return once for each rollback that is certain. Only one task may call this."""
        await self._rolled_back.wait()
        self._rolled_back.clear()

    async def recall(self, context: ElectionContext) -> Version | None:
        """Return the newest write that an earlier election or daemon has seen. Call this when an election begins."""
        if (key := f"{context.backend} {context.node_name}") != self._key:
            self._key, self._newest = key, None
            if self._files is not None:
                # A damaged file is replaced by the next write, which also warns of a disk that fails.
                with suppress(OSError, ValueError):
                    data = await self._threads.run(partial(self._files.read, key), timeout=TIMEOUT, lane=LANE)
                    self._newest = msgspec.json.decode(data, type=_SeenWrite)
        seen = self._newest
        self.up_until = seen.at if seen is not None and seen.at <= self._clock.now().wall else 0
        return None if seen is None else seen.version

    def record(self, watch: RollbackWatch) -> None:
        """Note what the election has seen. ``run`` stores it, so that the election never waits for the local disk."""
        version, now = watch.newest, int(self._clock.now().wall)
        if watch.found_at not in (None, self._watch.found_at):
            self._rolled_back_at = now
            self._rolled_back.set()
        self._watch = watch
        if version is not None and watch.is_settled and (self._newest is None or version != self._newest.version):
            self._newest = _SeenWrite(version, now)
            self._changed.set()

    async def run(self) -> None:
        """Store the newest write after each change, until cancelled."""
        while self._files is not None:
            await self._changed.wait()
            self._changed.clear()
            write = partial(self._files.write, self._key, msgspec.json.encode(self._newest))
            try:
                await self._threads.run(write, timeout=TIMEOUT, lane=LANE)
            except OSError as error:
                if not self._has_warned:
                    self._log.info(
                        "cluster: after a restart, this node cannot notice a restored store: %s; "
                        "set STATE_DIRECTORY to a writable directory",
                        str(error) or "the disk does not answer",
                    )
                self._has_warned = True


@runtime_checkable
class HasSeenWrites(Protocol):
    """A host that outlives its elections. A daemon's host is one, and those of the test kit are not."""

    seen_writes: SeenWrites

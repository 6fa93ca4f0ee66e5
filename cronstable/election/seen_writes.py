"""Keeps the newest write of the lease that this node has seen, so that it recognises a restored store."""

import hashlib
import json
import logging
from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from cronstable.election.rules.rollback import RollbackWatch, Version
from cronstable.election.rules.seen_write import SeenWrite, choose_file, find_last_seen, leaves_group, may_replace
from cronstable.election.seen_write_file import SeenWriteFile
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.job import Json
from cronstable.plugin.contract.election import ElectionContext
from cronstable.plugin.contract.system import Threads
from cronstable.system.node_files import NodeFiles
from cronstable.system.wakeup import EventWakeup


class SeenWrites:
    """The newest write, in memory and in the node's file. It still counts when the store has a new address."""

    def __init__(self, files: NodeFiles | None, threads: Threads, clock: Clock, log: logging.Logger) -> None:
        self.file = SeenWriteFile(files, threads, log)
        self._clock = clock
        self._backend = ""
        self._store = ""
        self._node = ""
        self._group = ""
        self._found: Mapping[str, SeenWrite] = {}  # the files to choose from, until the store has answered
        self._newest: SeenWrite | None = None
        self._watch = RollbackWatch()
        self._rolled_back = EventWakeup()
        self._rolled_back_at: EpochSeconds = 0
        self.up_until: EpochSeconds = 0
        """When this node last saw a working cluster before its present election began, or 0."""
        self.earlier_term_at: EpochSeconds = 0
        """When this node last saw a term before the present one, or 0."""
        self.has_moved = False
        """True if the backend had other settings in the term of ``earlier_term_at``."""
        self.advanced_at = 0.0
        """The boot time at which this daemon last saw a new write."""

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

    async def load(self, context: ElectionContext) -> None:
        """Read what earlier daemons have seen. Call this when an election begins."""
        self._store = _hash(context.cluster.get(context.backend))
        self._node = _hash(context.node_name)
        if context.backend != self._backend:
            self._backend = context.backend
            self._newest = None
            self._group = _hash([self._store, self._node, self._clock.now().wall])
            self._found = await self.file.read_unused(context.backend, context.node_name)
        self._choose_file(fence=None)

    def recall(self, fence: int | None) -> Version | None:
        """Return the newest write that an earlier election has seen. ``fence`` is from the store's first answer."""
        if (key := self._choose_file(fence)) is not None:
            chosen = self._found[key]
            if may_replace(chosen, store=self._store, fence=fence):
                self.file.prefer(key)
            if not leaves_group(self._found, chosen, fence=fence):
                self._group = chosen.group
        self._found = {}
        return None if self._newest is None else self._newest.version

    def _choose_file(self, fence: int | None) -> str | None:
        key = choose_file(self._found, store=self._store, node=self._node, fence=fence)
        if key is not None:
            self._newest = find_last_seen(self._found, self._found[key], fence=fence)
        seen_at = 0 if self._newest is None else self._newest.at
        self.has_moved = self._newest is not None and self._newest.store != self._store
        # A time in the future comes from a wrong clock.
        self.up_until = self.earlier_term_at = seen_at if seen_at <= self._clock.now().wall else 0
        return key

    def record(self, watch: RollbackWatch) -> None:
        """Note what the election has seen."""
        now = int(self._clock.now().wall)
        if watch.found_at not in (None, self._watch.found_at):
            self._rolled_back_at = now
            self._rolled_back.set()
        self._watch = watch
        if watch.newest is not None and watch.is_settled:
            self._keep(SeenWrite(watch.newest, now, self._store, self._node, self._group))

    def _keep(self, seen: SeenWrite) -> None:
        if (before := self._newest) is not None:
            if seen.version == before.version:
                return
            # A vacancy has no token. A new store may report a fence in it, although no node has led.
            if before.version.token and not seen.version.has_term_of(before.version):
                self.earlier_term_at = min(before.at, seen.at)
                self.has_moved = before.store != seen.store
        self._newest = seen
        self.advanced_at = self._clock.now().boot
        self.file.save(seen)


def _hash(value: Json) -> str:
    """Return 32 bits, which are too few to reveal a password in ``value``."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:8]


@runtime_checkable
class HasSeenWrites(Protocol):
    """A host that outlives its elections. A daemon's host is one, and those of the test kit are not."""

    seen_writes: SeenWrites

"""Deletes the stored records of removed jobs after their grace period."""

from __future__ import annotations

import logging
from typing import Final

from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.retention import Manifest, Retention, decode_manifest
from cronstable.model.clock import Clock, Seconds
from cronstable.model.printable import format_count
from cronstable.plugin.contract.system import Rng

FIRST_DELAY: Final[Seconds] = 3600.0
"""The minimum delay of the first collection. Jitter of the same size keeps nodes from collecting together."""
COLLECT_INTERVAL: Final[Seconds] = 86_400.0


class GarbageCollector:
    """Deletes the streams that no node's manifest needs. It is safe to run on every node."""

    def __init__(self, *, state: StateClient, clock: Clock, rng: Rng, log: logging.Logger) -> None:
        self._state = state
        self._clock = clock
        self._rng = rng
        self._log = log

    async def run(self) -> None:
        """Collect once a day until cancelled."""
        await self._clock.sleep(FIRST_DELAY * (1 + self._rng.random()))
        while True:
            await self._state.wait_open()
            await self.collect()
            await self._clock.sleep(COLLECT_INTERVAL)

    async def collect(self) -> int:
        """Collect once, and return the number of deleted streams. Stop early if the store does not answer."""
        grace = self._state.policy.gc_grace if self._state.policy is not None else None
        manifests = await self._read_manifests() if grace is not None else None
        names = await self._state.streams() if manifests else None
        if grace is None or not manifests or names is None:
            return 0
        retention = Retention.from_manifests(manifests, grace, self._clock.now().wall)
        deleted = 0
        for name in filter(retention.is_candidate, names):
            newest = await self._state.newest(name)
            if newest is None:
                break
            if retention.is_expired(newest.record):
                deleted += await self._state.trim(name, 0)
        if deleted:
            self._log.info("state: deleted %s of removed jobs", format_count(deleted, "stream"))
        return deleted

    async def _read_manifests(self) -> list[Manifest] | None:
        found: list[Manifest] = []
        names = await self._state.streams("manifests/")
        for name in names or ():
            rows = await self._state.read(name)
            if rows is None:
                # An unreadable manifest may list any job, so nothing can be deleted.
                return None
            found += [manifest for row in rows if (manifest := decode_manifest(row)) is not None]
        return found

"""Idempotency keys: one file per shard. They have their own locks and threads, so they never delay the lease."""

import os.path
from typing import Final

from cronstable.api import Seconds
from cronstable_fs import disk
from cronstable_fs.access import Access
from cronstable_fs.layout import Layout, LockedPaths
from cronstable_fs.locked_file import Section
from cronstable_fs.record import MAX_BYTES
lazy from cronstable.api import Host

LANE: Final = "cronstable-fs-start-keys"
TIMEOUT: Final[Seconds] = 4.0


class StartKeyFiles:
    """The idempotency keys of one election. Their directory is created by the first write."""

    def __init__(self, host: Host, layout: Layout, platform: str) -> None:
        self._tmp = layout.tmp
        # The state store may share the root, and its check reports an unknown directory there as damage.
        self._directory = f"{layout.entries}.start-keys"
        directories = (self._directory, layout.tmp)
        self._access = Access(
            host, layout.root, directories, op_timeout=TIMEOUT, lane=LANE, platform=platform, created=True
        )
        self._fs = self._access.fs

    async def read(self, shard: int) -> bytes:
        """See ``StartKeys.read_start_keys``."""
        path = self._locate(shard).file
        return await self._access.run_unlocked("read", path, lambda: disk.read_file(self._fs, path, MAX_BYTES) or b"")

    async def swap(self, shard: int, before: bytes, after: bytes) -> bool:
        """See ``StartKeys.swap_start_keys``."""

        def body(section: Section) -> bool:
            found = section.read()
            return (found or b"") == before and section.write(found, after, durable=True) == after

        return await self._access.run_locked("write", self._locate(shard), body)

    def _locate(self, shard: int) -> LockedPaths:
        path = os.path.join(self._directory, str(shard))
        return LockedPaths(self._directory, path, f"{path}.lock", self._tmp, MAX_BYTES)

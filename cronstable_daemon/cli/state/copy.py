"""Copies streams and documents into a store. Existing data is skipped, so an interrupted copy can resume."""

import hashlib
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import StateStore
from cronstable_daemon.cli.state.archive import BadArchive
from cronstable_daemon.cli.state.items import Checksum, Item, Key, list_items, locate_item

MAX_ITEMS: Final = 8
"""Maximum number of items copied concurrently. It equals a daemon's limit for concurrent writes."""


class CopyResult(Struct):
    """The result of a copy, with the numbers of written and already existing records.

    ``conflicts`` names items that differ in the target. ``checksums`` has each copied item's record count and digest.
    """

    written: int = 0
    existing: int = 0
    conflicts: list[str] = field(default_factory=list)
    checksums: dict[Key, tuple[int, str]] = field(default_factory=dict)

    def add(self, item: Item, checksum: Checksum, *, written: int, existing: int) -> None:
        self.checksums[item.key] = (checksum.count, checksum.digest())
        self.written += written
        self.existing += existing


class Prefix:
    """Checks that a target's records are the first ones of a source. It keeps only their digests.

    A record may appear twice in a row in the target, because an unanswered append is retried.
    """

    def __init__(self, digests: Iterable[bytes]) -> None:
        self._left = deque(digests)
        self._last: bytes | None = None
        self.differs = False

    @classmethod
    async def read(cls, target: Item) -> Prefix:
        return cls([_digest(data) async for data in target.read()])

    def take(self, data: bytes) -> bool:
        """Compare the source's next record. Return False if the target ends before it."""
        if not self._left:
            return False
        digest = _digest(data)
        while self._left and self._left[0] == self._last != digest:
            self._left.popleft()
        if not self._left:
            return False
        self._last = self._left.popleft()
        self.differs |= self._last != digest
        return True

    def is_matched(self) -> bool:
        """Return True if the records taken so far account for the whole target."""
        return not self.differs and all(digest == self._last for digest in self._left)


class _DistinctChecksum(Checksum):
    """A checksum that skips consecutive duplicates, which come from retried appends."""

    _last: bytes | None = None

    def add(self, data: bytes) -> None:
        if data != self._last:
            super().add(data)
            self._last = data


async def find_conflicts(source: Iterable[Item], store: StateStore) -> list[str]:
    """Name the items in ``store`` that cannot come from an interrupted copy of ``source``."""
    known = {item.key: item for item in source}
    names: list[str] = []
    for existing in await list_items(store):
        prefix = await Prefix.read(existing)
        if existing.key in known:
            async for data in known[existing.key].read():
                prefix.take(data)
        if not prefix.is_matched():
            names.append(str(existing))
    return names


async def copy_all(
    source: Iterable[Item], store: StateStore, copied: CopyResult, step: Callable[[], None], *, replace: bool
) -> None:
    """Copy all items concurrently, because a store that syncs each record is slow. Call ``step`` after each item.

    After a failure, the items in progress are finished and the first error is raised.
    """
    waiting = deque(source)
    failed: list[Exception] = []

    async def work() -> None:
        try:
            while waiting and not failed:
                await copy_item(waiting.popleft(), store, copied, replace=replace)
                step()
        except (StoreUnavailable, BadArchive, OSError) as error:
            failed.append(error)

    async with anyio.create_task_group() as tasks:
        for _ in range(MAX_ITEMS):
            tasks.start_soon(work)
    if failed:
        raise failed[0]


async def copy_item(item: Item, store: StateStore, copied: CopyResult, *, replace: bool) -> None:
    """Copy one item. If the target differs, overwrite it with ``replace`` and otherwise record a conflict."""
    if item.kind == "document":
        is_copied = await _copy_document(item, store, copied, replace)
    else:
        is_copied = await _copy_stream(item, store, copied)
        if not is_copied and replace:
            await store.trim(item.name, 0)
            is_copied = await _copy_stream(item, store, copied)
    if not is_copied:
        copied.conflicts.append(str(item))


async def _copy_stream(item: Item, store: StateStore, copied: CopyResult) -> bool:
    """Append the records that the target lacks. If it has other records, write nothing and return False."""
    prefix = await Prefix.read(locate_item(store, item.key))
    checksum = _DistinctChecksum(item.key)
    existing = written = 0
    async for data in item.read():
        checksum.add(data)
        if prefix.take(data):
            existing += 1
        elif not prefix.differs:
            await store.append(item.name, data)
            written += 1
    if checksum.count and not prefix.is_matched():
        return False
    copied.add(item, checksum, written=written, existing=existing)
    return True


async def _copy_document(item: Item, store: StateStore, copied: CopyResult, replace: bool) -> bool:
    found = [data async for data in item.read()]
    if not found:  # It was deleted from the source meanwhile.
        return True
    existing = await store.get(item.name)
    is_there = existing is not None and existing.data == found[0]
    if not is_there:
        if existing is not None and not replace:
            return False
        if await store.put(item.name, found[0], existing.version if existing is not None else None) is None:
            return False
    checksum = Checksum(item.key)
    checksum.add(found[0])
    if is_there:
        copied.add(item, checksum, written=0, existing=1)
    else:
        copied.add(item, checksum, written=1, existing=0)
    return True


async def verify(copied: CopyResult, store: StateStore, step: Callable[[], None]) -> list[str]:
    """Name the copied items that differ in ``store``. Ignore later records, because the store may be in use."""
    mismatches: list[str] = []
    for key, (count, digest) in copied.checksums.items():
        step()
        item = locate_item(store, key)
        checksum = _DistinctChecksum(key)
        async for data in item.read():
            if checksum.count < count:
                checksum.add(data)
        if checksum.digest() != digest:
            mismatches.append(str(item))
    return mismatches


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()

"""Copies streams and documents into a store. Existing data is skipped, so an interrupted copy can resume."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.cli.state.archive import Item, Key
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.state_store import StateStore

MAX_ITEMS: Final = 8
"""Maximum number of items copied concurrently. It equals a daemon's limit for concurrent writes."""
MAX_BYTES: Final = 64 * 2**20
"""Maximum total bytes of the items being copied. A larger item is copied alone."""


class CopyResult(Struct):
    """The result of a copy, with the numbers of written and already existing records.

    ``conflicts`` names items that differ in the target. ``checksums`` has each copied item's record count and digest.
    """

    written: int = 0
    existing: int = 0
    conflicts: list[str] = field(default_factory=list)
    checksums: dict[Key, tuple[int, str]] = field(default_factory=dict)


def find_missing(source: Sequence[bytes], target: Sequence[bytes]) -> Sequence[bytes] | None:
    """Return the records that ``target`` lacks, or None if it is not a prefix of ``source``.

    A record may appear twice in a row in ``target``, because an unanswered append is retried.
    """
    index = 0
    for data in target:
        if index < len(source) and data == source[index]:
            index += 1
        elif index == 0 or data != source[index - 1]:
            return None
    return source[index:]


async def read_items(store: StateStore) -> AsyncIterator[Item]:
    """Yield all streams of a store and then all its documents."""
    for name in await store.streams():
        data = tuple(record.data for record in await store.read(name))
        if data:
            yield Item("stream", name, data)
    for name in await store.documents():
        document = await store.get(name)
        if document is not None:
            yield Item("document", name, (document.data,))


async def find_conflicts(source: Iterable[Item], store: StateStore) -> list[str]:
    """Name the items in ``store`` that cannot come from an interrupted copy of ``source``."""
    known = {item.key: item for item in source}
    names: list[str] = []
    async for existing in read_items(store):
        item = known.get(existing.key)
        if item is None or find_missing(item.data, existing.data) is None:
            names.append(f"{existing.kind} {existing.name!r}")
    return names


async def copy_all(
    source: AsyncIterator[Item], store: StateStore, copied: CopyResult, step: Callable[[], None], *, replace: bool
) -> None:
    """Copy all items concurrently, because a store that syncs each record is slow. Call ``step`` after each item.

    After a failure, the items in progress are finished and the first error is raised.
    """
    active_sizes: list[int] = []
    failed: list[StoreUnavailable] = []
    changed = anyio.Event()

    async def copy_one(item: Item, size: int) -> None:
        nonlocal changed
        try:
            await copy_item(item, store, copied, replace=replace)
            step()
        except StoreUnavailable as error:
            failed.append(error)
        active_sizes.remove(size)
        waited, changed = changed, anyio.Event()
        waited.set()

    async with anyio.create_task_group() as tasks:
        try:
            async for item in source:
                size = sum(map(len, item.data))
                while len(active_sizes) >= MAX_ITEMS or (active_sizes and sum(active_sizes) + size > MAX_BYTES):
                    await changed.wait()
                if failed:
                    break
                active_sizes.append(size)
                tasks.start_soon(copy_one, item, size)
        except StoreUnavailable as error:
            failed.append(error)
    if failed:
        raise failed[0]


async def iterate_async(items: Iterable[Item]) -> AsyncIterator[Item]:
    for item in items:
        yield item


async def copy_item(item: Item, store: StateStore, copied: CopyResult, *, replace: bool) -> None:
    """Copy one item. If the target differs, overwrite it with ``replace`` and otherwise record a conflict."""
    written = await (_copy_stream if item.kind == "stream" else _copy_document)(item, store, replace)
    if written is None:
        copied.conflicts.append(f"{item.kind} {item.name!r}")
        return
    copied.checksums[item.key] = _compute_checksum(item)
    copied.written += written
    copied.existing += len(item.data) - written


async def _copy_stream(item: Item, store: StateStore, replace: bool) -> int | None:
    existing = [record.data for record in await store.read(item.name)]
    rest = find_missing(item.data, existing)
    if rest is None:
        if not replace:
            return None
        await store.trim(item.name, 0)
        rest = item.data
    for data in rest:
        await store.append(item.name, data)
    return len(rest)


async def _copy_document(item: Item, store: StateStore, replace: bool) -> int | None:
    existing = await store.get(item.name)
    if existing is not None and existing.data == item.data[0]:
        return 0
    if existing is not None and not replace:
        return None
    done = await store.put(item.name, item.data[0], existing.version if existing is not None else None)
    return 1 if done is not None else None


async def verify(copied: CopyResult, store: StateStore, step: Callable[[], None]) -> list[str]:
    """Name the copied items that differ in ``store``. Ignore later records, because the store may be in use."""
    mismatches: list[str] = []
    for (kind, name), (count, digest) in copied.checksums.items():
        step()
        if kind == "document":
            document = await store.get(name)
            existing = [document.data] if document is not None else []
        else:
            existing = [record.data for record in await store.read(name)]
        if _compute_checksum(Item(kind, name, tuple(_deduplicate(existing)[:count]))) != (count, digest):
            mismatches.append(f"{kind} {name!r}")
    return mismatches


def _compute_checksum(item: Item) -> tuple[int, str]:
    records = tuple(_deduplicate(item.data))
    return len(records), Item(item.kind, item.name, records).digest()


def _deduplicate(records: Sequence[bytes]) -> list[bytes]:
    """Drop consecutive duplicates, which come from retried appends."""
    return [data for index, data in enumerate(records) if index == 0 or data != records[index - 1]]

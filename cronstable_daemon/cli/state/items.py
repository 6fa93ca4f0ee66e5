"""The streams and documents that the ``state`` commands copy. Their records are never all in memory."""

import hashlib
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial

from msgspec import Struct

from cronstable.plugin.contract.state_store import StateStore, StoredRecord, read_page

type Key = tuple[str, str]
"""The identity of an item, as its kind (``stream`` or ``document``) and its name."""


class Item(Struct, frozen=True):
    """A stream or a document. Each call of ``read`` yields the records, oldest first, or the document's content."""

    kind: str
    name: str
    read: Callable[[], AsyncIterator[bytes]]

    @property
    def key(self) -> Key:
        return (self.kind, self.name)

    def __str__(self) -> str:
        return f"{self.kind} {self.name!r}"


class Checksum:
    """The SHA-256 of an item's kind, name and records. ``count`` is the number of records."""

    def __init__(self, key: Key) -> None:
        self._sha256 = hashlib.sha256(f"{key[0]}\0{key[1]}\0".encode("utf-8", "surrogatepass"))
        self.count = 0

    def add(self, data: bytes) -> None:
        self._sha256.update(b"%d\n" % len(data))
        self._sha256.update(data)
        self.count += 1

    def digest(self) -> str:
        return self._sha256.hexdigest()


async def list_items(store: StateStore) -> list[Item]:
    """Return all streams of a store and then all its documents. One that is deleted later has no records."""
    streams = [locate_item(store, ("stream", name)) for name in await store.streams()]
    return streams + [locate_item(store, ("document", name)) for name in await store.documents()]


def locate_item(store: StateStore, key: Key) -> Item:
    """Return the item ``key`` of a store, without I/O."""
    return Item(*key, partial(_read_data, store, *key))


async def _read_data(store: StateStore, kind: str, name: str) -> AsyncIterator[bytes]:
    if kind == "stream":
        async for record in read_records(store, name):
            yield record.data
    elif (document := await store.get(name)) is not None:
        yield document.data


async def read_records(store: StateStore, stream: str) -> AsyncIterator[StoredRecord]:
    """Yield the records of a stream, oldest first. Those that are trimmed meanwhile may be missing.

    A store reads pages only backwards. So this notes where each page ends, and then reads them again in order. The
    newest page is read once, which fixes the end of a stream that grows.
    """
    page = newest = await read_page(store, stream)
    ends: list[str] = []
    while page:
        ends.append(page[0].name)
        page = await read_page(store, stream, ends[-1])
    for index in reversed(range(len(ends) - 1)):
        for record in await _read_between(store, stream, ends[index + 1], ends[index]):
            yield record
    for record in newest:
        yield record


async def _read_between(store: StateStore, stream: str, first: str, before: str) -> Sequence[StoredRecord]:
    """Read a page again. The store may divide the stream differently this time."""
    found: list[StoredRecord] = []
    while before > first and (page := await read_page(store, stream, before)):
        found[:0] = [record for record in page if record.name >= first]
        before = page[0].name
    return found

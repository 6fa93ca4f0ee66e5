"""The contract of a durable state store: streams of immutable records, documents with compare-and-swap, leases."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.lease_store import LeaseStore

BATCH_STREAMS: Final = 128
BATCH_BYTES: Final = 512 * 1024


class Topology(StrEnum):
    """The set of daemons that can reach a state store."""

    PROCESS = "process"
    """Only this process. The data is lost when it exits."""
    SINGLE_NODE = "single-node"
    """Only daemons of this machine."""
    SHARED = "shared"
    """Every node of the deployment, so one node can continue another's work."""


@dataclass(frozen=True, slots=True)
class StoreInfo:
    """The description of an open store. ``location`` is shown to users and must contain no secret."""

    backend: str
    topology: Topology
    location: str


@dataclass(frozen=True, slots=True)
class StoredRecord:
    """A record of a stream. Records sort by ``name``, and a stream never reuses a name."""

    name: str
    data: bytes


class RecordsUnreadable(StoreUnavailable):
    """Some records of a stream cannot be read, perhaps temporarily. The rest of the store works.

    ``readable`` holds the other requested records, oldest first. Use them only where gaps are harmless, as in a
    history. Do not use them for a decision that needs the newest record.
    """

    def __init__(self, message: str, readable: Sequence[StoredRecord] = ()) -> None:
        super().__init__(message)
        self.readable = tuple(readable)


@dataclass(frozen=True, slots=True)
class Document:
    """A document with the version that a compare-and-swap needs."""

    data: bytes
    version: str


class StateStore(Protocol):
    """A store for durable state. Calls may overlap, may be cancelled, and may raise only ``StoreUnavailable``.

    A name is non-empty text of at most 512 characters, with ``/`` between its parts. Names are case-sensitive, even if
    the medium is not. Streams, documents and leases have separate namespaces. Data is opaque and at most 1 MiB. A
    stream exists while it has records.

    Quarantine a permanently damaged record or document: never return it, and never let it block others. Raise
    ``StoreUnavailable`` for a read failure that may be temporary.
    """

    async def open(self) -> StoreInfo:
        """Connect to the store and initialize it. The host calls this first, and again after a failure."""

    async def aclose(self) -> None:
        """Close connections. Best effort."""

    async def append(self, stream: str, data: bytes) -> str:
        """Add a record durably and return its name.

        The name must sort after every earlier name in the stream on every node, even if a clock was set back or the
        stream was deleted. A retry after ``StoreUnavailable(ambiguous=True)`` may store the record twice.
        """

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        """Return the newest ``limit`` records with names above ``after``, oldest first. A missing stream is empty.

        Include every write that was acknowledged to any node before this call. Raise ``RecordsUnreadable`` if some
        records cannot be read at the moment.
        """

    async def trim(self, stream: str, keep: int) -> None:
        """Delete all but the newest ``keep`` records. A ``keep`` of 0 deletes the stream."""

    async def put_aside(self, stream: str, name: str) -> None:
        """Quarantine a record: remove it from its stream and keep its bytes for an operator to inspect.

        Do nothing if the stream has no such record, even if ``name`` does not look like one of your names.
        """

    async def get(self, document: str) -> Document | None:
        """Return the document, or None if it does not exist."""

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        """Write the document atomically if its version is ``expect`` (None means absent). Otherwise return None."""

    async def delete(self, document: str, expect: str) -> bool:
        """Delete the document if its version is ``expect``. Otherwise return False."""

    async def streams(self, prefix: str = "") -> Sequence[str]:
        """Return the sorted names of the streams that begin with ``prefix``."""

    async def documents(self, prefix: str = "") -> Sequence[str]:
        """Return the sorted names of the documents that begin with ``prefix``."""

    def lease(self, name: str) -> LeaseStore:
        """Return the named lease, without I/O. Its fence must keep increasing for the lifetime of the store."""


@runtime_checkable
class HasBatches(Protocol):
    """A ``StateStore`` that can write to many streams in one call, which the host uses when many runs end together.

    A call has at most 128 streams and 512 KiB of data. It need not be atomic. It may leave out any stream that needs
    more time or care, and the host then calls ``append`` or ``trim`` for that stream.
    """

    async def append_many(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        """Add one record to each stream, as ``append`` does. Return the new names by stream.

        A stream that is left out of the result must be unchanged. After ``StoreUnavailable``, any of the records may
        have been stored.
        """

    async def trim_many(self, keep: Mapping[str, int]) -> Collection[str]:
        """Trim each stream to its number of records, as ``trim`` does. Return the streams that are done."""


@runtime_checkable
class HasBulkCalls(Protocol):
    """A ``StateStore`` that can read many streams, or read or write many documents, in one call.

    The host uses it when many jobs need the store together, as after an outage. A call has at most 128 names and 512
    KiB of data. It need not be atomic. It may leave out any name, and the host then makes a single call for that name.
    """

    async def read_many(self, limits: Mapping[str, int]) -> Mapping[str, Sequence[StoredRecord]]:
        """Return so many of each stream's newest records, as ``read`` does. Leave out a stream that is unreadable."""

    async def get_many(self, documents: Sequence[str]) -> Mapping[str, Document | None]:
        """Return each document, or None for one that does not exist."""

    async def put_many(self, updates: Mapping[str, tuple[bytes, str | None]]) -> Mapping[str, Document]:
        """Write each document as ``put`` does, given its data and its expected version. Return the written ones.

        A document that is left out must be unchanged. After ``StoreUnavailable``, any of them may have been written.
        """


@runtime_checkable
class HasPages(Protocol):
    """A ``StateStore`` that can read a stream in pages, so that the host never holds a long stream in memory."""

    async def read_before(self, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
        """Return the newest records with names below ``before``, oldest first. None means the end of the stream.

        The store chooses how many. It should stop after about 2 MiB of data, and must not exceed 20 MiB. The result is
        empty only if no such record exists. The record ``before`` may have been deleted. Otherwise this is as ``read``.
        """


async def read_page(store: StateStore, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
    """Return a stream's newest page, or the page that precedes the one whose first record is ``before``.

    A store without ``HasPages`` has the whole stream in its newest page.
    """
    if isinstance(store, HasPages):
        return await store.read_before(stream, before)
    return await store.read(stream) if before is None else ()


@dataclass(frozen=True, slots=True)
class Damage:
    """A defect in a store. ``what`` names the item. ``repaired`` means this inspection fixed or quarantined it."""

    what: str
    detail: str
    repaired: bool = False


@runtime_checkable
class Inspectable(Protocol):
    """A ``StateStore`` that can scan itself for damage that ordinary reads would not reveal."""

    def inspect(self, *, repair: bool) -> AsyncIterator[Damage]:
        """Scan the whole store and yield each defect. Fix or quarantine defects only if ``repair`` is set."""


@dataclass(frozen=True, slots=True)
class LockCount:
    """The number of cross-node locks that a store has taken, and the total time it waited for them."""

    acquisitions: int
    waited: Seconds


@runtime_checkable
class HasLockCounts(Protocol):
    """A ``StateStore`` that takes locks and counts them."""

    def locks(self) -> LockCount:
        """Return the lock counts since this object was created, without I/O."""


@runtime_checkable
class HasWarning(Protocol):
    """A ``StateStore`` that can foresee a failure, such as running out of space."""

    async def find_warning(self) -> str | None:
        """Return the problem and its remedy in one line without secrets, or None.

        The host calls this every 30 s while the store is open. After ``StoreUnavailable`` it keeps the last result.
        """


RESERVE_BYTES: Final = 240 * 1024


@runtime_checkable
class HasReserve(Protocol):
    """A ``StateStore`` of one node that keeps 240 KiB aside, which it can overwrite while it is full.

    The host copies refused writes there, and the next daemon appends them. Both methods may be called while ``open``
    fails, and both raise ``StoreUnavailable``. A store that several nodes share must refuse ``write_reserve``.
    """

    async def read_reserve(self) -> bytes:
        """Return the data of the last ``write_reserve``. Return empty bytes if there is none, or if it is damaged."""

    async def write_reserve(self, data: bytes) -> None:
        """Durably replace the data. The host calls this after each start too, so that the space can be allocated."""

"""The ``memory`` state store, for experiments and tests. Its data is lost when the process exits."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from msgspec import Struct, field

from cronstable.api import (
    Clock,
    Document,
    Grant,
    Held,
    Holder,
    Host,
    LeaseRecord,
    LeaseStore,
    Observation,
    Seconds,
    Seen,
    StoredRecord,
    StoreInfo,
    Topology,
    Unreadable,
    Vacant,
)

_ID_DIGITS: Final = 16


class LeaseSlot(Struct):
    """The state of one lease. ``fence`` is the last fence issued and is kept while the lease is vacant."""

    record: LeaseRecord | None = None
    returned: tuple[str, ...] = ()
    fence: int = 0

    def observe(self) -> Seen | Vacant | Unreadable:
        """Return the lease as an observation."""
        return Seen(self.record) if self.record is not None else Vacant(self.fence or None, self.returned)


class Contents(Struct):
    """The stored data, which several store objects can share. ``aside`` holds quarantined records."""

    streams: dict[str, dict[str, bytes]] = field(default_factory=dict)
    documents: dict[str, Document] = field(default_factory=dict)
    leases: dict[str, LeaseSlot] = field(default_factory=dict)
    aside: dict[tuple[str, str], bytes] = field(default_factory=dict)
    written: int = 0

    def allocate_id(self) -> str:
        """Return a new identifier that sorts after all earlier ones."""
        self.written += 1
        return f"{self.written:0{_ID_DIGITS}d}"


def make(settings: object, host: Host) -> MemoryStateStore:
    """Create the store. It has no settings."""
    return MemoryStateStore(host.clock)


class MemoryStateStore:
    """A ``StateStore`` in memory. Its operations are atomic and never fail."""

    def __init__(self, clock: Clock, contents: Contents | None = None) -> None:
        self._clock = clock
        self.contents = contents if contents is not None else Contents()

    async def open(self) -> StoreInfo:
        return StoreInfo("memory", Topology.PROCESS, "this process")

    async def aclose(self) -> None:
        """Do nothing, because the store holds no resources."""

    async def append(self, stream: str, data: bytes) -> str:
        name = self.contents.allocate_id()
        self.contents.streams.setdefault(stream, {})[name] = data
        return name

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        records = [StoredRecord(n, data) for n, data in self.contents.streams.get(stream, {}).items() if n > after]
        return records if limit is None else records[max(0, len(records) - limit) :]

    async def trim(self, stream: str, keep: int) -> None:
        records = self.contents.streams.get(stream, {})
        for name in list(records)[: max(0, len(records) - keep)]:
            self._remove(stream, name)

    async def put_aside(self, stream: str, name: str) -> None:
        data = self._remove(stream, name)
        if data is not None:
            self.contents.aside[stream, name] = data

    async def get(self, document: str) -> Document | None:
        return self.contents.documents.get(document)

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        if not self._has_version(document, expect):
            return None
        current = self.contents.documents[document] = Document(data, self.contents.allocate_id())
        return current

    async def delete(self, document: str, expect: str) -> bool:
        if not self._has_version(document, expect):
            return False
        del self.contents.documents[document]
        return True

    async def streams(self, prefix: str = "") -> Sequence[str]:
        return sorted(name for name in self.contents.streams if name.startswith(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        return sorted(name for name in self.contents.documents if name.startswith(prefix))

    def lease(self, name: str) -> LeaseStore:
        return _MemoryLease(name, self.contents, self._clock)

    def _has_version(self, document: str, expect: str | None) -> bool:
        current = self.contents.documents.get(document)
        return (current.version if current is not None else None) == expect

    def _remove(self, stream: str, name: str) -> bytes | None:
        records = self.contents.streams.get(stream, {})
        data = records.pop(name, None)
        if not records:
            self.contents.streams.pop(stream, None)
        return data


class _MemoryLease:
    """A ``LeaseStore`` for one named lease in the shared ``Contents``."""

    def __init__(self, name: str, contents: Contents, clock: Clock) -> None:
        self._name = name
        self._contents = contents
        self._clock = clock

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        current = self._get_lease().observe()
        match current:
            case Unreadable():
                return current
            case Seen(record):
                if over is None or over.record.mark != record.mark:
                    return current
            case Vacant():
                if over is not None:
                    return current
        self._get_lease().fence += 1
        return self._hold(Grant(me, self._get_lease().fence, nonce, ttl))

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        current = self._get_lease().observe()
        if not isinstance(current, Seen) or not grant.owns(current.record):
            return current
        return self._hold(replace(grant, nonce=nonce))

    async def observe(self) -> Observation:
        return self._get_lease().observe()

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        current = self._get_lease().observe()
        if isinstance(current, Seen) and grant.owns(current.record):
            self._get_lease().record, self._get_lease().returned = None, tuple(returned)

    def _get_lease(self) -> LeaseSlot:
        return self._contents.leases.setdefault(self._name, LeaseSlot())

    def _hold(self, grant: Grant) -> Held:
        expires = self._clock.now().wall + grant.ttl
        mark = self._contents.allocate_id()
        lease = self._get_lease()
        lease.record = LeaseRecord(grant.holder, grant.fence, grant.nonce, grant.ttl, expires, mark)
        lease.returned = ()
        return Held(replace(grant, tried=(), expires_at=expires))

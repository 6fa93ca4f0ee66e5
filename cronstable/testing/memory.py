"""The reference lease store: in memory, linearisable, and with hooks for injecting faults."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from enum import StrEnum

import anyio
import anyio.lowlevel

from cronstable.model.clock import Clock, Seconds
from cronstable.model.lease import (
    Appended,
    Fenced,
    Grant,
    Held,
    Holder,
    LeaseRecord,
    Observation,
    Seen,
    Span,
    StoreUnavailable,
    Taken,
    Unreadable,
    Vacant,
    Won,
)


class Point(StrEnum):
    """A point in an operation at which a fault can be injected."""

    BEFORE_COMMIT = "before commit"
    BEFORE_ANSWER = "after commit, before the answer"
    AFTER_ANSWER = "after the answer"


FaultPoint = Callable[[Point, str], Awaitable[None]]
"""A hook that receives the point and the method name. It may wait, raise ``StoreUnavailable`` or change the lease."""


@dataclass(slots=True)
class MemoryLease:
    """The stored data that all handles of a ``MemoryLeaseStore`` share. Tests may read and change it directly."""

    record: LeaseRecord | None = None
    released: bool = False  # the record exists but has no holder
    returned: tuple[str, ...] = ()  # run ids that were returned with the release
    garbage: str | None = None  # if set, the lease is unreadable for this reason
    last_fence: int = 0  # survives release and deletion
    writes: int = 0
    marks: dict[tuple[str, str], str] = field(default_factory=dict)  # nonce by job-set id and job
    records: dict[int, bytes] = field(default_factory=dict)  # the claim log
    low: int = 0  # records below this number are trimmed
    entries: dict[int, bytes] = field(default_factory=dict)
    holds_all: bool = False  # claims, marks and entries are deleted with the lease, as on Kubernetes

    def write(self, record: LeaseRecord) -> LeaseRecord:
        """Store ``record`` with a new version mark, and return it."""
        self.writes += 1
        self.record = replace(record, mark=f"w{self.writes}")
        self.released, self.returned, self.garbage = False, (), None
        self.last_fence = max(self.last_fence, record.fence)
        return self.record

    def delete(self) -> None:
        """Delete the lease, as an operator would."""
        self.record, self.released, self.returned, self.garbage = None, False, (), None
        if self.holds_all:
            self.marks, self.records, self.low, self.entries = {}, {}, 0, {}

    def look(self) -> Seen | Vacant | Unreadable:
        """Return the current state of the lease."""
        if self.garbage is not None:
            return Unreadable(self.garbage)
        if self.record is None:
            return Vacant()
        if self.released:
            return Vacant(self.record.fence, self.returned)
        return Seen(self.record)


async def _no_fault(point: Point, operation: str) -> None:
    return None


class MemoryLeaseStore:
    """One process's handle on a ``MemoryLease``. Implements ``LeaseStore``, ``RebootMarks`` and ``ClaimLog``.

    With a ``clock``, records carry a wall-clock expiry and the claim log reports the time. ``at`` is the fault hook.
    ``granted`` is the longest ttl to grant. ``least_fence`` returns the minimum fence of a new term.
    """

    def __init__(
        self,
        lease: MemoryLease,
        *,
        clock: Clock | None = None,
        at: FaultPoint = _no_fault,
        granted: Seconds = math.inf,
        least_fence: Callable[[], int] = lambda: 0,
    ) -> None:
        self.lease = lease
        self.clock = clock
        self.at = at
        self.granted = granted
        self.least_fence = least_fence
        self._requested_ttl = math.inf

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        self._requested_ttl = ttl
        return await self._write("acquire", lambda: self.commit_acquire(me, ttl, nonce, over))

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        return await self._write("renew", lambda: self.commit_renew(grant, nonce))

    async def observe(self) -> Observation:
        return await self._write("observe", self.lease.look)

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        await self.at(Point.BEFORE_COMMIT, "release")
        self.commit_release(grant, tuple(returned))
        await self.at(Point.BEFORE_ANSWER, "release")

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        await self.at(Point.BEFORE_COMMIT, "reboot_marks")
        return frozenset(job for scope, job in self.lease.marks if scope == job_set_id)

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        await self.at(Point.BEFORE_COMMIT, "mark_reboot")
        current = self.lease.look()
        created = isinstance(current, Seen) and grant.owns(current.record)
        if created:
            created = self.lease.marks.setdefault((job_set_id, job), nonce) == nonce
        await self.at(Point.BEFORE_ANSWER, "mark_reboot")
        return created

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        await self.at(Point.BEFORE_COMMIT, "append")
        answer = self.commit_append(grant, number, record)
        await self.at(Point.BEFORE_ANSWER, "append")
        await self.at(Point.AFTER_ANSWER, "append")
        return answer

    async def read(self, number: int) -> bytes | None:
        await self.at(Point.BEFORE_COMMIT, "read")
        return self.lease.records.get(number)

    async def span(self) -> Span:
        await self.at(Point.BEFORE_COMMIT, "span")
        records = self.lease.records
        return Span(min(records, default=self.lease.low), max(records, default=max(0, self.lease.low - 1)), self.wall())

    async def trim(self, grant: Grant, first: int) -> None:
        await self.at(Point.BEFORE_COMMIT, "trim")
        self.commit_trim(grant, first)

    async def put_entry(self, entry: bytes) -> None:
        await self.at(Point.BEFORE_COMMIT, "put_entry")
        self.lease.entries.pop(id(self), None)
        if entry:
            self.lease.entries[id(self)] = entry

    async def entries(self) -> Sequence[bytes]:
        await self.at(Point.BEFORE_COMMIT, "entries")
        return tuple(self.lease.entries.values())

    def wall(self) -> float:
        """Return the store's wall time, or 0 if it has no clock."""
        return self.clock.now().wall if self.clock is not None else 0.0

    def holds(self, grant: Grant) -> bool:
        """Return whether ``grant`` belongs to the current term."""
        current = self.lease.look()
        if not isinstance(current, Seen):
            return False
        return (current.record.holder, current.record.fence) == (grant.holder, grant.fence)

    def commit_append(self, grant: Grant, number: int, record: bytes) -> Appended:
        """Perform the atomic step of ``append``."""
        if not self.holds(grant):
            return Fenced()
        if number < self.lease.low:
            return Taken(b"")
        if number in self.lease.records:
            return Taken(self.lease.records[number])
        self.lease.records[number] = record
        return Won(self.wall())

    def commit_trim(self, grant: Grant, first: int) -> None:
        """Perform the atomic step of ``trim``."""
        if self.holds(grant):
            self.lease.low = max(self.lease.low, first)
            self.lease.records = {n: record for n, record in self.lease.records.items() if n >= self.lease.low}

    async def _write(self, operation: str, commit: Callable[[], Observation]) -> Observation:
        await self.at(Point.BEFORE_COMMIT, operation)
        answer = commit()
        await self.at(Point.BEFORE_ANSWER, operation)
        await self.at(Point.AFTER_ANSWER, operation)
        return answer

    def commit_acquire(self, me: Holder, ttl: Seconds, nonce: str, over: Seen | None) -> Observation:
        """Perform the atomic step of ``acquire``."""
        current = self.lease.look()
        match current:
            case Unreadable():
                return current
            case Seen(record):
                if over is None or over.record.mark != record.mark:
                    return current
            case Vacant():
                if over is not None:
                    return current
        return self._hold(me, max(self.lease.last_fence + 1, self.least_fence()), min(ttl, self.granted), nonce)

    def commit_renew(self, grant: Grant, nonce: str) -> Observation:
        """Perform the atomic step of ``renew``."""
        current = self.lease.look()
        if not isinstance(current, Seen) or not grant.owns(current.record):
            return current
        ttl = grant.ttl if math.isinf(self._requested_ttl) else self._requested_ttl
        return self._hold(grant.holder, grant.fence, min(ttl, self.granted), nonce)

    def commit_release(self, grant: Grant, returned: tuple[str, ...]) -> None:
        """Perform the atomic step of ``release``."""
        current = self.lease.look()
        if isinstance(current, Seen) and grant.owns(current.record):
            self.lease.released, self.lease.returned = True, returned

    def _hold(self, holder: Holder, fence: int, ttl: Seconds, nonce: str) -> Held:
        expires = self.clock.now().wall + ttl if self.clock is not None else None
        record = self.lease.write(LeaseRecord(holder, fence, nonce, ttl, expires))
        return Held(Grant(holder, fence, nonce, ttl, record.expires_at))


class MemoryHarness:
    """The ``LeaseHarness`` of the memory store. ``kind`` replaces the store class, for example with a faulty one."""

    def __init__(self, kind: Callable[..., MemoryLeaseStore] | None = None) -> None:
        self.lease = MemoryLease()
        self._kind = kind if kind is not None else MemoryLeaseStore
        self._down = False

    def store(self) -> MemoryLeaseStore:
        return self._kind(self.lease, at=self._fail_if_down)

    async def record(self) -> LeaseRecord | None:
        current = self.lease.look()
        return current.record if isinstance(current, Seen) else None

    async def delete(self) -> None:
        self.lease.delete()

    async def garble(self) -> None:
        self.lease.garbage = "not a lease"

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        self._down = True
        try:
            yield
        finally:
            self._down = False

    async def expire_now(self) -> None:
        self.lease.delete()

    @asynccontextmanager
    async def rollback(self) -> AsyncIterator[None]:
        copy = replace(self.lease, records=dict(self.lease.records), marks=dict(self.lease.marks))
        yield
        for name in ("record", "released", "returned", "garbage", "last_fence", "marks", "records", "low"):
            setattr(self.lease, name, getattr(copy, name))

    async def _fail_if_down(self, point: Point, operation: str) -> None:
        await anyio.lowlevel.checkpoint()
        if self._down:
            raise StoreUnavailable("the memory store is down")

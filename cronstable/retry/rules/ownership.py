"""Launches, takes over and hands over stored retries, so that each attempt has exactly one owner.

Each operation is a generator that yields store requests and receives their answers. It holds the lock
``retry-claim/<job>`` and writes only while the lock will outlast the request. The next holder of the lock therefore
sees all earlier writes. See docs/design/state-and-retries.md.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from enum import Enum
from typing import Final, TypeAlias

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.retry.rules.records import Handoff, Pending, RetryRecord, Settled, is_still_owned, was_launched

LOCK_TTL: Final[Seconds] = 30.0
"""The lifetime of the lease ``retry-claim/<job>``."""
REQUEST_TIMEOUT: Final[Seconds] = 10.0
"""The timeout of one store request."""


class LockResult(Enum):
    """The result of trying to acquire the lock."""

    YES = "yes"
    BUSY = "busy"
    UNKNOWN = "unknown"


class WriteResult(Enum):
    """The result of appending a record."""

    YES = "yes"
    NOT_SENT = "not sent"
    """The lock was too close to expiry."""
    UNKNOWN = "unknown"
    """The store did not answer. The record may have been written, or may be written later."""


class Lock(Struct, frozen=True):
    """A request to acquire the lock, answered with ``LockResult``."""


class ReadTail(Struct, frozen=True):
    """A request to read the latest records, answered with ``Tail``, or None if the store did not answer."""


class Tail(Struct, frozen=True):
    """The last records of a job's stream, oldest first."""

    records: tuple[RetryRecord, ...] = ()

    @property
    def newest(self) -> RetryRecord | None:
        """The newest record, which determines the state of the retry."""
        return self.records[-1] if self.records else None


class Write(Struct, frozen=True):
    """A request to append a record, answered with ``WriteResult``. If ``locked``, the lock must outlast the request."""

    record: RetryRecord
    locked: bool = True


class Unlock(Struct, frozen=True):
    """A request to release the lock. Its answer is ignored."""


StoreRequest: TypeAlias = Lock | ReadTail | Write | Unlock
StoreAnswer: TypeAlias = LockResult | Tail | WriteResult | None


class LaunchVerdict(Enum):
    """The verdict on launching a due attempt."""

    GO = "go"
    LATER = "later"
    GONE = "gone"
    """Another process owns or has launched the attempt. Drop it without a report or a record."""


def take_without_lock(launched: Settled, *, fail_closed: bool) -> Generator[StoreRequest, StoreAnswer, LaunchVerdict]:
    """Record an attempt as launched, without the lock. Use this when no other node can take it over."""
    written = yield Write(launched, locked=False)
    return LaunchVerdict.GO if written is WriteResult.YES or not fail_closed else LaunchVerdict.LATER


def take(
    pending: Pending, launched: Settled, *, tries: Sequence[Settled], landed: bool, fail_closed: bool
) -> Generator[StoreRequest, StoreAnswer, LaunchVerdict]:
    """Record an attempt as launched in a shared store, if this process still owns it.

    ``tries``: this process's earlier unconfirmed ``launched`` records. ``landed``: the store confirmed ``pending``.
    Otherwise that record may be missing. If the store does not answer, the attempt runs unless ``fail_closed``.
    """
    fallback = LaunchVerdict.LATER if fail_closed else LaunchVerdict.GO
    locked = yield Lock()
    if locked is LockResult.BUSY or (locked is not LockResult.YES and fail_closed):
        return LaunchVerdict.LATER
    tail = yield ReadTail()
    if not isinstance(tail, Tail):
        taken = fallback
    elif not _may_launch(tail, pending, tries, landed=landed):
        taken = LaunchVerdict.GONE
    else:
        match (yield Write(launched, locked=locked is LockResult.YES)):
            case WriteResult.YES:
                taken = LaunchVerdict.GO
            case WriteResult.NOT_SENT:
                taken = LaunchVerdict.LATER
            case _:
                taken = fallback
    if locked is LockResult.YES:
        yield Unlock()
    return taken


def _may_launch(tail: Tail, pending: Pending, tries: Sequence[Settled], *, landed: bool) -> bool:
    if was_launched(tail.records, pending.place, tries):
        return False
    return is_still_owned(tail.records, pending, tries) or (not landed and pending not in tail.records)


def take_over(
    seen: RetryRecord, record: Pending | Settled, obsolete: Settled
) -> Generator[StoreRequest, StoreAnswer, WriteResult | None]:
    """Append ``record`` if ``seen`` is still the newest record. Return None if the takeover was not attempted.

    If the attempt turns out to have been launched, append ``obsolete`` instead and return None.
    """
    if (yield Lock()) is not LockResult.YES:
        return None
    written: StoreAnswer = None
    tail = yield ReadTail()
    if isinstance(tail, Tail) and tail.newest == seen:
        if isinstance(record, Pending) and was_launched(tail.records, record.place):
            yield Write(obsolete)
        else:
            written = yield Write(record)
    yield Unlock()
    return written if isinstance(written, WriteResult) else None


def hand_over(
    pending: Pending, record: Handoff | Settled, tries: Sequence[Settled]
) -> Generator[StoreRequest, StoreAnswer, WriteResult | None]:
    """Hand over or settle an attempt by appending ``record``.

    Return None if this process no longer owns the attempt or cannot get the lock. Without the lock the attempt stays
    pending, and the job's owner takes it over once it is overdue.
    """
    if (yield Lock()) is not LockResult.YES:
        return None
    written: StoreAnswer = None
    tail = yield ReadTail()
    if isinstance(tail, Tail) and is_still_owned(tail.records, pending, tries):
        written = yield Write(record)
    yield Unlock()
    return written if isinstance(written, WriteResult) else None

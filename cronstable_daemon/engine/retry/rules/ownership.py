"""Launches, takes over, hands over and closes stored retries, so that each attempt has exactly one owner.

Each operation is a generator that yields store requests and receives their answers. It holds the lock
``retry-claim/<job>`` and writes only while the lock will outlast the request. The next holder of the lock therefore
sees all earlier writes. Only a launch can go on without the lock, if the store cannot grant it and the policy allows.
"""

from collections.abc import Callable, Generator, Sequence
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable_daemon.engine.retry.rules.records import (
    Handoff,
    Pending,
    PlannedAttempt,
    RetryRecord,
    Settled,
    find_latest,
    is_closed,
)
from cronstable_daemon.engine.retry.rules.trimming import plan_trim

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


class LockRequest(Struct, frozen=True):
    """A request to acquire the lock, answered with ``LockResult``."""


class ReadTail(Struct, frozen=True):
    """A request to read the stream, answered with ``Tail``, or None if the store did not answer."""


class Tail(Struct, frozen=True):
    """The records that are left in a job's stream, oldest first."""

    records: tuple[RetryRecord, ...] = ()


class WriteRequest(Struct, frozen=True):
    """A request to append a record, answered with ``WriteResult``. If ``locked``, the lock must outlast the request."""

    record: RetryRecord
    locked: bool = True


class UnlockRequest(Struct, frozen=True):
    """A request to release the lock. Its answer is ignored."""


type StoreRequest = LockRequest | ReadTail | WriteRequest | UnlockRequest
type StoreAnswer = LockResult | Tail | WriteResult | None


class ChangeResult(Enum):
    """The result of changing the state of an attempt."""

    DONE = "done"
    GONE = "gone"
    """Another daemon was first."""
    BUSY = "busy"
    """Another daemon holds the lock."""
    UNKNOWN = "unknown"
    """The store did not answer. The record may have been written, or may be written later."""

    @property
    def is_final(self) -> bool:
        """True if another try would change nothing."""
        return self in (ChangeResult.DONE, ChangeResult.GONE)


class LaunchVerdict(Enum):
    """The verdict on launching a due attempt."""

    GO = "go"
    BUSY = "busy"
    """Another daemon holds the lock, usually for a moment. Try again soon."""
    LATER = "later"
    """The store does not answer in time. The attempt waits for its delay again."""
    GONE = "gone"
    """Another daemon owns, has launched or has ended the attempt. Drop it without a report or a record."""
    UNKNOWN = "unknown"
    """No store can rule out an earlier start. Give the attempt up, and report that."""


def launch_without_lock(launched: Settled, *, fail_closed: bool) -> Generator[StoreRequest, StoreAnswer, LaunchVerdict]:
    """Record an attempt as launched, without the lock. Use this when no other node can take it over."""
    written = yield WriteRequest(launched, locked=False)
    return LaunchVerdict.GO if written is WriteResult.YES or not fail_closed else LaunchVerdict.LATER


def launch(
    pending: Pending, launched: Settled, *, tries: Sequence[Settled], is_stored: bool, fail_closed: bool
) -> Generator[StoreRequest, StoreAnswer, LaunchVerdict]:
    """Record an attempt as launched in a shared store, if this daemon still owns it.

    ``tries``: this daemon's earlier unconfirmed ``launched`` records. ``is_stored``: the store confirmed ``pending``.
    Otherwise that record may be missing. If the store does not answer, the attempt runs unless ``fail_closed``.
    """
    fallback = LaunchVerdict.LATER if fail_closed else LaunchVerdict.GO
    locked = yield LockRequest()
    if locked is LockResult.BUSY:
        return LaunchVerdict.BUSY
    if locked is not LockResult.YES and fail_closed:
        return LaunchVerdict.LATER
    tail = yield ReadTail()
    if not isinstance(tail, Tail):
        verdict = fallback
    elif not _is_owned(tail, pending, tries, is_stored=is_stored):
        verdict = LaunchVerdict.GONE
    else:
        match (yield WriteRequest(launched, locked=locked is LockResult.YES)):
            case WriteResult.YES:
                verdict = LaunchVerdict.GO
            case WriteResult.NOT_SENT:
                verdict = LaunchVerdict.LATER
            case _:
                verdict = fallback
    if locked is LockResult.YES:
        yield UnlockRequest()
    return verdict


def _is_owned(tail: Tail, pending: Pending, tries: Sequence[Settled], *, is_stored: bool) -> bool:
    """Return True if ``pending`` is the state of its sequence, or may be missing and no other node has the attempt."""
    latest = find_latest(tail.records, pending.planned.first_run_id, tries)
    if latest == pending:
        return True
    if is_closed(tail.records, pending.planned, tries):
        return False
    was_taken_over = (
        isinstance(latest, Pending)
        and latest.claimed_from == pending.host
        and latest.planned.attempt == pending.planned.attempt
    )
    return not was_taken_over and not is_stored and pending not in tail.records


def was_taken(tail: Tail, pending: Pending, tries: Sequence[Settled]) -> bool:
    """Return True if another daemon has taken the attempt over, or has ended it. A lost record proves neither."""
    return pending in tail.records and not _is_owned(tail, pending, tries, is_stored=True)


def take_over(
    seen: RetryRecord, record: Pending, inherited: Sequence[Handoff]
) -> Generator[StoreRequest, StoreAnswer, ChangeResult]:
    """Append ``record`` if ``seen`` is still the state of its sequence. ``inherited`` precede the stored records."""

    def is_unchanged(tail: Tail) -> bool:
        return find_latest((*inherited, *tail.records), record.planned.first_run_id) == seen

    return _append_if(record, is_unchanged)


def hand_over(
    pending: Pending, record: Handoff, tries: Sequence[Settled], *, is_stored: bool
) -> Generator[StoreRequest, StoreAnswer, ChangeResult]:
    """Offer an attempt to the job's new owner, if this daemon still owns it. See ``launch`` for the arguments."""
    return _append_if(record, lambda tail: _is_owned(tail, pending, tries, is_stored=is_stored))


def close(
    planned: PlannedAttempt, record: Settled, tries: Sequence[Settled], inherited: Sequence[Handoff]
) -> Generator[StoreRequest, StoreAnswer, ChangeResult]:
    """End an attempt, whoever owns it, unless it was launched or has ended. The one who ends it reports that."""
    return _append_if(record, lambda tail: not is_closed((*inherited, *tail.records), planned, tries))


def copy_for_trim(record: RetryRecord, retention: int) -> Generator[StoreRequest, StoreAnswer, ChangeResult]:
    """Append a stored record again, if a trim still needs that. The lock keeps the copy from undoing a takeover."""
    return _append_if(record, lambda tail: record in plan_trim(tail.records, retention).copies)


def _append_if(
    record: RetryRecord, condition: Callable[[Tail], bool]
) -> Generator[StoreRequest, StoreAnswer, ChangeResult]:
    """Lock the stream, and append ``record`` if the stream's tail meets ``condition``."""
    locked = yield LockRequest()
    if locked is not LockResult.YES:
        return ChangeResult.BUSY if locked is LockResult.BUSY else ChangeResult.UNKNOWN
    tail = yield ReadTail()
    if not isinstance(tail, Tail):
        result = ChangeResult.UNKNOWN
    elif condition(tail):
        written = yield WriteRequest(record)
        result = ChangeResult.DONE if written is WriteResult.YES else ChangeResult.UNKNOWN
    else:
        result = ChangeResult.GONE
    yield UnlockRequest()
    return result

"""The keys and values that ``CasStore`` stores.

``lease``, ``counters``, ``entries`` and ``marks/0`` to ``marks/f`` hold the structs below as JSON. A damaged value or
another version is reported, and never overwritten. ``log/NUMBER`` holds one claim record as it is. ``start-keys/0`` to
``start-keys/f`` hold idempotency keys, which any node swaps without the lease.
"""

import zlib
from typing import Final, Literal

import msgspec
from msgspec import Struct

from cronstable.model.lease import Grant, Holder, LeaseRecord, Seen, StoreUnavailable, Unreadable, Vacant

LEASE: Final = "lease"
COUNTERS: Final = "counters"
ENTRIES: Final = "entries"
MARKS: Final = tuple(f"marks/{shard:x}" for shard in range(16))
"""The @reboot marks are spread over several keys, which keeps each value small."""


class LogCounters(Struct, frozen=True):
    """The last fence and the range of the claim log. This copy survives a deletion of the lease."""

    v: Literal[1]
    fence: int
    first: int
    last: int


class Lease(LogCounters, frozen=True):
    """The lease. ``holder`` is None after a release. ``serial`` counts writes, so that no value ever repeats."""

    holder: str | None
    nonce: str
    ttl: float
    serial: int = 0
    returned: tuple[str, ...] = ()

    def is_term_of(self, grant: Grant) -> bool:
        """Return True if the term of ``grant`` is current, even if it was renewed since."""
        return (self.holder, self.fence) == (str(grant.holder), grant.fence)


class StoredEntries(Struct, frozen=True):
    """The write count and the entry of each process, by its token."""

    v: Literal[1]
    entries: dict[str, tuple[int, bytes]]


class Marks(Struct, frozen=True):
    """The nonces of @reboot marks by job-set id and job. The job set that was marked last comes last."""

    v: Literal[1]
    sets: dict[str, dict[str, str]]


def locate_record(number: int) -> str:
    """Return the key of a claim record."""
    return f"log/{number:012d}"


def locate_mark(job: str) -> str:
    """Return the key that holds the marks of a job."""
    return MARKS[zlib.crc32(job.encode()) % len(MARKS)]


def locate_start_keys(shard: int) -> str:
    """Return the key of a shard of idempotency keys."""
    return f"start-keys/{shard:x}"


def decode[T](key: str, value: bytes, kind: type[T]) -> T:
    """Decode a stored value. Raise ``StoreUnavailable`` if it is damaged or of another version."""
    try:
        return msgspec.json.decode(value, type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise StoreUnavailable(
            f"the key {key!r} cannot be read ({error}): update this node if others run a newer version, "
            "else delete the key"
        ) from None


def decode_lease(value: bytes | None) -> tuple[Lease | None, Seen | Vacant | Unreadable]:
    """Return the lease, or None if it is absent or unreadable, and the matching observation."""
    if value is None:
        return None, Vacant()
    try:
        lease = decode(LEASE, value, Lease)
    except StoreUnavailable as error:
        return None, Unreadable(str(error))
    if lease.holder is None:
        return lease, Vacant(lease.fence, lease.returned)
    # The version leaves out the serial, because an append does not extend the term.
    version = f"{lease.fence} {lease.nonce}"
    return lease, Seen(LeaseRecord(Holder.parse(lease.holder), lease.fence, lease.nonce, lease.ttl, mark=version))

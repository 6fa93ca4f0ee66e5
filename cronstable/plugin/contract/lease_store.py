"""Protocols of a lease store and its claim log."""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.lease import Appended, Grant, HeldTerm, Holder, Observation, Seen, Span


class LeaseStore(Protocol):
    """One lease in a shared store. The host controls timing and decides when a holder is dead.

    Each call may be cancelled at its deadline, and may raise only ``StoreUnavailable``. That also holds for
    ``ClaimLog``, ``RebootMarks`` and ``StartKeys``.
    """

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """Try to become the holder in one atomic write that stores ``nonce``.

        Without ``over``, succeed only if the lease is vacant. Otherwise ``over`` is the record of a dead holder:
        replace it only if it is unchanged (compare-and-swap on ``mark``).

        Return ``Held`` with a fence above all earlier ones, or else the current state of the lease. The granted ``ttl``
        may be shorter than requested. If the answer is lost, the host rebuilds the grant from a ``Seen``, with ``data``
        set to None. ``renew`` must accept such a grant.
        """

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """Extend the term atomically, if the record still belongs to ``grant`` (``grant.owns``). Never acquire.

        Store ``nonce`` and return ``Held``, or else return the current state of the lease.
        """

    async def observe(self) -> Observation:
        """Read the lease from the store. May wait for a change, as a watch does. Never return ``Held``."""

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Release the lease if ``grant`` owns it. Keep the fence, and store the ``returned`` run ids in that write."""


@runtime_checkable
class SupportsClose(Protocol):
    """A ``LeaseStore`` that holds connections."""

    async def aclose(self) -> None:
        """Close all connections within one second. The host calls this after the release, when the election ends.

        It must also work on a store that was never used or is already closed.
        """


@runtime_checkable
class ClaimLog(Protocol):
    """A ``LeaseStore`` with a numbered log that only the holder can append to (capability OCCURRENCE_CLAIMS).

    Records are immutable. Numbers are never reused, even after a trim.
    Raising ``StoreUnavailable`` from ``append`` is the same as returning ``Unknown``.
    """

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        """Create record ``number`` atomically, if it is absent and the term of ``grant`` is current.

        Identify the term by holder and fence, because renewals change the nonce. Trimmed numbers are ``Taken``.
        Check the term first: an ended term gets ``Fenced`` even if the record exists.
        """

    async def read(self, number: int) -> bytes | None:
        """Return record ``number``, or None if it does not exist."""

    async def span(self) -> Span:
        """Return the first and last record numbers."""

    async def trim(self, grant: Grant, first: int) -> None:
        """Delete a bounded number of records below ``first``, if the term of ``grant`` is current. Best effort."""

    async def put_entry(self, entry: bytes) -> None:
        """Replace this process's entry, which is its handover note. Empty bytes remove the entry."""

    async def entries(self) -> Sequence[bytes]:
        """Return the entries that all processes have stored with ``put_entry``.

        The store removes the entry of a dead process, between one ttl and one week after its last write.
        """


class Claims(Protocol):
    """The host's access to a claim log, tied to this process's term and serialized with its lease writes.

    It also has ``span``, ``trim``, ``put_entry`` and ``entries`` of ``ClaimLog``. No method takes a grant, and none
    raises. If the store does not answer, the result is ``Unknown`` or None.
    """

    @property
    def worst_handover(self) -> Seconds:
        """The longest time without a leader after a holder dies, provided that the store works."""

    @property
    def ttl(self) -> Seconds:
        """The time after which a process whose handover note has not changed counts as dead."""

    @property
    def term(self) -> HeldTerm | None:
        """The term that this process holds, even if its deadline has passed, or None."""

    async def append(self, number: int, record: bytes) -> Appended:
        """Call ``ClaimLog.append``. Return ``Fenced`` if this process holds no term."""

    async def read(self, number: int) -> tuple[bytes | None] | None:
        """Return the result of ``ClaimLog.read`` in a tuple, or None if the store did not answer."""

    async def span(self) -> Span | None: ...
    async def trim(self, first: int) -> None: ...
    async def put_entry(self, entry: bytes) -> None: ...
    async def entries(self) -> Sequence[bytes] | None: ...

    def give_back(self, run_ids: Sequence[str]) -> None:
        """Include these run ids in the write that releases the lease, so that the next holder may start them."""

    async def stand_down(self, seconds: Seconds) -> None:
        """Release the lease and do not compete for ``seconds``, so that a healthier node can take it.

        A node that has already stood down only shortens its wait.
        """


@runtime_checkable
class HasClaimLog(Protocol):
    """An ``Election`` whose property ``claims`` has the ``Claims`` of its store, or None without a claim log."""

    @property
    def claims(self) -> Claims | None:
        """The claim log, None when this election has none."""


@runtime_checkable
class RebootMarks(Protocol):
    """A ``LeaseStore`` that records @reboot runs per job-set id (capability REBOOT_MARKS)."""

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        """Return the names of the @reboot jobs that have run under this job-set id."""

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        """Mark the job as run. Return True only if the mark was created with this ``nonce``."""


@runtime_checkable
class StartKeys(Protocol):
    """A ``ClaimLog`` that also keeps the idempotency keys of manual starts, in 16 shards of opaque ASCII text.

    Every node reads and writes them, without holding the lease. They must outlive terms and processes. Calls may
    overlap with any other call.
    """

    @property
    def start_keys_limit(self) -> int:
        """The most bytes in one shard. Use 32 KiB unless the store lacks the space."""

    async def read_start_keys(self, shard: int) -> bytes:
        """Return the content of a shard, which is empty before its first write."""

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        """Write ``after`` atomically and durably if the shard holds ``before``. After False, the host reads again."""

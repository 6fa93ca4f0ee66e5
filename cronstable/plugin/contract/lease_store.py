"""Protocols of a lease store and its claim log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.lease import Appended, Grant, HeldTerm, Holder, Observation, Seen, Span


class LeaseStore(Protocol):
    """One lease in a shared store. Four coroutines; the host owns cadence, deadlines and judgement.

    Each call may be cancelled at its deadline. Only ``StoreUnavailable`` may be raised.
    """

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """Try to become the holder, in one atomic step; leave ``nonce`` as the mark of this write.

        ``over`` None: only if nobody holds the lease. ``over`` given: the host judged this record's holder dead; take
        its place only if the record still stands exactly so (compare-and-swap on ``mark``).
        Returns ``Held`` with a fence above every earlier one, or what stands in the way. The grant's ``ttl`` may be
        less than asked. The record must be this holder's to renew from then on, also through a grant that the host
        rebuilt from a ``Seen`` of it (``data`` is None then): that is how a lost answer is made good.
        """
        ...

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """Extend the term, in one atomic step, only if the record is still ``grant``'s own (``grant.owns``).

        ``Held`` with ``nonce`` as the new mark, or what stands there instead. Never acquires.
        """
        ...

    async def observe(self) -> Observation:
        """What stands in the store, read afresh; never ``Held``. May wait for a change (a watch, a long poll)."""
        ...

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Let go at once if the lease is still ours, keeping the fence; ``returned`` run ids go into the same write."""
        ...


@runtime_checkable
class ClaimLog(Protocol):
    """Optional side of a ``LeaseStore``, capability OCCURRENCE_CLAIMS: numbered appends bound to a term.

    Records are immutable and numbers are never used again, also after a trim. Only ``StoreUnavailable`` may be raised;
    from ``append`` it means what ``Unknown`` means.
    """

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        """Create record ``number`` only if it is absent and only while the term of ``grant`` holds, in one step.

        The term is told by holder and fence; a renewal may have changed the nonce since ``grant`` was taken. Numbers
        that were trimmed away are ``Taken``.
        """
        ...

    async def read(self, number: int) -> bytes | None:
        """Record ``number``, None when there is none."""
        ...

    async def span(self) -> Span:
        """Where the log begins and ends. A hint: what counts is whether a number can be created."""
        ...

    async def trim(self, grant: Grant, first: int) -> None:
        """Let go of records below ``first`` while the term of ``grant`` holds: best effort, a bounded piece of work."""
        ...

    async def put_entry(self, entry: bytes) -> None:
        """Replace this process's entry of unfinished runs; empty: remove it."""
        ...

    async def entries(self) -> Sequence[bytes]:
        """The entries of all processes."""
        ...


class Claims(Protocol):
    """The claim log as the host uses it: bound to the term of this process, one writer together with the lease.

    None of these raises: what the store cannot answer is ``Unknown`` or None.
    """

    @property
    def worst_handover(self) -> Seconds:
        """How long nobody may lead, in seconds, when a holder dies and the store works."""
        ...

    @property
    def ttl(self) -> Seconds:
        """How long an entry may stand still before its process counts as dead, in seconds."""
        ...

    @property
    def term(self) -> HeldTerm | None:
        """The term held now, whether or not its deadline has passed; None while there is none."""
        ...

    async def append(self, number: int, record: bytes) -> Appended:
        """See ``ClaimLog.append``; ``Fenced`` without a term."""
        ...

    async def read(self, number: int) -> tuple[bytes | None] | None:
        """What ``ClaimLog.read`` answered, in a tuple; None when it did not."""
        ...

    async def span(self) -> Span | None:
        """See ``ClaimLog.span``."""
        ...

    async def trim(self, first: int) -> None:
        """See ``ClaimLog.trim``."""
        ...

    async def put_entry(self, entry: bytes) -> None:
        """See ``ClaimLog.put_entry``; best effort."""
        ...

    async def entries(self) -> Sequence[bytes] | None:
        """See ``ClaimLog.entries``."""
        ...

    def give_back(self, run_ids: Sequence[str]) -> None:
        """Write these into the very write that releases the lease (claims.md 7)."""
        ...

    async def stand_down(self, seconds: Seconds) -> None:
        """Let go of the lease and do not ask for it again for so long, so that a fitter node may have it."""
        ...


@runtime_checkable
class HasClaimLog(Protocol):
    """Optional side of an ``Election`` on a store that keeps claims."""

    @property
    def claims(self) -> Claims | None:
        """The claim log, None when this election has none."""
        ...


@runtime_checkable
class RebootMarks(Protocol):
    """Optional side of a ``LeaseStore``, capability REBOOT_MARKS: @reboot runs, remembered per job-set id."""

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        """Names of the jobs marked under this id."""
        ...

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        """Create the mark; True only when this very call (this nonce) created it."""
        ...


# Older public name.
Claimant = HasClaimLog

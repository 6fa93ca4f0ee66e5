"""The contracts of a lease store and a claim log under faults. The fixture ``harness`` must return a ``LeaseHarness``.

The tests imitate network faults by ignoring an answer, repeating a call or making it late. The harness causes the
store faults. Two class attributes of a suite declare the optional methods of its harness:

- ``rolls_back`` (default True): the harness is a ``RollbackHarness``.
- ``expires_itself`` (default False): the harness is an ``ExpiryHarness``.

Set ``keeps_nonce = True`` if the backend has the capability KEEPS_NONCE.
"""

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import ClassVar, Protocol, cast, runtime_checkable

import pytest

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import Fenced, Grant, Held, LeaseRecord, Seen, StoreUnavailable, Taken, Vacant, Won
from cronstable.testing._key_contract import SHORT_TTLS, expect_kept, write_with_ttls
from cronstable.testing.claims_contract import OTHER, RECORD, log_of
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.lease_contract import (
    TTL,
    A,
    B,
    LeaseHarness,
    expect_held,
    expect_no_expiry,
    expect_seen,
    observe_held,
    read_record,
)


@runtime_checkable
class RollbackHarness(Protocol):
    """A harness that can restore its store from an older copy."""

    def rollback(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that, on exit, undoes all writes made inside it."""


@runtime_checkable
class ExpiryHarness(Protocol):
    """A harness for a store that removes a dead holder's record itself (the capability EXPIRES_ITSELF)."""

    async def expire_now(self) -> None:
        """Make the lease expire immediately."""


def _rebuild_grant(record: LeaseRecord) -> Grant:
    """Rebuild a grant from a record, as a process does when it recognises its own nonce."""
    return Grant(record.holder, record.fence, record.nonce, record.ttl, record.expires_at)


class _FaultContract(AsyncContractKit):
    """The settings that both fault suites share."""

    ttl: Seconds = TTL
    rolls_back: ClassVar[bool] = True
    expires_itself: ClassVar[bool] = False


class LeaseFaultContract(_FaultContract, suite=True):
    """The tests of a lease store under lost, late and repeated requests and outside changes to the lease."""

    keeps_nonce: ClassVar[bool] = False

    # -- network faults -----------------------------------------------------------------------------------------------

    async def test_an_acquisition_whose_answer_was_lost_is_shown_with_its_nonce_and_can_be_renewed(
        self, harness: LeaseHarness
    ) -> None:
        """After a lost answer, the holder can rebuild its grant from the record and renew it."""
        await harness.store().acquire(A, self.ttl, nonce="n1")
        record = expect_seen(await harness.store().observe())
        assert (record.holder, record.nonce) == (A, "n1")
        from_record = expect_held(await harness.store().renew(_rebuild_grant(record), nonce="n2"))
        assert from_record.fence == record.fence

    async def test_a_repeated_acquisition_gives_no_second_term(self, harness: LeaseHarness) -> None:
        store = harness.store()
        first = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        again = await store.acquire(A, self.ttl, nonce="n1")
        if isinstance(again, Held):
            assert again.grant.fence == first.fence, "the same request created a second term"
        else:
            assert expect_seen(again).fence == first.fence

    async def test_a_renewal_whose_answer_was_lost_is_no_loss(self, harness: LeaseHarness) -> None:
        """The holder keeps its term after the answer to a renewal was lost."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.renew(grant, nonce="n2")
        assert expect_held(await store.renew(replace(grant, tried=("n2",)), nonce="n3")).fence == grant.fence

    async def test_a_renewal_that_arrives_twice_does_no_harm(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        expect_held(await store.renew(grant, nonce="n2"))
        await store.renew(grant, nonce="n2")
        record = expect_seen(await harness.store().observe())
        assert (record.holder, record.fence, record.nonce) == (A, grant.fence, "n2")

    async def test_a_renewal_that_arrives_after_a_takeover_changes_nothing(self, harness: LeaseHarness) -> None:
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        new = expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen))
        assert not isinstance(await harness.store().renew(old, nonce="n3"), Held)
        record = expect_seen(await harness.store().observe())
        assert (record.holder, record.fence, record.nonce) == (B, new.fence, "n2")

    async def test_a_renewal_after_the_release_does_not_bring_the_lease_back(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        assert not isinstance(await store.renew(grant, nonce="n2"), Held)
        assert await harness.record() is None

    async def test_a_release_that_arrives_after_a_takeover_leaves_the_new_holder_alone(
        self, harness: LeaseHarness
    ) -> None:
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen))
        await harness.store().release(old, ("run-1",))
        assert (await read_record(harness)).holder == B

    async def test_a_release_that_arrives_twice_does_not_end_the_next_term(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        expect_held(await harness.store().acquire(B, self.ttl, nonce="n2"))
        await store.release(grant, ())
        assert (await read_record(harness)).holder == B

    async def test_a_takeover_by_a_stale_look_takes_nothing(self, harness: LeaseHarness) -> None:
        """A takeover based on an outdated observation fails."""
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        stale = await observe_held(harness.store())
        await harness.store().release(grant, ())
        newer = expect_held(await harness.store().acquire(B, self.ttl, nonce="n2"))
        assert not isinstance(await harness.store().acquire(A, self.ttl, nonce="n3", over=stale), Held)
        record = expect_seen(await harness.store().observe())
        assert (record.holder, record.fence) == (B, newer.fence)

    async def test_what_was_refused_during_an_outage_does_not_arrive_afterwards(self, harness: LeaseHarness) -> None:
        """An acquisition that failed unambiguously is not applied after the outage."""
        store = harness.store()
        async with harness.outage():
            with pytest.raises(StoreUnavailable) as caught:
                await store.acquire(A, self.ttl, nonce="n1")
        if not caught.value.ambiguous:
            assert await harness.record() is None
            assert isinstance(await harness.store().observe(), Vacant)

    # -- store faults -------------------------------------------------------------------------------------------------

    async def test_a_deleted_lease_is_not_renewed_into_being(self, harness: LeaseHarness) -> None:
        """A renewal does not recreate a deleted lease."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.delete()
        assert not isinstance(await store.renew(grant, nonce="n2"), Held)
        assert await harness.record() is None

    async def test_a_term_of_before_a_deletion_is_over_for_good(self, harness: LeaseHarness) -> None:
        """A grant from before a deletion can neither renew nor release the next term."""
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        await harness.delete()
        # A store may keep showing a deleted lease until it is taken over, because its holder may still act.
        seen = await harness.store().observe()
        over = seen if isinstance(seen, Seen) else None
        new = expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=over))
        assert new.fence >= old.fence
        assert not isinstance(await harness.store().renew(old, nonce="n3"), Held)
        await harness.store().release(old, ())
        record = await read_record(harness)
        assert (record.holder, record.nonce) == (B, "n2")

    async def test_an_edited_lease_is_believed_by_nobody_who_does_not_know_the_edit(
        self, harness: LeaseHarness
    ) -> None:
        """A corrupted lease cannot be renewed, released or acquired."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.garble()
        assert not isinstance(await store.renew(grant, nonce="n2"), Held)
        await store.release(grant, ())
        assert not isinstance(await harness.store().acquire(B, self.ttl, nonce="n3"), Held), "a release made it free"

    async def test_a_lease_that_ran_out_early_is_lost_for_its_holder(self, harness: LeaseHarness) -> None:
        """A lease that expired early cannot be renewed, and the next term has a higher fence."""
        if not self.expires_itself:
            assert not isinstance(harness, ExpiryHarness), "the harness can expire the lease: set expires_itself = True"
            return
        assert isinstance(harness, ExpiryHarness), "expires_itself needs a harness with expire_now"
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.expire_now()
        assert not isinstance(await store.renew(grant, nonce="n2"), Held)
        new = expect_held(await harness.store().acquire(B, self.ttl, nonce="n3"))
        assert new.fence > grant.fence

    async def test_a_lease_that_is_kept_too_long_is_not_taken_without_being_judged(self, harness: LeaseHarness) -> None:
        """Repeated acquisitions without ``over`` never win a lease that is still stored."""
        expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        for number in range(3):
            assert not isinstance(await harness.store().acquire(B, self.ttl, nonce=f"b{number}"), Held)

    async def test_a_lease_outlasts_its_ttl_in_real_time(self, harness: LeaseHarness) -> None:
        """Without EXPIRES_ITSELF, only the host decides that a holder is dead. No key of a ``CasStore`` expires."""
        if self.expires_itself:
            return
        holder, rival = harness.store(), harness.store()
        if not isinstance(rival, CasStore):
            await expect_no_expiry(holder, rival)
            return
        written = await write_with_ttls(cast(CasStore, harness.store()), SHORT_TTLS)
        await expect_no_expiry(holder, rival)
        await expect_kept(rival, written)

    async def test_a_store_that_was_rolled_back_gives_the_term_of_then_to_nobody_else(
        self, harness: LeaseHarness
    ) -> None:
        """After a rollback, neither the undone term nor a grant with a wrong nonce can renew."""
        if not self.rolls_back:
            assert not isinstance(harness, RollbackHarness), "the harness can roll back: leave rolls_back at True"
            return
        assert isinstance(harness, RollbackHarness), "rolls_back needs a harness with rollback, or to be set to False"
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        async with harness.rollback():
            seen = await observe_held(harness.store())
            new = expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen))
        assert not isinstance(await harness.store().renew(new, nonce="n3"), Held), "a rolled-back term was renewed"
        stranger = replace(old, nonce="n9", data=None)
        assert not isinstance(await harness.store().renew(stranger, nonce="n4"), Held)

    async def test_a_lease_that_was_restored_and_has_expired_shows_its_last_write(self, harness: LeaseHarness) -> None:
        """Nodes notice a restore by the nonce. A vacancy may lack it, but such a store hides restores."""
        if not isinstance(harness, RollbackHarness):
            return
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        grant = expect_held(await store.renew(grant, nonce="n2"))
        async with harness.rollback():
            expect_held(await store.renew(grant, nonce="n3"))
        if isinstance(harness, ExpiryHarness):
            await harness.expire_now()
        match await harness.store().observe():
            case Seen(record):
                assert record.nonce == "n2", "the store shows a write that the copy does not end with"
            case Vacant(nonce=None):
                assert not self.keeps_nonce, "the vacancy lacks the nonce of the last renewal in the copy"
            case Vacant(nonce=nonce):
                assert nonce == "n2", "the vacancy's nonce is not that of the last renewal in the copy"
            case other:
                pytest.fail(f"the restored lease is neither held nor vacant: {other}")


class ClaimFaultContract(_FaultContract, suite=True):
    """The tests of a claim log under lost, late and repeated appends and outside changes to the lease."""

    async def test_an_append_that_arrives_twice_lands_once(self, harness: LeaseHarness) -> None:
        """A repeated append writes one record."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        log = log_of(store)
        assert isinstance(await log.append(grant, 1, RECORD), Won)
        again = await log.append(grant, 1, RECORD)
        assert isinstance(again, Won) or again == Taken(RECORD)
        assert isinstance(await log.append(grant, 2, OTHER), Won)
        assert [await log.read(number) for number in (1, 2)] == [RECORD, OTHER]

    async def test_an_append_that_arrives_after_a_takeover_does_not_land(self, harness: LeaseHarness) -> None:
        """A late append of a replaced leader returns ``Fenced``."""
        store = harness.store()
        old = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        other = harness.store()
        new = expect_held(await other.acquire(B, self.ttl, nonce="n2", over=seen))
        assert await log_of(store).append(old, 1, RECORD) == Fenced()
        assert isinstance(await log_of(other).append(new, 1, OTHER), Won)
        assert await log_of(store).read(1) == OTHER

    async def test_an_append_that_arrives_after_the_release_does_not_land(self, harness: LeaseHarness) -> None:
        """A late append after a release returns ``Fenced``."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await log_of(store).append(grant, 1, RECORD)
        await store.release(grant, ())
        assert await log_of(store).append(grant, 2, OTHER) == Fenced()
        assert await log_of(harness.store()).read(2) is None

    async def test_an_append_under_a_deleted_or_edited_lease_does_not_land(self, harness: LeaseHarness) -> None:
        """An append fails if the lease is corrupted or deleted."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.garble()
        try:
            answer = await log_of(store).append(grant, 1, RECORD)
        except StoreUnavailable:
            answer = None
        assert not isinstance(answer, Won)
        await harness.delete()
        assert await log_of(store).append(grant, 1, RECORD) == Fenced()
        assert await log_of(harness.store()).read(1) is None

    async def test_an_append_that_was_refused_does_not_arrive_afterwards(self, harness: LeaseHarness) -> None:
        """An append that failed unambiguously is not applied after the outage, and can be retried."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        async with harness.outage():
            with pytest.raises(StoreUnavailable) as caught:
                await log_of(store).append(grant, 1, RECORD)
        if not caught.value.ambiguous:
            assert await log_of(harness.store()).read(1) is None
        settled = await log_of(store).append(grant, 1, RECORD)
        assert isinstance(settled, Won) or settled == Taken(RECORD)

    async def test_the_record_of_a_lost_answer_is_found_by_whoever_leads_next(self, harness: LeaseHarness) -> None:
        """The next leader reads a record even if its writer never got the answer."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await log_of(store).append(grant, 1, RECORD)
        seen = await observe_held(harness.store())
        other = harness.store()
        new = expect_held(await other.acquire(B, self.ttl, nonce="n2", over=seen))
        assert await log_of(other).read(1) == RECORD
        assert await log_of(other).append(new, 1, OTHER) == Taken(RECORD)

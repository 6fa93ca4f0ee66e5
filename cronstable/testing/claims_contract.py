"""The contract of a claim log, for lease stores with the capability OCCURRENCE_CLAIMS."""

from contextlib import suppress

import anyio
import pytest

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import Appended, Fenced, Grant, Held, Seen, StoreUnavailable, Taken, Won
from cronstable.plugin.contract.lease_store import ClaimLog, LeaseStore
from cronstable.testing._clock_checks import AgingHarness, expect_unix_time, much_later, outside_utc
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.lease_contract import (
    TTL,
    A,
    B,
    LeaseHarness,
    expect_held,
    observe_held,
    open_rival_unless_cas,
    take_lease,
)
from cronstable.testing.races import NO_PROCESS_LOCK, Races

RECORD = b'{"n":"nonce of a record"}'
OTHER = b'{"n":"another nonce"}'
_LARGEST_VALUE = 256 * 1024
_LARGEST_RECORD = 96 * 1024


def log_of(store: LeaseStore) -> ClaimLog:
    """Assert that the store implements ``ClaimLog``, and return it."""
    assert isinstance(store, ClaimLog), "OCCURRENCE_CLAIMS needs append, read, span, trim, put_entry and entries"
    return store


class ClaimLogContract(AsyncContractKit, suite=True):
    """The tests that every claim log must pass. The fixture ``harness`` must return a ``LeaseHarness``.

    Set ``lies_in_the_lease`` if the log is stored in the lease object and is deleted with it. The next log must then be
    empty and start at number 1, which tells the host that earlier claims are unknown.
    """

    ttl: Seconds = TTL
    lies_in_the_lease: bool = False

    async def leading(self, harness: LeaseHarness) -> tuple[LeaseStore, ClaimLog, Grant]:
        """Acquire the lease as node A. Return the store, its claim log and the grant."""
        store = harness.store()
        return store, log_of(store), expect_held(await store.acquire(A, self.ttl, nonce="n1"))

    async def succeeded(self, harness: LeaseHarness) -> tuple[ClaimLog, Grant]:
        """Take the lease over as node B. Return B's claim log and grant."""
        store = harness.store()
        seen = await observe_held(store)
        return log_of(store), expect_held(await store.acquire(B, self.ttl, nonce="n2", over=seen))

    async def test_there_is_no_log_at_first(self, harness: LeaseHarness) -> None:
        """A new store has an empty log."""
        _, log, _ = await self.leading(harness)
        span = await log.span()
        assert (span.first, span.last) == (0, 0)
        assert await log.read(1) is None

    async def test_a_record_is_read_as_it_was_written_by_all(self, harness: LeaseHarness) -> None:
        """Another handle reads each record byte for byte."""
        _, log, grant = await self.leading(harness)
        data = bytes(range(256)) * 16
        assert isinstance(await log.append(grant, 1, data), Won)
        assert isinstance(await log.append(grant, 2, RECORD), Won)
        other = log_of(harness.store())
        assert [await other.read(number) for number in (1, 2, 3)] == [data, RECORD, None]
        span = await other.span()
        assert (span.first, span.last) == (1, 2)

    async def test_a_cas_store_holds_the_largest_values(self, harness: LeaseHarness) -> None:
        """A ``CasStore`` holds a claim record of 96 KiB, and holds and compares a value of 256 KiB."""
        store, log, grant = await self.leading(harness)
        if not isinstance(store, CasStore):
            return
        record = RECORD.rjust(_LARGEST_RECORD)
        assert isinstance(await log.append(grant, 1, record), Won)
        stored = await log_of(harness.store()).read(1) or b""
        assert len(stored) == len(record), f"The store has truncated {len(record)} bytes to {len(stored)}."
        assert stored == record
        # The two values differ only at their ends.
        first, second = RECORD.rjust(_LARGEST_VALUE), OTHER.rjust(_LARGEST_VALUE)
        assert await store.swap("large", None, first, {})
        assert not await store.swap("large", second, RECORD, {})
        assert await store.swap("large", first, second, {})
        assert await store.get(["large"]) == {"large": second}

    async def test_a_number_is_taken_once_and_for_all(self, harness: LeaseHarness) -> None:
        """An append to a used number returns ``Taken`` with the first record."""
        _, log, grant = await self.leading(harness)
        assert isinstance(await log.append(grant, 1, RECORD), Won)
        assert await log.append(grant, 1, OTHER) == Taken(RECORD)
        assert await log.read(1) == RECORD

    async def test_an_append_that_is_sent_again_is_known_by_its_bytes(self, harness: LeaseHarness) -> None:
        """A repeated append returns ``Won``, or ``Taken`` with the same bytes."""
        _, log, grant = await self.leading(harness)
        await log.append(grant, 1, RECORD)
        again = await log.append(grant, 1, RECORD)
        assert isinstance(again, Won) or again == Taken(RECORD)
        assert await log.read(2) is None

    async def test_a_renewal_in_between_does_not_end_the_term(self, harness: LeaseHarness) -> None:
        """A grant from before a renewal can still append."""
        store, log, grant = await self.leading(harness)
        expect_held(await store.renew(grant, nonce="n9"))
        assert isinstance(await log.append(grant, 1, RECORD), Won)

    async def test_appending_does_not_disturb_the_lease(self, harness: LeaseHarness) -> None:
        """The lease can be renewed after an append and an entry."""
        store, log, grant = await self.leading(harness)
        await log.append(grant, 1, RECORD)
        await log.put_entry(b"entry")
        expect_held(await store.renew(grant, nonce="n9"))

    async def test_a_term_that_was_taken_over_appends_nothing(self, harness: LeaseHarness) -> None:
        """An append after a takeover returns ``Fenced``."""
        _, log, old = await self.leading(harness)
        await log.append(old, 1, RECORD)
        successor, grant = await self.succeeded(harness)
        assert await log.append(old, 2, OTHER) == Fenced()
        assert await successor.read(2) is None
        assert isinstance(await successor.append(grant, 2, RECORD), Won)

    async def test_an_ended_term_is_fenced_even_at_a_used_number(self, harness: LeaseHarness) -> None:
        """``Fenced`` is answered before ``Taken``, so that a replaced leader learns that its term has ended."""
        _, log, old = await self.leading(harness)
        await log.append(old, 1, RECORD)
        successor, grant = await self.succeeded(harness)
        await successor.append(grant, 2, OTHER)
        assert await log.append(old, 2, RECORD) == Fenced()
        assert await log.append(old, 1, OTHER) == Fenced()

    async def test_appends_in_two_threads_never_both_win(self, harness: LeaseHarness) -> None:
        """An append checks its number and writes the record in one atomic step."""
        problem = f"Two records won the same number. {NO_PROCESS_LOCK}"
        async with open_rival_unless_cas(harness) as rival:
            _, log, grant = await self.leading(harness)
            clone = log_of(rival)
            for _ in (races := Races(log)):
                number = (await log.span()).last + 1
                answers = await races.run(log.append(grant, number, RECORD), clone.append(grant, number, OTHER))
                assert not all(isinstance(answer, Won) for answer in answers), problem

    async def test_an_append_in_another_thread_never_lands_after_a_takeover(self, harness: LeaseHarness) -> None:
        """An append checks the term and writes the record in one atomic step."""
        one, two = harness.store(), harness.store()

        async def take_over_and_miss(seen: Seen, number: int, nonce: str) -> bool:
            taken = await two.acquire(B, self.ttl, nonce=nonce, over=seen)
            return isinstance(taken, Held) and await log_of(two).read(number) is None

        for turn in (races := Races(one)):
            grant = await take_lease(one, self.ttl, f"a{turn}")
            seen, number = await observe_held(two), (await log_of(one).span()).last + 1
            answer, missed = await races.run(
                log_of(one).append(grant, number, RECORD), take_over_and_miss(seen, number, f"b{turn}")
            )
            assert not (missed and isinstance(answer, Won)), "a record was written after the successor read the log"

    async def test_a_term_that_was_released_appends_nothing(self, harness: LeaseHarness) -> None:
        """An append after a release returns ``Fenced``."""
        store, log, grant = await self.leading(harness)
        await store.release(grant, ())
        assert await log.append(grant, 1, RECORD) == Fenced()
        assert await log.read(1) is None

    async def test_a_new_term_of_the_same_process_is_another_one(self, harness: LeaseHarness) -> None:
        """An old grant is fenced even if the same process holds the lease again."""
        store, log, old = await self.leading(harness)
        await store.release(old, ())
        new = expect_held(await store.acquire(A, self.ttl, nonce="n2"))
        assert await log.append(old, 1, RECORD) == Fenced()
        assert isinstance(await log.append(new, 1, RECORD), Won)

    async def test_a_deleted_lease_appends_nothing(self, harness: LeaseHarness) -> None:
        """An append after the lease was deleted returns ``Fenced``."""
        _, log, grant = await self.leading(harness)
        await harness.delete()
        assert await log.append(grant, 1, RECORD) == Fenced()

    async def test_the_log_outlives_the_term_and_the_lease(self, harness: LeaseHarness) -> None:
        """Deleting the lease keeps the whole log, or removes all of it with ``lies_in_the_lease``."""
        _, log, grant = await self.leading(harness)
        await log.append(grant, 1, RECORD)
        await harness.delete()
        other = harness.store()
        # Some stores show a deleted lease for as long as its holder may act on it.
        shown = await other.observe()
        expect_held(await other.acquire(B, self.ttl, nonce="n2", over=shown if isinstance(shown, Seen) else None))
        span = await log_of(other).span()
        if self.lies_in_the_lease:
            assert (await log_of(other).read(1), span.first, span.last) == (None, 0, 0)
        else:
            assert (await log_of(other).read(1), span.first, span.last) == (RECORD, 1, 1)

    async def test_the_log_outlives_a_release(self, harness: LeaseHarness) -> None:
        store, log, grant = await self.leading(harness)
        await log.append(grant, 1, RECORD)
        await store.release(grant, ())
        other = harness.store()
        second = expect_held(await other.acquire(B, self.ttl, nonce="n2"))
        assert await log_of(other).read(1) == RECORD
        assert isinstance(await log_of(other).append(second, 2, OTHER), Won)

    async def test_of_many_appends_of_one_number_exactly_one_lands(self, harness: LeaseHarness) -> None:
        """Exactly one of several concurrent appends to a number wins."""
        _, log, grant = await self.leading(harness)
        answers: list[Appended] = []

        async def append(mark: int) -> None:
            answers.append(await log.append(grant, 1, b"record %d" % mark))

        async with anyio.create_task_group() as tasks:
            for mark in range(5):
                tasks.start_soon(append, mark)
        landed = await log.read(1)
        assert sum(isinstance(answer, Won) for answer in answers) == 1
        assert [answer for answer in answers if not isinstance(answer, Won)] == [Taken(landed or b"")] * 4

    async def test_trimmed_numbers_are_gone_and_not_free(self, harness: LeaseHarness) -> None:
        """A trimmed record number cannot be written again."""
        _, log, grant = await self.leading(harness)
        for number in range(1, 8):
            await log.append(grant, number, b"record %d" % number)
        await log.trim(grant, 5)
        assert [await log.read(number) for number in (5, 7)] == [b"record 5", b"record 7"]
        span = await log_of(harness.store()).span()
        assert (span.first, span.last) == (5, 7)
        assert isinstance(await log.append(grant, 2, OTHER), Taken)
        assert await log.read(2) != OTHER
        assert isinstance(await log.append(grant, 8, OTHER), Won)

    async def test_a_term_that_is_over_trims_nothing(self, harness: LeaseHarness) -> None:
        """A replaced leader cannot trim the log."""
        _, log, old = await self.leading(harness)
        for number in range(1, 4):
            await log.append(old, number, RECORD)
        successor, _ = await self.succeeded(harness)
        await log.trim(old, 3)
        assert [await successor.read(number) for number in (1, 2, 3)] == [RECORD] * 3

    async def test_the_store_tells_its_own_clock(self, harness: LeaseHarness) -> None:
        """``span`` and ``append`` report the store's Unix time in seconds."""
        store, log, grant = await self.leading(harness)
        with outside_utc():
            first = (await log.span()).at
            won = await log.append(grant, 1, RECORD)
        assert isinstance(won, Won)
        assert first is not None, "span() must report the store's time, or the log is never trimmed"
        assert won.at is not None
        assert abs(won.at - first) < 600
        expect_unix_time(first, store)

    async def test_a_record_outlives_many_ttls(self, harness: LeaseHarness) -> None:
        """Only ``trim`` removes a record."""
        _, log, grant = await self.leading(harness)
        await log.append(grant, 1, RECORD)
        other = log_of(harness.store())
        async with much_later(harness):
            with suppress(StoreUnavailable):  # Credentials may have expired.
                assert await other.read(1) == RECORD, "A record has expired, so its job can run again."

    async def test_each_process_has_one_entry(self, harness: LeaseHarness) -> None:
        one, two = log_of(harness.store()), log_of(harness.store())
        await one.put_entry(b"one")
        await two.put_entry(b"two")
        await one.put_entry(b"one again")
        assert sorted(await two.entries()) == [b"one again", b"two"]
        await two.put_entry(b"")
        assert list(await one.entries()) == [b"one again"]

    async def test_the_entry_of_a_dead_process_is_removed_within_a_week(self, harness: LeaseHarness) -> None:
        """The store removes an entry that is no longer refreshed, and keeps the others."""
        if not isinstance(harness, AgingHarness):
            return
        dead, store = harness.store(), harness.store()
        log = log_of(store)
        await log_of(dead).put_entry(b"dead")
        assert list(await log.entries()) == [b"dead"]
        for number in (1, 2):
            await harness.pass_time(3.6 * 86400)
            # A store may clean up in any of these calls.
            grant = await take_lease(store, self.ttl, f"n{number}")
            await log.append(grant, number, RECORD)
            await log.trim(grant, number)
            await log.put_entry(b"alive")
        assert list(await log.entries()) == [b"alive"]

    async def test_entries_need_no_lease_and_outlive_it(self, harness: LeaseHarness) -> None:
        """A process can write its entry after it has released the lease."""
        store, log, grant = await self.leading(harness)
        await log.put_entry(b"still draining")
        await store.release(grant, ())
        await log.put_entry(b"still draining, refreshed")
        assert list(await log_of(harness.store()).entries()) == [b"still draining, refreshed"]

    async def test_an_outage_is_unavailable_and_nothing_else(self, harness: LeaseHarness) -> None:
        """Calls during an outage raise ``StoreUnavailable``."""
        _, log, grant = await self.leading(harness)
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await log.append(grant, 1, RECORD)
            with pytest.raises(StoreUnavailable):
                await log.read(1)
            with pytest.raises(StoreUnavailable):
                await log.span()
            with pytest.raises(StoreUnavailable):
                await log.entries()
        assert isinstance(await log.append(grant, 1, RECORD), Won)

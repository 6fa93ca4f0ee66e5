"""The contract of a lease store. A backend author subclasses ``LeaseStoreContract`` and gives it one fixture.

    class TestMyLease(LeaseStoreContract):
        @pytest.fixture
        def harness(self, tmp_path):
            return MyHarness(tmp_path)          # a LeaseHarness, see below

Each test runs on a new, empty lease and on the real event loop.
"""

import itertools
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import replace
from typing import Protocol, runtime_checkable

import anyio
import pytest

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Observation, Seen, StoreUnavailable, Vacant
from cronstable.plugin.contract.lease_store import LeaseStore, SupportsClose
from cronstable.system.clock import SystemClock
from cronstable.testing._clock_checks import stepped_clocks, wait_in_real_time
from cronstable.testing._entry_point import EntryPointContract
from cronstable.testing._key_contract import KeyContract
from cronstable.testing._loop_contract import EventLoopContract
from cronstable.testing._swap_contract import SwapContract
from cronstable.testing.clock import until
from cronstable.testing.history import record_event
from cronstable.testing.races import NO_PROCESS_LOCK, Races, real_threads
from cronstable.testing.rival import open_rival

TTL: Seconds = 15.0
A = Holder("node-a", "aaaaaaaaaaaa")
B = Holder("node-b", "bbbbbbbbbbbb")
_TWO_HOLDERS = f"Two nodes hold the lease. {NO_PROCESS_LOCK}"


class LeaseHarness(Protocol):
    """Access to one lease for the contract tests. Only ``store`` may use the code under test."""

    def store(self) -> LeaseStore:
        """Return a new handle on the lease, as a separate process would have."""

    async def record(self) -> LeaseRecord | None:
        """Read the record directly from the store, or return None if the lease is free. ``mark`` may be empty."""

    async def delete(self) -> None:
        """Remove the lease as an operator would."""

    async def garble(self) -> None:
        """Overwrite the lease with invalid data."""

    def outage(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager inside which the store is unavailable to all handles."""


@runtime_checkable
class SilenceHarness(Protocol):
    """A harness whose server can go silent. ``TcpProxy`` does this for any server."""

    def silence(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager inside which no request is answered. Afterwards, only new connections work."""


@runtime_checkable
class ConnectionHarness(Protocol):
    """A harness that can count connections."""

    def connections(self) -> int:
        """Return the number of connections that the handles hold open."""


async def expect_no_expiry(holder: LeaseStore, rival: LeaseStore) -> None:
    """Assert that a lease outlasts its ttl in real time. This exposes a server clock that no test can step."""
    try:
        answer = await holder.acquire(A, 0.05, nonce="n1")
    except StoreUnavailable, ValueError:
        # The host never asks for so short a lease, so a store may refuse it.
        return
    if isinstance(answer, Held):
        record_event("node-a has acquired a lease of 0.05 s")
        wait_in_real_time(1.1)  # Some clocks count whole seconds.
        problem = "the store ended a lease by its own clock, so a step of that clock elects a second leader"
        assert not isinstance(await rival.observe(), Vacant), problem
        assert not isinstance(await rival.acquire(B, TTL, nonce="n2"), Held), problem


def open_rival_unless_cas(harness: LeaseHarness) -> AbstractAsyncContextManager[LeaseStore]:
    """Save the cost of a process for a ``CasStore``. The races of its ``swap`` have a rival in another process."""
    store = harness.store()
    return nullcontext(store) if isinstance(store, CasStore) else open_rival(harness.store)


async def take_lease(store: LeaseStore, ttl: Seconds, nonce: str) -> Grant:
    """Start a new term of node A, whether or not the lease is held."""
    current = await store.observe()
    return expect_held(await store.acquire(A, ttl, nonce=nonce, over=current if isinstance(current, Seen) else None))


def expect_held(answer: Observation) -> Grant:
    """Assert that the answer is ``Held``, and return its grant."""
    assert isinstance(answer, Held), f"expected to hold the lease, but the store returned {answer}"
    return answer.grant


def expect_seen(answer: Observation) -> LeaseRecord:
    """Assert that the answer is ``Seen``, and return its record."""
    assert isinstance(answer, Seen), f"expected to see a record, but the store returned {answer}"
    return answer.record


async def observe_held(store: LeaseStore) -> Seen:
    """Observe a lease that must have a holder. Pass the result as ``over`` to take the lease over."""
    seen = await store.observe()
    assert isinstance(seen, Seen), f"expected to see a record, but the store returned {seen}"
    return seen


async def read_record(harness: LeaseHarness) -> LeaseRecord:
    """Read the record directly from the store, and assert that there is one."""
    record = await harness.record()
    assert record is not None, "expected a record, but the lease is free"
    return record


class LeaseStoreContract(KeyContract, SwapContract, EventLoopContract, EntryPointContract, suite=True):
    """The tests that every lease store must pass. They request leases of ``ttl`` seconds and end well within that.

    For a ``CasStore``, they also test ``get`` and ``swap`` themselves.
    """

    ttl: Seconds = TTL

    # -- vacant, held -------------------------------------------------------------------------------------------------

    async def test_an_empty_store_is_vacant(self, harness: LeaseHarness) -> None:
        assert isinstance(await harness.store().observe(), Vacant)
        assert await harness.record() is None

    async def test_a_free_lease_goes_to_who_asks(self, harness: LeaseHarness) -> None:
        """Acquiring a free lease succeeds and stores the holder, the nonce and the fence."""
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        assert (grant.holder, grant.nonce, grant.tried) == (A, "n1", ())
        assert 0 < grant.ttl <= self.ttl
        stored = await read_record(harness)
        assert (stored.holder, stored.nonce, stored.fence) == (A, "n1", grant.fence)

    async def test_a_held_lease_is_not_given_to_another(self, harness: LeaseHarness) -> None:
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        record = expect_seen(await harness.store().acquire(B, self.ttl, nonce="n2"))
        assert (record.holder, record.fence, record.nonce) == (A, grant.fence, "n1")
        stored = await read_record(harness)
        assert (stored.holder, stored.nonce) == (A, "n1")

    async def test_a_holder_that_asks_again_is_shown_its_own_record(self, harness: LeaseHarness) -> None:
        """A second acquisition by the holder returns its record and starts no new term."""
        store = harness.store()
        expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        assert expect_seen(await store.acquire(A, self.ttl, nonce="n2")).nonce == "n1"

    async def test_of_many_that_ask_at_once_exactly_one_wins(self, harness: LeaseHarness) -> None:
        """Exactly one of several concurrent acquisitions succeeds."""
        answers: list[Observation] = []

        async def acquire(number: int) -> None:
            me = Holder(f"node-{number}", f"{number:012x}")
            answers.append(await harness.store().acquire(me, self.ttl, nonce=f"n{number}"))

        async with anyio.create_task_group() as tasks:
            for number in range(6):
                tasks.start_soon(acquire, number)
        winners = [answer.grant for answer in answers if isinstance(answer, Held)]
        assert len(winners) == 1
        assert (await read_record(harness)).holder == winners[0].holder

    async def test_a_name_may_hold_any_character(self, harness: LeaseHarness) -> None:
        """A holder's name is stored unchanged, whatever characters it contains."""
        odd = Holder('a#b "c" \\ 日本 {x}', "cccccccccccc")
        expect_held(await harness.store().acquire(odd, self.ttl, nonce="n1"))
        assert expect_seen(await harness.store().observe()).holder == odd

    async def test_the_record_keeps_the_ttl_that_was_granted(self, harness: LeaseHarness) -> None:
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        assert expect_seen(await harness.store().observe()).ttl == grant.ttl

    # -- observe ------------------------------------------------------------------------------------------------------

    async def test_observing_shows_what_stands_there_and_never_grants(self, harness: LeaseHarness) -> None:
        """``observe`` returns ``Seen`` even to the holder, never ``Held``."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        record = expect_seen(await store.observe())
        assert (record.holder, record.fence, record.nonce) == (A, grant.fence, "n1")
        assert grant.owns(record)

    async def test_another_handles_write_is_seen_at_once(self, harness: LeaseHarness) -> None:
        watcher, holder = harness.store(), harness.store()
        assert isinstance(await watcher.observe(), Vacant)
        grant = expect_held(await holder.acquire(A, self.ttl, nonce="n1"))
        assert expect_seen(await watcher.observe()).nonce == "n1"
        expect_held(await holder.renew(grant, nonce="n2"))
        assert expect_seen(await watcher.observe()).nonce == "n2"

    async def test_the_mark_moves_with_every_write_and_not_without(self, harness: LeaseHarness) -> None:
        """A record's version mark changes with each write, and only then."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        first = expect_seen(await store.observe())
        assert expect_seen(await harness.store().observe()) == first
        expect_held(await store.renew(grant, nonce="n2"))
        second = expect_seen(await store.observe())
        assert (first.mark, first.nonce) != (second.mark, second.nonce)
        if first.mark or second.mark:
            assert first.mark != second.mark

    # -- renew --------------------------------------------------------------------------------------------------------

    async def test_a_renewal_keeps_the_term_and_moves_the_nonce(self, harness: LeaseHarness) -> None:
        """A renewal keeps the fence and stores the new nonce."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        renewed = expect_held(await store.renew(grant, nonce="n2"))
        assert (renewed.holder, renewed.fence, renewed.nonce) == (A, grant.fence, "n2")
        stored = await read_record(harness)
        assert (stored.nonce, stored.fence) == ("n2", grant.fence)

    async def test_a_term_can_be_renewed_many_times(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n0"))
        for number in range(1, 8):
            grant = expect_held(await store.renew(grant, nonce=f"n{number}"))
        assert expect_seen(await harness.store().observe()).nonce == "n7"

    async def test_a_renewal_whose_answer_was_lost_is_recognised_by_its_nonce(self, harness: LeaseHarness) -> None:
        """A renewal succeeds if the stored nonce is in the grant's ``tried``."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        expect_held(await store.renew(grant, nonce="n2"))
        unsure = replace(grant, tried=("n2",))
        assert expect_held(await store.renew(unsure, nonce="n3")).nonce == "n3"

    async def test_a_nonce_that_is_not_ours_stops_the_renewal(self, harness: LeaseHarness) -> None:
        """A renewal fails after a clone of the holder has written another nonce."""
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        expect_held(await harness.store().renew(grant, nonce="clone"))
        record = expect_seen(await harness.store().renew(grant, nonce="n2"))
        assert record.nonce == "clone"
        assert (await read_record(harness)).nonce == "clone"

    async def test_the_same_name_under_another_token_is_somebody_else(self, harness: LeaseHarness) -> None:
        """Holders with the same name and different tokens are different holders."""
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        twin = Holder(A.name, "dddddddddddd")
        seen = await observe_held(harness.store())
        expect_held(await harness.store().acquire(twin, self.ttl, nonce="n2", over=seen))
        assert expect_seen(await harness.store().renew(old, nonce="n3")).holder == twin

    async def test_a_deleted_lease_is_not_renewed(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.delete()
        assert isinstance(await store.renew(grant, nonce="n2"), Vacant)
        assert await harness.record() is None

    async def test_a_released_lease_is_not_renewed(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        assert not isinstance(await store.renew(grant, nonce="n2"), Held)
        assert await harness.record() is None

    async def test_a_grant_rebuilt_from_the_record_can_be_renewed(self, harness: LeaseHarness) -> None:
        await harness.store().acquire(A, self.ttl, nonce="n1")
        store = harness.store()
        record = expect_seen(await store.observe())
        rebuilt = Grant(record.holder, record.fence, record.nonce, record.ttl, record.expires_at)
        assert expect_held(await store.renew(rebuilt, nonce="n2")).nonce == "n2"

    # -- release ------------------------------------------------------------------------------------------------------

    async def test_a_release_frees_the_lease_at_once(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        assert isinstance(await harness.store().observe(), Vacant)
        expect_held(await harness.store().acquire(B, self.ttl, nonce="n2"))

    async def test_a_release_after_a_lost_answer_works_all_the_same(self, harness: LeaseHarness) -> None:
        """A release succeeds if the stored nonce is in the grant's ``tried``."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        expect_held(await store.renew(grant, nonce="n2"))
        await store.release(replace(grant, tried=("n2",)), ())
        assert isinstance(await harness.store().observe(), Vacant)

    async def test_releasing_twice_does_no_harm(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        await store.release(grant, ())
        expect_held(await store.acquire(A, self.ttl, nonce="n2"))

    async def test_a_term_that_is_over_cannot_release_its_successors(self, harness: LeaseHarness) -> None:
        """A replaced leader cannot release the lease of its successor."""
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen))
        await harness.store().release(old, ())
        assert expect_seen(await harness.store().observe()).holder == B

    async def test_returned_run_ids_reach_the_successor_once(self, harness: LeaseHarness) -> None:
        """Run ids returned with a release are visible until the next term, and not after it."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ("run-1", "run-2"))
        vacant = await harness.store().observe()
        assert isinstance(vacant, Vacant)
        assert tuple(vacant.returned) == ("run-1", "run-2")
        second = expect_held(await store.acquire(B, self.ttl, nonce="n2"))
        await store.release(second, ())
        vacant = await harness.store().observe()
        assert isinstance(vacant, Vacant)
        assert tuple(vacant.returned) == ()

    # -- takeover -----------------------------------------------------------------------------------------------------

    async def test_a_record_that_still_stands_can_be_taken_over(self, harness: LeaseHarness) -> None:
        """A takeover of an unchanged record succeeds with a higher fence."""
        old = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        new = expect_held(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen))
        assert new.fence > old.fence
        assert expect_seen(await harness.store().renew(old, nonce="n3")).holder == B

    async def test_a_record_that_was_renewed_meanwhile_cannot_be_taken_over(self, harness: LeaseHarness) -> None:
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        expect_held(await harness.store().renew(grant, nonce="n2"))
        assert expect_seen(await harness.store().acquire(B, self.ttl, nonce="n3", over=seen)).nonce == "n2"
        assert (await read_record(harness)).holder == A

    async def test_a_takeover_of_what_is_gone_takes_nothing(self, harness: LeaseHarness) -> None:
        """A takeover of a lease that was released in the meantime returns ``Vacant``."""
        grant = expect_held(await harness.store().acquire(A, self.ttl, nonce="n1"))
        seen = await observe_held(harness.store())
        await harness.store().release(grant, ())
        assert isinstance(await harness.store().acquire(B, self.ttl, nonce="n2", over=seen), Vacant)
        assert await harness.record() is None

    async def test_of_many_takeovers_at_once_exactly_one_wins(self, harness: LeaseHarness) -> None:
        """Exactly one of several concurrent takeovers succeeds."""
        await harness.store().acquire(A, self.ttl, nonce="n0")
        seen = await observe_held(harness.store())
        answers: list[Observation] = []

        async def challenge(number: int) -> None:
            me = Holder(f"node-{number}", f"{number:012x}")
            answers.append(await harness.store().acquire(me, self.ttl, nonce=f"n{number}", over=seen))

        async with anyio.create_task_group() as tasks:
            for number in range(1, 6):
                tasks.start_soon(challenge, number)
        assert sum(isinstance(answer, Held) for answer in answers) == 1

    # -- races --------------------------------------------------------------------------------------------------------

    async def test_acquisitions_in_two_threads_never_both_win(self, harness: LeaseHarness) -> None:
        """An acquisition checks and writes the lease in one atomic step."""
        one = harness.store()
        async with open_rival_unless_cas(harness) as two:
            for turn in (races := Races(one)):
                answers = await races.run(
                    one.acquire(A, self.ttl, nonce=f"a{turn}"), two.acquire(B, self.ttl, nonce=f"b{turn}")
                )
                assert not all(isinstance(answer, Held) for answer in answers), _TWO_HOLDERS
                await one.release(await take_lease(one, self.ttl, f"n{turn}"), ())

    async def test_a_renewal_and_a_takeover_in_two_threads_never_both_win(self, harness: LeaseHarness) -> None:
        """A renewal and a takeover each check and write the lease in one atomic step."""
        one = harness.store()
        async with open_rival(harness.store) as two:
            for order in (1, -1):
                for turn in (races := Races(one)):
                    grant = await take_lease(one, self.ttl, f"n{order * turn}")
                    seen = await observe_held(two)
                    renewal = one.renew(grant, nonce=f"a{order * turn}")
                    takeover = two.acquire(B, self.ttl, nonce=f"b{order * turn}", over=seen)
                    answers = await races.run(*[renewal, takeover][::order])
                    assert not all(isinstance(answer, Held) for answer in answers), _TWO_HOLDERS

    async def test_a_release_in_another_thread_never_undoes_a_takeover(self, harness: LeaseHarness) -> None:
        """A release checks and writes the lease in one atomic step."""
        one, two = harness.store(), harness.store()
        for turn in (races := Races(one)):
            grant = await take_lease(one, self.ttl, f"n{turn}")
            seen = await observe_held(two)
            _, taken = await races.run(one.release(grant, ()), two.acquire(B, self.ttl, nonce=f"b{turn}", over=seen))
            if isinstance(taken, Held):
                assert (await read_record(harness)).holder == B

    # -- fences -------------------------------------------------------------------------------------------------------

    async def test_the_fence_grows_with_every_term_however_the_last_one_ended(self, harness: LeaseHarness) -> None:
        """The fence increases after a takeover, a release and a deletion."""
        store = harness.store()
        fences = []
        for number in range(8):
            over = await observe_held(store) if number % 3 == 1 else None
            holder = (A, B)[number % 2]
            grant = expect_held(await store.acquire(holder, self.ttl, nonce=f"n{number}", over=over))
            fences.append(grant.fence)
            if number % 3 == 1:
                await store.release(grant, ())
            elif number % 3 == 2:
                await harness.delete()
        assert all(later > earlier for earlier, later in itertools.pairwise(fences)), fences

    async def test_a_vacant_lease_remembers_its_fence_after_a_release(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await store.release(grant, ())
        vacant = await harness.store().observe()
        assert isinstance(vacant, Vacant)
        assert vacant.fence is not None
        assert vacant.fence >= grant.fence

    # -- failures -----------------------------------------------------------------------------------------------------

    async def test_garbage_is_neither_free_nor_ours(self, harness: LeaseHarness) -> None:
        """A corrupted lease is not reported as vacant, and cannot be acquired or renewed."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await harness.garble()
        assert not isinstance(await harness.store().observe(), Vacant | Held)
        assert not isinstance(await harness.store().acquire(B, self.ttl, nonce="n2"), Held)
        assert not isinstance(await store.renew(grant, nonce="n3"), Held)

    async def test_a_store_that_is_down_says_unavailable_and_nothing_else(self, harness: LeaseHarness) -> None:
        """Calls during an outage raise ``StoreUnavailable``."""
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await observe_held(store)
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await store.observe()
            with pytest.raises(StoreUnavailable):
                await store.renew(grant, nonce="n2")
            with pytest.raises(StoreUnavailable):
                await store.acquire(B, self.ttl, nonce="n3")
            with pytest.raises(StoreUnavailable):
                await store.release(grant, ())

    async def test_after_an_outage_the_same_handle_works_again(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await store.renew(grant, nonce="n2")
        unsure = replace(grant, tried=("n2",))
        assert expect_held(await store.renew(unsure, nonce="n3")).nonce == "n3"

    async def test_a_step_of_the_stores_clock_frees_no_lease(self, harness: LeaseHarness) -> None:
        """A lease stays with its holder when the store's wall clock steps."""
        holder, rival = harness.store(), harness.store()
        expect_held(await holder.acquire(A, self.ttl, nonce="n1"))
        for step in (3600.0, -3600.0):
            async with stepped_clocks(harness, step):
                await observe_held(rival)
                expect_seen(await rival.acquire(B, self.ttl, nonce=f"b{step:g}"))

    async def test_a_handle_recovers_from_a_silent_server(self, harness: LeaseHarness) -> None:
        """A handle works again within one ttl after a silent server returns on new connections."""
        if not isinstance(harness, SilenceHarness):
            return
        store = harness.store()
        with real_threads():
            expect_held(await store.acquire(A, self.ttl, nonce="n1"))
            async with harness.silence():
                # More calls than a lane has threads.
                for _ in range(3):
                    start = anyio.current_time()
                    with anyio.move_on_after(0.1), suppress(StoreUnavailable):
                        await store.observe()
                    assert anyio.current_time() - start < TTL / 3, "a call ignored its cancellation"
            with anyio.move_on_after(self.ttl):
                while True:
                    with anyio.move_on_after(self.ttl / 6), suppress(StoreUnavailable):
                        await store.observe()
                        return
                    await SystemClock().sleep(self.ttl / 30)
        pytest.fail("the handle did not recover: discard a connection whose call was cancelled or timed out")

    async def test_a_closed_handle_leaves_no_connection_open(self, harness: LeaseHarness) -> None:
        """A store that keeps connections closes them in ``aclose``, which may be called twice or before any use."""
        if not isinstance(harness, ConnectionHarness):
            return
        before = harness.connections()
        store = harness.store()
        await store.release(expect_held(await store.acquire(A, self.ttl, nonce="n1")), ())
        for handle in (store, store, harness.store()):
            if isinstance(handle, SupportsClose):
                await handle.aclose()
        await until(lambda: harness.connections() <= before, within=self.ttl, what="'all connections are closed'")

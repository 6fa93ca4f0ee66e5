"""The contract of @reboot marks, for lease stores with the capability REBOOT_MARKS."""

import anyio
import pytest

from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, StoreUnavailable
from cronstable.plugin.contract.lease_store import LeaseStore, RebootMarks
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.lease_contract import TTL, A, B, LeaseHarness, expect_held, observe_held
from cronstable.testing.races import NO_PROCESS_LOCK, Races
from cronstable.testing.rival import open_rival


def marks_of(store: LeaseStore) -> RebootMarks:
    """Assert that the store implements ``RebootMarks``, and return it."""
    assert isinstance(store, RebootMarks), "REBOOT_MARKS needs reboot_marks and mark_reboot"
    return store


class RebootMarksContract(AsyncContractKit, suite=True):
    """The tests that every store of @reboot marks must pass. The fixture ``harness`` must return a ``LeaseHarness``."""

    ttl: Seconds = TTL

    async def leading(self, harness: LeaseHarness) -> tuple[RebootMarks, Grant]:
        """Acquire the lease as node A. Return the store and the grant."""
        store = harness.store()
        return marks_of(store), expect_held(await store.acquire(A, self.ttl, nonce="n1"))

    async def test_nothing_is_marked_at_first(self, harness: LeaseHarness) -> None:
        assert await marks_of(harness.store()).reboot_marks("set") == frozenset()

    async def test_a_mark_is_made_once_and_seen_by_all(self, harness: LeaseHarness) -> None:
        """Only the first mark of a job succeeds, and other handles see it."""
        store, grant = await self.leading(harness)
        assert await store.mark_reboot(grant, "set", "job", nonce="m1") is True
        assert await store.mark_reboot(grant, "set", "job", nonce="m2") is False
        assert await marks_of(harness.store()).reboot_marks("set") == {"job"}

    async def test_a_mark_whose_answer_was_lost_is_known_by_its_nonce(self, harness: LeaseHarness) -> None:
        """Repeating a mark with the same nonce succeeds again."""
        store, grant = await self.leading(harness)
        await store.mark_reboot(grant, "set", "job", nonce="m1")
        assert await store.mark_reboot(grant, "set", "job", nonce="m1") is True

    async def test_job_set_ids_do_not_mix(self, harness: LeaseHarness) -> None:
        """Each job-set id has its own marks."""
        store, grant = await self.leading(harness)
        assert await store.mark_reboot(grant, "old", "job", nonce="m1")
        assert await store.reboot_marks("new") == frozenset()
        assert await store.mark_reboot(grant, "new", "job", nonce="m2")

    async def test_a_job_may_have_any_name(self, harness: LeaseHarness) -> None:
        store, grant = await self.leading(harness)
        names = {"a/b", "..", "spaced out", "日本", 'q"uo\\te', "x" * 200}
        for name in sorted(names):
            assert await store.mark_reboot(grant, "set", name, nonce=f"m-{len(name)}-{name[:1]}")
        assert await store.reboot_marks("set") == names

    async def test_a_term_that_is_over_marks_nothing(self, harness: LeaseHarness) -> None:
        """A replaced leader cannot create a mark."""
        store, old = await self.leading(harness)
        other = harness.store()
        seen = await observe_held(other)
        expect_held(await other.acquire(B, self.ttl, nonce="n2", over=seen))
        assert await store.mark_reboot(old, "set", "job", nonce="m1") is False
        assert await store.reboot_marks("set") == frozenset()

    async def test_marks_outlive_the_term_that_made_them(self, harness: LeaseHarness) -> None:
        store, grant = await self.leading(harness)
        await store.mark_reboot(grant, "set", "job", nonce="m1")
        other = harness.store()
        await other.release(grant, ())
        expect_held(await other.acquire(B, self.ttl, nonce="n2"))
        assert await marks_of(other).reboot_marks("set") == {"job"}

    async def test_marking_does_not_disturb_the_lease(self, harness: LeaseHarness) -> None:
        store = harness.store()
        grant = expect_held(await store.acquire(A, self.ttl, nonce="n1"))
        await marks_of(store).mark_reboot(grant, "set", "job", nonce="m1")
        expect_held(await store.renew(grant, nonce="n2"))

    async def test_of_many_marks_at_once_exactly_one_is_made(self, harness: LeaseHarness) -> None:
        """Exactly one of several concurrent marks of a job succeeds."""
        store, grant = await self.leading(harness)
        results: list[bool] = []

        async def mark(number: int) -> None:
            results.append(await store.mark_reboot(grant, "set", "job", nonce=f"m{number}"))

        async with anyio.create_task_group() as tasks:
            for number in range(5):
                tasks.start_soon(mark, number)
        assert results.count(True) == 1

    async def test_marks_in_two_threads_never_both_win(self, harness: LeaseHarness) -> None:
        """A mark is checked and written in one atomic step."""
        async with open_rival(harness.store) as rival:
            store, grant = await self.leading(harness)
            for turn in (races := Races(store)):
                job = f"job-{turn}"
                results = await races.run(
                    store.mark_reboot(grant, "set", job, nonce="m1"),
                    marks_of(rival).mark_reboot(grant, "set", job, nonce="m2"),
                )
                assert not all(results), f"One job was marked twice. {NO_PROCESS_LOCK}"

    async def test_an_outage_is_unavailable_and_nothing_else(self, harness: LeaseHarness) -> None:
        """Calls during an outage raise ``StoreUnavailable``."""
        store, grant = await self.leading(harness)
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await store.reboot_marks("set")
            with pytest.raises(StoreUnavailable):
                await store.mark_reboot(grant, "set", "job", nonce="m1")

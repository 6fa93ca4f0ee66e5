"""The test that a lease store leaves the event loop free. ``LeaseStoreContract`` inherits it."""

from contextlib import suppress
from typing import Any, Protocol

from cronstable.leadership import CasStore
from cronstable.model.lease import Held, Holder, StoreUnavailable
from cronstable.plugin.contract.lease_store import ClaimLog, RebootMarks
from cronstable.testing.blocking import forbid_blocking
from cronstable.testing.kit import AsyncContractKit


class Harness(Protocol):
    def store(self) -> Any: ...


class EventLoopContract(AsyncContractKit, suite=True):
    """Calls each method once. Other tests judge the answers."""

    async def test_no_call_blocks_the_event_loop(self, harness: Harness) -> None:
        """The event loop that calls the store also starts the jobs."""
        store = harness.store()
        with forbid_blocking(store, harness), suppress(StoreUnavailable):
            answer = await store.acquire(Holder("node-a", "a" * 12), getattr(self, "ttl", 15.0), nonce="n1")
            await store.observe()
            if isinstance(answer, Held):
                answer = await store.renew(answer.grant, nonce="n2")
            if not isinstance(answer, Held):
                return
            if isinstance(store, RebootMarks):
                await store.mark_reboot(answer.grant, "set", "job", nonce="m1")
                await store.reboot_marks("set")
            if isinstance(store, ClaimLog):
                await store.append(answer.grant, (await store.span()).last + 1, b"{}")
                await store.read(1)
                await store.trim(answer.grant, 2)
                await store.put_entry(b"{}")
                await store.entries()
            if isinstance(store, CasStore):
                await store.check()
                await store.watch("test/watched", None, 0.01)
            await store.release(answer.grant, ())

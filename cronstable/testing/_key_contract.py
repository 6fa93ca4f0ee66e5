"""The tests of a ``CasStore`` with the number, names and age of a real site's keys."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from copy import copy
from itertools import batched
from typing import Final

import anyio

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.testing._clock_checks import much_later, wait_in_real_time
from cronstable.testing._swap_contract import MAX_KEYS, Harness, translate_errors
from cronstable.testing.history import record_event
from cronstable.testing.kit import AsyncContractKit

MANY_KEYS: Final = 1100
"""More than the page of most servers, which has up to 1024 keys."""
PATTERNS: Final = ("test/a_c", "test/a%", "test/a*", "test/a?c", "test/a.c", "test/[a]bc", "test/a\\bc", "test/abc#")
"""Keys that mean ``test/abc`` to SQL's ``LIKE``, a glob, a regular expression or a URL."""
SHORT_TTLS: Final = (1.0, 0.5, 0.25, 0.1, 0.01)
"""A store may multiply its ttl and round it. One of these then gives an expiry of a second."""


async def write_with_ttls(store: CasStore, ttls: Iterable[Seconds]) -> dict[str, bytes]:
    """Write keys while the store believes in each of ``ttls``, and return them. Do not use the handle afterwards."""
    written: dict[str, bytes] = {}
    for ttl in ttls:
        store.timing = copy(store.timing)
        object.__setattr__(store.timing, "ttl", ttl)  # The constructor would refuse it.
        record_event(f"a handle gets a ttl of {ttl:g} s")
        key, other = f"test/ttl-{ttl * 1000:.0f}", f"test/ttl-{ttl * 1000:.0f}-also"
        # The host never has so short a ttl. A store may fail with it, for example if it derives a timeout from it.
        with anyio.move_on_after(store.timing.op_timeout), suppress(Exception):
            if await store.swap(key, None, b"kept", {other: b"kept"}):
                written |= {key: b"kept", other: b"kept"}
    return written


async def expect_kept(store: CasStore, written: Mapping[str, bytes]) -> None:
    """Assert that the keys are still there, even after a write, in which a store may clean up."""
    if not written:
        return
    with translate_errors(store):
        await store.swap(f"test/later-{store.host.ids.token()}", None, b"1", {})
        found = await store.get(list(written))
    assert found == written, (
        "A key has expired. Never give a key a time to live: an expired claim runs its job again, "
        "and the daemon deletes what it no longer needs."
    )


class KeyContract(AsyncContractKit, suite=True):
    """The tests of many, odd and old keys. They do nothing for a store that is no ``CasStore``."""

    async def test_a_store_has_more_keys_than_a_page(self, harness: Harness) -> None:
        """``get`` and ``swap`` find each of a thousand keys."""
        if not isinstance(store := harness.store(), CasStore):
            return
        remedy = "Ask the server for the keys by name, or read all pages of its listing."
        pages = list(batched((f"test/many-{number:04d}" for number in range(MANY_KEYS)), MAX_KEYS, strict=True))
        for key, *others in pages:
            is_created = await store.swap(key, None, b"1", dict.fromkeys(others, b"1"))
            assert is_created, f"swap did not create {key}. {remedy}"
        # A server may list the oldest or the newest keys first.
        for keys in (pages[0], pages[-1]):
            found = await store.get(keys)
            assert found.keys() == set(keys), f"get found {len(found)} of {len(keys)} keys among {MANY_KEYS}. {remedy}"
            is_swapped = await store.swap(keys[-1], b"1", b"2", {keys[-2]: None})
            assert is_swapped, f"swap did not find its key among {MANY_KEYS}. {remedy}"
            assert not await store.get([keys[-2]]), f"swap did not delete a key among {MANY_KEYS}. {remedy}"

    async def test_a_key_is_no_prefix_and_no_pattern(self, harness: Harness) -> None:
        """Reading or deleting one key never reaches another."""
        if not isinstance(store := harness.store(), CasStore):
            return
        remedy = "Compare whole keys for equality, and escape them in a URL."
        await store.swap("test/guard", None, b"1", {"test/abc": b"kept"})
        for number, key in enumerate(("test/ab", *PATTERNS)):
            found: Mapping[str, bytes] = {}
            # The host's keys have none of these characters, so a store may refuse them.
            with suppress(Exception):
                found = await store.get([key])
                await store.swap(f"test/guard-{number}", None, b"1", {key: None})
            assert not found, f"get returned {found} for the absent key {key}. {remedy}"
        assert await store.get(["test/abc"]), f"The deletion of other keys has deleted test/abc. {remedy}"

    async def test_a_key_outlives_many_ttls(self, harness: Harness) -> None:
        """No key expires."""
        if not isinstance(writer := harness.store(), CasStore):
            return
        reader = harness.store()
        # `LeaseFaultContract` waits longer, for a server that counts whole seconds.
        written = await write_with_ttls(writer, (writer.timing.ttl, 0.002))
        wait_in_real_time(0.05)
        await expect_kept(reader, written)
        async with much_later(harness):
            with suppress(StoreUnavailable):  # Credentials may have expired too.
                await expect_kept(reader, written)

"""The contract of a state store. A backend author subclasses ``StateStoreContract`` and gives it one fixture.

    class TestMyState(StateStoreContract):
        @pytest.fixture
        def harness(self, tmp_path):
            return MyHarness(tmp_path)          # a StateHarness, see below

Each test runs on a new, empty store and on the real event loop. The store's leases must also pass
``LeaseStoreContract``. Subclass it separately, with a ``LeaseHarness`` for ``store.lease(name)``.
"""

import itertools
import unicodedata
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import Any, Final, Protocol

import anyio
import anyio.lowlevel
import pytest

from cronstable.leadership import CasStore
from cronstable.model.lease import Held, StoreUnavailable, Vacant
from cronstable.plugin.contract.state_store import (
    BATCH_STREAMS,
    Document,
    HasBatches,
    HasBulkCalls,
    HasPages,
    HasWarning,
    Inspectable,
    StateStore,
    StoredRecord,
    Topology,
    read_page,
)
from cronstable.testing import _state_races
from cronstable.testing._clock_checks import expect_unix_time
from cronstable.testing._cut_puts import cut_puts
from cronstable.testing._entry_point import EntryPointContract
from cronstable.testing._swap_contract import CutHarness
from cronstable.testing.blocking import forbid_blocking
from cronstable.testing.history import unrecorded
from cronstable.testing.lease_contract import TTL, A, B, expect_held, expect_seen
from cronstable.testing.rival import open_rival

ODD_NAMES: Final = (
    "runs/a",
    "runs/A",
    "runs/a/b",
    "runs/ab",
    "runs%2Fa",
    "runs/%61",
    ".",
    "..",
    "../a",
    "a/../b",
    "b",
    "a.b",
    "a.json",
    "con",
    "a b ",
    "a b",
    "tab\tand\nline",
    "nul\0byte",
    "~",
    "-r",
    "*?[x]",
    "a\\b",
    "q\"u'o`te$(x)",
    unicodedata.normalize("NFC", "café"),
    unicodedata.normalize("NFD", "café"),
    "日本",
    "K",
    "\N{KELVIN SIGN}",
    "x" * 512,
    "x" * 511 + "y",
    "\U0001f600" * 511 + "a",
    "\U0001f600" * 512,
    "p/" * 255 + "p",
)
"""Distinct names that some file systems, databases or libraries treat as equal or as paths."""

PATTERN_CHARACTERS: Final = "_%*?[]\\.+()|^${}'\""
"""The characters that are special in LIKE, glob or regex patterns, or in quoted text."""
LONG_STREAM: Final = 102
"""More records than many drivers fetch at first. The host trims each stream, so none is as long as a listing."""
NO_CACHE: Final = "Other processes write too. Ask the server's leader in each call, and not a cache or a replica."

ODD_DATA: Final = (b"", b"\0", b"\n", b"{}\n\n", bytes(range(256)), b"\xff\xfe" * 70_000, b"a" * 2**20)
"""Unusual payloads, up to the size that every store must accept (1 MiB)."""


class StateHarness(Protocol):
    """Access to one state store for the contract tests. Only ``store`` may use the code under test.

    For a real server, add ``cut_connection``, which is ``TcpProxy.cut``.
    """

    def store(self) -> StateStore:
        """Return a new, unopened handle on the store, as a separate process would have.

        Give each handle's ``FakeHost`` its own name. Hosts with the same name draw the same IDs.
        """

    def step_clock(self, seconds: float) -> None:
        """Step the wall clock of all current and future handles. Do nothing if the store reads no clock."""

    async def aside(self) -> Sequence[bytes]:
        """Read the data of all records that ``put_aside`` moved, directly from the store."""

    def outage(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager inside which the store is unavailable to all handles."""


async def open_store(harness: StateHarness) -> StateStore:
    """Return a new, opened handle on the store."""
    store = harness.store()
    await store.open()
    return store


@contextmanager
def clock_set_back(harness: StateHarness, seconds: float = 3600.0) -> Iterator[None]:
    """Step the wall clock back until the block ends. Later tests may share the clock's server."""
    harness.step_clock(-seconds)
    try:
        yield
    finally:
        harness.step_clock(seconds)


def data_of(records: Sequence[StoredRecord]) -> list[bytes]:
    """Return the data of each record, in order."""
    return [record.data for record in records]


def expect_document(document: Document | None) -> Document:
    """Assert that a read or write returned a document, and return it."""
    assert document is not None, "expected a document, but it is missing or the write was refused"
    return document


def _describe_collision(name: str) -> str:
    return f"The name {name!r:.80} was taken for another. Compare all bytes of a name, or encode it."


async def _create_streams(store: StateStore, names: Sequence[str]) -> None:
    for batch in itertools.batched(names, BATCH_STREAMS, strict=False):
        done = await store.append_many(dict.fromkeys(batch, b"1")) if isinstance(store, HasBatches) else {}
        for name in batch:
            if name not in done:
                await store.append(name, b"1")


async def _create_documents(store: StateStore, names: Sequence[str]) -> None:
    for batch in itertools.batched(names, BATCH_STREAMS, strict=False):
        done = await store.put_many(dict.fromkeys(batch, (b"1", None))) if isinstance(store, HasBulkCalls) else {}
        for name in batch:
            if name not in done:
                await store.put(name, b"1", None)


class StateStoreContract(EntryPointContract, suite=True):
    """The tests that every state store must pass."""

    concurrency = 4
    """The number of handles that write at once. A subclass may set another number."""
    page_size = 1000
    """The most names in one answer of the server. The suite lists one more. A subclass may set its server's number."""

    # Simple tests come first, because the first failure should name the mistake.

    # -- basics -------------------------------------------------------------------------------------------------------

    async def test_a_store_says_who_and_where_it_is(self, harness: StateHarness) -> None:
        """``open`` reports the backend, the location and the topology."""
        info = await harness.store().open()
        assert info.backend
        assert info.location
        assert info.topology in Topology

    async def test_an_empty_store_has_nothing(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        assert list(await store.streams()) == list(await store.documents()) == [], (
            "A new store has names. Give each test an empty store, such as its own key prefix."
        )
        assert list(await store.read("s")) == [], "read must return no records for a missing stream."
        assert await store.get("d") is None, "get must return None for a missing document."

    async def test_a_record_is_there_for_every_handle_once_it_is_acknowledged(self, harness: StateHarness) -> None:
        """Other handles can read a record as soon as ``append`` returns."""
        one, two = await open_store(harness), await open_store(harness)
        # These calls would fill a cache.
        await two.read("s")
        await two.streams()
        records = []
        for number in range(3):
            records.append(StoredRecord(await one.append("s", b"%d" % number), b"%d" % number))
            found = list(await two.read("s"))
            assert len(found) == len(records), f"read missed a record that another handle has appended. {NO_CACHE}"
            assert found == records, "read must return the oldest record first, each with the name that append gave."
        assert list(await two.streams()) == ["s"], f"streams missed a stream of another handle. {NO_CACHE}"
        await one.trim("s", 1)
        assert list(await one.read("s")) == records[-1:], "trim must keep only the newest `keep` records."
        assert len(await two.read("s")) == 1, f"read returned a record that another handle has deleted. {NO_CACHE}"

    async def test_a_document_is_current_for_every_handle(self, harness: StateHarness) -> None:
        """Other handles see a change of a document as soon as its call returns."""
        one, two = await open_store(harness), await open_store(harness)
        # These calls would fill a cache.
        await two.get("d")
        await two.documents()
        version = None
        # Each handle reads what the other has written over its own write.
        for number, (writer, reader) in enumerate([(one, two), (two, one), (one, two)]):
            written = await writer.put("d", b"%d" % number, version)
            assert written is not None, f"put refused the current version. {NO_CACHE}"
            found = await reader.get("d")
            assert found is not None, f"get missed a document that another handle has written. {NO_CACHE}"
            assert found.data == b"%d" % number, f"get returned other data than the last put has written. {NO_CACHE}"
            assert found == written, "put must return the same data and version as the next get."
            version = found.version
        assert list(await two.documents()) == ["d"], f"documents missed a document of another handle. {NO_CACHE}"
        assert await one.delete("d", str(version)), "delete must return True for the current version."
        assert await two.get("d") is None, f"get returned a document that another handle has deleted. {NO_CACHE}"

    async def test_no_call_blocks_the_event_loop(self, harness: StateHarness) -> None:
        """The event loop that calls the store also starts the jobs and renews the lease."""
        store = harness.store()
        with forbid_blocking(store, harness):
            await store.open()
            names = [await store.append("s", b"%d" % number) for number in range(3)]
            written = expect_document(await store.put("d", b"1", None))
            await store.read("s")
            await read_page(store, "s")
            await store.streams()
            await store.put_aside("s", names[0])
            await store.trim("s", 1)
            await store.get("d")
            await store.documents()
            await store.delete("d", written.version)
            await store.lease("l").acquire(A, TTL, nonce="n1")
            if isinstance(store, HasWarning):
                await store.find_warning()

    # -- streams ------------------------------------------------------------------------------------------------------

    async def test_records_outlive_the_handle_that_wrote_them(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        await store.append("s", b"1")
        await store.put("d", b"2", None)
        await store.aclose()
        await store.aclose()
        other = await open_store(harness)
        problem = "A write is gone after aclose. Commit each write before its call returns."
        assert data_of(await other.read("s")) == [b"1"], problem
        assert expect_document(await other.get("d")).data == b"2", problem

    async def test_names_rise_by_text_whoever_appends(self, harness: StateHarness) -> None:
        """Record names sort as strings in the order of the appends, across handles."""
        stores = [await open_store(harness) for _ in range(3)]
        names = [await stores[number % 3].append("s", b"%d" % number) for number in range(12)]
        assert sorted(set(names)) == names, (
            "A name does not sort after the earlier ones. Take it from a counter in the store, and pad it with zeros."
        )
        assert [record.name for record in await stores[0].read("s")] == names
        assert data_of(await stores[0].read("s")) == [b"%d" % number for number in range(12)]

    async def test_names_rise_when_the_clock_is_set_back(self, harness: StateHarness) -> None:
        """Record names keep increasing after the wall clock steps back."""
        one, two = await open_store(harness), await open_store(harness)
        names = [await one.append("s", b"1"), await two.append("s", b"2")]
        with clock_set_back(harness):
            names += [await two.append("s", b"3"), await one.append("s", b"4")]
            late = await open_store(harness)
            names.append(await late.append("s", b"5"))
        assert sorted(set(names)) == names, "The names follow a clock. Take them from a counter in the store."
        assert data_of(await late.read("s")) == [b"1", b"2", b"3", b"4", b"5"]

    async def test_a_name_is_never_used_again(self, harness: StateHarness) -> None:
        """A record name is not reused after ``put_aside`` or ``trim``."""
        store = await open_store(harness)
        names = [await store.append("s", b"1"), await store.append("s", b"2")]
        await store.put_aside("s", names[-1])
        names.append(await store.append("s", b"3"))
        with clock_set_back(harness):
            await store.trim("s", 0)
            names.append(await (await open_store(harness)).append("s", b"4"))
            await store.put_aside("s", names[-1])
            names.append(await (await open_store(harness)).append("s", b"5"))
        assert sorted(set(names)) == names, "A name came back. Keep the counter when its records are removed."
        assert data_of(await store.read("s")) == [b"5"]

    async def test_a_limit_keeps_the_newest_and_after_leaves_out_what_was_seen(self, harness: StateHarness) -> None:
        """``limit`` selects the newest records, and ``after`` selects those with a higher name."""
        store = await open_store(harness)
        names = [await store.append("s", b"%d" % number) for number in range(5)]
        assert data_of(await store.read("s", limit=2)) == [b"3", b"4"], "`limit` selects the newest records."
        assert data_of(await store.read("s", limit=9)) == [b"0", b"1", b"2", b"3", b"4"]
        assert data_of(await store.read("s", limit=0)) == [], "`limit=0` means no records. Only None means all."
        assert data_of(await store.read("s", after=names[1])) == [b"2", b"3", b"4"], "`after` is exclusive."
        assert data_of(await store.read("s", limit=1, after=names[1])) == [b"4"]
        assert data_of(await store.read("s", limit=4, after=names[3])) == [b"4"]
        assert data_of(await store.read("s", after=names[4])) == []
        await store.trim("s", 2)
        assert data_of(await store.read("s", after=names[0])) == [b"3", b"4"]

    async def test_trimming_keeps_the_newest_and_touches_nothing_else(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        for stream in ("s", "s/t", "st", "S"):
            for number in range(4):
                await store.append(stream, b"%d" % number)
        await store.trim("s", 9)
        await store.trim("s", 4)
        assert len(await store.read("s")) == 4
        await store.trim("s", 2)
        assert data_of(await store.read("s")) == [b"2", b"3"], "trim must keep the newest records."
        await store.trim("s", 0)
        await store.trim("s", 0)
        await store.trim("nothing", 0)
        await store.trim("nothing", 3)
        assert list(await store.read("s")) == [], "`keep=0` deletes the stream."
        assert list(await store.streams()) == ["S", "s/t", "st"], "streams must list those that have records."
        assert [len(await store.read(stream)) for stream in ("S", "s/t", "st")] == [4, 4, 4]

    async def test_a_record_that_is_put_aside_leaves_its_stream_and_is_kept(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        names = [await store.append("s", b"%d" % number) for number in range(3)]
        other = await store.append("t", b"other")
        await store.put_aside("s", names[1])
        await store.put_aside("s", names[1])
        await store.put_aside("s", "nothing")
        await store.put_aside("nothing", names[0])
        assert data_of(await (await open_store(harness)).read("s")) == [b"0", b"2"]
        assert list(await harness.aside()) == [b"1"], "put_aside must keep the record's bytes, once."
        await store.put_aside("t", other)
        assert list(await store.streams()) == ["s"]
        assert sorted(await harness.aside()) == [b"1", b"other"]

    async def test_pages_are_bounded_and_hold_each_record_once(self, harness: StateHarness) -> None:
        """The pages of ``HasPages`` cross gaps and a trimmed start. A store without it has one page."""
        store = await open_store(harness)
        assert list(await read_page(store, "s")) == []
        await store.append("s/t", b"other")
        large = [b"%04d" % number * 2**18 for number in range(21 if isinstance(store, HasPages) else 0)]
        names = [await store.append("s", data) for data in (b"trimmed", b"", *large, *[b"x"] * 19)]
        await store.trim("s", len(names) - 1)
        for name in names[-19:-2]:
            await store.put_aside("s", name)
        found, before = list[StoredRecord](), None
        while page := await read_page(store, "s", before):
            size, last = sum(map(len, data_of(page))), page[-1].name
            assert size <= 20 * 2**20, "a page is too large"
            assert before is None or last < before, "a page repeats a record"
            found[:0], before = page, page[0].name
        assert [record.name for record in found] == names[1:-19] + names[-2:], (
            "The pages must hold each record once, oldest first."
        )
        is_intact = data_of(found) == [b"", *large, b"x", b"x"]
        assert is_intact, "a page has other data than was appended"
        if isinstance(store, HasPages):
            last = (await store.read_before("s", names[-3]))[-1].name
            assert last == names[-20], "a page must also begin at a deleted record"

    # -- names and data -----------------------------------------------------------------------------------------------

    async def test_two_names_that_differ_anywhere_are_two_streams(self, harness: StateHarness) -> None:
        """Similar or unusual stream names do not collide."""
        store = await open_store(harness)
        for name in ODD_NAMES:
            await store.append(name, name.encode())
        other = await open_store(harness)
        for name in ODD_NAMES:
            assert data_of(await other.read(name)) == [name.encode()], _describe_collision(name)
        assert list(await other.streams()) == sorted(ODD_NAMES), "List each name unchanged, in the order of `sorted`."
        assert list(await other.documents()) == [], "documents listed a stream. Keep both kinds of names apart."

    async def test_two_names_that_differ_anywhere_are_two_documents(self, harness: StateHarness) -> None:
        """Similar or unusual document names do not collide."""
        store = await open_store(harness)
        for name in ODD_NAMES:
            assert await store.put(name, name.encode(), None) is not None, _describe_collision(name)
        other = await open_store(harness)
        for name in ODD_NAMES:
            assert expect_document(await other.get(name)).data == name.encode(), _describe_collision(name)
        assert list(await other.documents()) == sorted(ODD_NAMES), "List each name unchanged, in the order of `sorted`."
        assert list(await other.streams()) == [], "streams listed a document. Keep both kinds of names apart."

    async def test_a_prefix_is_text_and_not_a_folder(self, harness: StateHarness) -> None:
        """Listings are sorted and match the prefix as a plain string."""
        store = await open_store(harness)
        names = ("runs/b", "runs/a", "runs", "run", "Runs/a", "runs/é", "x")
        for name in names:
            await store.append(name, b"1")
            await store.put(name, b"2", None)
        for listing in (store.streams, store.documents):
            assert list(await listing()) == sorted(names), "Sort the names by code point, as `sorted` does."
            for prefix in ("runs/", "run", "runs/a", "y"):
                assert list(await listing(prefix)) == [name for name in sorted(names) if name.startswith(prefix)], (
                    f"The prefix {prefix!r} selects other names than `str.startswith` does. "
                    "A prefix is case-sensitive, and need not end at a slash."
                )

    async def test_a_prefix_is_no_pattern(self, harness: StateHarness) -> None:
        """Each character of a prefix stands for itself."""
        store = await open_store(harness)
        prefixes = [*(f"a{character}" for character in PATTERN_CHARACTERS), "a[b]"]
        # The last two are above the end of a range that stops at the prefix plus "~", "\xff" or "\uffff".
        names = sorted([*(f"{prefix}c" for prefix in prefixes), "abc", "aé", "a\U0001f600"])
        for name in names:
            await store.append(name, b"1")
            await store.put(name, b"1", None)
        for listing in (store.streams, store.documents):
            for prefix in (*prefixes, "a", "c"):
                assert list(await listing(prefix)) == [name for name in names if name.startswith(prefix)], (
                    f"The prefix {prefix!r} selects other names than `str.startswith` does. "
                    "Escape it in a LIKE, glob or regex pattern, and allow any character after it."
                )

    async def test_data_come_back_byte_for_byte(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        for data in ODD_DATA:
            await store.append("s", data)
        other = await open_store(harness)
        problem = "The data has changed. Store it as bytes, which may be empty or 1 MiB long."
        assert data_of(await other.read("s")) == list(ODD_DATA), problem
        version = None
        for data in ODD_DATA:
            version = expect_document(await store.put("d", data, version)).version
            assert expect_document(await other.get("d")) == Document(data, version), problem

    # -- documents ----------------------------------------------------------------------------------------------------

    async def test_a_document_is_written_only_over_the_version_that_was_named(self, harness: StateHarness) -> None:
        """``put`` succeeds only if the expected version is the current one."""
        one, two = await open_store(harness), await open_store(harness)
        assert await one.put("d", b"x", "nothing") is None, "put must return None if `expect` names a missing document."
        first = expect_document(await one.put("d", b"1", None))
        assert await two.get("d") == first
        assert await two.put("d", b"x", None) is None, "None in `expect` means that the document must be absent."
        second = expect_document(await two.put("d", b"2", first.version))
        assert await one.put("d", b"x", first.version) is None, "put must return None for an old version."
        assert await one.get("d") == second == Document(b"2", second.version)

    async def test_a_version_is_good_for_one_write_also_when_the_data_come_back(self, harness: StateHarness) -> None:
        """Every write gets a new version, even if it restores earlier data."""
        store = await open_store(harness)
        first = expect_document(await store.put("d", b"1", None))
        second = expect_document(await store.put("d", b"2", first.version))
        third = expect_document(await store.put("d", b"1", second.version))
        assert len({first.version, second.version, third.version}) == 3, "A version must not depend on the data."
        assert await store.put("d", b"x", first.version) is None
        assert expect_document(await store.put("d", b"1", third.version)).version != third.version

    async def test_a_document_is_deleted_only_in_the_version_that_was_named(self, harness: StateHarness) -> None:
        """``delete`` succeeds only with the current version, and versions are not reused afterwards."""
        one, two = await open_store(harness), await open_store(harness)
        assert await one.delete("d", "nothing") is False
        first = expect_document(await one.put("d", b"1", None))
        second = expect_document(await one.put("d", b"2", first.version))
        assert await two.delete("d", first.version) is False, "delete must return False for an old version."
        assert await one.get("d") == second
        assert await two.delete("d", second.version) is True
        assert await one.get("d") is None
        assert list(await one.documents()) == []
        assert await one.delete("d", second.version) is False
        assert await one.put("d", b"x", second.version) is None
        again = expect_document(await one.put("d", b"2", None))
        assert again.version not in (first.version, second.version), "A version must not come back after a delete."

    async def test_writes_in_two_threads_never_both_replace_one_version(self, harness: StateHarness) -> None:
        """``put`` and ``delete`` check the version and write in one atomic step, and ``get`` reads in one."""
        async with open_rival(harness.store) as rival:
            one = await open_store(harness)
            await _state_races.race_puts(one, rival, one.put)
            await _state_races.race_a_delete(one, rival)
            await _state_races.race_a_get(one, rival)

    async def test_of_many_that_write_one_version_exactly_one_does(self, harness: StateHarness) -> None:
        """Exactly one of several concurrent writes over the same version succeeds."""
        stores = [await open_store(harness) for _ in range(self.concurrency)]
        version: str | None = None
        for number in range(3):
            done: list[Document] = []

            async def write(
                writer: int, *, version: str | None = version, number: int = number, done: list[Document] = done
            ) -> None:
                document = await stores[writer].put("d", b"%d by %d" % (number, writer), version)
                if document is not None:
                    done.append(document)

            async with anyio.create_task_group() as tasks:
                for writer in range(self.concurrency):
                    tasks.start_soon(write, writer)
            assert len(done) == 1, "Of several writes over one version, exactly one must succeed. Compare in the write."
            assert await stores[0].get("d") == done[0]
            version = done[0].version

    async def test_a_counter_that_many_raise_loses_nothing(self, harness: StateHarness) -> None:
        """Concurrent compare-and-swap increments lose no update."""
        rounds = 3

        async def increment() -> None:
            store = await open_store(harness)
            left = rounds
            while left:
                current = await store.get("d")
                value = b"%d" % (int(current.data if current is not None else b"0") + 1)
                if await store.put("d", value, current.version if current is not None else None) is not None:
                    left -= 1

        async with anyio.create_task_group() as tasks:
            for _ in range(self.concurrency):
                tasks.start_soon(increment)
        assert expect_document(await (await open_store(harness)).get("d")).data == b"%d" % (rounds * self.concurrency)

    # -- concurrency --------------------------------------------------------------------------------------------------

    async def test_appends_in_two_threads_are_both_stored_in_order(self, harness: StateHarness) -> None:
        """``append`` chooses the name and writes the record in one atomic step, and no removal undoes that."""
        async with open_rival(harness.store) as rival:
            one = await open_store(harness)
            await _state_races.race_appends(one, rival, one.append)
            await _state_races.race_removals(one, rival)

    async def test_a_reader_that_goes_on_where_it_was_misses_nothing(self, harness: StateHarness) -> None:
        """A reader that resumes with ``after`` misses no record of concurrent writers."""
        each = 6
        seen: list[bytes] = []
        ended: list[int] = []

        async def write(writer: int) -> None:
            store = await open_store(harness)
            for number in range(each):
                await store.append("s", b"%d-%d" % (writer, number))
            ended.append(writer)

        async def follow() -> None:
            store = await open_store(harness)
            after = ""
            while True:
                over = len(ended) == self.concurrency
                for record in await store.read("s", after=after):
                    seen.append(record.data)
                    after = record.name
                if over:
                    return
                await anyio.lowlevel.checkpoint()

        async with anyio.create_task_group() as tasks:
            for writer in range(self.concurrency):
                tasks.start_soon(write, writer)
            tasks.start_soon(follow)
        assert sorted(seen) == sorted(
            b"%d-%d" % (writer, number) for writer in range(self.concurrency) for number in range(each)
        )
        assert data_of(await (await open_store(harness)).read("s")) == seen
        for writer in range(self.concurrency):
            own = [data for data in seen if data.startswith(b"%d-" % writer)]
            assert own == [b"%d-%d" % (writer, number) for number in range(each)]

    async def test_trimming_never_takes_what_is_being_written(self, harness: StateHarness) -> None:
        """A concurrent ``trim`` never removes the newest record."""
        ended = False

        async def trim() -> None:
            store = await open_store(harness)
            while not ended:
                await store.trim("s", 1)
                await anyio.lowlevel.checkpoint()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(trim)
            store = await open_store(harness)
            names = []
            for number in range(8):
                names.append(await store.append("s", b"%d" % number))
                newest = await store.read("s", limit=1)
                assert data_of(newest) == [b"%d" % number]
            ended = True
        assert sorted(set(names)) == names

    async def test_a_call_may_be_cancelled_anywhere_and_the_handle_goes_on(self, harness: StateHarness) -> None:
        """A handle stays usable after any call is cancelled."""
        store = await open_store(harness)
        version = expect_document(await store.put("d", b"0", None)).version
        first = await store.append("s", b"0")
        calls: tuple[Callable[[], Coroutine[Any, Any, object]], ...] = (
            lambda: store.append("s", b"x"),
            lambda: store.read("s"),
            lambda: store.put("d", b"x", version),
            lambda: store.get("d"),
            lambda: store.streams(),
            lambda: store.trim("t", 1),
            lambda: store.open(),
        )
        for call in calls:
            for steps in range(4):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(call)
                    for _ in range(steps):
                        await anyio.lowlevel.checkpoint()
                    tasks.cancel_scope.cancel()
        name = await store.append("s", b"1")
        records = await store.read("s")
        assert (records[0].name, records[0].data) == (first, b"0")
        assert (records[-1].name, records[-1].data) == (name, b"1")
        assert set(data_of(records[1:-1])) <= {b"x"}
        current = expect_document(await store.get("d"))
        assert current.data in (b"0", b"x")
        assert await store.put("d", b"2", current.version) is not None

    # -- failures -----------------------------------------------------------------------------------------------------

    async def test_an_outage_is_unavailable_and_nothing_else(self, harness: StateHarness) -> None:
        """Calls during an outage raise ``StoreUnavailable``, except ``aclose``."""
        store = await open_store(harness)
        name = await store.append("s", b"1")
        version = expect_document(await store.put("d", b"1", None)).version
        calls: dict[str, Callable[[], Coroutine[Any, Any, object]]] = {
            "append": lambda: store.append("s", b"2"),
            "read": lambda: store.read("s"),
            "trim": lambda: store.trim("s", 0),
            "put_aside": lambda: store.put_aside("s", name),
            "get": lambda: store.get("d"),
            "put": lambda: store.put("d", b"2", version),
            "delete": lambda: store.delete("d", version),
            "streams": lambda: store.streams(),
            "documents": lambda: store.documents(),
            "A lease's acquire": lambda: store.lease("l").acquire(A, TTL, nonce="n1"),
            "A lease's observe": lambda: store.lease("l").observe(),
            "open": lambda: harness.store().open(),
        }
        async with harness.outage():
            for method, call in calls.items():
                try:
                    await call()
                except StoreUnavailable:
                    continue
                pytest.fail(f"{method} returned during an outage. Raise StoreUnavailable.")
            await store.aclose()

    async def test_what_was_acknowledged_is_there_after_an_outage(self, harness: StateHarness) -> None:
        """Acknowledged writes survive an outage."""
        store = await open_store(harness)
        names = [await store.append("s", b"1")]
        version = expect_document(await store.put("d", b"1", None)).version
        async with harness.outage():
            with pytest.raises(StoreUnavailable):
                await store.append("s", b"lost")
        await store.open()
        names.append(await store.append("s", b"2"))
        assert sorted(set(names)) == names
        records = await store.read("s")
        assert [record.data for record in records if record.data != b"lost"] == [b"1", b"2"]
        assert expect_document(await store.get("d")).data == b"1"
        assert await store.put("d", b"2", version) is not None

    async def test_a_store_that_is_well_has_no_damage(self, harness: StateHarness) -> None:
        """``inspect`` reports no damage after normal use."""
        store = await open_store(harness)
        names = [await store.append("runs/A b", b"%d" % number) for number in range(3)]
        await store.put_aside("runs/A b", names[0])
        await store.trim("runs/A b", 1)
        await store.append("gone", b"1")
        await store.trim("gone", 0)
        first = expect_document(await store.put("D", b"1", None))
        await store.put("d", b"1", None)
        await store.delete("D", first.version)
        expect_held(await store.lease("L").acquire(A, TTL, nonce="n1"))
        if isinstance(store, Inspectable):
            assert [damage async for damage in store.inspect(repair=False)] == []
            assert [damage async for damage in store.inspect(repair=True)] == []
        assert data_of(await store.read("runs/A b")) == [b"2"]

    # -- leases -------------------------------------------------------------------------------------------------------

    async def test_a_lease_of_a_name_is_one_lease_for_all_handles(self, harness: StateHarness) -> None:
        """All handles share the lease of a given name."""
        one, two = await open_store(harness), await open_store(harness)
        grant = expect_held(await one.lease("slots/a").acquire(A, TTL, nonce="n1"))
        assert not isinstance(await two.lease("slots/a").acquire(B, TTL, nonce="n2"), Held), (
            "Two handles hold the lease of one name. Keep it in the store."
        )
        await one.lease("slots/a").release(grant, ())
        assert expect_held(await two.lease("slots/a").acquire(B, TTL, nonce="n3")).fence > grant.fence, (
            "The fence must increase after a release."
        )

    async def test_leases_of_two_names_have_nothing_to_do_with_each_other(self, harness: StateHarness) -> None:
        """Leases with different names are independent, and are not listed as streams or documents."""
        store = await open_store(harness)
        names = (".", "..", "a", "A", "a/b", "a.lock", "a%2Fb", "x" * 512, "x" * 511 + "y")
        for number, name in enumerate(names):
            expect_held(await store.lease(name).acquire(A, TTL, nonce=f"n{number}"))
        await store.append("a", b"1")
        await store.put("a", b"2", None)
        assert list(await store.streams()) == list(await store.documents()) == ["a"], (
            "A listing has the name of a lease. Keep leases apart."
        )
        seen = await store.lease("b").observe()
        assert isinstance(seen, Vacant), "A new name must have a free lease."

    async def test_a_lease_reports_unix_times(self, harness: StateHarness) -> None:
        """The host compares the times of a store with its own."""
        lease = (await open_store(harness)).lease("l")
        grant = expect_held(await lease.acquire(A, TTL, nonce="n1"))
        record = expect_seen(await lease.observe())
        for expiry in (grant.expires_at, record.expires_at):
            if expiry is not None:
                expect_unix_time(expiry - grant.ttl, lease)
        if isinstance(lease, CasStore):
            expect_unix_time(await lease.read_time(), lease)

    async def test_a_fence_grows_over_every_term_of_its_lease(self, harness: StateHarness) -> None:
        """The fence increases with each term, even if the wall clock steps back."""
        fences = []
        for number in range(4):
            with clock_set_back(harness, 3600.0 * number):
                store = await open_store(harness)
                grant = expect_held(await store.lease("l").acquire(A if number % 2 else B, TTL, nonce=f"n{number}"))
                fences.append(grant.fence)
                await store.lease("l").release(grant, ())
        assert sorted(set(fences)) == fences, "The fence must increase with each term, whatever the clock says."

    # -- sizes ---------------------------------------------------------------------------------------------------------

    async def test_a_listing_is_longer_than_a_page_of_the_server(self, harness: StateHarness) -> None:
        """A site has thousands of streams, documents and records."""
        store = await open_store(harness)
        names = [f"n/{number:06d}" for number in range(self.page_size + 1)]
        with unrecorded():
            await _create_streams(store, names)
            await _create_documents(store, names)
            for _ in range(LONG_STREAM - 1):
                await store.append(names[0], b"1")
        count = len(await store.read(names[0]))
        assert count == LONG_STREAM, f"read returned {count} records for {LONG_STREAM}. Follow the server's cursor."
        for method in ("streams", "documents"):
            for prefix in ("", "n/"):
                found = list(await getattr(store, method)(prefix))
                is_whole = found == names
                assert is_whole, (
                    f"{method} returned {len(found)} names for {len(names)}. "
                    "Follow the server's cursor to the last page, drop repeated names, and sort the result."
                )

    # -- a real server, if the harness has `cut_connection` -----------------------------------------------------------

    async def test_a_store_on_a_server_is_shared(self, harness: StateHarness) -> None:
        """The nodes see each other's runs only in a shared store."""
        if isinstance(harness, CutHarness):
            info = await harness.store().open()
            assert info.topology == Topology.SHARED, (
                f"open returned the topology {info.topology}, so the nodes would ignore each other. "
                "Return Topology.SHARED for a server that all nodes can reach."
            )

    async def test_a_put_on_a_cut_connection_gives_no_wrong_answer(self, harness: StateHarness) -> None:
        """``once`` runs a job only if its ``put`` has won, so a wrong answer loses or repeats that run."""
        if isinstance(harness, CutHarness):
            await cut_puts(harness, lambda: open_store(harness))

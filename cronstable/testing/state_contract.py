"""The contract of a state store. A backend author subclasses ``StateStoreContract`` and gives it one fixture.

    class TestMyState(StateStoreContract):
        @pytest.fixture
        def harness(self, tmp_path):
            return MyHarness(tmp_path)          # a StateHarness, see below

Each test runs on a new, empty store and on the real event loop. The store's leases must also pass
``LeaseStoreContract``. Subclass it separately, with a ``LeaseHarness`` for ``store.lease(name)``.
"""

import unicodedata
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Final, Protocol

import anyio
import anyio.lowlevel
import pytest

from cronstable.model.lease import Held, StoreUnavailable, Vacant
from cronstable.plugin.contract.state_store import (
    Document,
    HasPages,
    Inspectable,
    StateStore,
    StoredRecord,
    Topology,
    read_page,
)
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.lease_contract import TTL, A, B, expect_held
from cronstable.testing.races import Races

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

_SAME_IDS: Final = "If the versions come from `host.ids`, give each handle's FakeHost its own name."
ODD_DATA: Final = (b"", b"\0", b"\n", b"{}\n\n", bytes(range(256)), b"\xff\xfe" * 70_000, b"a" * 2**20)
"""Unusual payloads, up to the size that every store must accept (1 MiB)."""


class StateHarness(Protocol):
    """Access to one state store for the contract tests. Only ``store`` may use the code under test."""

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


def data_of(records: Sequence[StoredRecord]) -> list[bytes]:
    """Return the data of each record, in order."""
    return [record.data for record in records]


def expect_document(document: Document | None) -> Document:
    """Assert that a read or write returned a document, and return it."""
    assert document is not None, "expected a document, but it is missing or the write was refused"
    return document


class StateStoreContract(AsyncContractKit, suite=True):
    """The tests that every state store must pass."""

    concurrency = 4
    """The number of handles that write at once. A subclass may set another number."""

    # -- streams ------------------------------------------------------------------------------------------------------

    async def test_a_store_says_who_and_where_it_is(self, harness: StateHarness) -> None:
        """``open`` reports the backend, the location and the topology."""
        info = await harness.store().open()
        assert info.backend
        assert info.location
        assert info.topology in Topology

    async def test_an_empty_store_has_nothing(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        assert list(await store.streams()) == list(await store.documents()) == []
        assert list(await store.read("s")) == []
        assert await store.get("d") is None

    async def test_a_record_is_there_for_every_handle_once_it_is_acknowledged(self, harness: StateHarness) -> None:
        """Other handles can read a record as soon as ``append`` returns."""
        one, two = await open_store(harness), await open_store(harness)
        assert list(await two.read("s")) == []
        for number in range(3):
            name = await one.append("s", b"%d" % number)
            assert (await two.read("s"))[-1] == StoredRecord(name, b"%d" % number)
        assert data_of(await two.read("s")) == [b"0", b"1", b"2"]

    async def test_records_outlive_the_handle_that_wrote_them(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        await store.append("s", b"1")
        await store.put("d", b"2", None)
        await store.aclose()
        await store.aclose()
        other = await open_store(harness)
        assert data_of(await other.read("s")) == [b"1"]
        assert expect_document(await other.get("d")).data == b"2"

    async def test_names_rise_by_text_whoever_appends(self, harness: StateHarness) -> None:
        """Record names sort as strings in the order of the appends, across handles."""
        stores = [await open_store(harness) for _ in range(3)]
        names = [await stores[number % 3].append("s", b"%d" % number) for number in range(12)]
        assert sorted(set(names)) == names
        assert [record.name for record in await stores[0].read("s")] == names
        assert data_of(await stores[0].read("s")) == [b"%d" % number for number in range(12)]

    async def test_names_rise_when_the_clock_is_set_back(self, harness: StateHarness) -> None:
        """Record names keep increasing after the wall clock steps back."""
        one, two = await open_store(harness), await open_store(harness)
        names = [await one.append("s", b"1"), await two.append("s", b"2")]
        harness.step_clock(-3600.0)
        names += [await two.append("s", b"3"), await one.append("s", b"4")]
        late = await open_store(harness)
        names.append(await late.append("s", b"5"))
        assert sorted(set(names)) == names
        assert data_of(await late.read("s")) == [b"1", b"2", b"3", b"4", b"5"]

    async def test_a_name_is_never_used_again(self, harness: StateHarness) -> None:
        """A record name is not reused after ``put_aside`` or ``trim``."""
        store = await open_store(harness)
        names = [await store.append("s", b"1"), await store.append("s", b"2")]
        await store.put_aside("s", names[-1])
        names.append(await store.append("s", b"3"))
        harness.step_clock(-3600.0)
        await store.trim("s", 0)
        names.append(await (await open_store(harness)).append("s", b"4"))
        await store.put_aside("s", names[-1])
        names.append(await (await open_store(harness)).append("s", b"5"))
        assert sorted(set(names)) == names
        assert data_of(await store.read("s")) == [b"5"]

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
        assert [record.name for record in found] == names[1:-19] + names[-2:]
        is_intact = data_of(found) == [b"", *large, b"x", b"x"]
        assert is_intact, "a page has other data than was appended"
        if isinstance(store, HasPages):
            last = (await store.read_before("s", names[-3]))[-1].name
            assert last == names[-20], "a page must also begin at a deleted record"

    async def test_a_limit_keeps_the_newest_and_after_leaves_out_what_was_seen(self, harness: StateHarness) -> None:
        """``limit`` selects the newest records, and ``after`` selects those with a higher name."""
        store = await open_store(harness)
        names = [await store.append("s", b"%d" % number) for number in range(5)]
        assert data_of(await store.read("s", limit=2)) == [b"3", b"4"]
        assert data_of(await store.read("s", limit=9)) == [b"0", b"1", b"2", b"3", b"4"]
        assert data_of(await store.read("s", limit=0)) == []
        assert data_of(await store.read("s", after=names[1])) == [b"2", b"3", b"4"]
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
        assert data_of(await store.read("s")) == [b"2", b"3"]
        await store.trim("s", 0)
        await store.trim("s", 0)
        await store.trim("nothing", 0)
        await store.trim("nothing", 3)
        assert list(await store.read("s")) == []
        assert list(await store.streams()) == ["S", "s/t", "st"]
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
        assert list(await harness.aside()) == [b"1"]
        await store.put_aside("t", other)
        assert list(await store.streams()) == ["s"]
        assert sorted(await harness.aside()) == [b"1", b"other"]

    # -- names and data -----------------------------------------------------------------------------------------------

    async def test_two_names_that_differ_anywhere_are_two_streams(self, harness: StateHarness) -> None:
        """Similar or unusual stream names do not collide."""
        store = await open_store(harness)
        for name in ODD_NAMES:
            await store.append(name, name.encode())
        other = await open_store(harness)
        for name in ODD_NAMES:
            assert data_of(await other.read(name)) == [name.encode()], name
        assert list(await other.streams()) == sorted(ODD_NAMES)
        assert list(await other.documents()) == []

    async def test_two_names_that_differ_anywhere_are_two_documents(self, harness: StateHarness) -> None:
        """Similar or unusual document names do not collide."""
        store = await open_store(harness)
        for name in ODD_NAMES:
            assert await store.put(name, name.encode(), None) is not None, name
        other = await open_store(harness)
        for name in ODD_NAMES:
            assert expect_document(await other.get(name)).data == name.encode(), name
        assert list(await other.documents()) == sorted(ODD_NAMES)
        assert list(await other.streams()) == []

    async def test_a_prefix_is_text_and_not_a_folder(self, harness: StateHarness) -> None:
        """Listings are sorted and match the prefix as a plain string."""
        store = await open_store(harness)
        for name in ("runs/b", "runs/a", "runs", "run", "Runs/a", "runs/é", "x"):
            await store.append(name, b"1")
            await store.put(name, b"2", None)
        for listing in (store.streams, store.documents):
            assert list(await listing()) == ["Runs/a", "run", "runs", "runs/a", "runs/b", "runs/é", "x"]
            assert list(await listing("runs/")) == ["runs/a", "runs/b", "runs/é"]
            assert list(await listing("run")) == ["run", "runs", "runs/a", "runs/b", "runs/é"]
            assert list(await listing("runs/a")) == ["runs/a"]
            assert list(await listing("y")) == []

    async def test_data_come_back_byte_for_byte(self, harness: StateHarness) -> None:
        store = await open_store(harness)
        for data in ODD_DATA:
            await store.append("s", data)
        other = await open_store(harness)
        assert data_of(await other.read("s")) == list(ODD_DATA)
        version = None
        for data in ODD_DATA:
            version = expect_document(await store.put("d", data, version)).version
            assert expect_document(await other.get("d")) == Document(data, version)

    # -- documents ----------------------------------------------------------------------------------------------------

    async def test_a_document_is_written_only_over_the_version_that_was_named(self, harness: StateHarness) -> None:
        """``put`` succeeds only if the expected version is the current one."""
        one, two = await open_store(harness), await open_store(harness)
        assert await one.put("d", b"x", "nothing") is None
        first = expect_document(await one.put("d", b"1", None))
        assert await two.get("d") == first
        assert await two.put("d", b"x", None) is None
        second = expect_document(await two.put("d", b"2", first.version))
        assert await one.put("d", b"x", first.version) is None
        assert await one.get("d") == second == Document(b"2", second.version)

    async def test_a_version_is_good_for_one_write_also_when_the_data_come_back(self, harness: StateHarness) -> None:
        """Every write gets a new version, even if it restores earlier data."""
        store = await open_store(harness)
        first = expect_document(await store.put("d", b"1", None))
        second = expect_document(await store.put("d", b"2", first.version))
        third = expect_document(await store.put("d", b"1", second.version))
        assert len({first.version, second.version, third.version}) == 3
        assert await store.put("d", b"x", first.version) is None
        assert expect_document(await store.put("d", b"1", third.version)).version != third.version

    async def test_a_document_is_deleted_only_in_the_version_that_was_named(self, harness: StateHarness) -> None:
        """``delete`` succeeds only with the current version, and versions are not reused afterwards."""
        one, two = await open_store(harness), await open_store(harness)
        assert await one.delete("d", "nothing") is False
        first = expect_document(await one.put("d", b"1", None))
        second = expect_document(await one.put("d", b"2", first.version))
        assert await two.delete("d", first.version) is False
        assert await one.get("d") == second
        assert await two.delete("d", second.version) is True
        assert await one.get("d") is None
        assert list(await one.documents()) == []
        assert await one.delete("d", second.version) is False
        assert await one.put("d", b"x", second.version) is None
        again = expect_document(await one.put("d", b"2", None))
        assert again.version not in (first.version, second.version)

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
            assert len(done) == 1
            assert await stores[0].get("d") == done[0]
            version = done[0].version

    async def test_writes_in_two_threads_never_both_replace_one_version(self, harness: StateHarness) -> None:
        """``put`` checks the version and writes the document in one atomic step."""
        one, two = await open_store(harness), await open_store(harness)
        await one.put("d", b"first", None)
        for turn in (races := Races(one)):
            current = await one.get("d")
            assert current is not None
            written = await races.run(
                one.put("d", b"a%d" % turn, current.version), two.put("d", b"b%d" % turn, current.version)
            )
            assert None in written, f"Two writes replaced the same version. {_SAME_IDS}"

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

    async def test_appends_in_two_threads_are_both_stored_in_order(self, harness: StateHarness) -> None:
        """``append`` chooses the name and writes the record in one atomic step."""
        one, two = await open_store(harness), await open_store(harness)
        remedy = "Choose the name and write the record in one transaction that locks the stream."

        async def append_and_read(stream: str) -> Sequence[StoredRecord]:
            await two.append(stream, b"rival")
            return await two.read(stream)

        for turn in (races := Races(one)):
            stream = f"s{turn}"
            await one.append(stream, b"before")
            name, seen = await races.run(one.append(stream, b"first"), append_and_read(stream))
            assert name is not None, f"An append failed, because another one overlapped it. {remedy}"
            assert seen is not None, f"An append or a read failed, because an append overlapped it. {remedy}"
            stored = data_of(await two.read(stream))
            assert sorted(stored) == [b"before", b"first", b"rival"], f"One append overwrote the other. {remedy}"
            later = await two.read(stream, after=seen[-1].name)
            assert data_of([*seen, *later]) == stored, f"A record appeared behind one that was read already. {remedy}"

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
        calls: tuple[Callable[[], Coroutine[Any, Any, object]], ...] = (
            lambda: store.append("s", b"2"),
            lambda: store.read("s"),
            lambda: store.trim("s", 0),
            lambda: store.put_aside("s", name),
            lambda: store.get("d"),
            lambda: store.put("d", b"2", version),
            lambda: store.delete("d", version),
            lambda: store.streams(),
            lambda: store.documents(),
            lambda: store.lease("l").acquire(A, TTL, nonce="n1"),
            lambda: store.lease("l").observe(),
            lambda: harness.store().open(),
        )
        async with harness.outage():
            for number, call in enumerate(calls):
                try:
                    await call()
                except StoreUnavailable:
                    continue
                pytest.fail(f"call number {number} worked during an outage")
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
        assert not isinstance(await two.lease("slots/a").acquire(B, TTL, nonce="n2"), Held)
        await one.lease("slots/a").release(grant, ())
        assert expect_held(await two.lease("slots/a").acquire(B, TTL, nonce="n3")).fence > grant.fence

    async def test_leases_of_two_names_have_nothing_to_do_with_each_other(self, harness: StateHarness) -> None:
        """Leases with different names are independent, and are not listed as streams or documents."""
        store = await open_store(harness)
        names = (".", "..", "a", "A", "a/b", "a.lock", "a%2Fb", "x" * 512, "x" * 511 + "y")
        for number, name in enumerate(names):
            expect_held(await store.lease(name).acquire(A, TTL, nonce=f"n{number}"))
        await store.append("a", b"1")
        await store.put("a", b"2", None)
        assert list(await store.streams()) == list(await store.documents()) == ["a"]
        seen = await store.lease("b").observe()
        assert isinstance(seen, Vacant)

    async def test_a_fence_grows_over_every_term_of_its_lease(self, harness: StateHarness) -> None:
        """The fence increases with each term, even if the wall clock steps back."""
        fences = []
        for number in range(4):
            store = await open_store(harness)
            grant = expect_held(await store.lease("l").acquire(A if number % 2 else B, TTL, nonce=f"n{number}"))
            fences.append(grant.fence)
            await store.lease("l").release(grant, ())
            harness.step_clock(-3600.0)
        assert sorted(set(fences)) == fences

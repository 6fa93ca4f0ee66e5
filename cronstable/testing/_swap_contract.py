"""The tests of ``CasStore.get`` and ``CasStore.swap``. ``LeaseStoreContract`` inherits them."""

import types
from collections.abc import Awaitable, Callable, Generator, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, contextmanager, suppress
from typing import Any, Final, Protocol, runtime_checkable

import anyio
import anyio.lowlevel

from cronstable.leadership import CasStore
from cronstable.model.clock import Seconds
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.errors import InvalidSettings, PluginError
from cronstable.system.clock import SystemClock
from cronstable.testing.history import record_event
from cronstable.testing.kit import AsyncContractKit
from cronstable.testing.races import NO_PROCESS_LOCK, Races, raise_alone, real_threads
from cronstable.testing.rival import open_rival

MAX_KEYS: Final = 50
"""The most keys that ``CasStore`` passes to ``get``, or in ``also``."""
MAX_STEPS: Final = 200
"""The most places at which a test interrupts a swap."""
BUSY_SWAPS: Final = 20
CUT_TIMEOUT: Seconds = 5.0
"""The time that a swap gets to notice a cut connection. The test then cancels it, as the host does."""

ONE_TRANSACTION: Final = "Write `key` and all of `also` in one transaction of the server."
ONE_SNAPSHOT: Final = "Read all keys of a `get` in one statement or transaction."

LOCK_TIMEOUT_REMEDY: Final = (
    "Send the swap as one statement, or let the server end an idle transaction or lock within a third of the ttl. "
    "Discard the connection of a call that has failed or was cancelled."
)


class Harness(Protocol):
    def store(self) -> Any: ...


@runtime_checkable
class CutHarness(Protocol):
    def cut_connection(self, after: int) -> AbstractAsyncContextManager[Callable[[], bool]]: ...


class KeyGroup:
    """Keys that always change together. Each swap takes them to the next generation, and deletes one of them."""

    def __init__(self, name: str, size: int = 4) -> None:
        self.key, *self._others = (f"test/{name}-{number:02d}" for number in range(size))

    def _list_values(self, generation: int) -> dict[str, bytes | None]:
        values: dict[str, bytes | None] = dict.fromkeys([self.key, *self._others], b"%d" % generation)
        values[self._others[generation % 2]] = None
        return values

    async def write(self, store: CasStore, generation: int) -> bool:
        """Swap from the generation before. Generation 0 creates the keys."""
        also = self._list_values(generation)
        del also[self.key]
        old = b"%d" % (generation - 1) if generation else None
        with translate_errors(store):
            return await store.swap(self.key, old, b"%d" % generation, also)

    async def create(self, store: CasStore) -> None:
        assert await self.write(store, 0), "swap returned False for an absent key, although `old` was None."

    async def read(self, store: CasStore, problem: str) -> int:
        """Return the generation. Fail with ``problem`` unless all keys belong to it."""
        with translate_errors(store):
            found = dict(await store.get([self.key, *self._others]))
        generation = int(found.get(self.key, b"0"))
        assert found == drop_deleted(self._list_values(generation)), f"{problem}\nget returned {found!r:.300}"
        return generation

    async def take_over(self, store: CasStore, since: float, event: str) -> int:
        """Swap the keys within a ttl ``since`` the loop time of an ``event``. Return the generation that it left."""
        left = None
        # The last try may start just before the ttl ends.
        with real_threads(), anyio.move_on_at(since + store.timing.ttl + store.timing.op_timeout):
            while True:
                with anyio.move_on_after(store.timing.op_timeout), suppress(StoreUnavailable):
                    generation = await self.read(store, f"{event} left half a swap. {ONE_TRANSACTION}")
                    if left is None:
                        left = generation
                    if await self.write(store, generation + 1):
                        return left
                await SystemClock().sleep(store.timing.poll)
        raise AssertionError(
            f"{event} left the key locked for over {store.timing.ttl:g} s, the ttl. "
            f"If a leader dies in a swap, no node can lead for that long. {LOCK_TIMEOUT_REMEDY}"
        )


class CancellableThreads:
    """A ``Threads`` that runs each call on the event loop, and can be cancelled before each call."""

    async def run[T](self, call: Callable[[], T], *, timeout: Seconds, lane: str = "default") -> T:
        await anyio.lowlevel.checkpoint()
        return call()


def drop_deleted(values: Mapping[str, bytes | None]) -> dict[str, bytes]:
    return {key: value for key, value in values.items() if value is not None}


@contextmanager
def translate_errors(store: CasStore) -> Iterator[None]:
    """Raise ``StoreUnavailable`` for the errors that ``CasStore`` expects. Any other fails the test."""
    expected: tuple[type[Exception], ...] = (StoreUnavailable, OSError, InvalidSettings, PluginError, *store.errors)
    try:
        yield
    except expected as error:
        raise StoreUnavailable(repr(error)) from error
    except Exception as error:
        raise AssertionError(
            f"The store raised {describe_bug(error)}. If that is the driver's, add it to `errors`."
        ) from error


@types.coroutine
def watch_waits[T](call: Awaitable[T], on_wait: Callable[[], None]) -> Generator[Any, Any, T]:
    """Await ``call``, and call ``on_wait`` each time that it gives way to the event loop."""
    steps = call.__await__()
    try:
        waiting_for = next(steps)
        while True:
            on_wait()
            try:
                yield waiting_for
            except BaseException as error:  # noqa: BLE001 - the call gets it, as with a plain await
                waiting_for = steps.throw(error)
            else:
                waiting_for = next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


async def cancel_at(step: int, call: Awaitable[object]) -> bool:
    """Cancel ``call`` in its wait number ``step``, counted from 1. Return False if it has ended before that."""
    waits = 0

    def count() -> None:
        nonlocal waits
        waits += 1
        if waits == step:
            scope.cancel()

    # A driver may report its cancellation as an error of its own.
    with real_threads(CancellableThreads()), suppress(StoreUnavailable), anyio.CancelScope() as scope:
        await watch_waits(call, count)
    return scope.cancel_called


class SwapContract(AsyncContractKit, suite=True):
    """The tests of ``get`` and ``swap``. They do nothing for a store that is no ``CasStore``."""

    async def test_a_swap_writes_and_deletes_each_key_of_also(self, harness: Harness) -> None:
        """``swap`` applies up to 50 keys of ``also``, and ``get`` returns up to 50 keys."""
        if not isinstance(store := harness.store(), CasStore):
            return
        keys = [f"test/also-{number:02d}" for number in range(MAX_KEYS)]
        assert await store.get(keys) == {}, "get returned an absent key. Leave such keys out."
        values: dict[str, bytes | None] = {key: key.encode() for key in keys}
        assert await store.swap("test/key", None, b"1", values), "swap did not create an absent key."
        assert await harness.store().get(keys) == values, "swap did not write each key of `also`, or get left some out."

        values = dict.fromkeys(keys[1:]) | {keys[0]: b"changed"}
        assert await store.swap("test/key", b"1", b"2", values), "swap returned False, although the key held `old`."
        found = await harness.store().get(keys)
        assert found.get(keys[0]) == b"changed", "swap did not overwrite a key of `also` that existed."
        assert list(found) == keys[:1], "A key is still there after a swap had None for it in `also`. Delete it."
        assert await store.swap("test/key", b"2", b"3", {keys[1]: None}), "swap refused to delete an absent key."

    async def test_a_swap_that_fails_changes_nothing(self, harness: Harness) -> None:
        """Unless the key holds exactly ``old``, ``swap`` returns False and writes nothing."""
        if not isinstance(store := harness.store(), CasStore):
            return
        before = {"test/key": b"value", "test/changed": b"before", "test/deleted": b"before"}
        also = {"test/changed": b"after", "test/deleted": None, "test/created": b"after"}
        await store.swap("test/key", None, b"value", {"test/changed": b"before", "test/deleted": b"before"})
        for key, old, why in [
            ("test/key", b"other", "the key holds another value than `old`"),
            ("test/key", b"VALUE", "`old` differs in case: compare bytes, and not text"),
            ("test/key", None, "the key exists, and None in `old` means that it must be absent"),
            ("test/absent", b"value", "the key is absent, and `old` is not None"),
        ]:
            assert not await store.swap(key, old, b"after", also), f"swap returned True, although {why}."
            assert await harness.store().get([*before, "test/created", "test/absent"]) == before, (
                "swap returned False, but it has changed keys. Write `also` only if the comparison succeeds."
            )

    async def test_a_handle_notices_the_writes_of_other_handles(self, harness: Harness) -> None:
        """``get`` and ``swap`` go by the value that the server holds now, and not by one that they remember."""
        if not isinstance(store := harness.store(), CasStore):
            return
        other = harness.store()
        await other.swap("test/key", None, b"first", {})
        await store.get(["test/key"])
        await other.swap("test/guard", None, b"1", {"test/key": None})
        await other.swap("test/key", None, b"second", {})
        assert not await store.swap("test/key", b"first", b"wrong", {}), (
            "swap returned True for a value that was deleted and replaced. "
            "Compare the value, or a version that never repeats, even after a deletion."
        )
        await store.get(["test/key"])
        await other.swap("test/key", b"second", b"third", {})
        assert await store.get(["test/key"]) == {"test/key": b"third"}, (
            "get returned an old value. Read from the server's leader, and not from a cache or a replica."
        )

    async def test_of_two_swaps_from_one_value_only_one_wins(self, harness: Harness) -> None:
        """``swap`` compares and writes in one atomic step."""
        if not isinstance(one := harness.store(), CasStore):
            return
        problem = (
            "Two swaps from the same `old` both returned True. Let the server compare in the write, or lock first. "
            f"{NO_PROCESS_LOCK}"
        )
        async with open_rival(harness.store) as two:
            for generation in (0, 1):  # Creating a key and replacing it are often different statements.
                for turn in (races := Races(one, visits=2)):
                    group = KeyGroup(f"race{generation}-{turn}")
                    if generation:
                        await group.create(one)
                    wins = await races.run(group.write(one, generation), group.write(two, generation))
                    assert not all(wins), problem

    async def test_no_reader_sees_half_a_swap(self, harness: Harness) -> None:
        """A ``get`` in the middle of a ``swap`` returns all of its changes, or none."""
        if not isinstance(writer := harness.store(), CasStore):
            return
        reader = harness.store()
        for turn in (races := Races(writer, visits=2)):
            group = KeyGroup(f"half{turn}")
            await group.create(writer)
            problem = f"A reader saw half a swap. {ONE_TRANSACTION} {ONE_SNAPSHOT}"
            await races.run(group.write(writer, 1), group.read(reader, problem))

    async def test_a_get_reads_one_snapshot(self, harness: Harness) -> None:
        """A ``swap`` in the middle of a ``get`` changes all of its result, or nothing."""
        if not isinstance(reader := harness.store(), CasStore):
            return
        problem = f"get mixed values from before and after a swap. {ONE_SNAPSHOT} {ONE_TRANSACTION} {NO_PROCESS_LOCK}"
        async with open_rival(harness.store) as writer:
            for turn in (races := Races(reader, visits=2)):
                group = KeyGroup(f"snapshot{turn}")
                await group.create(writer)
                await races.run(group.read(reader, problem), group.write(writer, 1))

    async def test_a_reader_beside_a_busy_writer_sees_only_whole_swaps(self, harness: Harness) -> None:
        """Each ``get`` returns the state between two swaps."""
        # The two tests above cannot pause the server. Many keys and many swaps give it the time to go wrong.
        if not isinstance(writer := harness.store(), CasStore):
            return
        reader = harness.store()
        group = KeyGroup("busy", MAX_KEYS)
        problem = f"A reader saw half a swap. {ONE_TRANSACTION} {ONE_SNAPSHOT}"
        await group.create(writer)
        await group.read(reader, problem)
        is_done = anyio.Event()

        async def write() -> None:
            # A server may abort one of two calls that conflict.
            with suppress(StoreUnavailable):
                for generation in range(1, BUSY_SWAPS):
                    await group.write(writer, generation)
            is_done.set()

        with real_threads(), raise_alone():
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(write)
                while not is_done.is_set():
                    with suppress(StoreUnavailable):
                        await group.read(reader, problem)
                    await SystemClock().sleep(0.0003)

    async def test_a_cancelled_swap_is_whole_or_absent(self, harness: Harness) -> None:
        """The host cancels a ``swap`` at its deadline, and a node can crash at any time. Neither blocks a rival."""
        if not isinstance(rival := harness.store(), CasStore):
            return
        for step in range(1, MAX_STEPS):
            group = KeyGroup(f"cancel{step}")
            async with aclosing(harness.store()) as writer:
                await group.create(writer)
                was_cancelled = await cancel_at(step, group.write(writer, 1))
                # The host keeps its handle open, so closing it must not be what frees a lock.
                await group.take_over(rival, anyio.current_time(), "A cancellation")
            if not was_cancelled:
                return

    async def test_a_swap_on_a_cut_connection_is_whole_or_absent(self, harness: Harness) -> None:
        """A ``swap`` whose connection is cut writes all or nothing, raises if it is unsure, and blocks no rival."""
        if not isinstance(harness, CutHarness) or not isinstance(harness.store(), CasStore):
            return
        for step in range(MAX_STEPS):
            group = KeyGroup(f"cut{step}")
            answer = None
            async with aclosing(harness.store()) as writer:
                await group.create(writer)
                record_event(f"the connection is cut after {step} more packets")
                async with harness.cut_connection(step) as was_cut:
                    with real_threads(), anyio.move_on_after(CUT_TIMEOUT), suppress(StoreUnavailable):
                        answer = await group.write(writer, 1)
                    cut_at = anyio.current_time()
                # A dead client would not close its handle.
                async with aclosing(harness.store()) as rival:
                    generation = await group.take_over(rival, cut_at, "A cut connection")
            if answer is not None:
                assert bool(answer) == (generation == 1), (
                    f"swap returned {answer} on a cut connection, but the server has done the opposite. "
                    "Raise if the outcome is unknown, and turn off the driver's retries of writes."
                )
            if not was_cut():
                return

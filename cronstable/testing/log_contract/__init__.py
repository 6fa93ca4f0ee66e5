"""The contract suite for a ``LogStore``. Return a ``LogHarness`` from the fixture ``harness``.

Start here: the suite is in this module. ``log_contract.memory`` has the reference store.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, aclosing
from typing import Final, Protocol

import anyio
import pytest

from cronstable.api import Line, LogStore, StoredLog
from cronstable.testing.kit import AsyncContractKit

_TIMEOUT: Final = 90.0
_JOB: Final = "report"
_RUN: Final = "0123456789abcdef"
_START: Final = 1_800_000_000


class LogHarness(Protocol):
    """A place for logs that starts empty. It must keep at least 5 MiB of a run."""

    def open_store(self) -> AbstractAsyncContextManager[LogStore]:
        """Return a new store on that place, as another node would open it."""
        ...

    def outage(self) -> AbstractContextManager[object]:
        """Make reads and writes of that place fail inside the block."""
        ...


async def _wait_for[T](what: str, look: Callable[[], Awaitable[T | None]]) -> T:
    """Return the first true result of ``look``. A store that is still connecting may fail a read."""
    failure = None
    with anyio.move_on_after(_TIMEOUT):
        while True:
            try:
                if result := await look():
                    return result
            except OSError as error:
                failure = error
            with anyio.move_on_after(0.05):
                await anyio.sleep_forever()
    raise AssertionError(f"{what} within {_TIMEOUT:g} s") from failure


async def _wait_for_end(store: LogStore, job: str = _JOB, run_id: str = _RUN) -> StoredLog:
    async def look() -> StoredLog | None:
        log = await store.find(job, run_id)
        return log if log is not None and log.is_complete else None

    return await _wait_for("a closed log was not found as complete", look)


async def _wait_for_texts(store: LogStore, texts: Sequence[str]) -> StoredLog:
    async def look() -> StoredLog | None:
        log = await store.find(_JOB, _RUN)
        return log if log is not None and await _read_texts(store, log) == texts else None

    return await _wait_for(f"the log did not have the lines {texts}", look)


async def _wait_for_problem(store: LogStore, *, is_set: bool) -> None:
    async def look() -> bool:
        return (store.problem is not None) == is_set

    await _wait_for(f"problem was not {'set' if is_set else 'cleared'}", look)


async def _read(store: LogStore, log: StoredLog, after: int = 0, containing: str = "") -> list[Line]:
    async with aclosing(store.read(log, after, containing)) as batches:
        return [line async for batch in batches for line in batch]


async def _read_texts(store: LogStore, log: StoredLog) -> list[str]:
    return [line.text for line in await _read(store, log)]


def _write(store: LogStore, texts: Sequence[str], job: str = _JOB, run_id: str = _RUN, at: int = _START) -> None:
    writer = store.open(job, run_id, at)
    writer.write("stdout", 1, texts, at)
    writer.close()


class LogStoreContract(AsyncContractKit, suite=True):
    """The tests that every log store must pass."""

    async def test_lines_are_read_as_they_were_written(self, harness: LogHarness) -> None:
        """A job may print anything but a newline. Times keep their milliseconds."""
        texts = ["", "  spaces  ", "tab\there", "10%\r100%", "ü 日本語 \u2028 \x85", "\x1b[31m\0", "\\n", "x" * 300_000]
        async with harness.open_store() as store:
            writer = store.open(_JOB, _RUN, _START)
            writer.write("stdout", 1, texts, _START + 0.25)
            await writer.ready()
            writer.write("stderr", len(texts) + 1, ["failed"], _START + 1.5)
            writer.close()
            log = await _wait_for_end(store)
            assert log == StoredLog(_JOB, _RUN, _START, is_complete=True)
            expected = [Line(number, "stdout", text, _START + 0.25) for number, text in enumerate(texts, 1)]
            assert await _read(store, log) == [*expected, Line(len(texts) + 1, "stderr", "failed", _START + 1.5)]
            assert await store.count_lines(log) == len(texts) + 1

    async def test_a_long_log_is_read_in_batches_from_any_line(self, harness: LogHarness) -> None:
        """The host pages through a log, and never holds all of it."""
        count = 4000
        async with harness.open_store() as store:
            writer = store.open(_JOB, _RUN, _START)
            for first in range(1, count, 100):
                writer.write("stdout", first, [f"{number:<1000}" for number in range(first, first + 100)], _START)
                await writer.ready()
            writer.close()
            log = await _wait_for_end(store)
            assert await store.count_lines(log) == count
            assert max([len(batch) async for batch in store.read(log)]) < count, "one batch has the whole log"
            for after in (0, 1, 2345, count - 1, count, count + 1):
                found = [(line.number, int(line.text)) for line in await _read(store, log, after)]
                assert found == [(number, number) for number in range(after + 1, count + 1)]

    async def test_a_search_misses_no_line(self, harness: LogHarness) -> None:
        """The text is no pattern, and its case does not matter. The store may yield other lines too."""
        async with harness.open_store() as store:
            _write(store, ["ÄRGER [a.*", "calm", "an ärger [A.* again", "calm", "calm"])
            log = await _wait_for_end(store)
            assert {1, 3} <= {line.number for line in await _read(store, log, 0, "ärger [a.*")}
            assert min(line.number for line in await _read(store, log, 1, "ärger")) in (2, 3)

    async def test_leaving_a_store_saves_its_logs(self, harness: LogHarness) -> None:
        """A daemon may stop right after a run."""
        async with harness.open_store() as store:
            _write(store, ["first"], run_id="warm")
            await _wait_for_end(store, run_id="warm")
            _write(store, ["last words"])
        async with harness.open_store() as other:
            assert await _read_texts(other, await _wait_for_end(other)) == ["last words"]

    async def test_an_active_run_is_saved_within_seconds(self, harness: LogHarness) -> None:
        """Its node may die before the run ends."""
        async with harness.open_store() as store, harness.open_store() as other:
            writer = store.open(_JOB, _RUN, _START)
            writer.write("stdout", 1, ["one"], _START)
            await _wait_for_texts(other, ["one"])
            writer.write("stdout", 2, ["two"], _START)
            log = await _wait_for_texts(other, ["one", "two"])
            assert (log.is_complete, await other.count_lines(log)) == (False, 2)
            assert await other.list_logs(_JOB, 10) == [log]
            writer.close()
            assert await _read_texts(other, await _wait_for_end(other)) == ["one", "two"]

    async def test_logs_are_listed_newest_first_and_in_pages(self, harness: LogHarness) -> None:
        """Runs that start in the same second are neither lost nor repeated at the end of a page."""
        starts = {"e": _START, "a": _START + 90_000, "d": _START, "b": _START - 90_000, "c": _START}
        async with harness.open_store() as store:
            for run_id, at in starts.items():
                _write(store, ["text"], run_id=run_id, at=at)
            _write(store, ["text"], job="other")
            logs = {await _wait_for_end(store, run_id=run_id) for run_id in starts}
            pages = [await store.list_logs(_JOB, 2)]
            for _ in range(3):
                pages.append(await store.list_logs(_JOB, 2, pages[-1][-1]) if pages[-1] else [])
            listed = [log for page in pages for log in page]
            assert [len(page) for page in pages] == [2, 2, 1, 0]
            assert set(listed) == logs
            assert [log.started_at for log in listed] == sorted(starts.values(), reverse=True)

    async def test_the_names_of_jobs_are_text(self, harness: LogHarness) -> None:
        """Each job keeps its own log, whatever its name means to a file system."""
        jobs = ["a/b", "a-b", "A-B", "a b", "..", "../up", "*", "日本語", "x" * 400, "x" * 400 + "y"]
        async with harness.open_store() as store:
            for job in jobs:
                _write(store, [job], job)
            for job in jobs:
                log = await _wait_for_end(store, job)
                assert (await _read_texts(store, log), await store.list_logs(job, 10)) == ([job], [log])

    async def test_only_a_stored_run_is_found(self, harness: LogHarness) -> None:
        """The job and the id come from an HTTP request."""
        async with harness.open_store() as store:
            _write(store, ["text"])
            await _wait_for_end(store)
            for run_id in (_RUN[:8], _RUN[8:], "", "*", "..", f"../{_JOB}/{_RUN}", "f" * 5000):
                assert await store.find(_JOB, run_id) is None
            assert await store.find("other", _RUN) is None
            assert not await store.list_logs("other", 10)

    async def test_the_log_of_an_adopted_run_replaces_the_first(self, harness: LogHarness) -> None:
        """The daemon that adopts a run gets its output again, from line 1."""
        async with harness.open_store() as store, harness.open_store() as other:
            _write(store, ["one", "two"])
            await _wait_for_end(other)
            writer = other.open(_JOB, _RUN, _START)
            writer.write("stdout", 1, ["one again", "two again", "three"], _START + 60)
            writer.close()
            await _wait_for_texts(store, ["one again", "two again", "three"])
            assert [log.run_id for log in await store.list_logs(_JOB, 10)] == [_RUN]

    async def test_an_outage_is_told_and_fails_no_run(self, harness: LogHarness) -> None:
        """A read raises, because None would tell the user that the run printed nothing."""
        async with harness.open_store() as store, harness.open_store() as other:
            _write(store, ["before"], run_id="before")
            await _wait_for_end(other, run_id="before")
            await _wait_for_problem(store, is_set=False)
            with harness.outage():
                writer = store.open(_JOB, _RUN, _START)
                writer.write("stdout", 1, ["during"], _START)
                await _wait_for_problem(store, is_set=True)
                writer.write("stdout", 2, ["x" * 1000] * 2000, _START)
                with anyio.move_on_after(_TIMEOUT) as waiting:
                    await writer.ready()
                assert not waiting.cancelled_caught, "ready waits for a store that fails"
                writer.close()
                with pytest.raises(OSError):
                    await other.find(_JOB, "before")
            await _wait_for_problem(store, is_set=False)
            _write(store, ["after"], run_id="after")
            assert await _read_texts(store, await _wait_for_end(store, run_id="after")) == ["after"]

    async def test_an_outage_delays_neither_the_start_nor_the_stop(self, harness: LogHarness) -> None:
        """``problem`` is set before a run needs the store."""
        with harness.outage(), anyio.move_on_after(2 * _TIMEOUT) as waiting:
            async with harness.open_store() as store:
                await _wait_for_problem(store, is_set=True)
                _write(store, ["text"])
        assert not waiting.cancelled_caught, "entering or leaving waits for a store that fails"

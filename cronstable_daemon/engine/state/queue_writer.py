"""Moves queued writes into the state store, and trims the streams that have grown."""

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, Protocol, cast

import anyio

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.state_store import BATCH_BYTES, BATCH_STREAMS, HasBatches, StateStore, StoredRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.rules.late_rows import add_stored_at_if_late
from cronstable_daemon.engine.state.write_queue import LIMIT, Write, WriteQueue
from cronstable_daemon.system.concurrency import for_each

WORKERS: Final = 8
BULK_TASKS: Final = 64
"""The number of tasks for a pass over many jobs, if their calls are batched. More would delay the start of runs."""
WRITE_TRIES: Final = 3
"""How often an urgent write is tried before its caller gets it back. Any other write is tried on, more slowly."""
RETRY_PAUSE: Final[Seconds] = 2.0
TRIES_PER_REOPEN: Final = 30
"""Only one in so many slow tries counts as a failure of the whole store, which may take all other writes."""
KEEP_TRYING: Final[Seconds] = 86_400.0
"""How long a stream may refuse writes while others take them. It ends sooner if the queue is half full."""
BATCH_PAUSE: Final[Seconds] = 0.05
"""The pause after a batch that has emptied the queue, so that the next writes share a call."""
TRIM_SLACK: Final = 8
"""A stream is trimmed after it has grown by an eighth of its retention, but by at least this many records."""
MAX_GROWTH: Final = 125
"""The most records by which a stream grows between two trims."""


class NoAnswer(Exception):
    """A store call failed. If only some records were unreadable, ``readable`` holds the others."""

    def __init__(self, readable: Sequence[StoredRecord] = ()) -> None:
        self.readable = readable


class StoreConnection(Protocol):
    """The part of ``StateClient`` that the writer needs."""

    @property
    def takes_batches(self) -> bool: ...
    @property
    def takes_bulk_calls(self) -> bool: ...
    async def wait_writable(self, *, is_probe: bool) -> None: ...
    async def call[T](self, op: str, call: Callable[[StateStore], Awaitable[T]], *, reopens: bool = True) -> T: ...
    async def trim(self, stream: str, keep: int) -> bool: ...
    def count_dropped(self, write: Write) -> None: ...


class QueueWriter:
    """Serves the queue for one store."""

    def __init__(self, *, queue: WriteQueue, connection: StoreConnection, clock: Clock) -> None:
        self._queue = queue
        self._connection = connection
        self._clock = clock
        self._appends_since_trim: dict[str, int] = {}
        self._to_trim: dict[str, Write] = {}  # the last write, by stream
        self._has_grown = EventWakeup()
        self._stored = 0  # the number of stored writes
        self._refusals: dict[str, tuple[int, float]] = {}  # by stream: that number, and when it was seen to grow
        self._tasks = anyio.create_task_group()

    async def run(self) -> None:
        """Write and trim until cancelled."""
        async with self._tasks as tasks:
            for number in range(WORKERS):
                tasks.start_soon(self._write_singly, number == 0)
            tasks.start_soon(self._write_batches)
            await self._trim_grown()

    # -- appending ----------------------------------------------------------------------------------------------------

    async def _write_singly(self, is_probe: bool) -> None:
        queue, connection = self._queue, self._connection
        while True:
            await connection.wait_writable(is_probe=is_probe)
            if (write := queue.take()) is None:
                await queue.wait_for_single()
            else:
                await self._append(write)

    async def _append(self, write: Write) -> None:
        reopens = write.tries % TRIES_PER_REOPEN == 0 or write.tries < WRITE_TRIES
        try:
            await self._connection.call(
                "append", lambda store: store.append(write.stream, self._mark(write)), reopens=reopens
            )
        except NoAnswer:
            write.tries += 1
            if write.tries < WRITE_TRIES:
                self._queue.put_back(write)
            elif write.is_urgent:
                self._queue.settle(write, is_stored=False)
            elif self._is_hopeless(write.stream):
                self._queue.settle(write, is_stored=False)
                self._connection.count_dropped(write)
            else:
                self._tasks.start_soon(self._put_back_later, write)
                await self._clock.sleep(BATCH_PAUSE)
        except anyio.get_cancelled_exc_class():
            self._queue.put_back(write)
            raise
        else:
            self._settle(write)

    def _mark(self, write: Write) -> bytes:
        return add_stored_at_if_late(write.stream, write.data, self._clock.now().wall)

    def _is_hopeless(self, stream: str) -> bool:
        """Note a refused write. Return True if its stream has refused writes for too long, while others took them."""
        stored_at_first_refusal, since = self._refusals.get(stream, (self._stored, math.inf))
        now = self._clock.now().boot
        others_work = self._stored != stored_at_first_refusal
        self._refusals[stream] = (stored_at_first_refusal, min(since, now) if others_work else since)
        patience = KEEP_TRYING if len(self._queue) < LIMIT // 2 else 0
        return now > since + patience

    async def _put_back_later(self, write: Write) -> None:
        try:
            await self._clock.sleep(RETRY_PAUSE)
        finally:
            self._queue.put_back(write)

    async def _write_batches(self) -> None:
        queue = self._queue
        while True:
            await queue.wait_for_batch()
            if not self._connection.takes_batches:
                queue.offer_singly()
                continue
            queue.hurry.clear()
            batch = queue.take_batch(BATCH_STREAMS, BATCH_BYTES)
            is_everything = len(batch) == len(queue)
            if len(batch) > 1:
                await self._append_many(batch)
            else:
                await self._append(batch[0])
            if is_everything:
                await queue.hurry.wait(BATCH_PAUSE)

    async def _append_many(self, batch: Sequence[Write]) -> None:
        """Append a batch. What it fails to store is appended singly, so that one bad stream costs no other its try."""
        records = {write.stream: self._mark(write) for write in batch}
        stored: Mapping[str, str] = {}
        try:
            with suppress(NoAnswer):
                stored = await self._connection.call("append", lambda store: _as_batches(store).append_many(records))
        finally:
            for write in batch:
                if write.stream in stored:
                    self._settle(write)
                else:
                    self._queue.put_back(write)

    def _settle(self, write: Write) -> None:
        """Finish a stored write. Its stream is trimmed after this process's first write, and whenever it has grown."""
        self._queue.settle(write, is_stored=True)
        self._stored += 1
        self._refusals.pop(write.stream, None)
        if write.keep is None and write.before_trim is None:
            return
        appends = self._appends_since_trim.get(write.stream)
        growth = MAX_GROWTH if write.keep is None else min(max(TRIM_SLACK, write.keep // 8), MAX_GROWTH)
        if appends is not None and appends + 1 < growth and write.stream not in self._to_trim:
            self._appends_since_trim[write.stream] = appends + 1
            return
        self._appends_since_trim[write.stream] = 0
        self._to_trim[write.stream] = write
        self._has_grown.set()

    # -- trimming -----------------------------------------------------------------------------------------------------

    async def _trim_grown(self) -> None:
        while True:
            await self._has_grown.wait()
            self._has_grown.clear()
            while self._to_trim:
                await self._connection.wait_writable(is_probe=False)
                keep = await self._take_trims()
                done = set(await self._trim_many(keep))
                for stream, count in keep.items():
                    if stream not in done:
                        await self._connection.trim(stream, count)

    async def _take_trims(self) -> dict[str, int]:
        """Return the number of records to keep for the next grown streams."""
        keep = {}

        async def prepare(stream: str) -> None:
            write = self._to_trim.pop(stream)
            count = write.keep if write.before_trim is None else await write.before_trim()
            if count is not None:
                keep[stream] = count

        streams = tuple(islice(self._to_trim, BATCH_STREAMS))
        readers = sum(self._to_trim[stream].before_trim is not None for stream in streams)
        if readers > 1 and self._connection.takes_bulk_calls:
            await for_each(streams, prepare, tasks=min(readers, BULK_TASKS))
        else:
            for stream in streams:
                await prepare(stream)
        return keep

    async def _trim_many(self, keep: Mapping[str, int]) -> Iterable[str]:
        if len(keep) > 1 and self._connection.takes_batches:
            with suppress(NoAnswer):
                return await self._connection.call("trim", lambda store: _as_batches(store).trim_many(keep))
        return ()


def _as_batches(store: StateStore) -> HasBatches:
    return cast(HasBatches, store)

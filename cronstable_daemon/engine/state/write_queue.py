"""The bounded queue of writes to the state store. Writes are ordered per stream and concurrent across streams."""

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.rules.records import WriteKind

LIMIT: Final = 32_768
"""The most writes that may be queued."""
MAX_BYTES_FOR_OUTPUT: Final = 64 << 20
"""Archived output is refused while this many bytes are queued. Other records are small, and still accepted."""

type BeforeTrim = Callable[[], Awaitable[int | None]]


class Write(Struct, eq=False):
    """A queued record. ``keep`` is its stream's retention in records. A caller waits for an urgent one.

    When it is written or dropped, ``over`` is set and ``on_over`` is called with ``is_stored``.
    ``before_trim`` is called when the stream has grown, and returns the records to keep, or None for no trim now.
    """

    kind: WriteKind
    stream: str
    data: bytes
    keep: int | None = None
    is_urgent: bool = False
    tries: int = 0
    is_stored: bool = False
    over: anyio.Event = field(default_factory=anyio.Event)
    on_over: Callable[[bool], None] | None = None
    before_trim: BeforeTrim | None = None


class WriteQueue:
    """Hands out at most one write per stream at a time, which keeps each stream in order.

    A write that is taken must be passed to ``settle`` or ``put_back``. Urgent and failed writes are served first, each
    in a call of its own. All others are *ordinary*, and may share a batch.
    """

    def __init__(self, limit: int = LIMIT) -> None:
        self._limit = limit
        self._streams: dict[str, deque[Write]] = {}
        # Ordered sets of the streams whose first write is not taken.
        self._single: OrderedDict[str, None] = OrderedDict()
        self._ordinary: OrderedDict[str, None] = OrderedDict()
        self._has_single = anyio.Event()
        self._has_ordinary = anyio.Event()
        self._emptied = anyio.Event()
        self._size = 0
        self._bytes = 0
        self.hurry = EventWakeup()
        """Set this to end the writer's pause between two batches."""

    def __len__(self) -> int:
        return self._size

    def add(self, write: Write) -> bool:
        """Queue a write, or return False if the queue is full."""
        if self._size >= self._limit or (write.kind is WriteKind.LOG and self._bytes >= MAX_BYTES_FOR_OUTPUT):
            return False
        self._size += 1
        self._bytes += len(write.data)
        waiting = self._streams.setdefault(write.stream, deque())
        waiting.append(write)
        if len(waiting) == 1:
            self._offer(write.stream, first=write.is_urgent)
        elif write.is_urgent and (write.stream in self._ordinary or write.stream in self._single):
            # No write of the stream is taken, so the stream can move to the front.
            self._offer(write.stream, first=True)
        return True

    def list_streams(self) -> Iterable[Sequence[Write]]:
        """Return the queued writes of each stream, oldest first."""
        return self._streams.values()

    def take(self) -> Write | None:
        """Return the next write that needs a call of its own, or None."""
        if not self._single:
            return None
        stream, _ = self._single.popitem(last=False)
        return self._streams[stream][0]

    def take_batch(self, streams: int, size: int) -> list[Write]:
        """Return the next ordinary writes that fit into ``size`` bytes, but at least one."""
        batch: list[Write] = []
        while self._ordinary and len(batch) < streams:
            write = self._streams[next(iter(self._ordinary))][0]
            size -= len(write.data)
            if batch and size < 0:
                break
            del self._ordinary[write.stream]
            batch.append(write)
        return batch

    def offer_singly(self) -> None:
        """Let each ordinary write have a call of its own."""
        self._single.update(self._ordinary)
        self._ordinary.clear()
        self._has_single.set()

    async def wait_for_single(self) -> None:
        """Wait until ``take`` has a write."""
        while not self._single:
            if self._has_single.is_set():
                self._has_single = anyio.Event()
            await self._has_single.wait()

    async def wait_for_batch(self) -> None:
        """Wait until ``take_batch`` has a write."""
        while not self._ordinary:
            self._has_ordinary = anyio.Event()
            await self._has_ordinary.wait()

    def put_back(self, write: Write) -> None:
        """Return a failed write to the front of its stream."""
        self._offer(write.stream, first=True)

    def count_tries(self, stream: str) -> int:
        """Return how often the first write of a stream has failed."""
        return self._streams[stream][0].tries if stream in self._streams else 0

    def settle(self, write: Write, *, is_stored: bool) -> None:
        """Remove a write that succeeded or was dropped."""
        write.is_stored = is_stored
        write.over.set()
        self._size -= 1
        self._bytes -= len(write.data)
        waiting = self._streams[write.stream]
        waiting.popleft()
        if waiting:
            self._offer(write.stream, first=waiting[0].is_urgent)
        else:
            del self._streams[write.stream]
        if not self._size:
            self._emptied.set()
        if write.on_over is not None:
            write.on_over(is_stored)

    async def wait_empty(self) -> None:
        """Wait until the queue is empty."""
        while self._size:
            if self._emptied.is_set():
                self._emptied = anyio.Event()
            await self._emptied.wait()

    def _offer(self, stream: str, *, first: bool) -> None:
        if first:
            self._ordinary.pop(stream, None)
            self._single[stream] = None
            self._single.move_to_end(stream, last=False)
            self._has_single.set()
        else:
            self._ordinary[stream] = None
            self._has_ordinary.set()

"""Writes to the daemon's stdout and stderr without blocking on a slow reader."""

import logging
import os
import select
import threading
from collections import Counter
from collections.abc import Callable, Sequence

from cronstable.model.clock import Seconds
from cronstable.model.printable import format_count, format_names
from cronstable.model.runs import RunKey
from cronstable.system.clock import read_monotonic

BUFFERED_BYTES = 8 * 1024 * 1024
"""The most unread bytes that a stream keeps for a reader that has stopped. Further output is dropped."""
SLOW_READER_FACTOR = 32
"""So many times more are kept for a reader that is only slow. Many short runs can outpace it for ever."""
BYTES_PER_RUN = 1024 * 1024
"""A run waits while it has more unread bytes than this."""
PIECE_BYTES = 64 * 1024
STOPPED_AFTER: Seconds = 10.0
"""A reader has stopped if it takes longer than this for ``PIECE_BYTES``."""
NAMED_JOBS = 3


def hold_standard_descriptors() -> None:
    """Open the null device for a closed stdin, stdout or stderr. Call this before opening anything else.

    Otherwise the first socket or file would get that descriptor number, and would receive the output of jobs.
    """
    for fd in (0, 1, 2):
        try:
            os.fstat(fd)
        except OSError:
            # This gets the lowest free number, which is ``fd``.
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)


BATCH_DELAY: Seconds = 0.1
"""How long output is collected before it is written. Each write takes the GIL from the event loop."""
BATCH_BYTES = BYTES_PER_RUN // 4
"""So much is written at once, because a chatty run would otherwise wait for the delay."""
CLOSE_TIMEOUT: Seconds = 30.0
"""How long an exit waits for a slow reader."""
RETRY_INTERVAL: Seconds = 5.0
"""How often a stream is tried again after a write has failed."""
ORDER_TIMEOUT: Seconds = 1.0
"""How long a console waits for another one that has its own reader."""


def format_plain_notice(text: str) -> str:
    """Format a console's line about lost output."""
    return f"cronstable: {text}"


type _Chunk = tuple[bytes, RunKey | None]


class Console:
    """A bounded buffer that a thread writes to a file descriptor.

    Writing to a full pipe directly would block the event loop, and with it the lease renewals. A chatty run waits for a
    slow reader instead. Once the reader has stopped, output that does not fit is dropped, and a later line says so.

    Data is written after all that the console ``after`` had queued by then. So a run's result follows its output.
    """

    def __init__(
        self,
        fd: int,
        *,
        limit: int = BUFFERED_BYTES,
        after: Console | None = None,
        format_notice: Callable[[str], str] = format_plain_notice,
    ) -> None:
        self.fd = fd
        self._error: OSError | None = None
        self._limit = limit
        self._after = after
        self._format_notice = format_notice
        self._writer: Console = self
        if after is not None and os.path.sameopenfile(fd, after.fd):
            # One queue keeps the exact order. Two threads could also mix their writes to a pipe within a line.
            self._writer = after
            self._limit += after._limit  # The other console cannot use up this one's room.
        self._queued = self._written = 0  # the bytes so far
        self._chunks: list[_Chunk] = []
        self._unread = Counter[str]()  # by run id
        self._piece_began_at: float | None = None  # while a write is in progress
        self._dropped = Counter[str | None]()  # by job: the writes that no notice has named yet
        self._losses: set[str] = set()
        self._closed = False
        self._ready = threading.Condition()
        self._thread: threading.Thread | None = None

    def write(self, data: bytes, run: RunKey | None = None) -> None:
        """Queue ``data`` without blocking. If no thread can be started, write it directly."""
        self._writer._queue(data, run, self._limit)

    def _queue(self, data: bytes, run: RunKey | None, limit: int) -> None:
        with self._ready:
            # One read of short lines can exceed the limit as JSON, so the data itself does not count.
            if self._is_full(limit):
                self._dropped[None if run is None else run.job] += 1
                if run is not None:
                    self._losses.add(run.job)
                return
            if not self._start_thread():
                self._write_all(data)
                return
            is_first = not self._chunks
            self._chunks.append((data, run))
            self._queued += len(data)
            if run is not None:
                self._unread[run.run_id] += len(data)
            if is_first or self._size >= BATCH_BYTES:
                self._ready.notify_all()

    def _start_thread(self) -> bool:
        """Start the thread unless it runs. Return False if the system has none left."""
        if self._thread is None:
            # Use a daemon thread, so that a blocked write cannot keep the process from exiting.
            thread = threading.Thread(target=self._drain, name="cronstable-console", daemon=True)
            try:
                thread.start()
            except RuntimeError:
                return False
            self._thread = thread
        return True

    @property
    def _size(self) -> int:
        return self._queued - self._written

    def _is_full(self, limit: int) -> bool:
        if self._size < limit:
            return False
        return self._has_reader_stopped() or self._size >= SLOW_READER_FACTOR * limit

    def _has_reader_stopped(self) -> bool:
        began_at = self._piece_began_at
        return began_at is not None and read_monotonic() > began_at + STOPPED_AFTER

    @property
    def error(self) -> OSError | None:
        """The error of the last write, if it has failed."""
        return self._writer._error

    def must_wait(self, run_id: str) -> bool:
        """Return True if a run should write no more until the reader has caught up with it."""
        return self._unread[run_id] > BYTES_PER_RUN and not self._has_reader_stopped()

    def take_losses(self) -> set[str]:
        """Return the jobs whose lines were dropped since the last call."""
        with self._ready:
            losses, self._losses = self._losses, set()
        return losses

    def close(self, timeout: Seconds = CLOSE_TIMEOUT) -> None:
        """Write out what is queued, for at most ``timeout`` seconds, or until the reader has stopped."""
        with self._ready:
            self._closed = True
            self._ready.notify_all()
            thread = self._thread
        deadline = read_monotonic() + timeout
        while thread is not None and thread.is_alive():
            if self._has_reader_stopped() or read_monotonic() >= deadline:
                return
            thread.join(BATCH_DELAY)

    def flush(self, timeout: Seconds) -> None:
        """Wait until the data that is queued now has been written or lost."""
        with self._ready:
            queued = self._queued
            if self._written < queued:
                self._ready.notify_all()  # This ends the wait for a larger batch.
                self._ready.wait_for(lambda: self._written >= queued, timeout)

    def _drain(self) -> None:
        while True:
            with self._ready:
                timeout = RETRY_INTERVAL if self._error else None
                self._ready.wait_for(lambda: self._chunks or self._dropped or self._closed, timeout)
                if self._closed and not (self._chunks or self._dropped):
                    return
                if not self._closed and self._size < BATCH_BYTES:
                    self._ready.wait(BATCH_DELAY)
                chunks, self._chunks = self._chunks, []
                dropped, self._dropped = self._dropped, Counter()
            if self._after is not None:
                self._after.flush(ORDER_TIMEOUT)
            if self._error is not None:
                # This line also shows when the stream works again, if nothing else is written to it.
                self._write_all(self._make_notice(f"output was lost: {self._error.strerror}"))
            self._write_chunks(chunks)
            if dropped:
                self._write_all(self._make_notice(_describe_loss(dropped)))

    def _write_chunks(self, chunks: Sequence[_Chunk]) -> None:
        """Write the chunks in groups, so that a run can go on as soon as its own output is read."""
        first = size = 0
        for end, (data, _) in enumerate(chunks, start=1):
            size += len(data)
            if size >= BATCH_BYTES or end == len(chunks):
                self._write_group(chunks[first:end])
                first, size = end, 0

    def _write_group(self, chunks: Sequence[_Chunk]) -> None:
        self._write_all(b"".join(data for data, _ in chunks))
        with self._ready:
            for data, run in chunks:
                self._written += len(data)
                if run is not None:
                    self._unread[run.run_id] -= len(data)
                    if not self._unread[run.run_id]:
                        del self._unread[run.run_id]
            self._ready.notify_all()

    def _make_notice(self, text: str) -> bytes:
        return f"{self._format_notice(text)}\n".encode()

    def _write_all(self, data: bytes) -> None:
        view = memoryview(data)
        try:
            for start in range(0, len(view), PIECE_BYTES):
                self._piece_began_at = read_monotonic()
                self._write_piece(view[start : start + PIECE_BYTES])
            self._error = None
        except OSError as error:
            # The reader is gone or the disk is full. The traceback would keep the data in memory.
            self._error = error.with_traceback(None)
        self._piece_began_at = None

    def _write_piece(self, view: memoryview) -> None:
        while view:
            try:
                view = view[os.write(self.fd, view) :]
            except BlockingIOError:
                # Another process made the shared descriptor non-blocking.
                select.select([], [self.fd], [], 1.0)


def _describe_loss(dropped: Counter[str | None]) -> str:
    text = f"{format_count(dropped.total(), 'write')} dropped, nobody reads this stream fast enough"
    jobs = sorted(filter(None, dropped))
    return f"{text}; lines of {format_names(jobs, NAMED_JOBS)} are missing" if jobs else text


class ConsoleHandler(logging.Handler):
    """A logging handler on top of a ``Console``."""

    def __init__(self, console: Console) -> None:
        super().__init__()
        self._console = console

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._console.write((self.format(record) + "\n").encode("utf-8", "backslashreplace"))
        except Exception:  # noqa: BLE001 - logging's own contract: a bad record is reported, never raised
            self.handleError(record)

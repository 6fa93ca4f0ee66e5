"""Writes to the daemon's stdout and stderr without blocking on a slow reader."""

import logging
import os
import select
import threading
from collections import deque
from collections.abc import Callable

from cronstable.model.clock import Seconds
from cronstable.model.printable import format_count

BUFFERED_BYTES = 8 * 1024 * 1024
"""The most unread bytes buffered per stream before output is dropped."""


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
RETRY_INTERVAL: Seconds = 5.0
"""How often a stream is tried again after a write has failed."""
ORDER_TIMEOUT: Seconds = 1.0
"""How long a console waits for another one that has its own reader."""


def format_plain_notice(text: str) -> str:
    """Format a console's line about lost output."""
    return f"cronstable: {text}"


class Console:
    """A bounded buffer that a thread writes to a file descriptor.

    Writing to a full pipe directly would block the event loop, and with it the lease renewals. Output that does not fit
    is dropped, and a later line reports the count.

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
        self._chunks: deque[bytes] = deque()
        self._size = 0
        self._dropped = 0
        self._closed = False
        self._ready = threading.Condition()
        self._thread: threading.Thread | None = None

    def write(self, data: bytes) -> None:
        """Queue ``data`` without blocking. If no thread can be started, write it directly."""
        self._writer._queue(data, self._limit)

    def _queue(self, data: bytes, limit: int) -> None:
        with self._ready:
            # One read of short lines can exceed the limit as JSON, so the data itself does not count.
            if self._size >= limit:
                self._dropped += 1
                return
            first = not self._chunks
            self._chunks.append(data)
            self._size += len(data)
            self._queued += len(data)
            if self._thread is None:
                # Use a daemon thread, so that a blocked write cannot keep the process from exiting.
                thread = threading.Thread(target=self._drain, name="cronstable-console", daemon=True)
                try:
                    thread.start()
                    self._thread = thread
                except RuntimeError:
                    self._size = 0
                    self._write_all(self._chunks.pop())
                    self._written = self._queued
            elif first:
                self._ready.notify_all()

    @property
    def error(self) -> OSError | None:
        """The error of the last write, if it has failed."""
        return self._writer._error

    @property
    def congested(self) -> bool:
        """True if the buffer is more than half full."""
        return self._size > self._limit // 2

    def close(self, timeout: Seconds = 2.0) -> None:
        """Write out what is queued, for at most ``timeout`` seconds."""
        with self._ready:
            self._closed = True
            self._ready.notify_all()
            thread = self._thread
        if thread is not None:
            thread.join(timeout)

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
                self._ready.wait_for(lambda: self._chunks or self._closed, timeout)
                if self._closed and not self._chunks:
                    return
                if not self._closed:
                    self._ready.wait(BATCH_DELAY)
                data = b"".join(self._chunks)
                self._chunks.clear()
                self._size = 0
                dropped, self._dropped = self._dropped, 0
                queued = self._queued
            if self._error is not None:
                # This line also shows when the stream works again, if nothing else is written to it.
                data = self._make_notice(f"output was lost: {self._error.strerror}") + data
            if dropped:
                writes = format_count(dropped, "write")
                data += self._make_notice(f"{writes} dropped, nobody reads this stream fast enough")
            if self._after is not None:
                self._after.flush(ORDER_TIMEOUT)
            self._write_all(data)
            with self._ready:
                self._written = queued
                self._ready.notify_all()

    def _make_notice(self, text: str) -> bytes:
        return f"{self._format_notice(text)}\n".encode()

    def _write_all(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            try:
                view = view[os.write(self.fd, view) :]
            except BlockingIOError:
                # Another process made the shared descriptor non-blocking.
                select.select([], [self.fd], [], 1.0)
            except OSError as error:
                # The reader is gone or the disk is full. The traceback would keep the data in memory.
                self._error = error.with_traceback(None)
                return
        self._error = None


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

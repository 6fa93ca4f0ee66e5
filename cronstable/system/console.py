"""Writes to the daemon's stdout and stderr without blocking on a slow reader."""

from __future__ import annotations

import logging
import os
import select
import threading
from collections import deque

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


class Console:
    """A bounded buffer that a thread writes to a file descriptor.

    Writing to a full pipe directly would block the event loop, and with it the lease renewals. Output that does not fit
    is dropped, and a later line reports the count. ``error`` is that of the last write, if it has failed.
    """

    def __init__(self, fd: int, *, limit: int = BUFFERED_BYTES) -> None:
        self.fd = fd
        self.error: OSError | None = None
        self._limit = limit
        self._chunks: deque[bytes] = deque()
        self._size = 0
        self._dropped = 0
        self._closed = False
        self._ready = threading.Condition()
        self._thread: threading.Thread | None = None

    def write(self, data: bytes) -> None:
        """Queue ``data`` without blocking. If no thread can be started, write it directly."""
        with self._ready:
            if self._size + len(data) > self._limit:
                self._dropped += 1
                return
            first = not self._chunks
            self._chunks.append(data)
            self._size += len(data)
            if self._thread is None:
                # Use a daemon thread, so that a blocked write cannot keep the process from exiting.
                thread = threading.Thread(target=self._drain, name="cronstable-console", daemon=True)
                try:
                    thread.start()
                    self._thread = thread
                except RuntimeError:
                    self._size = 0
                    self._write_all(self._chunks.pop())
            elif first:
                self._ready.notify()

    @property
    def congested(self) -> bool:
        """True if the buffer is more than half full."""
        return self._size > self._limit // 2

    def close(self, timeout: Seconds = 2.0) -> None:
        """Write out what is queued, for at most ``timeout`` seconds."""
        with self._ready:
            self._closed = True
            self._ready.notify()
            thread = self._thread
        if thread is not None:
            thread.join(timeout)

    def _drain(self) -> None:
        while True:
            with self._ready:
                self._ready.wait_for(lambda: self._chunks or self._closed, RETRY_INTERVAL if self.error else None)
                if self._closed and not self._chunks:
                    return
                if not self._closed:
                    self._ready.wait(BATCH_DELAY)
                data = b"".join(self._chunks)
                self._chunks.clear()
                self._size = 0
                dropped, self._dropped = self._dropped, 0
            if self.error is not None:
                # This line also shows when the stream works again, if nothing else is written to it.
                data = f"cronstable: output was lost: {self.error.strerror}\n".encode() + data
            if dropped:
                writes = format_count(dropped, "write")
                data += f"cronstable: {writes} dropped, nobody reads this stream fast enough\n".encode()
            self._write_all(data)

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
                self.error = error.with_traceback(None)
                return
        self.error = None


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

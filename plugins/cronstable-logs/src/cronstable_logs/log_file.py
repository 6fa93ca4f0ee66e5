"""Writes the file of one run. Every call here blocks, and none leaves a file open."""

import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from typing import Final

from msgspec import Struct

from cronstable_logs import rows
from cronstable_logs.folder import Folder
from cronstable_logs.location import Part, iter_blocks
from cronstable_logs.names import EARLIER, PARTS, LogName

_ROOM_FOR_NOTES: Final = 1024
_LIMIT_NOTE: Final = "the log has reached logs.maxRunSize; its last lines follow when the run ends"


class Chunk(Struct, frozen=True):
    """The rows of the lines ``first`` to ``last``. ``data`` is empty if they were dropped."""

    first: int
    last: int
    data: bytes


class _Replaced(Exception):
    """Another daemon has adopted the run, and writes its file now."""


class LogFile:
    """The file of a run, of at most ``limit`` bytes.

    The lines that do not fit go into parts, of which the latest two are kept. The end of the run appends them to the
    file. ``last`` is the number of the last line that needs no more saving.
    """

    def __init__(self, folder: Folder, name: LogName, limit: int) -> None:
        self._folder, self._name = folder, name
        self._part_limit = limit // 16
        self._head_limit = limit - 2 * self._part_limit - _ROOM_FOR_NOTES
        self._lock = threading.Lock()
        self._head = Part(0, "", 0)
        self._inode: int | None = None
        self._last_of_head: int | None = None  # set once the head is full
        self._parts: list[Part] = []
        self.last = 0
        self.has_ended = False

    @property
    def size(self) -> int:
        return self._head.size

    def save(self, chunks: Sequence[Chunk], now: float, *, is_last: bool) -> None:
        """Add the lines that are not saved yet, so a call that failed or timed out may be repeated.

        Without chunks, it shows other nodes that the run is still active.
        """
        if not self._lock.acquire(blocking=False):
            raise TimeoutError
        try:
            if not self.has_ended:
                self._save(chunks, now, is_last)
        except _Replaced:
            self.has_ended = True
        finally:
            self._lock.release()

    def _save(self, chunks: Sequence[Chunk], now: float, is_last: bool) -> None:
        if self._inode is None:
            self._create()
        data = b"".join([self._format_rest(chunk, now) for chunk in chunks if chunk.last > self.last])
        while data:
            data = self._append_what_fits(data, now)
        if is_last:
            self._end(now)
        elif not chunks or self._parts:
            for path in (self._head.path, self._folder.get_path(self._name, PARTS)):
                with suppress(FileNotFoundError):
                    os.utime(path)

    def _format_rest(self, chunk: Chunk, now: float) -> bytes:
        if chunk.data:
            return rows.skip_through(chunk.data, self.last)
        first = max(chunk.first, self.last + 1)
        return rows.format_note(chunk.last, f"lines {first} to {chunk.last} are lost: they could not be saved", now)

    def _create(self) -> None:
        path = self._head.path = self._folder.get_path(self._name)
        try:
            descriptor = self._open(path, os.O_EXCL)
        except FileExistsError:
            os.replace(path, self._folder.get_path(self._name, EARLIER))
            self._folder.remove_parts(self._name)
            descriptor = self._open(path, os.O_EXCL)
        try:
            self._inode = os.fstat(descriptor).st_ino
        finally:
            os.close(descriptor)

    def _append_what_fits(self, data: bytes, now: float) -> bytes:
        """Append the rows that fit into the current file, or begin the next part. Return the other rows."""
        part, limit = (self._parts[-1], self._part_limit) if self._parts else (self._head, self._head_limit)
        count = data.rfind(b"\n", 0, max(0, limit - part.size)) + 1
        if not count and not part.size:
            count = data.index(b"\n") + 1
        if count:
            self._append(part, iter([data[:count]]))
            self.last = rows.find_last_number(data[:count])
        else:
            self._begin_part(now)
        return data[count:]

    def _begin_part(self, now: float) -> None:
        self._append(self._head, iter([] if self._parts else [rows.format_note(self.last, _LIMIT_NOTE, now)]))
        if not self._parts:
            self._last_of_head = self.last
        if len(self._parts) == 2:
            with suppress(FileNotFoundError):
                os.unlink(self._parts[0].path)
        self._parts = [*self._parts[-1:], Part(self.last + 1, self._folder.get_part_path(self._name, self.last + 1), 0)]

    def _end(self, now: float) -> None:
        parts = [part for part in self._parts if os.path.exists(part.path)]
        notes, resumes_at = [], parts[0].first if parts else self.last + 1
        if self._last_of_head is not None and resumes_at > self._last_of_head + 1:
            text = f"lines {self._last_of_head + 1} to {resumes_at - 1} are left out"
            notes.append(rows.format_note(resumes_at - 1, text, now))
        ending = [rows.format_note(self.last, rows.END, now)]
        self._append(self._head, chain(notes, iter_blocks(self._folder, parts, 0), ending))
        self.has_ended = True
        if self._parts:
            self._folder.remove_parts(self._name)

    def _append(self, part: Part, blocks: Iterator[bytes]) -> None:
        """Append to a file. Its size counts the blocks only after the close, which is where NFS reports errors."""
        with self._open_at_end(part) as descriptor:
            size = part.size
            for block in blocks:
                view = memoryview(block)
                while view:
                    written = os.pwrite(descriptor, view, size)
                    view, size = view[written:], size + written
        part.size = size

    @contextmanager
    def _open_at_end(self, part: Part) -> Iterator[int]:
        descriptor = self._open(part.path, 0)
        try:
            status = os.fstat(descriptor)
            if part is self._head:
                # Some file systems change inode numbers, so a different one is not enough.
                if status.st_ino != self._inode and status.st_size not in (0, part.size):
                    raise _Replaced
                self._inode = status.st_ino
            if status.st_size > part.size:  # An earlier write failed halfway.
                os.ftruncate(descriptor, part.size)
            part.size = min(part.size, status.st_size)  # Somebody may have removed or emptied the file.
            yield descriptor
        finally:
            os.close(descriptor)

    def _open(self, path: str, flags: int) -> int:
        flags |= os.O_WRONLY | os.O_CREAT
        for _ in range(2):  # Another thread may remove the new folder, because it is empty.
            try:
                return self._folder.open(path, flags)
            except FileNotFoundError:
                self._folder.make_folder(os.path.dirname(path))
        return self._folder.open(path, flags)

"""State streams: one directory per stream and one immutable, numbered file per record.

``link()`` assigns the numbers, so they grow without a clock. Before records are dropped, their highest number is
written to the file ``low`` under the stream's lock. An append reads ``low`` after its link, to detect a number that was
used and dropped in the meantime. A listing cannot detect this: it is not atomic, and on NFS it may be stale.
"""

import contextlib
import errno
import math
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import takewhile
from typing import Final

from msgspec import Struct

from cronstable.api import FileSystem, StoredRecord
from cronstable_fs import disk
from cronstable_fs.checksum import MAX_FILE, Damaged, Payload, add_checksum, verify_checksum
from cronstable_fs.layout import LockedPaths, decode_name, encode_name, is_truncated
from cronstable_fs.locked_file import Attempt, Section
from cronstable_fs.state_layout import DIGITS, LOCK, LOW, MAYBE_EMPTY, NAME, RECORD, StateLayout, is_name

_IS_RECORD: Final = re.compile(rf"[0-9]{{{DIGITS}}}{re.escape(RECORD)}").fullmatch
_SINGLE_FILE_ERRORS: Final = frozenset(
    {errno.EIO, errno.EACCES, errno.EPERM, getattr(errno, "EBADMSG", errno.EIO), getattr(errno, "EUCLEAN", errno.EIO)}
)
"""Errors that can affect a single file, such as a bad sector or changed permissions."""
MAX_UNREADABLE: Final = 16
"""Number of unreadable records after which a read gives up. A failing disk is slow on each of them."""
PAGE_BYTES: Final = 2 << 20
MAX_LINK_TRIES: Final = 1000
"""Maximum number of tries to find a free record number."""
BATCH_SECONDS: Final = 1.0
"""Time after which a batch leaves out its remaining streams, so that a slow mount does not make it time out."""


class NoLinksError(Exception):
    """The mount has no hard links, so the append must take the stream's lock."""


class ReusedNumberError(Exception):
    """A new record may have reused a dropped number, so the append must be repeated under the stream's lock."""

    def __init__(self, number: int) -> None:
        super().__init__(f"number {number} may have been given out before")
        self.number = number


class _Linked(Struct, frozen=True):
    """A record that is visible, but not durable yet."""

    stream: str
    directory: str
    number: int
    is_new_stream: bool


class ReadResult(Struct, frozen=True):
    """The result of reading a stream: valid records, oldest first, and the damaged and unreadable ones by name."""

    records: list[StoredRecord]
    damaged: dict[str, Damaged]
    unreadable: dict[str, OSError]


class StreamFiles:
    """The streams of one deployment. Methods block and raise ``OSError``.

    ``unique`` generates temporary names. Set ``shared`` if other hosts write here, to refresh cached listings.
    """

    def __init__(self, fs: FileSystem, layout: StateLayout, unique: Callable[[], str], platform: str) -> None:
        self.shared = False
        self._fs = fs
        self._layout = layout
        self._unique = unique
        self._platform = platform
        self._last: dict[str, int] = {}

    # -- append

    def append(self, attempt: Attempt, stream: str, data: bytes, mark: str) -> str:
        """Durably append a record without a lock, and return its name. ``mark`` must be unique to this write.

        Raises ``NoLinksError`` before writing, and ``ReusedNumberError`` after writing.
        """
        return self._confirm(self._link(attempt, stream, data, mark))

    def append_many(
        self, attempt: Attempt, records: Mapping[str, bytes], marks: Mapping[str, str]
    ) -> tuple[dict[str, str], dict[str, int]]:
        """Append to the streams until one fails or ``BATCH_SECONDS`` have passed.

        Return the new names, and the numbers as in ``ReusedNumberError``, both by stream. The directories are synced
        after all links, because a journal then commits them together.
        """
        linked: list[_Linked] = []
        for stream in _take_in_time(records, attempt):
            attempt.written = False
            try:
                linked.append(self._link(attempt, stream, records[stream], marks[stream]))
            except NoLinksError, OSError:
                if attempt.written:  # by this stream's link
                    raise
                # A single append recovers from this error, or reports it.
                break
        names, suspects = {}, {}
        for each in linked:
            try:
                names[each.stream] = self._confirm(each)
            except ReusedNumberError as error:
                suspects[each.stream] = error.number
        return names, suspects

    def _link(self, attempt: Attempt, stream: str, data: bytes, mark: str) -> _Linked:
        temporary, file = self._layout.locate_temporary(mark), add_checksum(Payload(data, mark))
        with disk.create_temporary(self._fs, temporary, file):
            return self._link_next(attempt, stream, temporary, file)

    def _confirm(self, linked: _Linked) -> str:
        """Make a linked record durable, and return its name."""
        disk.sync_directory(self._fs, linked.directory, self._platform)
        low = self._read_low(linked.directory)
        if low >= linked.number:
            raise ReusedNumberError(linked.number)
        if linked.is_new_stream or linked.number == low + 1:
            disk.unlink_quietly(self._fs, f"{linked.directory}{MAYBE_EMPTY}")
        self._last[linked.stream] = linked.number
        return f"{linked.number:0{DIGITS}d}"

    def _link_next(self, attempt: Attempt, stream: str, temporary: str, file: bytes) -> _Linked:
        directory = self._layout.locate_stream(stream)
        known = self._last.get(stream)
        number = (known if known is not None else self._find_highest(directory)) + 1
        created = False
        if is_truncated(entry := os.path.basename(directory)) and self.read_name(entry) is None:
            # This also covers a process that died between creating the directory and its name file.
            self._create_stream(stream, directory)
        for _ in range(MAX_LINK_TRIES):
            # Check before the link too, because a reader could see a record that is then withdrawn.
            number = max(number, self._read_low(directory) + 1)
            path = os.path.join(directory, f"{number:0{DIGITS}d}{RECORD}")
            attempt.commit()
            try:
                self._fs.link(temporary, path)
            except FileExistsError:
                if self._read_record(path) != file:
                    number = max(number, self._find_highest(directory)) + 1
                    continue
            except FileNotFoundError:
                # Nothing was written, and the next try commits again.
                attempt.written = False
                self._create_stream(stream, directory)
                created = True
                continue
            except OSError as error:
                if error.errno in disk.NO_LINKS:
                    attempt.written = False
                    raise NoLinksError from error
                raise
            return _Linked(stream, directory, number, created)
        raise OSError(errno.EAGAIN, f"no number was free after {MAX_LINK_TRIES} tries", directory)

    def append_locked(
        self, section: Section, stream: str, data: bytes, mark: str, suspect_number: int | None = None
    ) -> str:
        """Append a record under the stream's lock, and return its name. This is safe to retry.

        ``suspect_number`` comes from a ``ReusedNumberError``. The record is removed there and gets a new number.
        """
        directory, file = self._layout.locate_stream(stream), add_checksum(Payload(data, mark))
        names = self.list_records(directory)
        if (
            names
            and self._read_record(os.path.join(directory, f"{names[-1]}{RECORD}")) == file
            and int(names[-1]) != suspect_number
        ):
            return names[-1]
        if suspect_number is not None:
            path = os.path.join(directory, f"{suspect_number:0{DIGITS}d}{RECORD}")
            if self._read(path) == file:
                self._fs.unlink(path)
        if not self._find_highest(directory):
            self._create_stream(stream, directory)
        name = f"{self._find_highest(directory) + 1:0{DIGITS}d}"
        path = os.path.join(directory, f"{name}{RECORD}")
        try:
            if section.link(directory, path, file) != file:
                raise OSError(errno.ESTALE, "another node took the number", path)
        except OSError as error:
            if error.errno not in disk.NO_LINKS:
                raise
            # Reserve the number with an empty file. A lost lock can then reorder records, but not lose one.
            section.put_reserved(directory, path, file)
        disk.unlink_quietly(self._fs, f"{directory}{MAYBE_EMPTY}")
        self._last[stream] = int(name)
        return name

    def locate_lock(self, stream: str) -> LockedPaths:
        """Return the paths needed to lock a stream."""
        directory = self._layout.locate_stream(stream)
        return LockedPaths(directory, os.path.join(directory, NAME), f"{directory}{LOCK}", self._layout.tmp, MAX_FILE)

    def _create_stream(self, stream: str, directory: str) -> None:
        """Create a stream's directory and mark it as possibly empty."""
        self._fs.mtime(self._layout.records)
        self._mark_empty(directory)
        self._fs.makedirs(directory, 0o700)
        encoded = encode_name(stream)
        if decode_name(encoded) is None:
            temporary = self._layout.locate_temporary(self._unique())
            disk.create_file(self._fs, temporary, add_checksum(Payload(b"", encoded, stream)))
            self._fs.replace(temporary, os.path.join(directory, NAME))
            disk.sync_directory(self._fs, directory, self._platform)
        disk.sync_directory(self._fs, self._layout.records, self._platform)

    # -- read

    def read(self, stream: str, limit: int | None, after: str) -> ReadResult:
        """Return the newest ``limit`` records whose names sort after ``after``."""
        return self._read_newest(stream, after, None, math.inf if limit is None else limit, math.inf)

    def read_before(self, stream: str, before: str | None) -> ReadResult:
        """Return a page of the newest records whose names sort before ``before``."""
        return self._read_newest(stream, "", before, math.inf, PAGE_BYTES)

    def _read_newest(self, stream: str, after: str, before: str | None, limit: float, room: float) -> ReadResult:
        """Read the records between two names, until there are ``limit`` or they fill ``room`` bytes."""
        directory = self._layout.locate_stream(stream)
        found: list[StoredRecord] = []
        damaged: dict[str, Damaged] = {}
        unreadable: dict[str, OSError] = {}
        self._refresh(directory)
        for name in self._list_newest_first(directory):
            if name <= after or len(found) >= limit or room <= 0:
                break
            if before is not None and name >= before:
                continue
            try:
                file = self._read_record(os.path.join(directory, f"{name}{RECORD}"))
            except OSError as error:
                if error.errno not in _SINGLE_FILE_ERRORS or len(unreadable) >= MAX_UNREADABLE:
                    raise
                unreadable[name] = error
                continue
            if not file:
                # Dropped meanwhile, or reserved and not written yet.
                continue
            payload = file if isinstance(file, Damaged) else verify_checksum(file)
            if isinstance(payload, Payload):
                found.append(StoredRecord(name, payload.data))
                room -= len(payload.data)
            else:
                damaged[name] = payload
        found.reverse()
        return ReadResult(found, damaged, unreadable)

    def list_names(self, prefix: str) -> list[str]:
        """Return the sorted names of the non-empty streams that start with ``prefix``."""
        if self.shared:
            self._touch(self._layout.records)
        found = []
        entries = self._list(self._layout.records)
        maybe_empty = {entry.removesuffix(MAYBE_EMPTY) for entry in entries if entry.endswith(MAYBE_EMPTY)}
        for entry in entries:
            name = self.read_name(entry)
            if name is None or not name.startswith(prefix):
                continue
            if entry not in maybe_empty or self.list_records(os.path.join(self._layout.records, entry)):
                found.append(name)
        return sorted(found)

    def read_name(self, entry: str) -> str | None:
        """Return the name of the stream in the directory ``entry``, or None if it is not a stream."""
        name = decode_name(entry)
        if name is not None:
            return name
        if entry.endswith((MAYBE_EMPTY, LOCK)):
            return None
        try:
            file = self._read(os.path.join(self._layout.records, entry, NAME))
        except NotADirectoryError:
            return None
        payload = verify_checksum(file) if file is not None else None
        return payload.name if isinstance(payload, Payload) and encode_name(payload.name) == entry else None

    def list_records(self, directory: str) -> tuple[str, ...]:
        """Return the sorted record names in a stream's directory."""
        return tuple(sorted(entry[:DIGITS] for entry in filter(_IS_RECORD, self._list(directory))))

    def _list_newest_first(self, directory: str) -> Iterator[str]:
        """Yield record names, newest first. Matching is lazy because most callers need only a few."""
        return (entry[:DIGITS] for entry in filter(_IS_RECORD, sorted(self._list(directory), reverse=True)))

    def _find_highest(self, directory: str) -> int:
        """Return the highest record number used so far. A stale listing can make it too low."""
        self._refresh(directory)
        return max(self._read_low(directory), int(next(self._list_newest_first(directory), "0")))

    def _read_low(self, directory: str) -> int:
        """Return the highest dropped record number, or 0 if the file ``low`` is missing or damaged."""
        data = self._read(os.path.join(directory, LOW))
        text = (data or b"").strip()
        return int(text) if text.isdigit() else 0

    # -- drop

    def has_more(self, stream: str, keep: int) -> bool:
        """Return True if the stream has more than ``keep`` records."""
        directory = self._layout.locate_stream(stream)
        self._refresh(directory)
        return len(self.list_records(directory)) > max(0, keep)

    def list_trimmed(self, attempt: Attempt, keep: Mapping[str, int]) -> list[str]:
        """Return the streams that have nothing to drop, as far as they are checked within ``BATCH_SECONDS``."""
        return [stream for stream in _take_in_time(keep, attempt) if not self.has_more(stream, keep[stream])]

    def trim(self, section: Section, stream: str, keep: int) -> None:
        """Drop the oldest records beyond ``keep``."""
        directory = self._layout.locate_stream(stream)
        names = self.list_records(directory)
        excess = names[: max(0, len(names) - max(0, keep))]
        if not excess:
            return
        drop = len(excess) == len(names)
        if drop:
            self._mark_empty(directory)
        try:
            self._raise_low(section, directory, int(excess[-1]))
        except OSError as error:
            # No append can succeed on a full disk, so it is safe to free space first and write `low` afterwards.
            if drop or error.errno not in disk.NO_SPACE:
                raise
        for name in excess:
            disk.unlink_if_exists(self._fs, os.path.join(directory, f"{name}{RECORD}"))
        self._raise_low(section, directory, int(excess[-1]))

    def has(self, stream: str, name: str) -> bool:
        """Return True if the stream has a record called ``name``."""
        directory = self._layout.locate_stream(stream)
        self._refresh(directory)
        return is_name(name) and name in self.list_records(directory)

    def put_aside(self, section: Section, stream: str, name: str) -> None:
        """Move a record to the quarantine."""
        directory = self._layout.locate_stream(stream)
        names = self.list_records(directory)
        if name not in names:
            return
        if len(names) == 1:
            self._mark_empty(directory)
        self._raise_low(section, directory, int(name))
        target = self._layout.locate_quarantine("records", encode_name(stream))
        self._fs.makedirs(target, 0o700)
        with contextlib.suppress(FileNotFoundError):
            self._fs.replace(os.path.join(directory, f"{name}{RECORD}"), os.path.join(target, f"{name}{RECORD}"))
        for changed in (target, directory):
            disk.sync_directory(self._fs, changed, self._platform)

    def _raise_low(self, section: Section, directory: str, number: int) -> None:
        """Mark the numbers up to ``number`` as used. Call this before removing their records."""
        if number > self._read_low(directory):
            section.put(directory, os.path.join(directory, LOW), b"%d\n" % number)

    def _mark_empty(self, directory: str) -> None:
        disk.touch(self._fs, f"{directory}{MAYBE_EMPTY}")

    # -- file access

    def _read_record(self, path: str) -> bytes | Damaged | None:
        try:
            return self._read(path)
        except IsADirectoryError:
            # Unlike other read errors, this one is permanent.
            return Damaged("it is a directory")

    def _read(self, path: str) -> bytes | None:
        return disk.read_file(self._fs, path, MAX_FILE)

    def _refresh(self, directory: str) -> None:
        """Invalidate the cached listing of ``directory`` on a shared mount."""
        if self.shared:
            try:
                self._touch(directory)
            except FileNotFoundError:
                # A directory created by another host may be cached as missing until its parent is refreshed.
                self._touch(self._layout.records)

    def _touch(self, directory: str) -> None:
        """Change the directory, so that an NFS client asks the server what is in it."""
        path = os.path.join(directory, f".look-{self._unique()}")
        disk.touch(self._fs, path)
        disk.unlink_quietly(self._fs, path)

    def _list(self, directory: str) -> list[str]:
        try:
            return self._fs.listdir(directory)
        except NotADirectoryError:
            return []
        except FileNotFoundError:
            # Raise if the whole store is missing: an unmounted share must not look like an empty stream.
            self._fs.mtime(self._layout.records)
            return []


def _take_in_time(streams: Iterable[str], attempt: Attempt) -> Iterator[str]:
    end = attempt.clock.now().boot + BATCH_SECONDS
    return takewhile(lambda _: attempt.clock.now().boot < end, streams)

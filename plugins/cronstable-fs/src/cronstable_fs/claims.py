"""The claim log: one immutable file per record, named by its number.

Files are created with ``link()``, so the file server decides which node gets a number, even if a lock was lost.
"""

import contextlib
import errno
import hashlib
import os.path
from collections.abc import Callable
from string import hexdigits
from typing import Final

from cronstable.api import Appended, Fenced, FileSystem, Full, Span, Taken, Won, may_be_record
from cronstable_fs import disk
from cronstable_fs.layout import Layout
from cronstable_fs.locked_file import Section
from cronstable_fs.record import MAX_BYTES

LOW: Final = "low"
"""Name of the file that holds the lowest number not yet trimmed."""
RESERVE: Final = "reserve"
"""Name of the file that reserves space for the lease and for ``LOW``. A record is created only while it exists."""
RESERVE_BYTES: Final = 32 * 1024
DIGITS: Final = 12
TRIM_BATCH: Final = 200
"""Maximum number of records that one trim removes."""
MAX_STRAYS: Final = 20
"""Maximum number of unknown files that are ignored among the records. More are an error."""
ENTRY_MAX_AGE: Final = 86_400.0
"""Seconds after which the handover note of another process is removed."""


class ClaimFiles:
    """The claim records and unfinished-runs entries of one lease. Methods block and raise ``OSError``."""

    def __init__(self, fs: FileSystem, layout: Layout, warn: Callable[[str], None] = lambda text: None) -> None:
        self._fs = fs
        self._layout = layout
        self._warn = warn
        self._warned: set[str] = set()

    # -- records

    def create(self, section: Section, number: int, data: bytes) -> Appended:
        """Create record ``number`` unless it exists. The caller must hold the lock and the lease."""
        low = self.read_low()
        if number < low:
            return Taken(b"")
        if number > max(1, low) and not self._reaches(number - 1):
            # The share has lost records that the caller has read. Appending would leave a gap.
            return Fenced()
        path = self._locate(number)
        try:
            self._ensure_reserve(section)
            found = section.link(self._layout.claims, path, data)
        except OSError as error:
            if error.errno in disk.NO_SPACE:
                # An earlier try whose answer was lost may have created the record.
                found = self.read(number)
                if found is None:
                    return Full(detail=f"{os.strerror(error.errno)}; free space in {self._layout.root}")
                section.sync(self._layout.claims)
                return Won(self._fs.mtime(path)) if found == data else Taken(found)
            if error.errno in disk.NO_FILE:
                return Taken(b"")
            raise
        if found != data:
            return Taken(found or b"")
        return Won(self._fs.mtime(path))

    def _reaches(self, number: int) -> bool:
        """Return True if the log ends at ``number`` or later."""
        with contextlib.suppress(OSError):
            self._fs.mtime(self._locate(number))
            return True
        return max(self._list_numbers(), default=0) >= number

    def _ensure_reserve(self, section: Section) -> None:
        path = os.path.join(self._layout.claims, RESERVE)
        try:
            self._fs.mtime(path)
        except FileNotFoundError:
            # Zeros would take no space on a file system that compresses.
            section.put(self._layout.claims, path, hashlib.shake_128().digest(RESERVE_BYTES))

    def free_reserve(self) -> bool:
        """Remove the reserve, to free disk space for the lease and a trim. Return False if there is none."""
        try:
            self._fs.unlink(os.path.join(self._layout.claims, RESERVE))
        except OSError:
            return False
        return True

    def read(self, number: int) -> bytes | None:
        """Return record ``number``, or None. A directory or special file reads as an empty, damaged record."""
        return disk.read_plain_file(self._fs, self._locate(number), MAX_BYTES)

    def read_span(self, temporary: str) -> Span:
        """Return the first and last record number, and the file server's time.

        An empty file named ``temporary`` supplies the time. Creating it also refreshes an NFS client's cached listing.
        """
        path = os.path.join(self._layout.claims, temporary)
        disk.create_file(self._fs, path, b"")
        try:
            at = self._fs.mtime(path)
            self._check_strays()
            numbers, low = self._list_numbers(), self.read_low()
        finally:
            disk.unlink_quietly(self._fs, path)
        if not numbers:
            # All records were trimmed, and their numbers must not be reused.
            return Span(low, max(0, low - 1), at)
        # Restored files may be numbered below `low`. Those numbers must not be reused either.
        return Span(max(low, min(numbers)), max(low - 1, *numbers), at)

    def read_low(self) -> int:
        """Return the lowest number that has not been trimmed, or 0 if the log was never trimmed."""
        path = os.path.join(self._layout.claims, LOW)
        data = disk.read_file(self._fs, path, MAX_BYTES)
        if data is None:
            return 0
        try:
            return int(data)
        except ValueError:
            reason = "damaged: replace its content with the lowest record number in its directory"
            raise OSError(errno.EBADMSG, reason, path) from None

    def raise_low(self, section: Section, first: int) -> None:
        """Mark the numbers below ``first`` as used. Call this before removing their records."""
        if first > self.read_low():
            section.put(self._layout.claims, os.path.join(self._layout.claims, LOW), b"%d\n" % first)

    def remove_below_low(self) -> None:
        """Remove up to ``TRIM_BATCH`` trimmed records."""
        low = self.read_low()
        for number in sorted(self._list_numbers())[:TRIM_BATCH]:
            if number >= low:
                return
            disk.unlink_quietly(self._fs, self._locate(number))

    def _list_numbers(self) -> list[int]:
        return [int(name) for name in self._fs.listdir(self._layout.claims) if _is_number(name)]

    def _check_strays(self) -> None:
        """Warn about files that start with a digit but are not named like a record.

        Raise if one may be a record, renamed or written by a newer version: ignoring it could start a run twice.
        """
        strays = [name for name in self._fs.listdir(self._layout.claims) if _is_stray(name)]
        for name in sorted(strays)[:MAX_STRAYS]:
            path = os.path.join(self._layout.claims, name)
            data = self._read_unknown(path, may_be_ours=name.isdecimal())
            if data is None:
                continue
            if may_be_record(data):
                reason = (
                    "this may be a record of the claim log, but its name is unknown to this version: update "
                    "this node if others run a newer version, else move the file away"
                )
                raise OSError(errno.EBADMSG, reason, path)
            self._warn_once(path, "is not a record of the claim log and is ignored: remove it")
        if len(strays) > MAX_STRAYS:
            raise OSError(errno.EBADMSG, "too many files here are not records: remove them", self._layout.claims)

    def _read_unknown(self, path: str, *, may_be_ours: bool) -> bytes | None:
        """Read a file of unknown origin. Without permission, raise if ``may_be_ours``, else warn and return None."""
        try:
            return disk.read_plain_file(self._fs, path, MAX_BYTES) or b""
        except PermissionError:
            if may_be_ours:
                raise
        self._warn_once(path, "cannot be read, has an unknown name and is ignored: remove it")
        return None

    def _warn_once(self, path: str, text: str) -> None:
        if path not in self._warned and len(self._warned) < 2 * MAX_STRAYS:
            self._warned.add(path)
            self._warn(f"{path} {text}")

    def _locate(self, number: int) -> str:
        return os.path.join(self._layout.claims, f"{number:0{DIGITS}d}")

    # -- entries

    def put_entry(self, name: str, temporary: str, data: bytes) -> None:
        """Replace the entry ``name``, or remove it if ``data`` is empty."""
        path = os.path.join(self._layout.entries, name)
        if not data:
            disk.unlink_quietly(self._fs, path)
            return
        disk.create_file(self._fs, temporary, data)
        try:
            self._fs.replace(temporary, path)
        except OSError:
            disk.unlink_quietly(self._fs, temporary)
            raise
        # Use the file server's clock, because the local one may be a day ahead.
        now = self._fs.mtime(path)
        for other in self._fs.listdir(self._layout.entries):
            self._remove_if_stale(os.path.join(self._layout.entries, other), now)

    def _remove_if_stale(self, path: str, now: float) -> None:
        with contextlib.suppress(FileNotFoundError):
            if self._fs.mtime(path) < now - ENTRY_MAX_AGE:
                disk.unlink_quietly(self._fs, path)

    def read_entries(self) -> list[bytes]:
        """Return the entries of all processes, skipping special files and unreadable files of other programs."""
        names = sorted(self._fs.listdir(self._layout.entries))
        # An entry is named after its process's token, which is hexadecimal.
        paths = {os.path.join(self._layout.entries, name): set(name) <= set(hexdigits) for name in names}
        found = (self._read_unknown(path, may_be_ours=is_token) for path, is_token in paths.items())
        return [data for data in found if data]


def _is_number(name: str) -> bool:
    return len(name) == DIGITS and name.isascii() and name.isdecimal()


def _is_stray(name: str) -> bool:
    return name[:1].isdecimal() and not _is_number(name) and not name.endswith(".tmp")

"""What a folder and a bucket have in common, and reading a log from either. Every call here blocks."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from msgspec import Struct

from cronstable.api import Seconds
from cronstable_logs import rows
from cronstable_logs.names import LogName

BLOCK: Final = 256 << 10
MAX_READ: Final = 1 << 20
SMALL_BLOCK: Final = 4 << 10
HEARTBEAT: Final[Seconds] = 1800.0
"""How often the files of a quiet run are touched, so that other nodes see that it is active."""


class Part(Struct):
    """A file with consecutive rows of a log. None of its lines has a number below ``first``."""

    first: int
    path: str
    size: int


class Entry(Struct, frozen=True):
    """Files of one run that are removed together. ``changed_at`` comes from the clock of the file server or bucket."""

    name: LogName
    paths: Sequence[str]
    size: int
    changed_at: float


class Location(Protocol):
    """A folder or a bucket with logs. Each method raises ``OSError`` if the location fails."""

    place: str | None
    """The text that the first node has left in the location, as the latest ``probe`` has read it."""

    def read(self, path: str, start: int, end: int) -> bytes:
        """Return a range of a file's bytes."""

    def list_parts(self, name: LogName) -> list[Part]:
        """Return the files of a log in the order of its lines. There are none if there is no such log."""

    def is_complete(self, name: LogName) -> bool:
        """Return whether a log has its end."""

    def find(self, folder: str, encoded_id: str) -> LogName | None:
        """Return the latest log of a run."""

    def list_logs(self, folder: str, limit: int, before: str) -> dict[str, bool]:
        """Return the ``limit`` highest stems below ``before``, and whether each log is complete."""

    def list_folders(self) -> Sequence[str]:
        """Return the folders of the jobs."""

    def scan(self, folder: str) -> Iterator[Entry]:
        """Yield everything that this plugin has written for a job, in any order."""

    def has_ended(self, entry: Entry) -> bool:
        """Return whether the log of an entry has its end."""

    def remove(self, entry: Entry) -> None:
        """Remove the files of an entry. Another node may have removed them already."""

    def probe(self) -> tuple[float, float]:
        """Write a small file. Return the times of the previous probe and of this one, by the location's clock."""


def iter_blocks(location: Location, parts: Sequence[Part], after: int, size: int = BLOCK) -> Iterator[bytes]:
    """Yield the rows whose numbers are above ``after``, in blocks of about ``size`` bytes."""
    start = max(0, bisect_right(parts, after + 1, key=lambda part: part.first) - 1)
    ahead = size  # A bucket answers slowly, so a long read asks for more and more.
    for part in parts[start:]:
        offset = _seek(location, part, after) if after and part.first <= after else 0
        while data := _read_rows(location, part, offset, ahead):
            offset, ahead = offset + len(data), max(size, min(2 * ahead, MAX_READ))
            for block in _split(rows.skip_through(data, after), size):
                after = rows.find_last_number(block)
                yield block


def _split(data: bytes, size: int) -> Iterator[bytes]:
    start = 0
    while start < len(data):
        end = data.find(b"\n", start + size - 1) + 1 or len(data)
        yield data[start:end]
        start = end


def _read_rows(location: Location, part: Part, offset: int, size: int) -> bytes:
    """Return whole rows from ``offset``. A last row that is still being written is left out."""
    while offset < part.size:
        data = location.read(part.path, offset, min(part.size, offset + size))
        if b"\n" in data or offset + size >= part.size:
            return data[: data.rfind(b"\n") + 1]
        size *= 4
    return b""


def _seek(location: Location, part: Part, after: int) -> int:
    """Return the offset of a row that is shortly before the first one above ``after``."""
    low, high = 0, part.size
    while high - low > BLOCK // 2:
        middle = (low + high) // 2
        row = _find_row(location, part, middle, high)
        if row is not None and row[1] <= after:
            low = row[0]
        else:
            high = middle
    return low


def _find_row(location: Location, part: Part, start: int, end: int) -> tuple[int, int] | None:
    """Return the offset and the number of the first row that begins after ``start`` and before ``end``."""
    size = SMALL_BLOCK
    while True:
        if header := rows.HEADER.search(location.read(part.path, start, min(end, start + size)), 1):
            return start + header.start(), int(header[3])
        if start + size >= end:
            return None
        size *= 4


def count_lines(location: Location, parts: Sequence[Part], *, has_ended: bool = False) -> int:
    """Return the number of the last line, from the end of the last file that has one.

    The note at the end of a log also counts the last lines if they were lost.
    """
    for part in reversed(parts):
        start, size = part.size, SMALL_BLOCK
        while start > 0:
            start, size = max(0, part.size - size), size * 4
            tail = location.read(part.path, start, part.size)
            if number := rows.find_last_number(tail.partition(b"\n")[2] if start else tail, with_notes=has_ended):
                return number
    return 0

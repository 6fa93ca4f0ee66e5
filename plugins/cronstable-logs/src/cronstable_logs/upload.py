"""Copies one log from the spool to the bucket. Every call here blocks."""

import re
import threading
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final

from cronstable_logs import rows
from cronstable_logs.bucket import Bucket
from cronstable_logs.folder import Folder
from cronstable_logs.location import Part, count_lines, iter_blocks
from cronstable_logs.names import LogName

MAX_PART: Final = 1 << 20
MIN_PART: Final = 16 << 10
"""A smaller part is sent again with the next lines. That bounds the number of parts of a slow run."""


class Upload:
    """The progress of one log. ``is_leftover`` means that an earlier daemon wrote it."""

    __slots__ = (
        "_after",
        "_bucket",
        "_copy",
        "_folder",
        "_heartbeat",
        "_last",
        "_lock",
        "_parts",
        "is_leftover",
        "name",
    )

    def __init__(self, folder: Folder, bucket: Bucket, name: LogName) -> None:
        self._folder, self._bucket, self.name = folder, bucket, name
        self._lock = threading.Lock()
        self._copy = ""
        self._parts: list[Part] = []
        self._after = 0  # the line that precedes the part which may still grow
        self._last = 0  # the last line that was sent
        self._heartbeat: str | None = None
        self.is_leftover = False

    def send(self, is_open: Callable[[LogName], bool]) -> int | None:
        """Send what the bucket lacks. If the log has no writer, remove it from the spool and return its size."""
        if not self._lock.acquire(blocking=False):  # A call that timed out is still running.
            raise TimeoutError
        try:
            return self._send(is_open)
        finally:
            self._lock.release()

    def _send(self, is_open: Callable[[LogName], bool]) -> int | None:
        is_active = is_open(self.name)
        is_complete = not is_active and self._folder.is_complete(self.name)
        parts = self._folder.list_parts(self.name)
        copy = self._identify(parts)
        if copy and (copy == self._copy or self._begin(copy, parts)):
            if is_complete:
                self._send_whole(parts)
            elif not self._send_parts(parts) and is_active:
                self._heartbeat = self._bucket.write_heartbeat(self.name)
        if is_active or is_open(self.name) or copy != self._identify(self._folder.list_parts(self.name)):
            return None
        self._folder.remove_log(self.name)
        return sum(part.size for part in parts)

    def _identify(self, parts: Sequence[Part]) -> str:
        """Return the digits of the time of the first row, or nothing if there is no row."""
        start = self._folder.read(parts[0].path, 0, 100) if parts else b""
        header = rows.HEADER.match(start)
        return re.sub(r"\D", "", header[1].decode()) if header else ""

    def _begin(self, copy: str, parts: Sequence[Part]) -> bool:
        """Enter the log in the index, and go on from what the bucket has. Return False if it has a better copy."""
        self._parts, self._after, self._last = [], 0, 0
        known = self._bucket.find(self.name.folder, self.name.encoded_id)
        if known == self.name:
            if (size := self._bucket.find_size(self.name)) is not None:
                if self.is_leftover and size >= sum(part.size for part in parts):
                    self._remove_parts(self._bucket.list_copies(self.name).get(copy, []))
                    return False
                self._bucket.set_aside(self.name)
            self._parts = self._bucket.list_copies(self.name).get(copy, [])
            self._after = self._last = self._parts[-1].first - 1 if self._parts else 0
        elif known is None or known.stem < self.name.stem:
            self._bucket.write_index(self.name)
        self._copy = copy
        return True

    def _send_parts(self, parts: Sequence[Part]) -> bool:
        """Send the new lines, and return whether there were any."""
        after, sent = self._after, self._last
        for block in iter_blocks(self._folder, parts, after, MAX_PART):
            last = rows.find_last_number(block)
            if last > self._last:
                part = self._bucket.write_part(self.name, self._copy, after + 1, block)
                if self._parts and self._parts[-1].first == part.first:
                    self._parts.pop()
                self._parts.append(part)
                self._after, self._last = last if len(block) >= MIN_PART else after, last
            after = last
        if len(parts) > 1:
            self._remove_left_out(count_lines(self._folder, parts[:1]), parts[1].first)
        return self._last > sent

    def _remove_left_out(self, last_of_start: int, first_of_end: int) -> None:
        """Remove the parts between the start and the end of a log that is over its limit."""
        for part, following in list(pairwise(self._parts)):
            if part.first > last_of_start and following.first <= first_of_end:
                self._bucket.remove_file(part.path)
                self._parts.remove(part)

    def _send_whole(self, parts: Sequence[Part]) -> None:
        # A large file takes a while. If little of it is missing, that goes first, in case the node dies meanwhile.
        if self._parts and 2 * self._last > count_lines(self._folder, parts):
            self._send_parts(parts)
        self._bucket.upload(self.name, parts[0].path)
        self._remove_parts(self._parts)
        if self._heartbeat:
            self._bucket.remove_file(self._heartbeat)

    def _remove_parts(self, parts: list[Part]) -> None:
        while parts:
            self._bucket.remove_file(parts[-1].path)
            parts.pop()

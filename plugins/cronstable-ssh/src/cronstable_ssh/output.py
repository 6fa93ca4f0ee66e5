"""Decides which part of a stream to fetch next, and marks what is missing from it."""

from collections.abc import Sequence
from typing import Final

from cronstable_ssh.protocol import Part, StreamName

MAX_BUFFERED: Final = 1 << 12
"""The longest unfinished line that waits for its rest. Half a line at a gap could show half a secret unmasked."""


class Stream:
    """The daemon's position in one stream of a run. ``missing`` says why output is missing, if any is."""

    def __init__(self, name: StreamName, target: str) -> None:
        self.name = name
        self.missing: str | None = None
        self.has_written = False
        self._target = target
        self._parts: Sequence[Part] = ()
        self._position = self._size = self._skipped = 0
        self._buffer = b""
        self._is_within_line = False

    @property
    def is_behind(self) -> bool:
        """Whether the target has bytes that are neither fetched nor skipped."""
        return self._position < self._size

    def update(self, parts: Sequence[Part]) -> None:
        """Note the parts that the target has now, in order."""
        ends = {part.file: part.end for part in self._parts}
        self._parts, self._size = parts, max((part.end for part in parts), default=0)
        if any(part.end < ends.get(part.file, 0) for part in parts):
            self._position, self.missing = min(self._position, self._size), f"it was deleted on {self._target}"

    def choose_read(self, limit: int) -> tuple[str, int, int] | None:
        """Return the file, the offset and the length of the next read, or None if there is nothing to read."""
        for part in self._parts:
            if max(self._position, part.start) < part.end:
                self._skip_to(part.start, f"{self._target} keeps only the start and the end of a long output")
                return part.file, self._position - part.start, min(limit, part.end - self._position)
        self.skip(0, f"it was deleted on {self._target}")
        return None

    def skip(self, keep: int, cause: str) -> None:
        """Give up all but the last ``keep`` bytes."""
        self._skip_to(self._size - keep, cause)

    def _skip_to(self, position: int, cause: str) -> None:
        if position > self._position:
            self._skipped += position - self._position + len(self._buffer)
            self._position, self._buffer, self.missing = position, b"", cause

    def add(self, data: bytes) -> bytes:
        """Take the result of a read, and return what to write."""
        self._position += len(data)
        if self._skipped and data:
            start = data.find(b"\n", 0, MAX_BUFFERED) + 1
            data = self._format_notice(f"{self._skipped + start:,} bytes were cut") + data[start:]
            self._skipped = 0
        data, self._buffer = self._buffer + data, b""
        end = data.rfind(b"\n") + 1
        if self.is_behind and len(data) - end <= MAX_BUFFERED:
            data, self._buffer = data[:end], data[end:]
        if data:
            self.has_written, self._is_within_line = True, not data.endswith(b"\n")
        return data

    def finish(self, stored: str) -> bytes:
        """Return the last bytes to write. ``stored`` is the stream's word in the run's result.

        A stream to which the command has written never stays empty, because ``failsWhen`` judges that.
        """
        is_all_lost = stored == "some" and not self.has_written and not self._skipped
        if is_all_lost or self._size < self._position or not self._parts:
            self.missing = f"it was deleted on {self._target}"
        return self._format_notice("the rest was cut") if stored == "cut" or is_all_lost or self._skipped else b""

    def _format_notice(self, text: str) -> bytes:
        return b"\n" * self._is_within_line + f"[... {text} ...]\n".encode()

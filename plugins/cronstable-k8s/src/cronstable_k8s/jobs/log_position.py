"""Picks the new lines out of the answers to requests for a log, which overlap. Each line begins with its time."""

import re
from typing import Final

from cronstable_k8s.jobs.objects import parse_time

LONGEST_LINE: Final = 1 << 20
_STAMP: Final = rb"(\d{4}-\d\d-\d\dT[^ ]{9,24}) "
_LINE_START: Final = re.compile(rb"\n(?:" + _STAMP + rb")?")


def read_time(line: bytes) -> float | None:
    """Return the time of a line, or None if it has none."""
    return parse_time(match[1].decode("latin-1")) if (match := re.match(_STAMP, line)) else None


class LogPosition:
    """How far a log has been copied. A new answer should repeat the last line. If it does not, the log was rotated.

    ``first`` and ``last`` are whole lines with their times. ``rest`` is a line whose end has not come.
    """

    def __init__(self) -> None:
        self.first = self.last = self.rest = b""
        self.size = 0
        self.taken_from: float | None = None  # the time of the first line that `take` has last returned
        self.has_met_last = True  # in the present answer
        self._stamp: bytes | None = None  # of the last line
        self._lines_with_stamp = 0
        self._newest = b""  # The lines of stdout and stderr are not quite in order.
        self._to_skip = 0

    def begin_answer(self) -> None:
        """Expect an answer that begins somewhere before the last line."""
        self.rest, self._to_skip, self.has_met_last = b"", self._lines_with_stamp, not self._lines_with_stamp

    def take(self, data: bytes) -> list[bytes]:
        """Add a piece of the answer, and return its new lines without their times. A very long one loses its middle."""
        block, newline, self.rest = (self.rest + data).rpartition(b"\n")
        if len(self.rest) > LONGEST_LINE:
            self.rest = self.rest[: LONGEST_LINE // 4] + b" [.... left out ...] " + self.rest[-LONGEST_LINE // 4 :]
        parts = _LINE_START.split(newline + block)
        known = self._count_known(parts[1::2]) if self._to_skip else 0
        stamps, texts = parts[1 + 2 * known :: 2], parts[2 + 2 * known :: 2]
        if texts:
            self.first, self.last = self.first or block.partition(b"\n")[0], block[block.rfind(b"\n") + 1 :]
            self.size += len(block)
            self.taken_from = parse_time((stamps[0] or b"").decode("latin-1"))
            earlier = self._lines_with_stamp if stamps[-1] == self._stamp else 0
            self._stamp, self._lines_with_stamp = stamps[-1], earlier + stamps.count(stamps[-1])
            self._newest = max([self._newest, *filter(None, stamps)])
        return texts

    def _count_known(self, stamps: list[bytes | None]) -> int:
        for i, stamp in enumerate(stamps):
            if stamp is not None and stamp > self._newest:
                self._to_skip = 0
                return i
            self._to_skip -= stamp == self._stamp
            if not self._to_skip:
                self.has_met_last = True
                return i + 1
        return len(stamps)

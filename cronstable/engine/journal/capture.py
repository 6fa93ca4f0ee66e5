"""Splits a job's output into lines, and keeps a bounded number of them for the run's record."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from msgspec import Struct

from cronstable.model.runs import Line, RunKey

SAVED_CHARACTERS = 1 << 20
"""The most characters saved per stream of a run."""
OVERLONG = b"[.... a line longer than maxLineLength was discarded ...]\n"


class LineBatch(Struct, frozen=True):
    """Consecutive complete lines from one output stream of a run.

    ``prefix`` is the formatted ``streamPrefix``. ``first`` is the first line's number, counted from 1 over both
    streams. ``at`` is the wall time. Lines are batched because a job may write millions.
    ``is_private``: the lines may hold secrets, so only the daemon's own stdout gets them.
    """

    key: RunKey
    stream: str
    prefix: str
    first: int
    texts: Sequence[str]
    at: float
    is_private: bool = False

    def lines(self, last: int | None = None) -> Iterator[Line]:
        """Yield the numbered lines, or only the ``last`` so many."""
        skipped = 0 if last is None else max(0, len(self.texts) - last)
        texts = self.texts[skipped:] if skipped else self.texts
        return (Line(number, self.stream, text, self.at) for number, text in enumerate(texts, self.first + skipped))

    def format_text(self) -> str:
        """Format the lines for the log, each with its prefix."""
        return self.prefix + f"\n{self.prefix}".join(self.texts) + "\n"


class LineSink(Protocol):
    """The receiver of a run's output lines."""

    @property
    def is_stored(self) -> bool:
        """True if the lines go to a log store."""

    def write(self, batch: LineBatch) -> None:
        """Accept a batch without blocking or raising."""

    async def ready(self, run_id: str) -> None:
        """Wait until the sink can accept more of a run. The run's pipe is not read meanwhile."""


def format_prefix(template: str, job_name: str, stream_name: str) -> str:
    """Format ``streamPrefix`` for one stream. An invalid template is returned as it is."""
    try:
        return template.format(job_name=job_name, stream_name=stream_name)
    except (ValueError, LookupError, AttributeError, TypeError):
        return template


class _SavedLines:
    """The first and last lines of a stream, up to ``limit`` lines and ``SAVED_CHARACTERS``.

    Only the oldest of the last lines is ever cut.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._head: list[str] = []
        self._head_size = 0
        self._tail: list[str] = []
        self._added_since_trim = 0
        self.count = 0

    def add(self, lines: list[str], size: int) -> None:
        """Add lines that have ``size`` characters in total."""
        taken = 0
        if self.count == len(self._head):
            for line in lines[: self._limit // 2 - self.count]:
                if self._head_size + len(line) + 1 > SAVED_CHARACTERS // 2:
                    break
                self._head_size += len(line) + 1
                taken += 1
            self._head += lines[:taken]
        self.count += len(lines)
        self._tail += lines[taken:]
        self._added_since_trim += size
        if len(self._tail) > self._limit or self._added_since_trim > SAVED_CHARACTERS:
            self._trim()

    def join(self, *, open_end: bool) -> str:
        """Return the lines, with a marker where something was dropped. ``open_end`` omits the last line ending."""
        if not self.count:
            return ""
        excess = self._trim()
        tail = self._tail.copy()
        if excess > 0:
            tail[0] = f"[.... {excess} characters discarded ...] {tail[0][excess:]}"
        dropped = self.count - len(self._head) - len(tail)
        marker = [f"[.... {dropped} lines discarded ...]"] if dropped else []
        return "\n".join([*self._head, *marker, *tail]) + ("" if open_end and self._limit else "\n")

    def _trim(self) -> int:
        """Drop the lines that lie wholly outside the limits. Return how many characters are still too many."""
        tail = self._tail
        del tail[: max(0, len(self._head) + len(tail) - self._limit)]
        excess = self._head_size + sum(map(len, tail)) + len(tail) - SAVED_CHARACTERS
        first = 0
        while excess > 0 and excess > len(tail[first]):
            excess -= len(tail[first]) + 1
            first += 1
        del tail[:first]
        self._added_since_trim = 0
        return excess


class StreamCapture:
    """Splits one stream into lines, and keeps the first and last lines up to ``saveLimit``.

    Lines end in LF or CR LF. Their length is counted in bytes, without the ending. A line is dropped as soon as it
    exceeds ``maxLineLength``, so an endless line cannot fill the memory. ``mask`` removes the secrets.
    With ``marks_overlong``, a notice takes the place of a dropped line.
    """

    def __init__(
        self, save_limit: int, max_line_length: int, mask: Callable[[str], str], *, marks_overlong: bool = False
    ) -> None:
        self._notice = OVERLONG if marks_overlong else b""
        self._mask = mask
        self._saved = _SavedLines(save_limit)
        self._max = max_line_length
        self._partial = bytearray()
        self._in_overlong_line = False
        self._open_end = False
        self.overlong = 0

    @property
    def produced(self) -> int:
        """The number of lines so far, including dropped ones."""
        return self._saved.count + (0 if self._notice else self.overlong)

    def feed(self, data: bytes) -> list[str]:
        """Add bytes, and return the lines that they complete."""
        cut = data.rfind(b"\n") + 1
        if cut == 0:
            self._hold(data)
            return []
        block, notice = data[:cut], self._notice if self._in_overlong_line else b""
        if self._partial or self._in_overlong_line:
            block = self._join_partial(block)
        self._hold(data[cut:])
        return self._take(notice + self._without_overlong(block))

    def finish(self) -> list[str]:
        """End the stream, and return its last line if that had no line ending."""
        if self._in_overlong_line:
            self._in_overlong_line = False
            self.overlong += 1
            return self._take(self._notice)
        rest = bytes(self._partial)
        self._partial.clear()
        lines = self._take(self._without_overlong(rest + b"\n")) if rest else []
        self._open_end = bool(lines)
        return lines

    def text(self) -> str:
        """Return the kept lines, with a marker where lines were dropped."""
        return self._saved.join(open_end=self._open_end)

    def _hold(self, data: bytes) -> None:
        if self._in_overlong_line or not data:
            return
        # One byte more than allowed may still be the CR of the ending.
        if len(self._partial) + len(data) > self._max + 1:
            self._in_overlong_line = True
            self._partial.clear()
        else:
            self._partial += data

    def _join_partial(self, block: bytes) -> bytes:
        if self._in_overlong_line:
            self._in_overlong_line = False
            self.overlong += 1
            return block[block.index(b"\n") + 1 :]
        joined = b"".join((self._partial, block))
        self._partial.clear()
        return joined

    def _take(self, block: bytes) -> list[str]:
        if not block:
            return []
        # LF never occurs inside a UTF-8 sequence, so a block of whole lines can be decoded at once.
        text = block.decode("utf-8", "replace")
        if "\r" in text:
            text = text.replace("\r\n", "\n")
        lines = self._mask(text).split("\n")
        lines.pop()
        self._saved.add(lines, len(text))
        return lines

    def _without_overlong(self, block: bytes) -> bytes:
        if len(block) <= self._max:
            return block
        lines = block.split(b"\n")
        lines.pop()
        short = [line + b"\n" if len(line.removesuffix(b"\r")) <= self._max else None for line in lines]
        self.overlong += short.count(None)
        return b"".join(line or self._notice for line in short)

"""Splits a job's output into lines, and keeps a bounded number of them for the run's record."""

import re
from collections.abc import Iterator, Sequence
from typing import Protocol

from msgspec import Struct

from cronstable.model.printable import redraw
from cronstable.model.runs import Line, RunKey

SAVED_CHARACTERS = 1 << 20
"""The most characters saved per stream of a run."""
CONTEXT_BYTES = 16 << 10
"""How much of a long line is buffered before the cut, so that the mask sees all of a secret that the cut divides."""
_ENDING = re.compile(rb"([\r\n])")


class LineBatch(Struct, frozen=True):
    """Consecutive complete lines from one output stream of a run.

    ``prefix`` is the formatted ``streamPrefix``. ``first`` is the first line's number, counted from 1 over both
    streams. ``at`` is the wall time. Lines are batched because a job may write millions.
    ``is_private``: the lines may hold secrets, so only the daemon's own stdout gets them.
    ``is_printed``: the daemon's own stdout gets the lines from the sink.
    """

    key: RunKey
    stream: str
    prefix: str
    first: int
    texts: Sequence[str]
    at: float
    is_private: bool = False
    is_printed: bool = True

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

    def write(self, batch: LineBatch) -> None:
        """Accept a batch without blocking or raising."""

    def draw(self, run_id: str, stream: str, text: str | None, at: float) -> None:
        """Accept the present state of a line that is being redrawn, or None once it has ended."""

    async def ready(self, run_id: str) -> None:
        """Wait until the sink can accept more of a run. The run's pipe is not read meanwhile."""


class Masking(Protocol):
    """Removes secrets, as ``Mask.apply`` does."""

    def __call__(self, text: str, *, start: int = 0, is_cut: bool = False, is_unfinished: bool = False) -> str: ...


def format_prefix(template: str, job_name: str, stream_name: str) -> str:
    """Format ``streamPrefix`` for one stream. An invalid template is returned as it is."""
    try:
        return template.format(job_name=job_name, stream_name=stream_name)
    except ValueError, LookupError, AttributeError, TypeError:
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
        text = "\n".join([*self._head, *marker, *tail])
        # With a limit of 0, the last line is the marker, and not the job's unfinished line.
        return text if open_end and self._limit else text + "\n"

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

    A line ends in LF. A CR begins a new state of the line, and only the last one is kept. Of a state above
    ``maxLineLength`` bytes, only the end is kept. So no line can fill the memory. ``overlong`` counts those states.
    """

    def __init__(self, save_limit: int, max_line_length: int, mask: Masking) -> None:
        self._mask = mask
        self._saved = _SavedLines(save_limit)
        self._max = max_line_length
        self._partial = bytearray()  # what follows the last CR or LF
        self._dropped = 0  # the bytes that were cut from its start
        self._drawn = ""  # the line's state before that, with its CR
        self._open_end = False
        self.overlong = 0

    @property
    def produced(self) -> int:
        """The number of lines so far."""
        return self._saved.count

    def feed(self, data: bytes) -> list[str]:
        """Add bytes, and return the lines that they complete."""
        end = max(data.rfind(b"\n"), data.rfind(b"\r")) + 1
        lines = self._take(data[:end]) if end else []
        self._partial += data[end:]
        if (excess := len(self._partial) - self._max - CONTEXT_BYTES) > 0:
            del self._partial[:excess]
            self._dropped += excess
        return lines

    def finish(self) -> list[str]:
        """End the stream, and return its last line if that had no line ending."""
        lines = self._take(b"\n") if self._partial or self._drawn else []
        self._open_end = bool(lines)
        return lines

    def text(self) -> str:
        """Return the kept lines, with a marker where lines were dropped."""
        return self._saved.join(open_end=self._open_end)

    def format_unfinished(self, limit: int) -> str | None:
        """Return the present state of a line that is being redrawn, or None. A state above ``limit`` is passed over."""
        if not self._drawn:
            return None
        latest = b"" if len(self._partial) > min(limit, self._max) else self._partial
        # The rest of a character or of a secret may be yet to come.
        text = self._mask(latest.decode("utf-8", "ignore"), is_unfinished=True)
        return redraw(self._drawn[-limit:] + text) or None

    def _take(self, ending: bytes) -> list[str]:
        """Add bytes that end in CR or LF. Neither occurs inside a UTF-8 sequence, so they can be decoded."""
        block = b"".join((self._partial, ending))
        if len(block) > self._max:
            text = "".join([self._cut(piece) for piece in _ENDING.split(block)])
        else:
            text = block.decode("utf-8", "replace")
        self._partial.clear()
        if "\r" in text:
            text = text.replace("\r\n", "\n")
        text = self._drawn + self._mask(text)
        lines = text.split("\n")
        rest = lines.pop()
        self._drawn = f"{redraw(rest)}\r" if rest else ""
        if "\r" in text:
            lines = [redraw(line) for line in lines]
        self._saved.add(lines, len(text))
        return lines

    def _cut(self, state: bytes) -> str:
        """Decode a state, or only its end if it is too long."""
        if len(state) <= self._max:
            return state.decode("utf-8", "replace")
        dropped = self._dropped + len(state) - self._max
        self._dropped = 0
        self.overlong += 1
        text = state[-self._max - CONTEXT_BYTES :].decode("utf-8", "replace")
        kept = state[-self._max :].decode("utf-8", "replace").lstrip("\ufffd")
        end = self._mask(text, start=len(text) - len(kept), is_cut=dropped > CONTEXT_BYTES)
        return f"[.... {dropped} bytes cut by maxLineLength ...] {end}"

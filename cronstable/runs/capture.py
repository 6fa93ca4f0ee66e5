"""Splits a job's output into lines, and keeps a bounded number of them for the run's record."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Protocol

from msgspec import Struct

from cronstable.model.runs import Line, RunKey


class LineBatch(Struct, frozen=True):
    """Consecutive complete lines from one output stream of a run.

    ``prefix`` is the formatted ``streamPrefix``. ``first`` is the first line's number, counted from 1 over both
    streams. ``at`` is the wall time. Lines are batched because a job may write millions.
    """

    key: RunKey
    stream: str
    prefix: str
    first: int
    texts: Sequence[str]
    at: float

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

    async def ready(self) -> None:
        """Wait until the sink can accept more. The run's pipe is not read meanwhile."""


def format_prefix(template: str, job_name: str, stream_name: str) -> str:
    """Format ``streamPrefix`` for one stream. An invalid template is returned as it is."""
    try:
        return template.format(job_name=job_name, stream_name=stream_name)
    except (ValueError, LookupError, AttributeError, TypeError):
        return template


class StreamCapture:
    """Splits one stream into lines, and keeps the first and last lines up to ``saveLimit``.

    Lines end in LF or CR LF. Their length is counted in bytes, without the ending. A line is dropped as soon as it
    exceeds ``maxLineLength``, so an endless line cannot fill the memory.
    """

    def __init__(self, save_limit: int, max_line_length: int) -> None:
        self._head_limit = save_limit // 2
        self._head: list[str] = []
        self._tail: deque[str] = deque(maxlen=save_limit - save_limit // 2)
        self._max = max_line_length
        self._partial: list[bytes] = []
        self._partial_size = 0
        self._outgrown = False
        self._open_end = False
        self._split = 0
        self.overlong = 0

    @property
    def produced(self) -> int:
        """The number of lines so far, including dropped ones."""
        return self._split + self.overlong

    def feed(self, data: bytes) -> list[str]:
        """Add bytes, and return the lines that they complete."""
        cut = data.rfind(b"\n") + 1
        if cut == 0:
            self._hold(data)
            return []
        block = data[:cut]
        if self._partial or self._outgrown:
            block = self._join_partial(block)
        self._hold(data[cut:])
        return self._take(block) if block else []

    def finish(self) -> list[str]:
        """End the stream, and return its last line if that had no line ending."""
        if self._outgrown:
            self._outgrown = False
            self.overlong += 1
            return []
        rest = b"".join(self._partial)
        self._partial.clear()
        self._partial_size = 0
        lines = self._take(rest + b"\n") if rest else []
        self._open_end = bool(lines)
        return lines

    def text(self) -> str:
        """Return the kept lines, with a marker where lines were dropped."""
        dropped = self._split - len(self._head) - len(self._tail)
        marker = [f"[.... {dropped} lines discarded ...]"] if dropped else []
        kept = [*self._head, *marker, *self._tail]
        if not kept:
            return ""
        ends_open = self._open_end and (self._head or self._tail)
        return "\n".join(kept) + ("" if ends_open else "\n")

    def _hold(self, data: bytes) -> None:
        if self._outgrown or not data:
            return
        self._partial_size += len(data)
        # One byte more than allowed may still be the CR of the ending.
        if self._partial_size > self._max + 1:
            self._outgrown = True
            self._partial.clear()
            self._partial_size = 0
        else:
            self._partial.append(data)

    def _join_partial(self, block: bytes) -> bytes:
        if self._outgrown:
            self._outgrown = False
            self.overlong += 1
            return block[block.index(b"\n") + 1 :]
        joined = b"".join([*self._partial, block])
        self._partial.clear()
        self._partial_size = 0
        return joined

    def _take(self, block: bytes) -> list[str]:
        if len(block) > self._max:
            block = self._without_overlong(block)
            if not block:
                return []
        # LF never occurs inside a UTF-8 sequence, so a block of whole lines can be decoded at once.
        text = block.decode("utf-8", "replace")
        if "\r" in text:
            text = text.replace("\r\n", "\n")
        lines = text.split("\n")
        lines.pop()
        self._split += len(lines)
        self._keep(lines)
        return lines

    def _without_overlong(self, block: bytes) -> bytes:
        lines = block.split(b"\n")
        lines.pop()
        short = [line for line in lines if len(line.removesuffix(b"\r")) <= self._max]
        self.overlong += len(lines) - len(short)
        return b"".join(line + b"\n" for line in short)

    def _keep(self, lines: list[str]) -> None:
        room = self._head_limit - len(self._head)
        if room > 0:
            self._head.extend(lines[:room])
            lines = lines[room:]
        if lines and self._tail.maxlen:
            self._tail.extend(lines[-self._tail.maxlen :])

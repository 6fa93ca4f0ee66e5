"""Finds the first line of a run's output that has a text of ``failsWhen.outputContains``."""

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.error_line import MAX_ERROR_LENGTH
from cronstable.model.printable import strip_controls
from cronstable_daemon.engine.memory.capture import CONTEXT_BYTES, Masking

MAX_LINE_BYTES: Final = 1 << 20
"""How much of the matching line is kept. The mask must see the whole of a secret that begins in the shown part."""
SHOWN_BEFORE: Final = 80
"""How many characters before the text are shown of a line that is too long for an error line."""
_LINE_ENDINGS: Final = (b"\n", b"\r")


class _Line(Struct):
    """The end of a line so far. ``is_cut``: its beginning was dropped."""

    data: bytearray
    is_cut: bool = False


class _Match(Struct):
    """A line that has a text at the byte ``position``."""

    stream: str
    line: _Line
    position: int
    has_ended: bool = False


class OutputSearch:
    """Searches the bytes as the run writes them, before any line is cut, dropped, redrawn or masked.

    The time is linear in the output, and the memory is bounded. No text may have a line ending.
    """

    def __init__(self, texts: Sequence[str]) -> None:
        self._texts = [text.encode("utf-8", "replace") for text in texts]
        self._longest = max(map(len, self._texts))
        self._unfinished: dict[str, _Line] = {}  # by stream
        self._match: _Match | None = None

    @property
    def stream(self) -> str | None:
        """The stream that has had a text first, or None."""
        return None if self._match is None else self._match.stream

    def feed(self, stream: str, data: bytes) -> None:
        """Add the next bytes of a stream."""
        if self._match is None:
            self._search(stream, data)
        elif stream == self._match.stream:
            _extend_line(self._match, data)

    def _search(self, stream: str, data: bytes) -> None:
        line = self._unfinished.setdefault(stream, _Line(bytearray()))
        known = len(line.data)
        line.data += data
        start = max(0, known - self._longest)  # A text may begin in the bytes of an earlier call.
        positions = [line.data.find(text, start) for text in self._texts]
        position = min((each for each in positions if each >= 0), default=None)
        if position is None:
            self._drop_searched(line, new_from=known)
            return
        rest = bytes(line.data[position:])
        del line.data[position:]
        self._drop_searched(line, new_from=known)
        self._match = _Match(stream, line, position=len(line.data))
        _extend_line(self._match, rest)

    def _drop_searched(self, line: _Line, *, new_from: int) -> None:
        """Keep only the end of the last line. No line ending stands before the index ``new_from``."""
        last_ending = max(line.data.rfind(ending, new_from) for ending in _LINE_ENDINGS)
        if last_ending >= 0:
            del line.data[: last_ending + 1]
            line.is_cut = False
        excess = len(line.data) - self._longest - CONTEXT_BYTES
        if excess > 0:
            del line.data[:excess]
            line.is_cut = True

    def format_line(self, mask: Masking) -> str | None:
        """Return the matching line without secrets and terminal controls. Of a long line, return the matching part."""
        if (match := self._match) is None:
            return None
        data = match.line.data
        whole = data.decode("utf-8", "replace")
        start = 0
        if len(whole) > MAX_ERROR_LENGTH:
            before = data[: match.position].decode("utf-8", "replace")
            start = max(0, len(before) - SHOWN_BEFORE)
        masked = mask(whole, start=start, is_cut=match.line.is_cut)
        text = mask(strip_controls(masked)).strip()  # A colour may have divided a secret.
        if len(text) > MAX_ERROR_LENGTH:
            text = f"{text[:MAX_ERROR_LENGTH]} [...]"
        return f"[...] {text}" if start else text


def _extend_line(match: _Match, data: bytes) -> None:
    """Add bytes to the matching line, up to its end."""
    if match.has_ended:
        return
    part = data
    for ending in _LINE_ENDINGS:
        part, _, _ = part.partition(ending)
    match.line.data += part
    match.has_ended = len(part) < len(data) or len(match.line.data) >= MAX_LINE_BYTES

"""Parses a line of JSON that may be too long for the memory."""

import codecs
import json
import re
from collections.abc import Iterator
from typing import BinaryIO, Final

CHUNK_BYTES: Final = 1 << 20
MAX_VALUE: Final = 16 << 20
"""The most characters of one value. A record has at most 1 MiB, and JSON takes up to six characters for a byte."""
_LOOKAHEAD: Final = 64
"""How many characters must follow a value. A number that ends sooner may go on in the next chunk."""
_SPACE: Final = re.compile(r"[ \t\r\n]*")
# Names may contain lone surrogates, which json accepts and msgspec's JSON parser rejects.
_DECODER: Final = json.JSONDecoder()


class JsonLine:
    """The object on the next line of a file. ``parse`` raises ``ValueError``, or ``EOFError`` if it is cut off."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._decoder = codecs.getincrementaldecoder("utf-8")("surrogatepass")
        self._text = ""
        self._at = 0
        self._is_read = False  # True once ``_text`` reaches the end of the line
        self.fields: dict[str, object] = {}

    def parse(self, array: str) -> Iterator[object]:
        """Yield the elements of the field ``array``. The other fields go to ``fields``, with ``[]`` for that one."""
        for _ in self._visit("{", "}"):
            key = self._take_value()
            if not isinstance(key, str) or not self._take(":"):
                raise ValueError("expected a key")
            if key == array and self._peek() == "[":
                self.fields[key] = []
                yield from (self._take_value() for _ in self._visit("[", "]"))
            else:
                self.fields[key] = self._take_value()
        if self._peek():
            raise ValueError("expected the end of the line")

    def _visit(self, opening: str, closing: str) -> Iterator[None]:
        """Stop before each member of an object or array, which the caller must then take."""
        if not self._take(opening):
            raise ValueError(f"expected {opening}")
        if self._take(closing):
            return
        yield
        while self._take(","):
            yield
        if not self._take(closing):
            raise ValueError(f"expected {closing}")

    def _take_value(self) -> object:
        self._peek()
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self._at)
            except RecursionError:
                raise ValueError("nested too deeply") from None
            except ValueError:
                if self._is_read or len(self._text) - self._at > MAX_VALUE:
                    raise
            else:
                if self._is_read or end + _LOOKAHEAD < len(self._text):
                    self._at = end
                    return value
            self._read_chunk()

    def _take(self, mark: str) -> bool:
        is_next = self._peek() == mark
        if is_next:
            self._at += 1
        return is_next

    def _peek(self) -> str:
        """Skip white space, and return the next character. It is empty at the end of the line."""
        while True:
            space = _SPACE.match(self._text, self._at)
            self._at = space.end() if space else self._at
            if self._at < len(self._text) or self._is_read:
                return self._text[self._at : self._at + 1]
            self._read_chunk()

    def _read_chunk(self) -> None:
        chunk = self._file.readline(CHUNK_BYTES)
        self._is_read = chunk.endswith(b"\n")
        if len(chunk) < CHUNK_BYTES and not self._is_read:
            raise EOFError
        self._text = self._text[self._at :] + self._decoder.decode(chunk)
        self._at = 0

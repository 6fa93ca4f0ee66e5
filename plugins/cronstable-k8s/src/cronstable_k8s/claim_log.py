"""The claim log as one annotation: ``VERSION FIRST COUNT BASE64``, where BASE64 holds the deflated records.

The numbers are not compressed, so damage to the records cannot cause a number to be reused.
"""

import base64
import zlib
from typing import Final

from msgspec import Struct

VERSION: Final = "1"

MAX_LOG_BYTES: Final = 64 << 20
"""Maximum size of the decompressed log in bytes."""


class Log(Struct, frozen=True):
    """Consecutive records, numbered from ``first``. ``first`` is 0 if the log was never written."""

    first: int = 0
    records: tuple[bytes, ...] = ()

    @property
    def last(self) -> int:
        """The highest number ever used, or 0."""
        return max(0, self.first + len(self.records) - 1)

    def read(self, number: int) -> bytes | None:
        """Return record ``number``, or None."""
        index = number - self.first
        return self.records[index] if 0 <= index < len(self.records) and self.first else None

    def add(self, record: bytes) -> Log:
        """Return a copy with ``record`` added as number ``last + 1``."""
        return Log(self.first or 1, (*self.records, record))

    def trim(self, below: int) -> Log:
        """Return a copy without the records numbered below ``below``. Their numbers stay used."""
        dropped = min(max(0, below - self.first), len(self.records))
        return Log(self.first + dropped, self.records[dropped:]) if self.first else self


def encode(log: Log) -> str:
    """Return the annotation text for ``log``."""
    raw = b"".join(b"%d:%s" % (len(record), record) for record in log.records)
    packed = base64.b64encode(zlib.compress(raw, 6)).decode("ascii")
    return f"{VERSION} {log.first} {len(log.records)} {packed}"


def decode(text: str | None) -> tuple[Log, str]:
    """Return the log and a description of any damage. A damaged log has no records but keeps readable numbers."""
    if text is None:
        return Log(), ""
    try:
        version, first_text, count_text, packed = text.split(" ")
        first, count = int(first_text), int(count_text)
        if version != VERSION or first < 1 or count < 0:
            raise ValueError
    except ValueError:
        return Log(), "the annotation of the claim log is malformed"
    try:
        records = _unpack(packed)
    except ValueError as error:
        return Log(first + count), f"the records of the claim log are damaged: {error}"
    if len(records) != count:
        return Log(first + count), f"the claim log says {count} records and holds {len(records)}"
    return Log(first, records), ""


def _unpack(packed: str) -> tuple[bytes, ...]:
    unpacker = zlib.decompressobj()
    try:
        raw = unpacker.decompress(base64.b64decode(packed, validate=True), MAX_LOG_BYTES)
    except (ValueError, zlib.error) as error:
        raise ValueError(str(error)) from None
    if not unpacker.eof:
        raise ValueError("it is cut off or too large")
    records, offset = [], 0
    while offset < len(raw):
        colon = raw.index(b":", offset, offset + 12)
        size = int(raw[offset:colon])
        offset = colon + 1 + size
        if size < 0 or offset > len(raw):
            raise ValueError("a record is cut off")
        records.append(raw[colon + 1 : offset])
    return tuple(records)

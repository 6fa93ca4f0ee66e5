"""The backup file format, in JSON Lines.

A header is followed by one line per stream or document, each with a digest. A trailer marks the backup as complete. A
later line replaces an earlier one for the same item, so an interrupted backup can resume by appending.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO, Final, TypeAlias

from msgspec import Struct, ValidationError, convert, field

from cronstable.model.job import Json

HEADER: Final[Mapping[str, Json]] = {"cronstable": "state-backup", "version": 1}

Key: TypeAlias = tuple[str, str]
"""The identity of an item, as its kind (``stream`` or ``document``) and its name."""


class BadArchive(Exception):
    """A file that is not a backup, or is incomplete or damaged."""


class _Binary(Struct):
    """Record data that is not UTF-8. msgspec decodes it from base64."""

    base64: bytes


class _Line(Struct):
    """A line after the header, which is a stream, a document or the trailer. Unknown keys are ignored."""

    stream: str | None = None
    document: str | None = None
    data: list[str | _Binary] | None = None
    sha256: str = ""
    end: bool = False


class Item(Struct, frozen=True):
    """A stream with its records, oldest first, or a document with its content. Empty ``data`` marks a deletion."""

    kind: str
    name: str
    data: tuple[bytes, ...]

    @property
    def key(self) -> Key:
        return (self.kind, self.name)

    def digest(self) -> str:
        """Return the SHA-256 of the kind, name and data."""
        checksum = hashlib.sha256(f"{self.kind}\0{self.name}\0".encode("utf-8", "surrogatepass"))
        for data in self.data:
            checksum.update(b"%d\n" % len(data))
            checksum.update(data)
        return checksum.hexdigest()

    def encode(self) -> bytes:
        """Return the item as a line of the backup file."""
        return _encode_line(
            {self.kind: self.name, "data": [_encode_data(data) for data in self.data], "sha256": self.digest()}
        )


class BackupDigests(Struct):
    """The digests of a backup's items. ``size`` counts its intact bytes. ``complete`` means it has a trailer."""

    digests: dict[Key, str] = field(default_factory=dict)
    size: int = 0
    complete: bool = False

    def digest(self) -> str:
        """Return one digest over all items."""
        checksum = hashlib.sha256()
        for (kind, name), digest in sorted(self.digests.items()):
            checksum.update(f"{kind}\0{name}\0{digest}\n".encode("utf-8", "surrogatepass"))
        return checksum.hexdigest()

    def put(self, item: Item) -> None:
        """Record the item's digest, or remove it if the item marks a deletion."""
        if item.data:
            self.digests[item.key] = item.digest()
        else:
            self.digests.pop(item.key, None)


def scan(path: str) -> BackupDigests:
    """Read a partial backup up to its first damaged line. Raise ``BadArchive`` if the header is wrong."""
    contents = BackupDigests()
    with open(path, "rb") as file:
        first = file.readline()
        if not first:
            return contents
        if first != _encode_line(HEADER):
            raise BadArchive("the header is not that of a supported backup version")
        contents.size = len(first)
        for line in file:
            try:
                decoded = _decode_line(line)
            except BadArchive:
                break
            if decoded is not None:
                contents.put(decoded)
                contents.size += len(line)
    return contents


def read(path: str) -> Iterator[Item]:
    """Verify a backup and yield the final version of each item. Raises ``BadArchive``."""
    contents = verify(path)
    with open(path, "rb") as file:
        file.readline()
        for line in file:
            item = _decode_line(line)
            if item is not None and item.data and contents.digests.get(item.key) == item.digest():
                yield item


def verify(path: str) -> BackupDigests:
    """Read a whole backup and return its digests. Raise ``BadArchive`` if it is damaged or incomplete."""
    contents = BackupDigests()
    with open(path, "rb") as file:
        if file.readline() != _encode_line(HEADER):
            raise BadArchive("line 1: the header is not that of a supported backup version")
        for number, line in enumerate(file, 2):
            if contents.complete:
                raise BadArchive(f"line {number}: unexpected data after the end marker")
            try:
                item = _decode_line(line)
            except BadArchive as error:
                raise BadArchive(f"line {number}: {error}") from None
            if item is not None:
                contents.put(item)
            elif json.loads(line) != _build_trailer(contents):
                raise BadArchive(f"line {number}: the end marker does not match the contents")
            else:
                contents.complete = True
    if not contents.complete:
        raise BadArchive("the end is missing: the backup was interrupted; run it again to resume")
    return contents


class Writer:
    """Writes a backup to ``<path>.partial`` and renames it to ``path`` when it is complete."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._partial = f"{path}.partial"
        self._file: BinaryIO | None = None
        self.contents = BackupDigests()

    def open(self) -> None:
        """Create or resume the partial file. Raise ``BadArchive`` if an existing file is not a backup."""
        fd = os.open(self._partial, os.O_RDWR | os.O_CREAT, 0o600)
        file = self._file = os.fdopen(fd, "r+b")
        self.contents = scan(self._partial)
        file.truncate(self.contents.size)
        file.seek(self.contents.size)
        if not self.contents.size:
            file.write(_encode_line(HEADER))

    def put(self, item: Item) -> None:
        """Write an item, unless the backup already has it unchanged."""
        assert self._file is not None, "call open() first"
        if self.contents.digests.get(item.key) == (item.digest() if item.data else None):
            return
        self._file.write(item.encode())
        self.contents.put(item)

    def drop_others(self, keys: Sequence[Key]) -> None:
        """Mark all items outside ``keys`` as deleted. They are left over from an interrupted backup."""
        for kind, name in set(self.contents.digests) - set(keys):
            self.put(Item(kind, name, ()))

    def finish(self) -> BackupDigests:
        """Write the trailer, then sync, verify and rename the file. Raises ``BadArchive`` or ``OSError``."""
        assert self._file is not None, "call open() first"
        self._file.write(_encode_line(_build_trailer(self.contents)))
        self._file.flush()
        os.fsync(self._file.fileno())
        decoded = verify(self._partial)
        if decoded.digests != self.contents.digests:
            raise BadArchive("the data read back differs from the data written")
        self.close()
        os.replace(self._partial, self._path)
        directory = os.open(os.path.dirname(os.path.abspath(self._path)), os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
        return decoded

    def close(self) -> None:
        """Close the file. An unfinished backup stays on disk and can be resumed."""
        if self._file is not None:
            self._file.close()
            self._file = None


def _build_trailer(contents: BackupDigests) -> Mapping[str, Json]:
    kinds = [kind for kind, _ in contents.digests]
    return {
        "end": True,
        "streams": kinds.count("stream"),
        "documents": kinds.count("document"),
        "sha256": contents.digest(),
    }


def _decode_line(line: bytes) -> Item | None:
    """Decode and verify one line. Return None for the trailer."""
    if not line.endswith(b"\n"):
        raise BadArchive("it was cut off")
    try:
        # Names may contain lone surrogates, which json accepts and msgspec's JSON parser rejects.
        entry = convert(json.loads(line), _Line)
    except ValidationError as error:
        raise BadArchive(f"invalid entry: {error}") from None
    except (ValueError, RecursionError):
        raise BadArchive("invalid JSON") from None
    if entry.end:
        return None
    kind, name = ("document", entry.document) if entry.stream is None else ("stream", entry.stream)
    if name is None or entry.data is None:
        raise BadArchive("neither a stream nor a document")
    data = (value.encode("utf-8", "surrogatepass") if isinstance(value, str) else value.base64 for value in entry.data)
    item = Item(kind, name, tuple(data))
    if item.digest() != entry.sha256:
        raise BadArchive(f"the {kind} {name!r} does not match its checksum")
    return item


def _encode_data(data: bytes) -> Json:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def _encode_line(document: Mapping[str, Json]) -> bytes:
    return json.dumps(document).encode() + b"\n"

"""The backup file format, in JSON Lines.

A header is followed by one line per stream or document, each with a digest. A trailer marks the backup as complete. A
later line replaces an earlier one for the same item, so an interrupted backup can resume by appending.
"""

import base64
import hashlib
import json
import os
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import BinaryIO, Final

from msgspec import Struct, ValidationError, convert, field

from cronstable.model.job import Json
from cronstable_daemon.cli.state.items import Checksum, Item, Key
from cronstable_daemon.cli.state.json_line import JsonLine

HEADER: Final = b'{"cronstable": "state-backup", "version": 1}\n'


class BadArchive(Exception):
    """A file that is not a backup, or is incomplete or damaged."""


class _Binary(Struct):
    """Record data that is not UTF-8. msgspec decodes it from base64."""

    base64: bytes


class _Line(Struct):
    """A line after the header, which is a stream, a document or the trailer. Unknown keys are ignored.

    ``data`` only tells whether the line has records. They are read one by one.
    """

    stream: str | None = None
    document: str | None = None
    data: list[object] | None = None
    sha256: str = ""
    end: bool = False

    @property
    def key(self) -> Key | None:
        if self.stream is not None:
            return ("stream", self.stream)
        return None if self.document is None else ("document", self.document)


class BackupDigests(Struct):
    """The digests of a backup's items, and the offsets of their lines.

    ``size`` counts the backup's intact bytes. ``complete`` means it has a trailer.
    """

    digests: dict[Key, str] = field(default_factory=dict)
    offsets: dict[Key, int] = field(default_factory=dict)
    size: int = 0
    complete: bool = False

    def digest(self) -> str:
        """Return one digest over all items."""
        checksum = hashlib.sha256()
        for (kind, name), digest in sorted(self.digests.items()):
            checksum.update(f"{kind}\0{name}\0{digest}\n".encode("utf-8", "surrogatepass"))
        return checksum.hexdigest()

    def put(self, key: Key, checksum: Checksum, offset: int) -> None:
        """Record an item's line. A line without records marks a deletion."""
        if checksum.count:
            self.digests[key], self.offsets[key] = checksum.digest(), offset
        elif key in self.digests:
            del self.digests[key], self.offsets[key]


def scan(path: str) -> BackupDigests:
    """Read a partial backup up to its first damaged line. Raise ``BadArchive`` if the header is wrong."""
    contents = BackupDigests()
    with open(path, "rb") as file:
        first = file.readline(len(HEADER))
        if not first:
            return contents
        if first != HEADER:
            raise BadArchive("the header is not that of a supported backup version")
        contents.size = file.tell()
        with suppress(BadArchive):
            while file.peek(1) and _check_line(file, contents) is None:
                contents.size = file.tell()
    return contents


def read(path: str) -> list[Item]:
    """Verify a backup and return the final version of each item. Raises ``BadArchive``, and so may the items."""
    contents = verify(path)
    return [
        Item(*key, partial(_read_item, path, at, key, contents.digests[key])) for key, at in contents.offsets.items()
    ]


async def _read_item(path: str, offset: int, key: Key, digest: str) -> AsyncIterator[bytes]:
    checksum = Checksum(key)
    with open(path, "rb") as file:  # noqa: ASYNC230 - the command has nothing else to do meanwhile
        file.seek(offset)
        for data in _decode_records(JsonLine(file)):
            checksum.add(data)
            yield data
    if checksum.digest() != digest:
        raise BadArchive(f"{path} has changed since it was verified")


def verify(path: str) -> BackupDigests:
    """Read a whole backup and return its digests. Raise ``BadArchive`` if it is damaged or incomplete."""
    contents = BackupDigests()
    with open(path, "rb") as file:
        if file.readline(len(HEADER)) != HEADER:
            raise BadArchive("line 1: the header is not that of a supported backup version")
        number = 1
        while file.peek(1):
            number += 1
            if contents.complete:
                raise BadArchive(f"line {number}: unexpected data after the end marker")
            try:
                trailer = _check_line(file, contents)
            except BadArchive as error:
                raise BadArchive(f"line {number}: {error}") from None
            contents.complete = trailer is not None
            if contents.complete and trailer != _build_trailer(contents):
                raise BadArchive(f"line {number}: the end marker does not match the contents")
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
            file.write(HEADER)

    async def put(self, item: Item) -> None:
        """Write an item, unless the backup already has it unchanged."""
        assert self._file is not None, "call open() first"
        file = self._file
        offset = file.tell()
        checksum = Checksum(item.key)
        file.write(f'{{"{item.kind}": {json.dumps(item.name)}, "data": ['.encode())
        async for data in item.read():
            separator = b", " if checksum.count else b""
            file.write(separator + json.dumps(_encode_data(data)).encode())
            checksum.add(data)
        if self.contents.digests.get(item.key) == (checksum.digest() if checksum.count else None):
            file.truncate(file.seek(offset))
            return
        file.write(f'], "sha256": "{checksum.digest()}"}}\n'.encode())
        self.contents.put(item.key, checksum, offset)

    def drop_others(self, keys: Sequence[Key]) -> None:
        """Mark all items outside ``keys`` as deleted. They are left over from an interrupted backup."""
        assert self._file is not None, "call open() first"
        for key in set(self.contents.digests) - set(keys):
            kind, name = key
            checksum = Checksum(key)
            self.contents.put(key, checksum, self._file.tell())
            self._file.write(_encode_line({kind: name, "data": [], "sha256": checksum.digest()}))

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


def _check_line(file: BinaryIO, contents: BackupDigests) -> Mapping[str, object] | None:
    """Verify the next line and add its item to ``contents``. If it is the trailer, return its fields."""
    offset = file.tell()
    line = JsonLine(file)
    records = _decode_records(line)
    first = list(islice(records, 1))  # This parses the fields before the records, which usually include the name.
    key = _convert_fields(line).key
    checksum = _compute_checksum(key, chain(first, records))
    entry = _convert_fields(line)
    if entry.end:
        return line.fields
    if entry.key is None or entry.data is None:
        raise BadArchive("neither a stream nor a document")
    if entry.key != key:
        # The name follows the records, and the checksum begins with it.
        file.seek(offset)
        checksum = _compute_checksum(entry.key, _decode_records(JsonLine(file)))
    if checksum.digest() != entry.sha256:
        raise BadArchive(f"the {entry.key[0]} {entry.key[1]!r} does not match its checksum")
    contents.put(entry.key, checksum, offset)
    return None


def _compute_checksum(key: Key | None, records: Iterable[bytes]) -> Checksum:
    checksum = Checksum(key or ("", ""))
    for data in records:
        checksum.add(data)
    return checksum


def _convert_fields(line: JsonLine) -> _Line:
    try:
        return convert(line.fields, _Line)
    except ValueError as error:
        raise BadArchive(f"invalid entry: {error}") from None


def _decode_records(line: JsonLine) -> Iterator[bytes]:
    try:
        for value in line.parse("data"):
            yield value.encode("utf-8", "surrogatepass") if isinstance(value, str) else convert(value, _Binary).base64
    except EOFError:
        raise BadArchive("it was cut off") from None
    except ValidationError as error:
        raise BadArchive(f"invalid entry: {error}") from None
    except ValueError:
        raise BadArchive("invalid JSON") from None


def _encode_data(data: bytes) -> Json:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def _encode_line(document: Mapping[str, Json]) -> bytes:
    return json.dumps(document).encode() + b"\n"

"""The format of state files: the data, then one line of JSON with its checksum. ``jq`` can read such a file."""

import hashlib
import json
from typing import Final

from msgspec import Struct, ValidationError, convert

MAX_DATA: Final = 2 * 2**20
"""Largest payload in bytes, twice what the state store contract requires. A larger file counts as damaged."""
MAX_FILE: Final = MAX_DATA + 16 * 1024
_encode_sorted: Final = json.JSONEncoder(sort_keys=True).encode


class _Trailer(Struct, frozen=True):
    mark: str
    name: str = ""


class Payload(Struct, frozen=True):
    """The content of a state file. ``mark`` is unique to each write. ``name`` is empty for records."""

    data: bytes
    mark: str
    name: str = ""


class Damaged(Struct, frozen=True):
    """A file that failed verification, with the reason."""

    detail: str


def add_checksum(payload: Payload) -> bytes:
    """Return the file content for ``payload``: its data and the checksum line."""
    fields = {"mark": payload.mark, "name": payload.name} if payload.name else {"mark": payload.mark}
    line = _encode_sorted({**fields, "sha256": _compute_digest(fields, payload.data)})
    return payload.data + b"\n" + line.encode() + b"\n"


def verify_checksum(file: bytes) -> Payload | Damaged:
    """Verify the checksum of a file and return its payload, or the reason why it is damaged."""
    if not file:
        return Damaged("the file is empty")
    if len(file) > MAX_FILE:
        return Damaged(f"more than {MAX_FILE} bytes")
    start = file.rfind(b"\n", 0, len(file) - 1)
    if start < 0 or not file.endswith(b"\n"):
        return Damaged("the end is missing")
    try:
        fields = json.loads(file[start + 1 :])
        trailer = convert(fields, _Trailer)
    except ValueError, ValidationError, RecursionError:
        return Damaged("the last line is not a checksum")
    data, digest = file[:start], fields.pop("sha256", None)
    if digest != _compute_digest(fields, data):
        return Damaged("the checksum does not match")
    return Payload(data, trailer.mark, trailer.name)


def _compute_digest(fields: object, data: bytes) -> str:
    return hashlib.sha256(_encode_sorted(fields).encode() + b"\n" + data).hexdigest()

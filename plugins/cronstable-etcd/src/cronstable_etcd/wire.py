"""Builds etcd v3 JSON requests and decodes the answers.

The gateway writes 64-bit numbers as strings and bytes as base64. It omits fields that are zero, false or empty.
"""

import base64
import json
from collections.abc import Mapping

import msgspec
from msgspec import Struct

from cronstable.api import Json

type Operation = Mapping[str, Json]
type Comparison = Mapping[str, Json]


class Malformed(Exception):
    """An answer does not have etcd's format."""


class KeyValue(Struct, frozen=True, rename={"create": "create_revision", "mod": "mod_revision"}):
    """A stored key with its create and mod revisions. ``lease`` is 0 if the key has no lease."""

    key: bytes = b""
    value: bytes = b""
    create: int = 0
    mod: int = 0
    lease: int = 0


class Lease(Struct, frozen=True, rename="upper"):
    """The answer to a lease grant or keepalive. ``ttl`` is 0 for an expired lease."""

    id: int = 0
    ttl: int = 0


class _Header(Struct):
    revision: int = 0


class _Range(Struct):
    kvs: tuple[KeyValue, ...] | None = None
    count: int = 0


class _Response(Struct):
    response_range: _Range | None = None


class _Transaction(Struct):
    header: _Header
    succeeded: object = False  # Not `bool`: lax conversion would accept 1 and "true".
    responses: list[_Response] | None = None


class Answer(Struct, frozen=True):
    """The result of a transaction. ``at`` is the member's Unix time, if known.

    For each read, ``found`` has the returned keys and ``counts`` the number of matches regardless of its limit.
    """

    succeeded: bool
    revision: int
    found: list[tuple[KeyValue, ...]]
    counts: list[int]
    at: float | None

    @property
    def entries(self) -> list[KeyValue | None]:
        """The first key of each read, or None for a read that found nothing."""
        return [keys[0] if keys else None for keys in self.found]


def compare_absent(key: bytes) -> Comparison:
    """Build a comparison that holds if ``key`` does not exist."""
    return compare_create(key, 0)


def compare_present(key: bytes) -> Comparison:
    """Build a comparison that holds if ``key`` exists."""
    return {**compare_absent(key), "result": "GREATER"}


def compare_create(key: bytes, revision: int) -> Comparison:
    """Build a comparison of the key's create revision, which is 0 for a missing key."""
    return {"target": "CREATE", "result": "EQUAL", "key": b64(key), "create_revision": str(revision)}


def compare_mod(key: bytes, revision: int) -> Comparison:
    """Build a comparison of the key's mod revision, which is 0 for a missing key."""
    return {"target": "MOD", "result": "EQUAL", "key": b64(key), "mod_revision": str(revision)}


def compare_lease(key: bytes, lease: int) -> Comparison:
    """Build a comparison of the key's lease id, which is 0 for a key without a lease."""
    return {"target": "LEASE", "result": "EQUAL", "key": b64(key), "lease": str(lease)}


def put(key: bytes, value: bytes, lease: int = 0) -> Operation:
    """Build a write of ``key``, attached to ``lease`` unless that is 0."""
    return {"request_put": {"key": b64(key), "value": b64(value), "lease": str(lease)}}


def get(key: bytes) -> Operation:
    """Build a read of ``key``."""
    return {"request_range": {"key": b64(key)}}


def list_by_age(prefix: bytes) -> Operation:
    """Build a read of the keys that start with ``prefix``, oldest first and without values."""
    order = {"sort_order": "ASCEND", "sort_target": "CREATE"}
    return {
        "request_range": {"key": b64(prefix), "range_end": b64(increment_prefix(prefix)), "keys_only": True, **order}
    }


def scan(start: bytes, end: bytes, *, limit: int = 0, keys_only: bool = False, newest_first: bool = False) -> Operation:
    """Build a read of the key range [start, end). A ``limit`` of 0 means no limit."""
    request: dict[str, Json] = {"key": b64(start), "range_end": b64(end), "limit": str(limit), "keys_only": keys_only}
    if newest_first:
        request |= {"sort_order": "DESCEND", "sort_target": "KEY"}
    return {"request_range": request}


def count(start: bytes, end: bytes) -> Operation:
    """Build a count of the key range [start, end)."""
    return {"request_range": {"key": b64(start), "range_end": b64(end), "count_only": True}}


def delete(key: bytes) -> Operation:
    """Build a deletion of ``key``."""
    return {"request_delete_range": {"key": b64(key)}}


def delete_all(start: bytes, end: bytes) -> Operation:
    """Build a deletion of the key range [start, end)."""
    return {"request_delete_range": {"key": b64(start), "range_end": b64(end)}}


def decode_answer(body: Mapping[str, Json], at: float | None) -> Answer:
    """Decode the answer to a transaction. Raises ``Malformed``."""
    result = convert(body, _Transaction)
    responses = result.responses or ()
    ranges = [response.response_range for response in responses if response.response_range]
    found = [item.kvs or () for item in ranges]
    counts = [item.count for item in ranges]
    return Answer(result.succeeded is True, result.header.revision, found, counts, at)


def convert[T](value: object, kind: type[T]) -> T:
    """Convert parsed JSON to ``kind``, accepting numbers written as strings. Raises ``Malformed``."""
    try:
        return msgspec.convert(value, kind, strict=False)
    except (msgspec.ValidationError, ValueError) as error:
        raise Malformed(str(error)) from None


def parse_object(data: bytes) -> Mapping[str, Json]:
    """Parse a JSON object. Raises ``Malformed``."""
    try:
        value = json.loads(data)
    except ValueError, RecursionError:
        raise Malformed("the answer is not JSON") from None
    if not isinstance(value, dict):
        raise Malformed("the answer is not a JSON object")
    return value


def b64(data: bytes) -> str:
    """Encode bytes as base64 text."""
    return base64.b64encode(data).decode("ascii")


def increment_prefix(prefix: bytes) -> bytes:
    """Return the first key after all keys that start with ``prefix``. Its last byte must be below 0xff."""
    return prefix[:-1] + bytes([prefix[-1] + 1])

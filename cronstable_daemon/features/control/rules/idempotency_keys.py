"""The stored form of idempotency keys, and how long they are kept.

Keys are hashed into a fixed number of shards. Each write drops a shard's expired keys, so nothing needs collecting.
"""

import hashlib
import json
from collections.abc import Mapping
from typing import Final

import msgspec

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.runs import Params

SHARDS: Final = 16
RETENTION: Final[Seconds] = 24 * 3600.0
MIN_RETENTION: Final[Seconds] = 3600.0
"""How long a key is kept in a full shard. Until then, new keys are refused."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A key that was reserved for a run at the wall time ``at``. ``started`` is set once the start is confirmed.

    ``params`` is the hash of the run's parameters. An entry that release 2.1 has stored lacks it.
    """

    run_id: str
    at: EpochSeconds
    started: bool = False
    params: str = ""


type Shard = Mapping[str, Entry]


class _StoredShard(msgspec.Struct):
    v: int
    keys: dict[str, Entry]


def hash_key(job: str, key: str | None, scheduled_at: EpochSeconds | None, params: Params) -> str:
    """Return the identity of a start request. The scheduled time and the parameters count only if there is no key."""
    return _hash([job, scheduled_at, *params] if key is None else [job, key])


def hash_params(params: Params) -> str:
    """Return the value of ``Entry.params``, which is empty for a run with the defaults."""
    return _hash(params) if params else ""


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:16]


def locate_shard(digest: str) -> int:
    """Return the number of the shard that holds a hashed key."""
    return int(digest, 16) % SHARDS


def encode(shard: Shard) -> bytes:
    """Serialise a shard as ASCII JSON."""
    return msgspec.json.encode(_StoredShard(1, dict(shard)))


def decode(data: bytes, now: float) -> Shard | None:
    """Return the keys that have not expired, or None if the shard is damaged."""
    try:
        keys = msgspec.json.decode(data.decode("ascii"), type=_StoredShard).keys if data else {}
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    # A key from a clock that was far ahead must expire too.
    return {digest: entry for digest, entry in keys.items() if now - RETENTION < entry.at < now + RETENTION}


def reserve(shard: Shard, digest: str, entry: Entry, max_bytes: int) -> Shard:
    """Return the shard with the key added. It is unchanged if it has the key already, or is full."""
    if digest in shard:
        return shard
    grown = {**shard, digest: entry}
    while len(encode(grown)) > max_bytes:
        oldest = min(grown, key=lambda other: grown[other].at)
        if grown.pop(oldest).at > entry.at - MIN_RETENTION:
            return shard
    return grown


def settle(shard: Shard, digest: str, run_id: str, *, started: bool) -> Shard:
    """Return the shard with the run's reservation confirmed, or removed if the run did not start."""
    entry = shard.get(digest)
    if entry is None or entry.run_id != run_id:
        return shard
    if started:
        return {**shard, digest: msgspec.structs.replace(entry, started=True)}
    return {other: kept for other, kept in shard.items() if other != digest}

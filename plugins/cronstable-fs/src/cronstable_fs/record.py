"""The JSON format of the lease file.

A minimal file has ``name``, ``holder``, ``fence`` and ``expiresAt``. A missing ``ttl`` defaults to the reader's own.
The text goes through ``json`` because names may contain lone surrogates, which msgspec's parser rejects.
"""

import hashlib
import json
from collections.abc import Sequence
from typing import Annotated, Final

from msgspec import Meta, Struct, ValidationError, convert, to_builtins

from cronstable.api import Grant, Holder, LeaseRecord, Seconds, Seen, Unreadable, Vacant
from cronstable_fs.process_locks import ProcessLock

MAX_BYTES: Final = 256 * 1024
"""Size above which a file is not accepted as a lease."""
MAX_FENCE: Final = 2**62
"""Largest valid fence. Jobs store fences in 64-bit columns, and an accepted fence can never be lowered."""
MAX_SECONDS: Final = 1e15
"""Largest valid timestamp or duration."""


class _Lease(Struct, frozen=True, rename="camel"):
    """The fields of every lease file. ``expires_at`` is 0 after a release."""

    fence: Annotated[int, Meta(ge=0, le=MAX_FENCE)]
    expires_at: Annotated[float, Meta(ge=-MAX_SECONDS, le=MAX_SECONDS)]
    returned: object = None


class _Term(Struct, frozen=True):
    """The fields that are read only while the lease is held."""

    holder: Annotated[str, Meta(min_length=1)]
    ttl: Annotated[float, Meta(gt=0, le=MAX_SECONDS)] | None = None
    nonce: object = None


def encode(name: str, grant: Grant, lock: ProcessLock | None = None) -> bytes:
    """Return the content of a held lease. ``lock`` is the holder's process lock."""
    return _dump(name, grant, grant.expires_at, grant.nonce, {"life": to_builtins(lock)} if lock else {})


def encode_released(name: str, grant: Grant, nonce: str, returned: Sequence[str]) -> bytes:
    """Return the content of a released lease, which keeps the fence and the ``returned`` run ids."""
    return _dump(name, grant, 0, nonce, {"returned": list(returned)} if returned else {})


def _dump(name: str, grant: Grant, expires_at: float | None, nonce: str, extra: dict[str, object]) -> bytes:
    required = {"name": name, "holder": str(grant.holder), "fence": grant.fence, "expiresAt": expires_at}
    return json.dumps({**required, "ttl": grant.ttl, "nonce": nonce, **extra}, allow_nan=False).encode() + b"\n"


def decode_process_lock(data: bytes | None) -> ProcessLock | None:
    """Return the process lock that a lease file refers to, or None if the reference is missing or damaged."""
    try:
        return convert(json.loads(data or b"{}")["life"], ProcessLock)
    except KeyError, TypeError, ValueError, ValidationError, RecursionError:
        return None


def decode(data: bytes | None, name: str, default_ttl: Seconds) -> Seen | Vacant | Unreadable:
    """Decode the file of the lease ``name``. ``data`` is None if the file does not exist."""
    if data is None:
        return Vacant(None)
    try:
        return _decode(data, name, default_ttl)
    except (ValueError, ValidationError, RecursionError) as error:
        return Unreadable(f"the lease file is damaged or not a lease: {error}")


def _decode(data: bytes, name: str, default_ttl: Seconds) -> Seen | Vacant:
    if len(data) > MAX_BYTES:
        raise ValueError(f"more than {MAX_BYTES} bytes")
    document = json.loads(data, parse_constant=_reject_constant)
    lease = convert(document, _Lease)
    if document.get("name", name) != name:
        raise ValueError(f"it belongs to {document['name']!r}")
    if lease.expires_at <= 0:
        returned = lease.returned if isinstance(lease.returned, list) else []
        return Vacant(lease.fence, tuple(run_id for run_id in returned if isinstance(run_id, str)))
    term = convert(document, _Term)
    return Seen(
        LeaseRecord(
            holder=Holder.parse(term.holder),
            fence=lease.fence,
            nonce=term.nonce if isinstance(term.nonce, str) else "",
            ttl=term.ttl or default_ttl,
            expires_at=lease.expires_at,
            mark=hashlib.sha256(data).hexdigest(),
        )
    )


def _reject_constant(text: str) -> float:
    raise ValueError(f"{text} is not a number")

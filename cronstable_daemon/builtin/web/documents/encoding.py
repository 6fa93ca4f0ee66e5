"""Encodes the API's JSON documents, and formats their times and figures."""

import json
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import overload

from cronstable_daemon.http_api.common import Answer


def dumps(value: Answer | Sequence[Answer] | str) -> bytes:
    """Encode ``value`` as compact ASCII JSON. Lone surrogates from undecodable output become escapes."""
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode("ascii")


def dumps_with(document: Answer, key: str, items: Iterable[Answer]) -> bytes:
    """Encode ``document`` with ``items`` in its empty list ``key``.

    The items are encoded one by one, because a single large ``dumps`` call would block all other threads.
    """
    field = b"%b:[" % dumps(key)
    return dumps(document).replace(field, field + b",".join(map(dumps, items)), 1)


@overload
def format_time(wall: float) -> str: ...
@overload
def format_time(wall: None) -> None: ...
def format_time(wall: float | None) -> str | None:
    """Format a Unix time as ISO 8601 in UTC.

    Returns None for None, and also for a time that is out of range, such as the expiry in a damaged lease file.
    """
    try:
        return None if wall is None else datetime.fromtimestamp(wall, UTC).isoformat()
    except OverflowError, ValueError, OSError:
        return None


@overload
def round_figure(value: float) -> float: ...
@overload
def round_figure(value: None) -> None: ...
def round_figure(value: float | None) -> float | None:
    return None if value is None else round(value, 6)

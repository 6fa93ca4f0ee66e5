"""Looks up named time zones and the host's time zone."""

from __future__ import annotations

import os.path
from collections.abc import Mapping
from datetime import UTC, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

_LOCALTIME: Final = "/etc/localtime"


def find_zone(name: str) -> tzinfo | None:
    """Return the IANA time zone ``name``, or None if it is unknown."""
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        # The exception depends on whether the name is unknown, malformed, a directory or unreadable.
        return None


def find_local_zone(environ: Mapping[str, str], localtime: str = _LOCALTIME) -> tzinfo:
    """Return the host's time zone from ``TZ`` or else /etc/localtime. Fall back to UTC."""
    name = environ.get("TZ", "").removeprefix(":")
    zone = find_zone(name) if name else None
    if zone is not None:
        return zone
    target = os.path.realpath(localtime)
    _, marker, name = target.rpartition("/zoneinfo/")
    zone = find_zone(name) if marker else None
    if zone is not None:
        return zone
    try:
        with open(localtime, "rb") as file:
            return ZoneInfo.from_file(file, key="localtime")
    except (OSError, ValueError):
        return UTC

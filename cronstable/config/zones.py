"""Looks up named time zones and the host's time zone, with the rules that their files hold now.

A zone stays the same object until its file changes. Schedules and their caches compare zones by identity, so they
follow a change of the rules and nothing else.
"""

from __future__ import annotations

import importlib.util
import os.path
import struct
import zoneinfo
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, tzinfo
from functools import cache, partial
from io import BytesIO
from typing import Final
from zoneinfo import ZoneInfo

LOCALTIME: Final = "/etc/localtime"
_MAX_ZONE_BYTES: Final = 1 << 20

_known: Final[dict[str, tuple[bytes, tzinfo]]] = {}
"""The last usable content of each zone's file, and the zone. The key is a name, or the path of the host's zone."""


def find_zone(name: str) -> tzinfo | None:
    """Return the IANA time zone ``name``, or None if it is unknown."""
    if not (files := list_zone_files(name)):
        return None
    return _read_zone(name, files[-1], lambda _: _build_named_zone(name))


def find_local_zone(environ: Mapping[str, str], localtime: str = LOCALTIME) -> tzinfo:
    """Return the host's time zone from ``TZ`` or else /etc/localtime. Fall back to UTC."""
    zone = find_zone(environ.get("TZ", "").removeprefix(":"))
    if zone is not None:
        return zone
    _, marker, name = os.path.realpath(localtime).rpartition("/zoneinfo/")
    zone = find_zone(name) if marker else None
    return zone or _read_zone(localtime, localtime, partial(ZoneInfo.from_file, key="localtime")) or UTC


def list_zone_files(name: str) -> list[str]:
    """Return the paths at which ``zoneinfo`` looks for a zone, up to the first that exists."""
    if os.path.isabs(name) or name.startswith("..") or os.path.normpath(name) != name:
        return []
    paths = []
    for directory in (*zoneinfo.TZPATH, *_list_package_directories()):
        paths.append(os.path.join(directory, name))
        if os.path.isfile(paths[-1]):
            break
    return paths


@cache
def _list_package_directories() -> tuple[str, ...]:
    spec = importlib.util.find_spec("tzdata")
    return tuple(os.path.join(each, "zoneinfo") for each in (spec and spec.submodule_search_locations) or ())


def _build_named_zone(name: str) -> tzinfo:
    """Return the object that plugins also get from ``ZoneInfo(name)``. Replace it if it has the earlier rules."""
    if name in _known:
        ZoneInfo.clear_cache(only_keys=[name])
    return ZoneInfo(name)


def _read_zone(key: str, path: str, build: Callable[[BytesIO], tzinfo]) -> tzinfo | None:
    """Return the zone in a file. While the file is missing or damaged, the zone keeps the rules that it had."""
    # The exception depends on whether the name is unknown or malformed, or the file is unreadable or damaged.
    with suppress(KeyError, ValueError, OSError, struct.error):
        with open(path, "rb") as file:
            data = file.read(_MAX_ZONE_BYTES)
        if (key not in _known or _known[key][0] != data) and _is_complete(data):
            _known[key] = data, build(BytesIO(data))
    return _known[key][1] if key in _known else None


def _is_complete(data: bytes) -> bool:
    """Return False for a file that lacks its last line. ``zoneinfo`` would wait for the end of that line forever."""
    return data.startswith(b"TZif\0") or (data.endswith(b"\n") and b"\n" in data[-256:-1])

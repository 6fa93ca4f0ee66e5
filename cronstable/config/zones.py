"""Looks up named time zones and the host's time zone, with the rules that their files hold now.

A zone stays the same object until its file changes. Schedules and their caches compare zones by identity, so they
follow a change of the rules and nothing else.
"""

import importlib.util
import os.path
import re
import struct
import zoneinfo
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from functools import cache, partial
from io import BytesIO
from typing import Final
from zoneinfo import ZoneInfo

from cronstable.cron.clock_changes import UTC_NAMES

LOCALTIME: Final = "/etc/localtime"
_MAX_ZONE_BYTES: Final = 1 << 20
_SAMPLE_DAYS: Final = (datetime.fromisoformat("2036-01-15"), datetime.fromisoformat("2036-07-15"))
"""A winter day and a summer day, on which a zone is compared with UTC."""
_UTC_FILE: Final = struct.pack(">4s16x6ll2B4s", b"TZif", 0, 0, 0, 0, 1, 4, 0, 0, 0, b"UTC")
"""A zone file with no transition and one offset."""

_known: Final[dict[str, tuple[bytes, tzinfo]]] = {}
"""The last usable content of each zone's file, and the zone. The key is a name, or the path of the host's zone."""


def find_zone(name: str) -> tzinfo | None:
    """Return the IANA time zone ``name``, or None if it is unknown. UTC is UTC, whatever its file holds."""
    zone = _find_in_database(name)
    if name in UTC_NAMES and (zone is None or list_offsets(zone) != {0}):
        return _build_utc(name)
    return zone


def list_offsets(zone: tzinfo) -> set[int]:
    """Return the offsets of a zone from UTC in winter and in summer, in seconds."""
    offsets = (zone.utcoffset(day) for day in _SAMPLE_DAYS)
    return {int(offset.total_seconds()) if offset else 0 for offset in offsets}


def find_unknown_tz(environ: Mapping[str, str]) -> str | None:
    """Return the value of ``TZ`` if ``find_local_zone`` does not follow it."""
    name = environ.get("TZ", "").removeprefix(":")
    if name in ("", LOCALTIME) or find_zone(name) is not None:
        return None
    local = find_local_zone(environ)
    is_same = name.endswith(f"/zoneinfo/{local}") or (
        re.fullmatch("[A-Za-z]{3,}[-+]?0+", name) and list_offsets(local) == {0}
    )
    return None if is_same else environ["TZ"]


@cache
def _build_utc(name: str) -> tzinfo:
    return ZoneInfo.from_file(BytesIO(_UTC_FILE), key=name)


def _find_in_database(name: str) -> tzinfo | None:
    if not (files := list_zone_files(name)):
        return None
    return _read_zone(name, files[-1], lambda _: _build_named_zone(name))


def find_local_zone(environ: Mapping[str, str], localtime: str = LOCALTIME) -> tzinfo:
    """Return the host's time zone from ``TZ`` or else /etc/localtime. Fall back to UTC."""
    zone = find_zone(environ.get("TZ", "").removeprefix(":"))
    if zone is not None:
        return zone
    _, marker, name = os.path.realpath(localtime).rpartition("/zoneinfo/")
    zone = _find_in_database(name) if marker else None
    if zone is not None and name in UTC_NAMES and list_offsets(zone) != {0}:
        zone = None  # The host's zone is mounted here, so the link does not name it.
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
    if spec is None or not spec.submodule_search_locations:
        return ()
    return tuple(os.path.join(each, "zoneinfo") for each in spec.submodule_search_locations)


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

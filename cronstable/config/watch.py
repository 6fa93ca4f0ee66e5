"""Detects changes to configuration files by comparing their metadata and, for small files, their content.

Links are followed, because Kubernetes updates a ConfigMap or secret by swapping a link to a parent directory. Small
files are hashed, because a rotated secret can keep its size and modification time.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from typing import Final, TypeAlias

_HASH_LIMIT: Final = 64 * 1024
"""Size in bytes up to which a file's content is hashed."""

_Entry: TypeAlias = tuple[str, str, tuple[int, ...], str]
FileSnapshot: TypeAlias = tuple[_Entry, ...]
"""A snapshot of the watched paths. Two snapshots are equal if nothing changed between them."""


def take_snapshot(paths: Iterable[str]) -> FileSnapshot:
    """Take a snapshot of the paths, including missing and unreadable ones. Blocks on file I/O."""
    return tuple(_inspect_path(path) for path in sorted(set(paths)))


def _inspect_path(path: str) -> _Entry:
    try:
        info = os.stat(path)
        real = os.path.realpath(path)
        if stat.S_ISDIR(info.st_mode):
            # Compare names instead of timestamps, which change whenever a temporary file comes and goes.
            return path, real, (), "\n".join(sorted(os.listdir(path)))
        stamp = (info.st_mtime_ns, info.st_size, info.st_ino, info.st_dev)
        return path, real, stamp, _hash_file(path) if stat.S_ISREG(info.st_mode) and info.st_size <= _HASH_LIMIT else ""
    except (OSError, ValueError) as error:
        return path, "", (), f"unreadable: {getattr(error, 'errno', None)}"


def _hash_file(path: str) -> str:
    with open(path, "rb") as file:
        return hashlib.sha256(file.read(_HASH_LIMIT + 1)).hexdigest()

"""Detects changes to configuration files by comparing their metadata and, for small files, their content.

Links are followed, because Kubernetes updates a ConfigMap or secret by swapping a link to a parent directory. Small
files are hashed, because a rotated secret can keep its size and modification time.
"""

import errno
import hashlib
import os
import stat
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from cronstable.config.files import list_directory, make_stamp
from cronstable.system.share_reads import read_in_time

_HASH_LIMIT: Final = 64 * 1024
"""Size in bytes up to which a file's content is hashed."""


class FileState(Struct, frozen=True):
    """The state of one path. ``is_blank``: it holds nothing but white space. ``error``: the errno if unreadable."""

    real_path: str = ""
    stamp: tuple[int, ...] = ()
    digest: str = ""
    is_blank: bool = False
    entries: tuple[str, ...] = ()
    error: int | None = None

    @property
    def is_gone(self) -> bool:
        """True if no file is at the path."""
        return self.error in (errno.ENOENT, errno.ENOTDIR) or (self.error is None and not self.stamp)


type FileSnapshot = Mapping[str, FileState]
"""The state of each watched path. Two snapshots are equal if nothing changed between them."""


def take_snapshot(paths: Iterable[str]) -> FileSnapshot:
    """Inspect the paths, and the configuration files in those that are directories. Blocks on file I/O."""
    states = {path: _inspect_in_time(path) for path in paths}
    entries = (entry for state in states.values() for entry in state.entries)
    return states | {entry: _inspect_in_time(entry) for entry in entries if entry not in states}


def _inspect_in_time(path: str) -> FileState:
    try:
        return read_in_time(_inspect_path, path)
    except OSError as error:
        return FileState(error=error.errno)


def _inspect_path(path: str) -> FileState:
    try:
        info = os.stat(path)
        real = os.path.realpath(path)
        if stat.S_ISDIR(info.st_mode):
            # Compare names instead of timestamps, which change whenever a temporary file comes and goes.
            return FileState(real, entries=tuple(list_directory(path)))
        stamp = make_stamp(info)
        if not stat.S_ISREG(info.st_mode) or info.st_size > _HASH_LIMIT:
            return FileState(real, stamp)
        with open(path, "rb") as file:
            data = file.read(_HASH_LIMIT + 1)
        return FileState(real, stamp, hashlib.sha256(data).hexdigest(), is_blank=not data.strip())
    except (OSError, ValueError) as error:
        return FileState(error=getattr(error, "errno", None) or errno.EINVAL)

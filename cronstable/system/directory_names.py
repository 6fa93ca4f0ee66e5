"""Names that only one of the processes which share a local directory can hold, also across containers.

Each is a lock on one byte of the directory itself. Nothing is written, and the kernel frees it when its process ends.
A directory allows only read locks, so a process takes its own and then looks for another's.
"""

import fcntl
import hashlib
import os
import struct
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from cronstable.system.mounts import Mounts

_FLOCK: Final = struct.Struct("hhqqi4x")


class DirectoryNames:
    """The names that this process holds in one directory."""

    def __init__(self) -> None:
        self._descriptors: list[int] = []  # At most one. Two threads can pop from a list without closing it twice.
        self._taken: object = None

    def take(self, directory: str, names: Sequence[str]) -> bool:
        """Take only these names, or return False if another process has one. Blocks, and raises ``OSError``.

        While the directory is missing, they are taken in its nearest parent. A later call moves them.
        """
        # An open directory would keep a share from being unmounted.
        if not hasattr(fcntl, "F_OFD_SETLK") or Mounts().find_share(directory) is not None:
            self.release()
            return True
        path = Path(directory)
        nearest, *parents = filter(os.path.isdir, (path, *path.parents))
        status = nearest.stat()
        wanted = (path, names, status.st_dev, status.st_ino)
        if wanted == self._taken:
            return True
        self.release()
        descriptor = os.open(nearest, os.O_RDONLY | os.O_DIRECTORY)
        self._descriptors.append(descriptor)
        offsets = _list_offsets(path.relative_to(nearest), names)
        for offset in offsets:
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, offset, 1, 0))
        if _has_other_lock(descriptor, offsets) or any(_is_taken_in(parent, path, names) for parent in parents):
            self.release()
            return False
        self._taken = wanted
        return True

    def release(self) -> None:
        """Free the names. This does not block."""
        self._taken = None
        with suppress(IndexError):
            os.close(self._descriptors.pop())


def has_taken_names(directory: Path) -> bool:
    """Return True if a name in the directory is taken. Blocks. Return False if that cannot be found out."""
    with suppress(OSError, AttributeError):  # Only Linux has these locks.
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            return _has_other_lock(descriptor, [0], length=0)
        finally:
            os.close(descriptor)
    return False


def _list_offsets(below: Path, names: Sequence[str]) -> list[int]:
    return [int.from_bytes(hashlib.sha256(bytes(below / name)).digest()[:7]) for name in names]


def _has_other_lock(descriptor: int, offsets: Sequence[int], length: int = 1) -> bool:
    """A ``length`` of 0 covers all later offsets."""
    for offset in offsets:
        answer = fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, offset, length, 0))
        if _FLOCK.unpack(answer)[0] != fcntl.F_UNLCK:
            return True
    return False


def _is_taken_in(parent: Path, path: Path, names: Sequence[str]) -> bool:
    try:
        descriptor = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
    except PermissionError:
        return False
    try:
        return _has_other_lock(descriptor, _list_offsets(path.relative_to(parent), names))
    finally:
        os.close(descriptor)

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
    """The names that this process holds in one directory.

    A process that has found the directory missing holds its names in a parent. Without ``trusts_parents``, those do
    not count once the directory exists, because every user can lock a parent such as ``/var``.
    """

    def __init__(self, *, trusts_parents: bool = True) -> None:
        self._trusts_parents = trusts_parents
        self._descriptors: list[int] = []  # At most one. Two threads can pop from a list without closing it twice.
        self._taken: object = None

    @property
    def is_only_holder(self) -> bool:
        """True if this process holds its names, and no other had one of them when it took them."""
        return self._taken is not None

    def take(self, directory: str, names: Sequence[str]) -> str | None:
        """Hold only these names. Return one that another process holds too, or None. Blocks, and raises ``OSError``.

        While the directory is missing, they are taken in its nearest parent. A later call moves them.
        """
        if not (places := self._list_places(directory)):
            self.release()
            return None
        nearest, *parents = places
        path = Path(directory)
        status = nearest.stat()
        wanted = (path, names, status.st_dev, status.st_ino)
        if wanted == self._taken:
            return None
        descriptor = os.open(nearest, os.O_RDONLY | os.O_DIRECTORY)
        below = path.relative_to(nearest)
        try:
            for name in names:
                offset = _to_offset(below / name)
                fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, offset, 1, 0))
        finally:
            # The old locks go only now. A process that waits for a name would otherwise get it in between.
            self.release()
            self._descriptors.append(descriptor)
        shared = _find_locked(descriptor, below, names) or _find_in(parents, path, names)
        if shared is None:
            self._taken = wanted
        return shared

    def find(self, directory: str, names: Sequence[str]) -> str | None:
        """Return one of the names that some process holds, or None. Takes none. Blocks, and raises ``OSError``."""
        return _find_in(self._list_places(directory), Path(directory), names)

    def _list_places(self, directory: str) -> list[Path]:
        """Return the existing ones of the directory and its parents, innermost first. A share has none."""
        # An open directory would keep a share from being unmounted.
        if not hasattr(fcntl, "F_OFD_SETLK") or Mounts().find_share(directory) is not None:
            return []
        path = Path(directory)
        places = list(filter(os.path.isdir, (path, *path.parents)))
        return places if self._trusts_parents else places[:1]

    def release(self) -> None:
        """Free the names. This does not block."""
        self._taken = None
        with suppress(IndexError):
            descriptor = self._descriptors.pop()
            # Closing is not enough while a job's new process still has a copy of the descriptor.
            with suppress(OSError):
                fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_UNLCK, os.SEEK_SET, 0, 0, 0))
            os.close(descriptor)


def has_taken_names(directory: Path) -> bool:
    """Return True if a name in the directory is taken. Blocks. Return False if that cannot be found out."""
    with suppress(OSError, AttributeError):  # Only Linux has these locks.
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            return _has_other_lock(descriptor, 0, length=0)
        finally:
            os.close(descriptor)
    return False


def _to_offset(name: Path) -> int:
    return int.from_bytes(hashlib.sha256(bytes(name)).digest()[:7])


def _has_other_lock(descriptor: int, offset: int, length: int = 1) -> bool:
    """A ``length`` of 0 covers all later offsets."""
    answer = fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, offset, length, 0))
    return bool(_FLOCK.unpack(answer)[0] != fcntl.F_UNLCK)


def _find_locked(descriptor: int, below: Path, names: Sequence[str]) -> str | None:
    """Hash only the names up to the first locked one, because a standby asks ten times a second."""
    for name in names:
        if _has_other_lock(descriptor, _to_offset(below / name)):
            return name
    return None


def _find_in(places: Sequence[Path], path: Path, names: Sequence[str]) -> str | None:
    for place in places:
        try:
            descriptor = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
        except PermissionError:
            continue
        try:
            if name := _find_locked(descriptor, path.relative_to(place), names):
                return name
        finally:
            os.close(descriptor)
    return None

"""Implements the ``FileSystem`` protocol with ``os`` calls, without caching.

Python retries most interrupted calls (PEP 475), but not rename, link and unlink. An interrupted call of those may have
taken effect, so a store must read back the result.
"""

from __future__ import annotations

import fcntl
import os
from typing import Final

_MOUNTS: Final = "/proc/self/mounts"


class SystemFiles:
    """Implements ``cronstable.api.FileSystem``, which documents the methods. Any call may block on a hung mount."""

    def __init__(self, mount_table: str = _MOUNTS) -> None:
        self._mount_table = mount_table

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        return os.open(path, flags, mode)

    def read(self, fd: int, n: int) -> bytes:
        return os.read(fd, n)

    def write(self, fd: int, data: bytes) -> int:
        return os.write(fd, data)

    def fsync(self, fd: int) -> None:
        os.fsync(fd)

    def close(self, fd: int) -> None:
        """Close a file. A network file system may report a failed write only here."""
        os.close(fd)

    def lock(self, fd: int) -> bool:
        """Lock with flock(2). The lock belongs to the open file, so two opens in one process exclude each other."""
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def unlock(self, fd: int) -> None:
        fcntl.flock(fd, fcntl.LOCK_UN)

    def replace(self, source: str, target: str) -> None:
        os.replace(source, target)

    def link(self, source: str, target: str) -> None:
        os.link(source, target)

    def unlink(self, path: str) -> None:
        os.unlink(path)

    def makedirs(self, path: str, mode: int = 0o700) -> None:
        """Create a directory and its missing parents. Unlike ``os.makedirs``, this applies ``mode`` to all of them."""
        if os.path.isdir(path):
            return
        parent = os.path.dirname(path)
        if parent and parent != path:
            self.makedirs(parent, mode)
        try:
            os.mkdir(path, mode)
        except FileExistsError:
            if not os.path.isdir(path):
                raise

    def listdir(self, path: str) -> list[str]:
        return os.listdir(path)

    def mtime(self, path: str) -> float:
        return os.stat(path).st_mtime

    def inode(self, fd: int) -> tuple[int, int]:
        status = os.fstat(fd)
        return status.st_dev, status.st_ino

    def mounts(self) -> str | None:
        try:
            with open(self._mount_table, encoding="utf-8", errors="surrogateescape") as table:
                return table.read()
        except OSError:
            return None

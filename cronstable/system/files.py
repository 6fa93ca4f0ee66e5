"""Implements the ``FileSystem`` protocol with ``os`` calls, without caching.

Python retries most interrupted calls (PEP 475), but not rename, link and unlink. An interrupted call of those may have
taken effect, so a store must read back the result.
"""

from __future__ import annotations

import importlib
import os
import sys
from typing import Final, Protocol, cast

_MOUNTS: Final = "/proc/self/mounts"


class Flock:
    """Locks with flock(2). The lock belongs to the open file, so two opens in one process exclude each other."""

    def __init__(self) -> None:
        self._fcntl = importlib.import_module("fcntl")

    def lock(self, fd: int) -> bool:
        try:
            self._fcntl.flock(fd, self._fcntl.LOCK_EX | self._fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def unlock(self, fd: int) -> None:
        self._fcntl.flock(fd, self._fcntl.LOCK_UN)


class _Msvcrt(Protocol):
    LK_NBLCK: int
    LK_UNLCK: int

    def locking(self, fd: int, mode: int, nbytes: int) -> None: ...


class ByteRange:
    """Locks the first byte of the file on Windows. This works on an empty file too."""

    def __init__(self) -> None:
        self._msvcrt = cast("_Msvcrt", importlib.import_module("msvcrt"))

    def lock(self, fd: int) -> bool:
        os.lseek(fd, 0, os.SEEK_SET)
        try:
            self._msvcrt.locking(fd, self._msvcrt.LK_NBLCK, 1)
        except PermissionError:
            return False
        return True

    def unlock(self, fd: int) -> None:
        os.lseek(fd, 0, os.SEEK_SET)
        self._msvcrt.locking(fd, self._msvcrt.LK_UNLCK, 1)


class SystemFiles:
    """Implements ``cronstable.api.FileSystem``, which documents the methods. Any call may block on a hung mount."""

    def __init__(self, platform: str = sys.platform, mount_table: str = _MOUNTS) -> None:
        self._locks: ByteRange | Flock = ByteRange() if platform == "win32" else Flock()
        self._binary = int(getattr(os, "O_BINARY", 0))
        self._mount_table = mount_table

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        return os.open(path, flags | self._binary, mode)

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
        return self._locks.lock(fd)

    def unlock(self, fd: int) -> None:
        self._locks.unlock(fd)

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

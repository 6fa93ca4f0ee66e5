"""Implements the ``FileSystem`` protocol with ``os`` calls, without caching.

Python retries most interrupted calls (PEP 475), but not rename, link and unlink. An interrupted call of those may have
taken effect, so a store must read back the result.
"""

import fcntl
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
lazy import ctypes

_MOUNTS: Final = "/proc/self/mounts"
_LEFT_TO_ROOT: Final = (OSError, ImportError)
"""If a file cannot be created as its directory's owner, root tries as itself. Python can be built without ctypes."""


class SystemFiles:
    """Implements ``cronstable.api.FileSystem``, which documents the methods. Any call may block on a hung mount."""

    def __init__(self, mount_table: str = _MOUNTS) -> None:
        self._mount_table = mount_table

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if flags & os.O_CREAT and _is_for_other_user(path):
            with suppress(*_LEFT_TO_ROOT), _act_as_owner(Path(path).parent) as parent:
                return os.open(Path(path).name, flags | os.O_EXCL, mode, dir_fd=parent)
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
        if _is_for_other_user(path):
            with suppress(*_LEFT_TO_ROOT), _act_as_owner(Path(path).parent) as fd:
                os.mkdir(Path(path).name, mode, dir_fd=fd)
                return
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


def _is_for_other_user(path: str) -> bool:
    """Return True if root is about to create ``path`` where only one other user may write, such as a service."""
    if os.geteuid() != 0 or sys.platform != "linux":
        return False
    try:
        parent = os.stat(Path(path).parent)
    except OSError:
        return False
    # Where others may write too, root may lack the capability to use a file that it has given away.
    return parent.st_uid != 0 and not parent.st_mode & (stat.S_IWGRP | stat.S_IWOTH)


@contextmanager
def _act_as_owner(directory: Path) -> Iterator[int]:
    """Open a directory, and use files as its owner in this thread. Without the capability, the thread stays root.

    Unlike a later chown, this cannot give an existing file away, whatever the owner renames or links meanwhile.
    """
    set_user = ctypes.CDLL(None).setfsuid
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        set_user(os.fstat(fd).st_uid)
        yield fd
    finally:
        set_user(0)
        os.close(fd)

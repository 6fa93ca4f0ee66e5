"""The file system as a store needs it. On NFS, a read is never stale and takes no delegation. See DESIGN.md."""

import contextlib
import errno
import math
import os
from typing import Final
lazy import fcntl  # Windows lacks it.

from cronstable.api import Clock, FileSystem, Seconds
from cronstable_fs import disk
from cronstable_fs.mounts import Mount, read_mount

MOUNT_CHECK_INTERVAL: Final[Seconds] = 5.0
"""How often the mount table is read, because a share may be mounted after the start."""


class StoreFiles:
    """Implements ``FileSystem`` for the files below ``root``. Except on NFS, it passes each call to ``fs`` unchanged.

    ``mount`` is the mount of ``root`` at the last check.
    """

    def __init__(self, fs: FileSystem, clock: Clock, root: str, platform: str) -> None:
        self.mount: Mount | None = None
        self._fs = fs
        self._clock = clock
        self._root = root
        self._platform = platform
        self._checked_at = -math.inf

    def check_mount(self) -> Mount | None:
        """Read the mount table now, and return ``mount``."""
        self.mount = read_mount(self._fs, self._root) if self._platform == "linux" else None
        self._checked_at = self._clock.now().boot
        return self.mount

    def check_mount_if_due(self) -> None:
        """Call this before each operation of the store."""
        if self._clock.now().boot - self._checked_at >= MOUNT_CHECK_INTERVAL:
            self.check_mount()

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if not self._needs_nfs_steps or flags & os.O_DIRECTORY:
            return self._fs.open(path, flags, mode)
        if not flags & os.O_CREAT:
            self._revalidate_name(path)
        return self._open_without_delegation(path, flags, mode)

    def write(self, fd: int, data: bytes) -> int:
        try:
            return self._fs.write(fd, data)
        except OSError as error:
            if error.errno != errno.EINVAL or not self._needs_nfs_steps:
                raise
        # The file is on another file system after all. Unlike NFS, that one refuses an unaligned direct write.
        _set_flags(fd, os.O_WRONLY)
        return self._fs.write(fd, data)

    def listdir(self, path: str) -> list[str]:
        try:
            # Listing a directory opens it, which revalidates its entries.
            return self._fs.listdir(path)
        except FileNotFoundError:
            if not self._needs_nfs_steps:
                raise
        self._revalidate_name(path)
        return self._fs.listdir(path)

    def mtime(self, path: str) -> float:
        if self._needs_nfs_steps:
            self._revalidate_name(path)
        return self._fs.mtime(path)

    @property
    def _needs_nfs_steps(self) -> bool:
        """True on NFS, except with ``nocto``. Only delegations keep the reads of such a mount current."""
        mount = self.mount
        return mount is not None and mount.is_nfs and "nocto" not in mount.options

    def _revalidate_name(self, path: str) -> None:
        """Make the NFS client forget what it has cached about the name ``path``, if another host has changed it.

        Opening a directory always fetches its attributes. If they have changed, the client looks up its names again.
        """
        directory = os.path.dirname(path)
        try:
            disk.close_quietly(self._fs, self._fs.open(directory, os.O_RDONLY | os.O_DIRECTORY))
        except FileNotFoundError:
            # A directory above the root need not be readable.
            with contextlib.suppress(PermissionError):
                self._revalidate_name(directory)

    def _open_without_delegation(self, path: str, flags: int, mode: int) -> int:
        """Open a file with O_DIRECT, for which the Linux client declines a delegation. Only a writer keeps the flag."""
        try:
            fd = self._fs.open(path, flags | os.O_DIRECT, mode)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            # Only a regular file accepts the flag.
            return self._fs.open(path, flags, mode)
        # Each new command closes its copy of the descriptor, and a close waits until cached data reaches the server.
        # A server that stops during a cached write would thus hang the next spawn, and the daemon with it.
        if not flags & os.O_WRONLY:
            _set_flags(fd, flags)
        return fd

    # -- unchanged

    def read(self, fd: int, n: int) -> bytes:
        return self._fs.read(fd, n)

    def fsync(self, fd: int) -> None:
        self._fs.fsync(fd)

    def close(self, fd: int) -> None:
        self._fs.close(fd)

    def lock(self, fd: int) -> bool:
        return self._fs.lock(fd)

    def unlock(self, fd: int) -> None:
        self._fs.unlock(fd)

    def replace(self, source: str, target: str) -> None:
        self._fs.replace(source, target)

    def link(self, source: str, target: str) -> None:
        self._fs.link(source, target)

    def unlink(self, path: str) -> None:
        self._fs.unlink(path)

    def makedirs(self, path: str, mode: int = 0o700) -> None:
        self._fs.makedirs(path, mode)

    def inode(self, fd: int) -> tuple[int, int]:
        return self._fs.inode(fd)

    def mounts(self) -> str | None:
        return self._fs.mounts()


def _set_flags(fd: int, flags: int) -> None:
    fcntl.fcntl(fd, fcntl.F_SETFL, flags)

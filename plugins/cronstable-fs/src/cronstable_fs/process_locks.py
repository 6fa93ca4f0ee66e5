"""Detects that a lease holder's process has ended, so that a takeover need not wait for the ttl.

Each process keeps its own file locked, and the lease refers to the holder's file. The kernel drops the lock when the
process ends, but not while it is slow or stopped. This works only on local file systems. The plugin's DESIGN.md
lists the safeguards. All methods block.
"""

import bisect
import os.path
import re
from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct

from cronstable.api import FileSystem
from cronstable_fs import disk
from cronstable_fs.mounts import is_one_kernel, read_mount

BOOT_ID_PATH: Final = "/proc/sys/kernel/random/boot_id"
"""The file that identifies the running kernel. Containers on one machine share its value."""

CLEANUP_LIMIT: Final = 50
"""Maximum number of old lock files checked for removal each time a new one is created."""

REPLACED_KEPT_OPEN: Final = 4
"""Number of this process's removed lock files kept open, in case their directory is restored with an old lease."""

_MAX_BYTES: Final = 200
_NAME: Final = re.compile(r"[0-9a-f]{8,64}")


class ProcessLock(Struct, frozen=True, rename={"name": "file"}):
    """A lease's reference to its holder's lock file.

    ``kernel`` is the boot id. ``inode`` distinguishes the file from a copy with the same name and content.
    """

    name: str
    kernel: str
    inode: str


class ProcessLocks:
    """The process lock files of one lease, kept in ``directory``. ``unique`` returns a name never used before."""

    def __init__(self, fs: FileSystem, directory: str, unique: Callable[[], str]) -> None:
        self._fs = fs
        self._directory = directory
        self._unique = unique
        self._own: tuple[int, ProcessLock] | None = None
        self._replaced: list[tuple[int, ProcessLock]] = []

    # -- this process

    @property
    def has_own(self) -> bool:
        """Whether this process has created a lock file."""
        return self._own is not None

    def ensure(self, named: ProcessLock | None) -> None:
        """Create and lock this process's file, unless it exists or the mount is not local. Raises ``OSError``.

        ``named`` is the lock that the current lease refers to. The cleanup of old files skips it.
        """
        if self._is_in_place() or not self._is_one_kernel():
            return
        kernel = self._read_boot_id()
        if kernel is None:
            return
        self._fs.makedirs(self._directory, 0o700)
        name = self._unique()
        self._clean_up(named, name)
        path = self._locate(name)
        fd = self._fs.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        kept = False
        try:
            # A full disk may cause a short write, and other nodes ignore a file with the wrong content.
            if self._fs.lock(fd) and self._fs.write(fd, _make_content(name)) == len(_make_content(name)):
                lock = ProcessLock(name, kernel, self._identify(fd))
                # Another node's cleanup may have removed the file before it was locked here.
                if self._identify_path(path) == lock.inode:
                    if self._own is not None:
                        self._replaced.append(self._own)
                    self._own = fd, lock
                    kept = True
        finally:
            if not kept:
                disk.close_quietly(self._fs, fd)
                disk.unlink_quietly(self._fs, path)

    def _is_in_place(self) -> bool:
        """Return True if this process's lock file is still at its path."""
        own = self._own
        return own is not None and self._identify_path(self._locate(own[1].name)) == own[1].inode

    def verify_own(self) -> ProcessLock | None:
        """Return the lock if this process still has it, else None.

        A bug anywhere in the process can close the descriptor and so free the lock. The descriptor is then forgotten,
        not closed, because its number may have been reused.
        """
        own = self._own
        if own is None:
            return None
        _, lock = own
        try:
            free = self._is_free(lock)
        except OSError:
            return None
        if free:
            self._own = None
            return None
        return lock

    def close_replaced(self, named: ProcessLock | None) -> None:
        """Close replaced lock files, except ``named`` and the newest few. The caller must hold the lease's mutex."""
        self._close(self._replaced[:-REPLACED_KEPT_OPEN], named)

    def _close(self, replaced: Sequence[tuple[int, ProcessLock]], named: ProcessLock | None) -> None:
        for entry in replaced:
            fd, lock = entry
            if named is not None and named.name == lock.name:
                continue
            self._replaced.remove(entry)
            if self._is_same_file(fd, lock):
                self._fs.close(fd)

    def _is_same_file(self, fd: int, lock: ProcessLock) -> bool:
        """Return True if ``fd`` still refers to the lock's file, even if the directory was replaced."""
        try:
            device, number = self._fs.inode(fd)
        except OSError:
            # Other code closed the descriptor by mistake.
            return False
        return lock.inode.split(":", 1)[1] == f"{device}:{number}"

    def retire(self, named: ProcessLock | None) -> None:
        """Remove this process's lock unless it is ``named`` by the lease, which would make the process look dead.

        The caller must hold the lease's mutex, so that no write is in progress. Raises ``OSError``.
        """
        self._close(tuple(self._replaced), named)
        own = self._own
        if own is None:
            return
        fd, lock = own
        if named is not None and named.name == lock.name:
            return
        if self._identify(fd) == lock.inode:
            self._own = None
            disk.unlink_if_exists(self._fs, self._locate(lock.name))
            self._fs.close(fd)

    # -- other processes

    def has_ended(self, lock: ProcessLock) -> bool:
        """Return True if the process that created ``lock`` has provably ended. Raises ``OSError``."""
        return self._is_free(lock) and self._read_boot_id() == lock.kernel and self._is_one_kernel()

    def remove_dead(self, lock: ProcessLock) -> None:
        """Remove the lock file of a dead process after its lease was released. Raises ``OSError``."""
        if _NAME.fullmatch(lock.name):
            disk.unlink_if_exists(self._fs, self._locate(lock.name))

    def _is_free(self, lock: ProcessLock) -> bool:
        """Return True if the lock's file has the expected inode and content and is not locked."""
        if not _NAME.fullmatch(lock.name):
            return False
        path = self._locate(lock.name)
        try:
            fd = self._fs.open(path, os.O_RDWR)
        except FileNotFoundError:
            return False
        with disk.closing(self._fs, fd):
            # Compare inodes first, to avoid locking an unrelated file.
            if self._identify(fd) != lock.inode or not self._fs.lock(fd):
                return False
            return self._fs.read(fd, _MAX_BYTES) == _make_content(lock.name)

    def _clean_up(self, named: ProcessLock | None, random_name: str) -> None:
        """Remove unlocked files, except ``named``. Each is locked during its removal, so ``ensure`` detects a race."""
        names = sorted(name for name in self._fs.listdir(self._directory) if _NAME.fullmatch(name))
        # Start at a random position, so that files that cannot be removed do not block the rest.
        start = bisect.bisect(names, random_name)
        for name in (names[start:] + names[:start])[:CLEANUP_LIMIT]:
            if named is None or name != named.name:
                self._remove_if_free(self._locate(name))

    def _remove_if_free(self, path: str) -> None:
        try:
            fd = self._fs.open(path, os.O_RDWR)
        except OSError:
            # The file is gone or belongs to another program.
            return
        with disk.closing(self._fs, fd):
            if self._fs.lock(fd):
                disk.unlink_if_exists(self._fs, path)

    def _identify_path(self, path: str) -> str | None:
        try:
            fd = self._fs.open(path, os.O_RDWR)
        except FileNotFoundError:
            return None
        with disk.closing(self._fs, fd):
            return self._identify(fd)

    def _identify(self, fd: int) -> str:
        """Return the file's identity as ``directory device:device:inode``.

        An overlay and its upper layer may share inode numbers but not locks. Their directory devices always differ.
        """
        with disk.closing(self._fs, self._fs.open(self._directory, os.O_RDONLY)) as directory:
            outer, _ = self._fs.inode(directory)
        device, number = self._fs.inode(fd)
        return f"{outer}:{device}:{number}"

    def _read_boot_id(self) -> str | None:
        data = disk.read_file(self._fs, BOOT_ID_PATH, _MAX_BYTES)
        return (data or b"").decode("ascii", "replace").strip() or None

    def _is_one_kernel(self) -> bool:
        """Return True if the directory is local. This is not cached, because a share may be mounted over it."""
        mount = read_mount(self._fs, self._directory)
        return mount is not None and is_one_kernel(mount)

    def _locate(self, name: str) -> str:
        return os.path.join(self._directory, name)


def _make_content(name: str) -> bytes:
    return name.encode() + b"\n"

"""A locked file in which a daemon leaves some words for the daemon that replaces it after a crash.

The kernel drops the lock when the process ends, but not while it is slow or frozen. A process that gets the lock
therefore knows that the writer of the words has ended. election/README.md lists the safeguards.
"""

import fcntl
import os
import re
import stat
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, Protocol

from cronstable.system.mounts import LOCAL_FILE_SYSTEMS

_LOCKABLE: Final = LOCAL_FILE_SYSTEMS | {"overlay"}
"""The file systems whose locks one kernel manages."""
MAX_BYTES: Final = 4096


class NodeLock(Protocol):
    """One process's access to the file. The methods block, raise ``OSError``, and must not overlap."""

    def take(self) -> Sequence[str]:
        """Lock the file and return the last words that an ended process wrote to it. Raise if it is locked."""

    def write(self, words: Sequence[str]) -> None:
        """Replace the words, which have no white space. Take the lock first, unless this process has it."""

    def remove(self) -> None:
        """Give up the lock, and leave no words behind."""


class NodeLockFile:
    """A ``NodeLock`` for Linux, in this user's own directory below ``temporary``."""

    def __init__(self, temporary: str, name: str, proc: str = "/proc") -> None:
        self._path = Path(temporary, f"cronstable-{os.geteuid()}", name)
        self._proc = Path(proc)
        self._fd: int | None = None
        self._identity = ""

    def take(self) -> Sequence[str]:
        identity, _, words = os.pread(self._lock(), MAX_BYTES, 0).decode("ascii", "replace").partition(" ")
        # A copy of the file has the same words, but not the lock of their writer.
        return words.partition("\n")[0].split() if identity == self._identity else ()

    def write(self, words: Sequence[str]) -> None:
        if self._fd is not None and os.fstat(self._fd).st_nlink == 0:
            self._close(self._fd)  # A cleaner has deleted the file.
        fd = self._lock()
        # Only the first line counts, so one call replaces the content. Nothing is synced: a reboot voids it anyway.
        os.pwrite(fd, f"{self._identity} {' '.join(words)}\n".encode(), 0)

    def remove(self) -> None:
        if self._fd is not None:
            with suppress(OSError):
                if os.path.samestat(os.fstat(self._fd), self._path.lstat()):
                    self._path.unlink()
            self._close(self._fd)

    def _close(self, fd: int) -> None:
        # Another process may have opened the file already. It must find no words, because this one lives on.
        os.ftruncate(fd, 0)
        self._fd = None
        os.close(fd)

    def _lock(self) -> int:
        """Return the descriptor that holds the lock. Open and lock the file if necessary."""
        if self._fd is not None:
            return self._fd
        boot_id = (self._proc / "sys/kernel/random/boot_id").read_text("ascii", "replace").strip()
        self._path.parent.mkdir(0o700, exist_ok=True)
        with ExitStack() as always, ExitStack() as on_failure:
            directory = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            always.callback(os.close, directory)
            parent = os.fstat(directory)
            if parent.st_uid != os.geteuid() or parent.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
                raise OSError(f"other users can write to {self._path.parent}")
            if not boot_id or self._find_file_system(directory) not in _LOCKABLE:
                raise OSError(f"{self._path.parent} is not known to be on a local file system")
            fd = os.open(self._path.name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600, dir_fd=directory)
            on_failure.callback(os.close, fd)
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            file = os.fstat(fd)
            on_failure.pop_all()
        # An overlay and its upper layer can show one inode with separate locks. Their directories' devices differ.
        self._fd = fd
        self._identity = f"{boot_id}:{parent.st_dev}:{file.st_dev}:{file.st_ino}"
        return fd

    def _find_file_system(self, fd: int) -> str | None:
        """Return the type of the file system that ``fd`` is on, or None if the kernel does not show it."""
        mount = re.search(r"(?m)^mnt_id:\s*(\d+)$", (self._proc / f"self/fdinfo/{fd}").read_text("ascii", "replace"))
        table = (self._proc / "self/mountinfo").read_text("ascii", "replace")
        kind = re.search(rf"(?m)^{mount[1]} .*? - (\S+)", table) if mount else None
        return kind[1] if kind else None

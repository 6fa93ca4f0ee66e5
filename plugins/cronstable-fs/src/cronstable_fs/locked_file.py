"""Writes files under a lock that may be lost at any moment.

A restarting file server drops locks silently. A write therefore verifies the lock and rereads the file, both before and
after its rename. Nothing is renamed after the caller's deadline.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from enum import Enum
from typing import Final

from msgspec import Struct

from cronstable.api import Clock, FileSystem
from cronstable_fs import disk
from cronstable_fs.layout import LockedPaths


class Busy(Enum):
    """The result of a try for a lock that is already taken."""

    BUSY = "busy"


BUSY: Final = Busy.BUSY


class LockLostError(Exception):
    """The lock was lost during a section. If ``written``, this node may have overwritten another node's write."""

    def __init__(self, *, written: bool) -> None:
        super().__init__("the lock was lost inside a locked section")
        self.written = written


class TooLateError(Exception):
    """The caller stopped waiting before the rename, so nothing was written."""


class Attempt(Struct):
    """The state of one try, shared by the event loop and the worker thread.

    Nothing may be renamed after ``deadline`` (boot-clock seconds), or once the loop has ``abandoned`` the try.
    ``written`` means that a rename or link may have happened.
    """

    clock: Clock
    deadline: float
    written: bool = False
    abandoned: bool = False

    def commit(self) -> None:
        """Record that a rename follows, or raise ``TooLateError``.

        ``written`` is set before the check. If the loop abandons the try and finds it False, no write can follow.
        """
        self.written = True
        self.check_deadline()

    def check_deadline(self) -> None:
        """Raise ``TooLateError`` if the try was abandoned or its deadline has passed."""
        if self.abandoned or self.clock.now().boot >= self.deadline:
            raise TooLateError


class Section:
    """The file operations that are allowed under a lock. An instance serves one try in one thread."""

    def __init__(self, fs: FileSystem, paths: LockedPaths, attempt: Attempt, unique: str, platform: str) -> None:
        self._fs = fs
        self._paths = paths
        self._attempt = attempt
        self._temporary = os.path.join(paths.tmp, f"{unique}.tmp")
        self._platform = platform

    def run[R](self, body: Callable[[Section], R]) -> R | Busy:
        """Call ``body`` under the lock, or return ``BUSY`` at once if the lock is taken. Raises ``OSError``."""
        self._attempt.check_deadline()
        with disk.closing(self._fs, self._open_lock()) as fd:
            if not self._fs.lock(fd):
                return BUSY
            try:
                return body(self)
            finally:
                with contextlib.suppress(OSError):
                    self._fs.unlock(fd)

    def read(self) -> bytes | None:
        """Return the content of the locked file, or None if it does not exist."""
        return disk.read_file(self._fs, self._paths.file, self._paths.limit)

    def write(self, before: bytes | None, data: bytes, *, durable: bool) -> bytes | None:
        """Replace the content ``before`` with ``data``, and return the content read back.

        The result differs from ``data`` if another node wrote despite the lock. ``durable`` also syncs the directory,
        which a new fence needs. Raises ``LockLostError`` and ``TooLateError``.
        """
        disk.create_file(self._fs, self._temporary, data)
        renamed = False
        try:
            self._verify_lock(written=False)
            found = self.read()
            if found != before:
                return found
            self._attempt.commit()
            if before is None:
                self._publish(self._paths.file)
            else:
                self._fs.replace(self._temporary, self._paths.file)
                renamed = True
        finally:
            if not renamed:
                # This also stops a failed rename from taking effect late.
                disk.unlink_quietly(self._fs, self._temporary)
        if durable:
            self.sync(self._paths.directory)
        found = self.read()
        if found == data:
            self._verify_lock(written=True)
        return found

    def remove(self, before: bytes) -> bytes | None:
        """Durably remove the file if it contains ``before``. Return the content read back, or None."""
        self._verify_lock(written=False)
        found = self.read()
        if found != before:
            return found
        self._attempt.commit()
        self._fs.unlink(self._paths.file)
        self.sync(self._paths.directory)
        found = self.read()
        if found is None:
            self._verify_lock(written=True)
        return found

    def create(self, directory: str, path: str, data: bytes) -> bytes | None:
        """Durably create ``path`` with ``data`` unless it exists. Return the content read back."""
        with self._stage(directory, data):
            self._publish(path)
        return disk.read_file(self._fs, path, self._paths.limit)

    def link(self, directory: str, path: str, data: bytes) -> bytes | None:
        """Create a file like ``create``, but fail without hard links: a rename could overwrite after a lost lock."""
        with self._stage(directory, data), contextlib.suppress(FileExistsError):
            self._fs.link(self._temporary, path)
        return disk.read_file(self._fs, path, self._paths.limit)

    def put(self, directory: str, path: str, data: bytes) -> None:
        """Durably replace the content of ``path`` with ``data``."""
        with self._stage(directory, data):
            self._fs.replace(self._temporary, path)

    def put_reserved(self, directory: str, path: str, data: bytes) -> None:
        """Reserve ``path`` with an empty file, then durably write ``data``. Raise ``FileExistsError`` if it exists."""
        with self._stage(directory, data):
            disk.create_file(self._fs, path, b"")
            self._fs.replace(self._temporary, path)

    def sync(self, directory: str) -> None:
        """Make the file names in ``directory`` durable."""
        disk.sync_directory(self._fs, directory, self._platform)

    @contextlib.contextmanager
    def _stage(self, directory: str, data: bytes) -> Iterator[None]:
        """Write the temporary file and verify the lock and the deadline. After the block, clean up and sync."""
        with disk.create_temporary(self._fs, self._temporary, data):
            self._verify_lock(written=False)
            self._attempt.commit()
            yield
        self.sync(directory)

    @property
    def written(self) -> bool:
        """Whether a link or a rename may have happened."""
        return self._attempt.written

    def _publish(self, path: str) -> None:
        """Link the temporary file to ``path`` unless that exists. Only reading it back shows the result.

        link() asks the server, so a stale cache cannot cause an overwrite. A resent request may report EEXIST for its
        own success. A mount without hard links gets a rename, which only the lock protects.
        """
        try:
            self._fs.link(self._temporary, path)
        except OSError as error:
            if error.errno in disk.NO_LINKS:
                self._fs.replace(self._temporary, path)
            elif not isinstance(error, FileExistsError):
                raise

    def _verify_lock(self, *, written: bool) -> None:
        """Raise ``LockLostError`` unless a second descriptor, opened by name, is refused the lock."""
        with disk.closing(self._fs, self._open_lock()) as fd:
            if self._fs.lock(fd):
                with contextlib.suppress(OSError):
                    self._fs.unlock(fd)
                raise LockLostError(written=written)

    def _open_lock(self) -> int:
        return disk.open_or_create(self._fs, self._paths.lock, os.O_RDWR)

"""Whole-file reads and writes that are safe on network mounts. They block and raise ``OSError``."""

import contextlib
import errno
import os
from collections.abc import Iterator
from typing import Final

from cronstable.api import FileSystem

STALE_RETRIES: Final = 3
"""Number of tries on ESTALE, which occurs when another host replaces a file between its lookup and its use."""

_CHUNK_BYTES: Final = 64 * 1024
_NONBLOCK: Final[int] = getattr(os, "O_NONBLOCK", 0)
NO_FILE: Final = frozenset({errno.EISDIR, errno.EAGAIN, errno.ENXIO, errno.ELOOP})
"""Errors from reading a directory, an open pipe, a socket or a symlink loop."""
NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
NO_LINKS: Final = frozenset({errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP})
_NO_DIRECTORY_SYNC: Final = frozenset({errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EBADF})


def read_file(fs: FileSystem, path: str, limit: int) -> bytes | None:
    """Return up to ``limit`` + 1 bytes of ``path``, or None if it does not exist. Do not block on a pipe.

    The file is opened on every call, because NFS shows another host's write only to a later open.
    """
    for _ in range(STALE_RETRIES - 1):
        try:
            return _read_once(fs, path, limit)
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise
    return _read_once(fs, path, limit)


def read_plain_file(fs: FileSystem, path: str, limit: int) -> bytes | None:
    """Read like ``read_file``, but return empty bytes for a directory or a special file."""
    try:
        return read_file(fs, path, limit)
    except OSError as error:
        if error.errno not in NO_FILE:
            raise
        return b""


def _open_nonblocking(fs: FileSystem, path: str) -> int:
    try:
        return fs.open(path, os.O_RDONLY | _NONBLOCK)
    except BlockingIOError:
        # A file server on this host has delegated the file to a client. A blocking open recalls it.
        return fs.open(path, os.O_RDONLY)


def _read_once(fs: FileSystem, path: str, limit: int) -> bytes | None:
    try:
        fd = _open_nonblocking(fs, path)
    except FileNotFoundError:
        return None
    data = bytearray()
    with closing(fs, fd):
        while len(data) <= limit and (part := fs.read(fd, min(_CHUNK_BYTES, limit + 1 - len(data)))):
            data += part
    return bytes(data)


def create_file(fs: FileSystem, path: str, data: bytes) -> None:
    """Create ``path`` with ``data`` and sync it. On failure, try to remove the partial file."""
    fd = fs.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        try:
            rest = memoryview(data)
            while rest:
                rest = rest[fs.write(fd, bytes(rest)) :]
            fs.fsync(fd)
        except BaseException:
            close_quietly(fs, fd)
            raise
        # NFS may report a full disk only on close, so this error is not suppressed.
        fs.close(fd)
    except BaseException:
        unlink_quietly(fs, path)
        raise


@contextlib.contextmanager
def create_temporary(fs: FileSystem, path: str, data: bytes) -> Iterator[None]:
    """Create ``path`` with ``data``, and remove it when the block ends."""
    create_file(fs, path, data)
    try:
        yield
    finally:
        unlink_quietly(fs, path)


def open_or_create(fs: FileSystem, path: str, access: int) -> int:
    """Open ``path``, creating it if it is missing. ``access`` is O_RDWR or O_WRONLY.

    When several hosts create a file at once, GlusterFS reports EEXIST even without O_EXCL, so that error is retried.
    """
    for _ in range(STALE_RETRIES - 1):
        with contextlib.suppress(FileExistsError):
            return fs.open(path, access | os.O_CREAT, 0o600)
        with contextlib.suppress(FileNotFoundError):
            return fs.open(path, access)
    return fs.open(path, access | os.O_CREAT, 0o600)


def touch(fs: FileSystem, path: str) -> None:
    """Create an empty file unless ``path`` exists."""
    fs.close(open_or_create(fs, path, os.O_WRONLY))


def sync_directory(fs: FileSystem, path: str, platform: str) -> None:
    """Sync the directory ``path``, if the platform and the file system support that."""
    if platform == "win32":
        return
    fd = fs.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fs.fsync(fd)
    except OSError as error:
        if error.errno not in _NO_DIRECTORY_SYNC:
            raise
    finally:
        close_quietly(fs, fd)


@contextlib.contextmanager
def closing(fs: FileSystem, fd: int) -> Iterator[int]:
    """Close ``fd`` when the block ends, ignoring errors from the close."""
    try:
        yield fd
    finally:
        close_quietly(fs, fd)


def close_quietly(fs: FileSystem, fd: int) -> None:
    """Close ``fd`` and ignore errors. Use it after a read or after a failure."""
    with contextlib.suppress(OSError):
        fs.close(fd)


def unlink_quietly(fs: FileSystem, path: str) -> None:
    """Remove ``path`` and ignore errors. Leftover temporary files are swept at startup."""
    with contextlib.suppress(OSError):
        fs.unlink(path)


def unlink_if_exists(fs: FileSystem, path: str) -> None:
    """Remove ``path`` if it exists."""
    with contextlib.suppress(FileNotFoundError):
        fs.unlink(path)


def describe(error: OSError) -> str:
    """Return the error's message and file name, without the errno."""
    text = error.strerror or str(error) or type(error).__name__
    return f"{text}: {error.filename}" if error.filename else text

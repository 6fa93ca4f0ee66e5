"""The reserve of a state store: a file of a fixed size that is overwritten in place, which a full disk allows."""

import hashlib
import os
from typing import Final

from cronstable.api import FileSystem
from cronstable_fs import disk
from cronstable_fs.checksum import Payload, add_checksum, verify_checksum

SIZE: Final = 256 * 1024
LENGTH_DIGITS: Final = 8
"""The file begins with the length of its content. The bytes after the content have no meaning."""


def read(fs: FileSystem, path: str) -> bytes:
    """Return the data, which is empty if the file is missing or damaged. Blocks, and raises ``OSError``."""
    file = disk.read_file(fs, path, SIZE) or b""
    length, rest = file[:LENGTH_DIGITS], file[LENGTH_DIGITS:]
    payload = verify_checksum(rest[: int(length)]) if length.isdigit() else None
    return payload.data if isinstance(payload, Payload) else b""


def write(fs: FileSystem, path: str, data: bytes, *, may_create: bool) -> None:
    """Durably replace the data. Blocks, and raises ``OSError``."""
    content = add_checksum(Payload(data, "reserve"))
    content = b"%0*d%s" % (LENGTH_DIGITS, len(content), content)
    try:
        fd = fs.open(path, os.O_WRONLY)
    except FileNotFoundError:
        if not may_create:
            raise
        # Zeros would take no space on a file system that compresses.
        disk.create_file(fs, path, content + hashlib.shake_128().digest(max(0, SIZE - len(content))))
        return
    with disk.closing(fs, fd):
        while content:
            content = content[fs.write(fd, content) :]
        fs.fsync(fd)

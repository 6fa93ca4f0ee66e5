"""Finds out what starting a program would open, and whether that touches a share. It reads only local files."""

import os
import re
import stat
import struct
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from cronstable.system.mounts import Mounts

_HEAD_BYTES: Final = 4096
_MAX_INTERPRETERS: Final = 6
_MAX_PLAIN_DEPTH: Final = 3
"""A script, its interpreter and the loader."""
_SYSTEM_FOLDERS: Final = ("/bin/", "/lib", "/usr/")
_OWN_DESCRIPTORS: Final = "/proc/self/fd"
_PT_INTERP: Final = 3
_ELF_LAYOUTS: Final = {b"\x7fELF\1": ("=28xI10xHH", "=II8xI"), b"\x7fELF\2": ("=32xQ14xHH", "=I4xQ16xQ")}
"""For 32 and 64 bits: the offset, size and count of the segments' headers; a segment's type, offset and size."""


class ExecPaths:
    """Checks the paths that the kernel opens for a start. It caches its answers, so keep it only briefly."""

    def __init__(self) -> None:
        self._mounts = Mounts()
        self._known: dict[tuple[str, str], str | None] = {}

    def may_hang(self, program: str, env: Mapping[str, str], cwd: str | None) -> bool:
        """Return False if the directory, each place of the program in ``PATH``, and its interpreters are local."""
        if cwd is not None and self._mounts.find_share(cwd) is not None:
            return True
        if "/" in program:
            return self.find_unsafe(program, cwd) is not None
        folders = env.get("PATH", os.defpath).split(os.pathsep)
        return any(self.find_unsafe(os.path.join(folder, program), cwd) is not None for folder in folders)

    def find_unsafe(self, program: str, cwd: str | None) -> str | None:
        """Return the first path behind a program that is on a share or cannot be checked, or None."""
        if (key := (program, cwd or "")) not in self._known:
            self._known[key] = self._follow(*key)
        return self._known[key]

    def _follow(self, program: str, cwd: str) -> str | None:
        for _ in range(_MAX_INTERPRETERS):
            path = os.path.join(cwd, program)
            if (shared := self._mounts.find_share(path)) is not None:
                return shared.path
            try:
                if (interpreter := _read_interpreter(path)) is None:
                    return None
            except OSError, ValueError, OverflowError, struct.error:
                return path
            program = os.fsdecode(interpreter)
        return program


def is_program(path: str) -> bool:
    """Return True if a local file leads through its interpreters to a loader, and any user may execute those."""
    with suppress(OSError, ValueError, OverflowError, struct.error):
        for depth in range(_MAX_PLAIN_DEPTH):
            if depth and not (path.startswith(_SYSTEM_FOLDERS) and os.stat(path).st_mode & stat.S_IXOTH):
                break
            if (interpreter := _read_interpreter(path)) is None:
                return depth > 0 and _is_binary(path)
            path = os.fsdecode(interpreter)
    return False


def _is_binary(path: str) -> bool:
    with open(_open_regular_file(path), "rb") as file:
        return file.read(5) in _ELF_LAYOUTS


def _open_regular_file(path: str) -> int:
    """Raise OSError for any other file. A job's user may have chosen the path, and root's open acts on a device."""
    # Another process's lease on the file would block a plain open.
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY
    if not hasattr(os, "O_PATH") or not os.path.isdir(_OWN_DESCRIPTORS):
        _require_regular(os.stat(path))
        return os.open(path, flags)
    # This descriptor opens nothing yet. It keeps the user from exchanging the file after the check.
    handle = os.open(path, os.O_PATH)
    try:
        _require_regular(os.fstat(handle))
        return os.open(f"{_OWN_DESCRIPTORS}/{handle}", flags)
    finally:
        os.close(handle)


def _require_regular(status: os.stat_result) -> None:
    if not stat.S_ISREG(status.st_mode):
        raise OSError("not a regular file")


def _read_interpreter(path: str) -> bytes | None:
    """Return the program in a script's first line or a binary's loader. Return None if the kernel opens no other."""
    try:
        mode = os.stat(path).st_mode
    except OSError, ValueError:
        return None  # The start fails with the same error.
    if not stat.S_ISREG(mode) or not mode & 0o111:
        return None
    fd = _open_regular_file(path)
    try:
        head = os.read(fd, _HEAD_BYTES)
        if script := re.match(rb"#![ \t]*([^ \t\n\0]+)", head):
            return script[1]
        return _read_loader(fd, head) if head[:5] in _ELF_LAYOUTS else None
    finally:
        os.close(fd)


def _read_loader(fd: int, head: bytes) -> bytes | None:
    table, segment = _ELF_LAYOUTS[head[:5]]
    first, step, count = struct.unpack_from(table, head)
    for number in range(count):
        kind, offset, size = struct.unpack_from(segment, head, first + number * step)
        if kind == _PT_INTERP:
            return os.pread(fd, min(size, _HEAD_BYTES), offset).partition(b"\0")[0]
    return None

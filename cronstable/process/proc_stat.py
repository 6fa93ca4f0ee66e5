"""Reads /proc/PID/stat without waiting for a process that hangs.

An exec closes descriptors, and closing a file on a share waits for the server. On many kernels, reading that process's
``stat`` blocks meanwhile. Reading its ``statm`` or ``status`` does not.
"""

import math
import os
import re
from contextlib import suppress
from typing import Final

UNKNOWN_START: Final = math.inf
"""The start tick of a process that sleeps within an exec."""


def read_stat_fields(pid: int, root: str) -> list[bytes]:
    """Return the fields after the program's name, or raise OSError.

    A process that sleeps within an exec has only the first four: its state, parent, group and session.
    """
    with suppress(FileNotFoundError):
        if _is_within_exec(_read(f"{root}/{pid}/statm").split()):
            status = dict(re.findall(rb"(?m)^(State|PPid):\s+(\S+)", _read(f"{root}/{pid}/status")))
            if status[b"State"] in b"DS":
                return [status[b"State"], status[b"PPid"], b"%d" % os.getpgid(pid), b"%d" % os.getsid(pid)]
    # The name is in parentheses and can itself contain parentheses.
    return _read(f"{root}/{pid}/stat").rpartition(b")")[2].split()


def _is_within_exec(pages: list[bytes]) -> bool:
    """Return True if a process has a stack, but no code yet."""
    return len(pages) > 5 and pages[3] == b"0" and pages[5] != b"0"


def _read(path: str) -> bytes:
    fd = os.open(path, os.O_RDONLY)
    try:
        return os.read(fd, 4096)
    finally:
        os.close(fd)

"""Reads a process's parent and sizes, also while the process hangs.

On Linux, psutil first reads /proc/PID/stat. That blocks while the process waits for a share within an exec.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct
lazy import psutil

_UNREADABLE: Final = (FileNotFoundError, ProcessLookupError, PermissionError)


class Sizes(Struct, frozen=True):
    """The bytes of one process. ``anonymous`` is the resident size without files and shared mappings."""

    virtual: int
    resident: int
    anonymous: int


def read_parent(pid: int) -> int | None:
    """Return the pid of a process's parent, or None if the process is gone or hidden."""
    with suppress(psutil.Error, *_UNREADABLE):
        if sys.platform != "linux":
            return psutil.Process(pid).ppid()
        return int(Path(f"/proc/{pid}/status").read_bytes().partition(b"\nPPid:")[2].split(None, 1)[0])
    return None


def read_sizes(pid: int) -> Sizes | None:
    """Return the sizes of a process, or None if it is gone or hidden, or an exec has not loaded its code yet."""
    with suppress(psutil.Error, *_UNREADABLE):
        if sys.platform != "linux":
            info = psutil.Process(pid).memory_info()
            return Sizes(info.vms, info.rss, info.rss)
        pages = Path(f"/proc/{pid}/statm").read_bytes().split()
        size = os.sysconf("SC_PAGE_SIZE")
        virtual, resident, shared, code, _, data = (int(count) * size for count in pages[:6])
        if code or not data:
            return Sizes(virtual, resident, resident - shared)
    return None


def list_tree(root: int) -> list[int]:
    """Return the pids of a process and its descendants."""
    children: dict[int | None, list[int]] = {}
    for pid in psutil.pids():
        children.setdefault(read_parent(pid), []).append(pid)
    tree = []
    waiting = [root]
    while waiting:
        pid = waiting.pop()
        tree.append(pid)
        waiting += children.pop(pid, ())
    return tree

"""The steps that a folder on NFS needs. They block, and do no harm on another file system."""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

MOUNT_TABLE: Final = Path("/proc/self/mountinfo")


def choose_flags(folder: str) -> int:
    """Return the flags to add when a file of ``folder`` is opened. On NFS that is O_DIRECT, for two reasons.

    The client then declines a delegation, for which the other nodes would wait if this one died. And a write leaves no
    cached data. Each new command closes its copy of the descriptor, and would wait until the server has that data.
    """
    device = os.stat(folder).st_dev
    line = rb"(?m)^\d+ \d+ %d:%d .* - nfs4? " % (os.major(device), os.minor(device))
    with suppress(FileNotFoundError, PermissionError):
        if re.search(line, MOUNT_TABLE.read_bytes()):
            return os.O_DIRECT
    return 0


def list_folder(path: str) -> list[str]:
    """List a folder that another node may just have made. NFS caches a missing name until its parent is opened."""
    os.close(os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY))
    return os.listdir(path)

"""Tells whether a path leads to a share, without touching the share.

A share is any mount that is not known to be local. Every call on it may hang.
"""

import os
import re
from contextlib import suppress
from typing import Final

from msgspec import Struct

MOUNT_TABLE = "/proc/self/mountinfo"
LOCAL_FILE_SYSTEMS: Final = frozenset(["ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "ramfs"])
"""An overlay is not listed, because its layers can be anywhere."""
FILE_LANE: Final = ":file:"
"""Joins a lane's name and a path to a lane for that file alone. A file that hangs then takes no other's thread."""
_REMOTE_DEVICES: Final = ("/dev/nbd", "/dev/rbd", "/dev/drbd", "/dev/loop")
_MAX_LINKS: Final = 40


class SharedPath(Struct, frozen=True):
    """A path on a share, after the links that lead there. ``mount`` is an id that changes with a new mount."""

    path: str
    mount: str


def _unescape(point: str) -> str:
    """Decode the octal escapes with which the mount table writes characters such as a space."""
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), point)


class Mounts:
    """The shares at one moment. It caches the links that it reads, so keep it only briefly.

    The root counts as local, because the daemon cannot work without it. So does everything if there is no /proc.
    """

    def __init__(self) -> None:
        self._shares: dict[str, str] = {}  # the id, by mount point
        self._links: dict[str, str | None] = {}
        with suppress(FileNotFoundError, PermissionError), open(MOUNT_TABLE, "rb") as file:
            table = os.fsdecode(file.read())
            for mount, point, kind, device in re.findall(r"(?am)^(\d+) \S+ \S+ \S+ (\S+) .*?- (\S+) (\S*)", table):
                if kind not in LOCAL_FILE_SYSTEMS or device.startswith(_REMOTE_DEVICES):
                    self._shares[_unescape(point)] = mount

    def find_share(self, path: str) -> SharedPath | None:
        """Follow a path as the kernel does, up to the first share. Return None if it meets none."""
        if not os.path.isabs(path):
            with suppress(FileNotFoundError):
                path = f"{os.getcwd()}/{path}"
        reached = ""
        names = path.split("/")  # the steps that are left
        links = 0
        while names and links <= _MAX_LINKS:
            name = names.pop(0)
            step = f"{reached}/{name}"
            if name in ("", "."):
                continue
            if name == "..":
                reached = reached.rpartition("/")[0]
            elif step in self._shares:
                return self._describe("/".join([step, *names]))
            elif (target := self._read_link(step)) is None:
                reached = step
            else:
                if os.path.isabs(target):
                    reached = ""
                names = [*target.split("/"), *names]
                links += 1
        return None

    def _describe(self, path: str) -> SharedPath:
        # An automounter's folder is one share, and holds others that hang independently.
        point = path
        while point not in self._shares:
            point = point.rpartition("/")[0]
        return SharedPath(path, self._shares[point])

    def _read_link(self, path: str) -> str | None:
        if path not in self._links:
            try:
                self._links[path] = os.readlink(path)
            except OSError, ValueError:
                self._links[path] = None
        return self._links[path]

"""Finds the cron daemon that is running on this machine, in /proc."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from cronstable.system.clock import read_boot_clock

_NAMES: Final = ("cron", "crond")
_AWAKE_STATES: Final = ("R", "S", "D")
_START_FIELD: Final = 19
"""The position of the start time in /proc/PID/stat, among the fields after the name."""


class CronProcess(Struct, frozen=True):
    """A cron daemon. ``root`` is the folder that it sees as ``/``, and ``zone`` is its variable ``TZ``."""

    root: str
    started_at: float
    zone: str | None

    def sees(self, path: str, file: os.stat_result) -> bool:
        """Return True if the process finds ``file`` at ``path``. A cron in a container finds another file there."""
        try:
            return os.path.samestat(os.stat(self.root + path), file)
        except OSError:
            return False


def list_cron_processes(now: float) -> list[CronProcess]:
    """Return the cron daemons that this user may inspect. ``now`` is the Unix time. This blocks."""
    found = []
    booted_at = now - read_boot_clock()  # In LXC, /proc/uptime counts from the container's start instead.
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):  # The process has ended, or is not ours to inspect.
            if _is_cron(folder := Path("/proc", pid)) and (process := _read_process(folder, booted_at)):
                found.append(process)
    return found


def _is_cron(folder: Path) -> bool:
    # A script or a link can have any name, so the program's file decides. An upgrade deletes that file.
    program = os.path.basename(os.readlink(folder / "exe")).removesuffix(" (deleted)")
    if program not in (*_NAMES, "busybox"):
        return False
    # The child that waits for a job outlasts a stop of cron. It has its name in capitals.
    words = [os.path.basename(word) for word in os.fsdecode((folder / "cmdline").read_bytes()).split("\0")]
    if words[0] == "busybox":
        del words[0]
    return bool(words) and words[0] in _NAMES and folder.stat().st_uid == 0


def _read_process(folder: Path, booted_at: float) -> CronProcess | None:
    fields = (folder / "stat").read_bytes().rpartition(b")")[2].decode().split()
    if fields[0] not in _AWAKE_STATES:
        return None
    started_at = booted_at + int(fields[_START_FIELD]) / os.sysconf("SC_CLK_TCK")
    variables = os.fsdecode((folder / "environ").read_bytes()).split("\0")
    zone = next((each.removeprefix("TZ=") for each in variables if each.startswith("TZ=")), None)
    if zone is not None:
        zone = zone.removeprefix(":") or "UTC"
    return CronProcess(str(folder / "root"), started_at, None if zone == "/etc/localtime" else zone)

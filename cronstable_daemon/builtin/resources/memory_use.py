"""Finds the processes of runs, and measures their memory so that a shared page counts once. All calls block."""

import os
import re
import sys
from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

lazy import psutil

from cronstable_daemon.builtin.resources.process_facts import read_parent, read_sizes

_FORKED_WITHOUT_EXEC: Final = 0x40
"""Linux's ``PF_FORKNOEXEC``, in the flags of /proc/PID/stat."""


class ProcessTracker:
    """Tells which processes belong to which run. A process stays with its run when its parent exits."""

    def __init__(self) -> None:
        self._parents: dict[int, int] = {}  # as first seen; 0 once the parent has exited
        self._owners: dict[int, str] = {}  # the run id, by pid
        self._sessions: dict[int, str] = {}  # the run id, by session

    def find(self, runs: Mapping[int, str]) -> dict[str, list[int]]:
        """Return the pids of each run, by run id. ``runs`` has the run id for the pid of each command."""
        sessions = self._list_sessions()
        run_ids = set(runs.values())
        self._add_new(sessions, runs)
        self._sessions = _drop_ended(self._sessions, set(sessions.values()), run_ids)
        self._sessions.update(runs)
        self._owners = _drop_ended(self._owners, sessions.keys(), run_ids)
        found: dict[str, list[int]] = {}
        for pid, session in sessions.items():
            if (run_id := self._find_owner(pid, sessions)) is not None:
                self._owners[pid] = self._sessions[session] = run_id
                found.setdefault(run_id, []).append(pid)
        return found

    def _list_sessions(self) -> dict[int, int]:
        """Return the session of each process, by pid. The daemon's own session is left out."""
        sessions = {}
        own = os.getsid(0)
        for pid in psutil.pids():
            with suppress(OSError):
                if (session := os.getsid(pid)) not in (0, own):
                    sessions[pid] = session
        return sessions

    def _add_new(self, sessions: Mapping[int, int], runs: Mapping[int, str]) -> None:
        """Note the parent of each new process, and the run of each new process that has lost its parent."""
        alive = {pid: parent for pid, parent in self._parents.items() if pid in sessions}
        self._parents = {pid: parent if parent in sessions else 0 for pid, parent in alive.items()}
        new = sessions.keys() - self._parents.keys()
        if not new:
            return
        commands = {run_id: pid for pid, run_id in runs.items()}
        reapers = {1, os.getpid()}  # the processes that can adopt an orphan
        with suppress(psutil.Error):
            reapers.update(process.pid for process in psutil.Process().parents())
        for pid in new:
            if (parent := read_parent(pid)) is None:
                continue
            self._parents[pid] = parent  # If the trace hangs, the next scan leaves this process out.
            is_orphan = parent in reapers and pid not in runs
            with suppress(psutil.Error):
                if is_orphan and (run_id := _trace_orphan(pid, sessions, commands)):
                    self._owners[pid] = run_id

    def _find_owner(self, pid: int, sessions: Mapping[int, int]) -> str | None:
        """Return the run of the process or of its session, or else the run of its nearest ancestor that has one."""
        seen = set[int]()
        while pid in sessions and pid not in seen:
            seen.add(pid)
            if (run_id := self._owners.get(pid) or self._sessions.get(sessions[pid])) is not None:
                return run_id
            pid = self._parents.get(pid, 0)
        return None


def _drop_ended(owners: Mapping[int, str], alive: Container[int], run_ids: Container[str]) -> dict[int, str]:
    """Keep the entries whose process or session is still ``alive``, and whose run is still active."""
    return {key: run_id for key, run_id in owners.items() if key in alive and run_id in run_ids}


def _trace_orphan(pid: int, sessions: Mapping[int, int], commands: Mapping[str, int]) -> str | None:
    """Return the run that a process names in its environment, if that run can have made the process's session."""
    session = sessions[pid]
    if session != pid and session in sessions:
        return None  # The session's leader decides whose it is.
    variables = psutil.Process(pid).environ()
    # A shell reporter gets the id of the run, but not that of the occurrence.
    run_id = variables.get("CRONSTABLE_RUN_ID", "")
    if run_id not in commands or "CRONSTABLE_OCCURRENCE_ID" not in variables:
        return None
    began = psutil.Process(commands[run_id]).create_time()
    for other in (other for other in sessions if sessions[other] == session):
        with suppress(psutil.NoSuchProcess):
            if psutil.Process(other).create_time() < began:
                return None
    return run_id


def exceeds(pids: Sequence[int], limit: int) -> bool:
    """Return True if the processes together use more than ``limit`` bytes."""
    sizes = [size for size in map(read_sizes, pids) if size is not None]
    # The resident size is quick to read, but counts a page once for each process that shares it.
    if sum(size.resident for size in sizes) <= limit:
        return False
    if sys.platform != "linux" or any(size.anonymous > limit for size in sizes):
        return True
    first = [_read_share(pid, pids) for pid in pids]
    if sum(first) <= limit:
        return False
    # When a process exits, its share passes to the others. One pass can count it both before and after that.
    second = [_read_share(pid, pids) for pid in pids]
    return sum(map(min, first, second, strict=True)) > limit


def _read_share(pid: int, pids: Sequence[int]) -> int:
    """Return the bytes that a Linux process adds to the memory of the processes ``pids``, without mapped files.

    That is its proportional set size. If that cannot be read, it is its anonymous memory, and for a forked child only
    the part beyond its parent's. A child of vfork adds nothing until it executes its program.
    """
    if (own := read_sizes(pid)) is None:
        return 0
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return 0
    is_forked = int(fields[6]) & _FORKED_WITHOUT_EXEC
    parent_pid = int(fields[1])
    parent = read_sizes(parent_pid) if is_forked else None
    if own == parent:
        # A child of vfork uses its parent's address space. A child of fork differs at least in its resident files.
        return 0
    if (share := _read_proportional_size(pid)) is not None:
        return share
    if not is_forked:
        return own.anonymous
    if parent is None or parent_pid not in pids:
        return 0
    return max(0, own.anonymous - parent.anonymous)


def _read_proportional_size(pid: int) -> int | None:
    """Return the proportional set size, or None if it is not shown, as for another user or before Linux 4.14."""
    try:
        sizes = dict(re.findall(r"(?m)^(Pss\w*):\s+(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text("ascii")))
    except ProcessLookupError:
        return 0
    except FileNotFoundError, PermissionError:
        return None
    names = ("Pss_Anon", "Pss_Shmem") if "Pss_Anon" in sizes else ("Pss",)
    return 1024 * sum(int(sizes.get(name, 0)) for name in names)

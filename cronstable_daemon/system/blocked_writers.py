"""Finds the processes that wait to write to one of the daemon's streams. Each function reads /proc, and blocks."""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from cronstable_daemon.system.process_table import list_pids, read_stat

_PIPE_WAITS: Final = ("pipe_write", "pipe_wait")
_OTHER_WAITS: Final = (*_PIPE_WAITS, "sock_alloc_send", "sk_stream_wait_memory", "tty_write", "wait_woken")
"""Parts of the names of the kernel functions in which a write sleeps."""


def find_blocked_sessions(fd: int) -> set[int]:
    """Return the sessions of the processes that may be blocked, and of their ancestors. Raise OSError without /proc."""
    stream = os.readlink(f"/proc/self/fd/{fd}")
    processes = {}
    for pid in list_pids():
        fields = read_stat(pid)  # state, parent, group, session, ...
        if fields and fields[0] != b"Z":
            processes[pid] = fields
    sessions = set[int]()
    # A hidden process gives None, and may be blocked too.
    for pid in [pid for pid in processes if _list_blocked_threads(pid, stream) != []]:
        # A step under su or setsid has a session of its own.
        while fields := processes.pop(pid, []):
            sessions.add(int(fields[3]))
            pid = int(fields[1])
    return sessions


def count_wakeups(fd: int) -> dict[Path, bytes]:
    """Return a counter for each blocked thread, which changes when it wakes up. Raise OSError without /proc."""
    stream = os.readlink(f"/proc/self/fd/{fd}")
    counters = {}
    for pid in list_pids():
        for thread in _list_blocked_threads(pid, stream) or ():
            counters[thread] = _read_counter(thread)
    return counters


def have_all_woken(before: Mapping[Path, bytes]) -> bool:
    """Return True if some threads of a ``count_wakeups`` still exist, and all of those have woken up since."""
    counters = {thread: _read_counter(thread) for thread in before}
    existing = [thread for thread, counter in counters.items() if counter]
    return bool(existing) and all(counters[thread] != before[thread] for thread in existing)


def _read_counter(thread: Path) -> bytes:
    with suppress(OSError):
        return (thread / "status").read_bytes().partition(b"\nvoluntary_ctxt_switches:")[2].partition(b"\n")[0]
    return b""


def _list_blocked_threads(pid: int, stream: str) -> list[Path] | None:
    """Return the threads that sleep in a write, if the process has the stream. Return None for a hidden process."""
    waits = _PIPE_WAITS if stream.startswith("pipe:") else _OTHER_WAITS
    for fd in (1, 2):
        try:
            if os.readlink(f"/proc/{pid}/fd/{fd}") == stream:
                return [thread for thread in Path(f"/proc/{pid}/task").iterdir() if _may_sleep_in(thread, waits)]
        except PermissionError:
            return None
        except FileNotFoundError, ProcessLookupError:
            continue
    return []


def _may_sleep_in(thread: Path, waits: tuple[str, ...]) -> bool:
    state = read_stat(int(thread.name), str(thread.parent))[:1]
    if state != [b"S"]:
        # A write to a file on a hung mount cannot be interrupted.
        return state == [b"D"]
    try:
        function = (thread / "wchan").read_text("ascii", "replace")
    except OSError:
        return thread.exists()
    # Some kernels do not name the function.
    return function == "0" or any(name in function for name in waits)

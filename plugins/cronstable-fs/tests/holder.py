"""A process that acquires a lease and then runs commands from stdin: ``holder.py PATH``.

Each command is answered with ``done COMMAND PID``. ``fork`` starts a child without exec, ``child`` starts one with
exec, and ``exec`` replaces this program. ``PID`` is the child's, if there is one.
"""

import os
import signal
import subprocess
import sys
from typing import Any

import anyio
from cronstable_fs.layout import Layout
from cronstable_fs.lease import FilesystemLeaseStore

from cronstable.api import Held, Holder, Observation
from cronstable.system.clock import SystemClock, SystemIds
from cronstable.system.files import SystemFiles
from cronstable.system.threads import ThreadLanes
from cronstable.testing.host import FakeHost


def store_at(path: str, name: str) -> FilesystemLeaseStore:
    """Return a store with the real clock, disk and threads."""
    host: Any = FakeHost(SystemClock(), name, fs=SystemFiles())
    host.threads, host.ids = ThreadLanes(), SystemIds()
    return FilesystemLeaseStore(
        host, Layout.of(path, "default", "life"), "life", ttl=3600.0, op_timeout=30.0, use_process_locks=True
    )


async def acquire(path: str, name: str) -> Observation:
    """Take the lease if it is free."""
    ids = SystemIds()
    return await store_at(path, name).acquire(Holder(name, ids.token()), 3600.0, nonce=ids.token())


def run_command(word: str) -> int:
    """Run a command and return the pid to report."""
    if word == "fork":
        pid = os.fork()
        if pid == 0:
            signal.pause()
        return pid
    if word == "child":
        # Start it like a job, but without closing descriptors: close-on-exec must be enough.
        return subprocess.Popen(["sleep", "3600"], close_fds=False).pid
    if word == "exec":
        again = f"print('done exec', {os.getpid()}, flush=True); import signal; signal.pause()"
        os.execv(sys.executable, [sys.executable, "-c", again])
    raise ValueError(word)


def main() -> None:
    """Hold the lease until killed."""
    answer = anyio.run(acquire, sys.argv[1], "holder")
    print("held" if isinstance(answer, Held) else answer, flush=True)
    for line in sys.stdin:
        word = line.strip()
        print("done", word, run_command(word), flush=True)
    os._exit(3)


if __name__ == "__main__":
    main()

"""Lists the machine's processes by session, in one scan for all runs that are being ended."""

import os
import sys
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import anyio
from msgspec import Struct
lazy import psutil

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.system import Threads
from cronstable.process.proc_stat import UNKNOWN_START, read_stat_fields

SLICE: Final = 100
"""The number of processes that are read before other tasks get their turn. That takes about 2 ms."""
LISTINGS: Final = 3
"""How often one scan lists the pids. A process can start a child and exit between the listing and its own turn."""
REST_FACTOR: Final = 3
"""After a scan, the next one waits this many times as long as it took, but at most ``MAX_REST``."""
MAX_REST: Final[Seconds] = 0.2
MARKS_TIMEOUT: Final[Seconds] = 1.0

_UNREADABLE: Final = (FileNotFoundError, ProcessLookupError, PermissionError)


class ProcessInfo(Struct, frozen=True):
    """One process. ``start`` orders processes by age, and tells a process from a later one with the same pid."""

    pid: int
    parent: int
    group: int
    session: int
    start: float
    is_running: bool

    def is_same(self, other: ProcessInfo) -> bool:
        """Return False if one of the two has reused the other's pid."""
        if UNKNOWN_START in (self.start, other.start):
            return self.session == other.session
        return self.start == other.start


class ProcessSource(Protocol):
    """Reads the system's processes. Each method raises OSError if it cannot tell, as at the limit of open files."""

    def list_pids(self) -> Iterable[int]: ...

    def describe(self, pid: int) -> ProcessInfo | None:
        """Return a process, or None if it is gone or hidden."""

    def read_marks(self, pid: int) -> list[str]:
        """Return what a process may have inherited from a run: the run's id, and its output pipes. Blocks."""


class ProcSource:
    """Reads Linux's /proc. It lists nothing if /proc is missing, or shows the pids of another namespace."""

    def __init__(self, root: str = "/proc") -> None:
        self._root = root

    def list_pids(self) -> Iterable[int]:
        with suppress(*_UNREADABLE):
            if os.readlink(f"{self._root}/self") == str(os.getpid()):
                return [int(name) for name in os.listdir(self._root) if name.isdigit()]
        return []

    def describe(self, pid: int) -> ProcessInfo | None:
        try:
            fields = read_stat_fields(pid, self._root)
        except _UNREADABLE:
            return None
        if len(fields) == 4:
            return ProcessInfo(pid, int(fields[1]), int(fields[2]), int(fields[3]), UNKNOWN_START, is_running=True)
        if len(fields) < 20:
            return None
        # A process whose main thread has exited shows as a zombie, while its other threads go on.
        is_running = fields[0] not in (b"Z", b"X") or int(fields[17]) > 1
        return ProcessInfo(pid, int(fields[1]), int(fields[2]), int(fields[3]), int(fields[19]), is_running)

    def read_marks(self, pid: int) -> list[str]:
        marks: list[str] = []
        for fd in (1, 2):
            with suppress(*_UNREADABLE):
                marks.append(os.readlink(f"{self._root}/{pid}/fd/{fd}"))
        with suppress(*_UNREADABLE):
            marks += _find_run_mark(self.read_environ(pid))
        return marks

    def read_environ(self, pid: int) -> dict[str, str]:
        """Return the variables that a process was started with, or raise OSError. Blocks."""
        texts = os.fsdecode(Path(self._root, str(pid), "environ").read_bytes()).split("\0")
        return {name: value for name, _, value in (text.partition("=") for text in texts)}


class PsutilSource:
    """Reads the processes of other systems. Only they need psutil."""

    def list_pids(self) -> Iterable[int]:
        return psutil.pids()

    def describe(self, pid: int) -> ProcessInfo | None:
        with suppress(psutil.Error, *_UNREADABLE):
            process = psutil.Process(pid)
            is_running = process.status() != psutil.STATUS_ZOMBIE
            return ProcessInfo(pid, process.ppid(), os.getpgid(pid), os.getsid(pid), process.create_time(), is_running)
        return None

    def read_marks(self, pid: int) -> list[str]:
        with suppress(psutil.Error):
            return _find_run_mark(psutil.Process(pid).environ())
        return []


def make_run_mark(run_id: str) -> str:
    """Return the mark of the processes that have a run's environment."""
    return f"run:{run_id}"


def make_pipe_mark(fd: int) -> str:
    """Return the mark of the processes whose stdout or stderr is this pipe."""
    return f"pipe:[{os.fstat(fd).st_ino}]"


def _find_run_mark(variables: dict[str, str]) -> list[str]:
    # A shell reporter gets the id of the run that it reports, but not the id of the occurrence.
    is_run = "CRONSTABLE_RUN_ID" in variables and "CRONSTABLE_OCCURRENCE_ID" in variables
    return [make_run_mark(variables["CRONSTABLE_RUN_ID"])] if is_run else []


class ProcessList:
    """The result of one scan.

    - ``sessions``: the processes of each session, except the daemon's own.
    - ``children``: for each session, the sessions in which its processes have children.
    - ``detached``: the processes whose parent has exited, unless their session still has a leader with a parent.
    - ``marked``: for each mark, the sessions of the detached processes that have it.
    - ``is_complete``: False if the marks of some detached process are not read yet.
    """

    def __init__(self, processes: dict[int, ProcessInfo], own_pid: int) -> None:
        self.processes = processes
        self.sessions: dict[int, list[ProcessInfo]] = {}
        self.children: dict[int, set[int]] = defaultdict(set)
        self.marked: dict[str, set[int]] = defaultdict(set)
        self.detached: list[ProcessInfo] = []
        self.is_complete = False
        # The kernel gives an orphan of the daemon's runs to init, to the daemon or to one of its ancestors.
        reapers = {1}
        ancestor = processes.get(own_pid)
        own_session = ancestor.session if ancestor else 0
        while ancestor is not None and ancestor.pid not in reapers:
            reapers.add(ancestor.pid)
            ancestor = processes.get(ancestor.parent)
        for process in processes.values():
            if process.session in (0, own_session):
                continue
            self.sessions.setdefault(process.session, []).append(process)
            if process.parent in reapers:
                if process.is_running and processes.get(process.session, process).parent in reapers:
                    self.detached.append(process)
            elif (parent := processes.get(process.parent)) is not None and parent.start <= process.start:
                self.children[parent.session].add(process.session)


class ProcessScanner:
    """Makes one scan at a time, for all tasks that were waiting when it began.

    It runs on the event loop in slices, so that a job that has used up the limit of processes can still be ended. Only
    the marks are read in a thread, because reading the environment of a hung process blocks.
    """

    def __init__(self, source: ProcessSource, threads: Threads, clock: Clock) -> None:
        self.source = source
        self._threads = threads
        self._clock = clock
        self._lock = anyio.Lock()
        self._begun = 0
        self._last: ProcessList | None = None
        self._rest_until = 0.0
        self._marks: dict[tuple[int, float], list[str]] = {}  # by pid and start

    async def scan(self) -> ProcessList | None:
        """Return the result of a scan that began after this call, or None if the processes could not be read."""
        before = self._begun
        async with self._lock:
            if self._begun == before:
                await self._clock.sleep(max(0.0, self._rest_until - self._clock.now().boot))
                self._begun = before + 1
                self._last = None
                began = self._clock.now().boot
                # Other tasks wait for this scan. Its only long wait has a timeout.
                with anyio.CancelScope(shield=True), suppress(OSError):
                    found = ProcessList(await self._read_processes(), os.getpid())
                    await self._add_marks(found)
                    self._last = found
                now = self._clock.now().boot
                self._rest_until = now + min(REST_FACTOR * (now - began), MAX_REST)
            return self._last

    async def _read_processes(self) -> dict[int, ProcessInfo]:
        processes: dict[int, ProcessInfo] = {}
        seen: set[int] = set()
        for _ in range(LISTINGS):
            pids = [pid for pid in self.source.list_pids() if pid not in seen]
            for number, pid in enumerate(pids, 1):
                if (process := self.source.describe(pid)) is not None:
                    processes[pid] = process
                if number % SLICE == 0:
                    await anyio.lowlevel.checkpoint()
            if not pids:
                break
            seen.update(pids)
        return processes

    async def _add_marks(self, found: ProcessList) -> None:
        sessions = {
            (process.pid, process.start): process.session
            for process in found.detached
            if process.start != UNKNOWN_START
        }
        marks = self._marks = {key: self._marks[key] for key in sessions if key in self._marks}
        new = [key for key in sessions if key not in marks]
        if new:
            read = partial(self._read_marks, new, marks)
            try:
                await self._threads.run(read, timeout=MARKS_TIMEOUT, lane="marks")
            except TimeoutError as error:
                if isinstance(error.__cause__, RuntimeError):
                    # No thread can start, perhaps because of the very processes that must be found.
                    read()
        found.is_complete = len(marks) == len(sessions)
        for key, session in sessions.items():
            for mark in marks.get(key, ()):
                found.marked[mark].add(session)

    def _read_marks(self, keys: list[tuple[int, float]], marks: dict[tuple[int, float], list[str]]) -> None:
        for key in keys:
            marks[key] = []  # This stays if the read hangs, so that the process takes no further thread.
            try:
                marks[key] = self.source.read_marks(key[0])
            except OSError:
                del marks[key]


def create_scanner(threads: Threads, clock: Clock) -> ProcessScanner:
    """Return a scanner for this system."""
    return ProcessScanner(ProcSource() if sys.platform == "linux" else PsutilSource(), threads, clock)

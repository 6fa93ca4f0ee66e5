"""Finds and signals all processes of one command, also those that have made a group or a session of their own."""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from typing import Final, Protocol

from cronstable.model.clock import Clock, Seconds
from cronstable.process.proc_stat import UNKNOWN_START
from cronstable.process.process_scan import ProcessInfo, ProcessList, ProcessScanner

FIRST_PAUSE: Final[Seconds] = 0.01
MAX_PAUSE: Final[Seconds] = 0.2
"""The longest time between two searches, while a command is being ended."""


class ProcessTree(Protocol):
    """The processes of a command that is being ended."""

    async def search(self) -> list[int] | None:
        """Return the pids of the running processes, or None if they cannot be listed now."""

    def send(self, *signals: int) -> None:
        """Send signals to the command's first group, and to the groups that the last search found."""

    def freeze(self) -> None:
        """Stop the same groups, so that they neither work nor start processes during the search before SIGKILL."""


async def terminate(tree: ProcessTree) -> None:
    """Send SIGTERM. The search comes first, because a child cannot be traced to a parent that has exited."""
    try:
        await tree.search()
    finally:
        # A stopped process handles SIGTERM only after it continues.
        tree.send(signal.SIGTERM, signal.SIGCONT)


async def kill(tree: ProcessTree) -> None:
    """Send SIGKILL, after a last search."""
    tree.freeze()
    try:
        await tree.search()
    finally:
        tree.send(signal.SIGKILL)


async def wait_until_gone(tree: ProcessTree, clock: Clock, *, is_killed: bool) -> None:
    """Wait until no process is left. With ``is_killed``, send SIGKILL to those that are still found."""
    pause = FIRST_PAUSE
    while await tree.search() != []:
        if is_killed:
            tree.send(signal.SIGKILL)
        await clock.sleep(pause)
        pause = min(2 * pause, MAX_PAUSE)


class SessionTree:
    """A ``ProcessTree`` made of whole sessions. A process can create a session, but cannot join another one.

    The command leads the first session. A further session is the command's if one of its processes was found before,
    has a parent in one of the command's sessions, or is detached and has one of the command's ``marks``.

    ``start`` is that of the first process. It is None for a child that is not reaped yet, whose pid cannot be reused.
    """

    def __init__(self, scanner: ProcessScanner, pid: int, start: float | None, marks: Collection[str]) -> None:
        self._scanner = scanner
        self._pid = pid
        self._is_child = start is None
        self._start = start
        self._marks = marks
        self._known = {} if start is None else {pid: ProcessInfo(pid, 0, pid, pid, start, is_running=True)}

    async def search(self) -> list[int] | None:
        if (found := await self._scanner.scan()) is None:
            return None
        if self._start in (None, UNKNOWN_START) and self._pid in found.processes:
            self._start = found.processes[self._pid].start
        sessions: set[int] = set()
        waiting = [*self._find_known_sessions(found), *self._find_marked_sessions(found)]
        while waiting:
            if (session := waiting.pop()) not in sessions:
                sessions.add(session)
                waiting += found.children.get(session, ())
        self._known = {process.pid: process for session in sessions for process in found.sessions.get(session, ())}
        running = sorted(pid for pid, process in self._known.items() if process.is_running)
        return running if running or found.is_complete else None

    def _find_known_sessions(self, found: ProcessList) -> set[int]:
        sessions = {self._pid} if self._is_child else set()
        for known in self._known.values():
            if (process := found.processes.get(known.pid)) is not None and process.is_same(known):
                sessions.add(process.session)
            if known.session not in found.processes:
                # The session has lost its leader. If its id had been reused since the last search, it would have one.
                sessions.add(known.session)
        return sessions

    def _find_marked_sessions(self, found: ProcessList) -> set[int]:
        """Return the sessions with a mark, except those that are older than the command."""
        if self._start is None:
            return set()
        marked = {session for mark in self._marks for session in found.marked.get(mark, ())}
        sessions = set()
        for session in marked:
            if all(process.start >= self._start for process in found.sessions[session]):
                sessions.add(session)
        return sessions

    def send(self, *signals: int) -> None:
        groups = [self._pid] if self._is_child else []
        # The oldest come first, so that a script does not go on to its next step when it sees one end.
        for known in sorted(self._known.values(), key=lambda process: (process.start, process.pid)):
            # The process may have moved to another group since the search, or its pid may have been reused.
            with suppress(OSError):
                process = self._scanner.source.describe(known.pid)
                if process is not None and process.is_same(known) and process.group > 1:
                    groups.append(process.group)
        for number in signals:
            for group in dict.fromkeys(groups):
                # The group is empty or belongs to another user. macOS also reports EPERM for a group of zombies.
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(group, number)

    def freeze(self) -> None:
        self.send(signal.SIGSTOP)

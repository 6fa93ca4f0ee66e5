"""Forwards signals to the running command. If the command is ended, it also ends every process below it."""

import os
import signal
import subprocess
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import psutil

from cronstable.api import Clock, Seconds
from cronstable_once.child import GroupProbe, Signals, adopt_orphans
from cronstable_once.claim import log

GROUP_DELAY: Final[Seconds] = 0.1
"""How long a sender may take to reach the other processes. systemd and timeout(1) signal the main process first."""
KILL_TIMEOUT: Final[Seconds] = 30.0
"""How long the children of an ended command may take to exit. It is the default of a daemon's ``killTimeout``."""
SCAN_INTERVAL: Final[Seconds] = 0.2


class Supervisor:
    """Watches one command. Create it before the command starts.

    The processes that are below this one by then are not part of the work, such as the ``tee`` of ``> >(tee log)``.
    """

    def __init__(self, signals: Signals, probe: GroupProbe, clock: Clock) -> None:
        self._signals = signals
        self._probe = probe
        self._clock = clock
        self._bystanders = set(_list_descendants())
        self._is_terminated = False
        adopt_orphans()

    def wait(self, command: subprocess.Popen[bytes]) -> int:
        """Return the command's exit code, or -N after signal N.

        After SIGTERM, or the command's death by any signal, this returns only when its children are gone too.
        """
        while (code := _reap(command)) is None:
            self._forward(command, self._signals.wait(None))
        self._forward(command, self._signals.wait(0))
        if code < 0 and not self._is_terminated:
            _send(signal.SIGTERM, self._list_work())
        if code < 0 or self._is_terminated:
            self._wait_for_children(command)
        return code

    def _forward(self, command: subprocess.Popen[bytes], received: Sequence[int]) -> None:
        """Pass each signal to the command, and SIGTERM to its children too, unless their group has received it."""
        if not received:
            return
        threading.Event().wait(GROUP_DELAY)
        numbers = dict.fromkeys([*received, *self._signals.wait(0)])
        delivered = self._probe.take_received()
        for number in numbers:
            # The command comes first, so that a shell does not go on to its next step.
            pids = [command.pid] if command.returncode is None else []
            if number == signal.SIGTERM:
                self._is_terminated = True
                pids += [pid for pid in self._list_work() if pid != command.pid]
            if number in delivered:
                pids = [pid for pid in pids if not _is_in_group(pid)]
            _send(number, pids)

    def _wait_for_children(self, command: subprocess.Popen[bytes]) -> None:
        """Wait until no process of the work is left, and kill those that take too long."""
        deadline, is_told = self._clock.now().boot + KILL_TIMEOUT, False
        while pids := self._list_work():
            if self._clock.now().boot >= deadline:
                if not is_told:
                    log.warning("killing the processes that have outlasted the command, and waiting for them: %s", pids)
                    is_told = True
                _send(signal.SIGKILL, pids)
            self._signals.wait(SCAN_INTERVAL)
            _reap(command)

    def _list_work(self) -> list[int]:
        """Return the pids of the work, parents first. Zombies count, because they may have forked during the scan."""
        return [
            each.pid for each in _list_descendants() if each not in self._bystanders and each.pid != self._probe.pid
        ]


def _list_descendants() -> list[psutil.Process]:
    """Return the processes below this one. Without /proc, none is found."""
    try:
        return psutil.Process().children(recursive=True)
    except psutil.Error, OSError:
        return []


def _reap(command: subprocess.Popen[bytes]) -> int | None:
    """Collect the children that have exited, including adopted ones. Return the command's exit code once it has one."""
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == command.pid and command.returncode is None:
                command.returncode = os.waitstatus_to_exitcode(ended[1])
    return command.returncode


def _send(number: int, pids: Iterable[int]) -> None:
    for pid in pids:
        # A process that has changed its user may refuse signals from this one.
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def _is_in_group(pid: int) -> bool:
    try:
        return os.getpgid(pid) == os.getpgrp()
    except OSError:
        return False

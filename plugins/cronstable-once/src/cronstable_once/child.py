"""Runs the user's command so that the caller sees no difference from running it directly.

The command stays in the caller's process group, and so keeps the terminal and job control.
"""

import ctypes
import errno
import os
import resource
import select
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from cronstable.api import Seconds

FORWARDED: Final = tuple(
    signal.Signals[f"SIG{name}"] for name in ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "ALRM")
)
NOT_FOUND: Final = 127
NOT_EXECUTABLE: Final = 126
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36


class Signals:
    """Collects the signals that this process receives. One that the caller ignores stays ignored, as with nohup."""

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._writer, False)
        signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
        for number in (*FORWARDED, signal.SIGCHLD):
            if number == signal.SIGCHLD or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda number, frame: None)

    def wake(self) -> None:
        """End the current or next ``wait``. Any thread may call this."""
        os.write(self._writer, b"\0")

    def wait(self, timeout: Seconds | None) -> list[int]:
        """Wait for a signal, the end of a child or ``wake``. Return the signals that are meant for the command."""
        poller = select.poll()
        poller.register(self._reader, select.POLLIN)
        is_ready = poller.poll(None if timeout is None else timeout * 1000)
        if not is_ready:
            return []
        return [number for number in os.read(self._reader, 4096) if number in FORWARDED]


class GroupProbe:
    """Tells a signal to the whole process group, such as Ctrl-C, from a signal to this process alone.

    The command gets the first kind by itself, and must not get it twice. The probe is an idle ``cat`` that blocks the
    signals, so /proc shows those that have reached it. Without ``cat`` or /proc, every signal is forwarded.
    """

    def __init__(self) -> None:
        self._process = self._spawn()

    @property
    def pid(self) -> int | None:
        """The probe's process, which is not part of the work."""
        return None if self._process is None else self._process.pid

    def take_received(self) -> set[int]:
        """Return the signals that the group has received since the last call."""
        if self._process is None:
            return set()
        pending = 0
        with suppress(OSError, IndexError):
            pending = int(Path(f"/proc/{self._process.pid}/status").read_text().split("ShdPnd:")[1].split()[0], 16)
        if pending:
            replacement = self._spawn()
            self.close()
            self._process = replacement
        return {number for number in FORWARDED if pending >> (number - 1) & 1}

    def close(self) -> None:
        """End the probe. It also ends with this process, because its input closes."""
        if self._process is not None:
            with self._process:
                self._process.kill()

    @staticmethod
    def _spawn() -> subprocess.Popen[bytes] | None:
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, FORWARDED)
        try:
            return subprocess.Popen(
                ["cat"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env={}
            )
        except OSError:
            return None
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def list_inherited_descriptors() -> list[int]:
    """Return the descriptors above stderr that the caller has passed. Call this before a library opens its own."""
    inherited = []
    with suppress(OSError):
        for descriptor in map(int, os.listdir("/dev/fd")):
            with suppress(OSError):
                if descriptor > 2 and os.get_inheritable(descriptor):
                    inherited.append(descriptor)
    return inherited


def read_environment() -> dict[str, str]:
    """Return the caller's environment. Python changes ``LC_CTYPE`` in the C locale, which is the one that cron uses."""
    environment = dict(os.environ)
    with suppress(OSError):
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
        environment.pop("LC_CTYPE", None)
        environment.update(entry.partition("=")[::2] for entry in entries if entry.startswith("LC_CTYPE="))
    return environment


def find_program(name: str) -> str:
    """Return the path that a shell would run for ``name``, or raise ``OSError``."""
    if (path := shutil.which(name)) is not None:
        return path
    exists = os.path.exists(name) if "/" in name else shutil.which(name, mode=os.F_OK) is not None
    number = errno.EACCES if exists else errno.ENOENT
    raise OSError(number, os.strerror(number))


def to_exit_code(error: OSError) -> int:
    """Return the exit code with which a shell reports a command that cannot start."""
    return NOT_FOUND if error.errno == errno.ENOENT else NOT_EXECUTABLE


def spawn(
    path: str, arguments: Sequence[str], environment: Mapping[str, str], descriptors: Sequence[int]
) -> subprocess.Popen[bytes]:
    """Start the program ``path``, or raise ``OSError``. A script without a ``#!`` line is run by /bin/sh."""
    prepare = _prepare_death_signal()

    def start(program: str, words: Sequence[str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(words, executable=program, env=environment, pass_fds=descriptors, preexec_fn=prepare)

    try:
        return start(path, arguments)
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
    return start("/bin/sh", ["sh", path, *arguments[1:]])


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent exits, so that none is lost from sight."""
    if (prctl := _find_prctl()) is not None:
        prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))


def _prepare_death_signal() -> Callable[[], None] | None:
    """Return a function that makes a child die with this process. Without this process, it has no lease or record."""
    prctl, parent = _find_prctl(), os.getpid()
    if prctl is None:
        return None

    def prepare() -> None:
        prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
        if os.getppid() != parent:
            os.kill(os.getpid(), signal.SIGKILL)

    return prepare


def _find_prctl() -> Callable[..., int] | None:
    return getattr(ctypes.CDLL(None), "prctl", None) if sys.platform == "linux" else None


def pass_on_end(code: int) -> int:
    """Return an exit code. For -N, end this process with signal N, as the command has ended."""
    if code >= 0:
        return code
    # A core dump of this process would replace the command's.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if -code != signal.SIGKILL:
        signal.signal(-code, signal.SIG_DFL)
    os.kill(os.getpid(), -code)
    # The first process of a container cannot signal itself.
    return 128 - code

"""Starts a program with ``posix_spawn`` where possible, and otherwise with ``subprocess.Popen``.

Both use vfork and report exec errors. Avoiding Popen saves a fifth of the daemon's CPU time per run.
"""

import errno
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress

_SIGNALS = frozenset(signal.valid_signals()) - {signal.SIGKILL, signal.SIGSTOP}
_CAN_SPAWN = sys.platform == "linux" and hasattr(os, "posix_spawn")
_UNSUPPORTED = frozenset({errno.EINVAL, errno.ENOSYS, errno.EPERM})
"""The errors of ``posix_spawn`` if the C library, the kernel or a seccomp filter refuses one of its steps."""
_has_setsid = True
"""False once ``posix_spawn`` has refused it. Each try converts the whole environment before it fails."""


def start_process(
    argv: Sequence[str],
    *,
    env: Mapping[str, str],
    cwd: str | None = None,
    stdin: int | None = None,
    stdout: int | None = None,
    stderr: int | None = None,
    keep: Sequence[int] = (),
) -> int:
    """Start ``argv`` in a new session and return its pid. The caller must reap it.

    The child has default signal dispositions and no blocked signals. It inherits the descriptors in ``keep``. Unless
    others are given, it has an empty stdin, and the daemon's stdout and stderr.
    Raise OSError, ValueError or SubprocessError.
    """
    global _has_setsid
    if _CAN_SPAWN and _has_setsid and cwd is None and not keep and "/" in argv[0]:
        actions: list[tuple[object, ...]] = [(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)]
        actions += [
            (os.POSIX_SPAWN_DUP2, fd, target) for target, fd in enumerate((stdin, stdout, stderr)) if fd is not None
        ]
        try:
            return os.posix_spawn(
                argv[0], tuple(argv), env, file_actions=actions, setsid=True, setsigdef=_SIGNALS, setsigmask=()
            )
        except NotImplementedError:
            _has_setsid = False  # This Python was built against glibc before 2.26, as conda-forge's is.
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    # The exec closes the daemon's descriptors, as after `posix_spawn`. Without `close_range`, Popen would look each one
    # up in /proc first. The hundred sockets of `InstanceLock` then make a start take 50 % longer.
    must_close = bool(keep) or not _CAN_SPAWN
    with _reset_signals_on_exec():
        popen = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL if stdin is None else stdin,
            stdout=stdout,
            stderr=stderr,
            env=env,
            cwd=cwd,
            close_fds=must_close,
            pass_fds=keep,
            start_new_session=True,
        )
    # Without a return code, a discarded Popen would reap the child and take its exit status.
    popen.returncode = 0
    return popen.pid


def probe_process_start() -> str | None:
    """Start an empty shell command. Return the error if no process can be created, and otherwise None."""
    try:
        os.waitpid(start_process(("/bin/sh", "-c", ""), env={}), 0)
    except Exception as error:  # noqa: BLE001 - every job would meet the same error
        # A missing or forbidden shell says nothing about other programs.
        if getattr(error, "errno", None) not in (errno.ENOENT, errno.EACCES):
            return f"{type(error).__name__}: {error}"
    return None


@contextmanager
def _reset_signals_on_exec() -> Iterator[None]:
    """Temporarily unblock all signals and give the ignored ones a handler that does nothing.

    exec resets a handled signal to its default, but keeps an ignored one. Popen resets only SIGPIPE and SIGXFSZ, and a
    ``preexec_fn`` would disable vfork. Only the main thread can set handlers; the daemon's event loop runs there.
    """
    with ExitStack() as undo:
        if threading.current_thread() is threading.main_thread():
            for signum in _SIGNALS - {signal.SIGPIPE, signal.SIGXFSZ}:
                if signal.getsignal(signum) is signal.SIG_IGN:
                    undo.callback(signal.signal, signum, signal.signal(signum, lambda *_: None))
        undo.callback(signal.pthread_sigmask, signal.SIG_SETMASK, signal.pthread_sigmask(signal.SIG_SETMASK, ()))
        yield


def keep_descriptors_from_children() -> None:
    """Make inherited descriptors above 2 close-on-exec, so that jobs do not get them. Call once at startup.

    ``posix_spawn`` cannot close them. Python already sets the flag on all descriptors that it opens.
    """
    try:
        descriptors = [int(name) for name in os.listdir("/dev/fd")]
    except OSError:  # /proc is not mounted.
        descriptors = list(range(1024))
    for fd in descriptors:
        if fd > 2:
            with suppress(OSError):  # The descriptor is not open.
                os.set_inheritable(fd, False)

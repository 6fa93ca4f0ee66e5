"""Starts a program with the C library's ``posix_spawn``. The one fallback is ``subprocess.Popen``.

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

from msgspec import Struct

from cronstable.process.libc import CStrings, Libc, load_libc, make_c_strings

_SIGNALS = frozenset(signal.valid_signals()) - {signal.SIGKILL, signal.SIGSTOP}


class _Encoded(Struct, frozen=True):
    """A launch as the C library takes it. ``paths`` are the places where its program may be, in order."""

    libc: Libc
    paths: tuple[bytes, ...]
    argv: CStrings
    env: CStrings
    cwd: bytes | None


class Launch(Struct, frozen=True):
    """What ``start_process`` executes. ``encoded`` is None if only Popen can start it or explain its fault."""

    argv: Sequence[str]
    env: Mapping[str, str]
    cwd: str | None
    encoded: _Encoded | None

    def __repr__(self) -> str:
        return f"<launch of {self.argv[0]!r}>"  # The rest can hold secrets.


def prepare_launch(argv: Sequence[str], env: Mapping[str, str], cwd: str | None = None) -> Launch:
    """Encode a command. This touches no file and leaves all errors to the start, so it can be done ahead of time."""
    encoded = None
    if (libc := load_libc()) is not None:
        with suppress(ValueError):
            encoded = _encode(libc, argv, env, cwd)
    return Launch(argv, env, cwd, encoded)


def _encode(libc: Libc, argv: Sequence[str], env: Mapping[str, str], cwd: str | None) -> _Encoded:
    if "=" in "".join(env):
        raise ValueError("illegal environment variable name")
    words = _encode_texts(argv)
    variables = _encode_texts(list(map("=".join, env.items())))
    directory = None if cwd is None else _encode_texts([cwd])[0]
    paths = (words[0],) if b"/" in words[0] else _list_places(words[0], env)
    return _Encoded(libc, paths, make_c_strings(words), make_c_strings(variables), directory)


def _encode_texts(texts: Sequence[str]) -> list[bytes]:
    if not texts:
        return []
    encoded = os.fsencode("\0".join(texts)).split(b"\0")
    if len(encoded) != len(texts):
        raise ValueError("embedded null byte")  # C would cut the text there.
    return encoded


def _list_places(program: bytes, env: Mapping[str, str]) -> tuple[bytes, ...]:
    """Return the paths of a program by the ``PATH`` of ``env``. ``posix_spawnp`` would search the daemon's own."""
    folders = os.fsencode(env.get("PATH", os.defpath)).split(b":")
    return tuple((folder or b".") + b"/" + program for folder in folders)


def start_process(
    launch: Launch,
    *,
    stdin: int | None = None,
    stdout: int | None = None,
    stderr: int | None = None,
    keep: Sequence[int] = (),
) -> int:
    """Start a command in a new session and return its pid. The caller must reap it.

    The child has default signal dispositions and no blocked signals. It inherits the descriptors in ``keep``. Unless
    others are given, it has an empty stdin, and the daemon's stdout and stderr.
    Raise OSError, ValueError or SubprocessError.
    """
    streams = {target: fd for target, fd in enumerate((stdin, stdout, stderr)) if fd is not None}
    # `posix_spawn` could overwrite a standard descriptor before it has copied it.
    is_plain = not keep and all(fd > 2 for fd in streams.values())
    if launch.encoded is not None and is_plain:
        # After an error, nothing has run. Popen then does without the refused step, goes on in PATH, or fails too.
        # Only its error tells the directory from the program.
        with suppress(OSError):
            return _spawn(launch.encoded, streams)
    return _popen(launch, streams, keep)


def _spawn(encoded: _Encoded, streams: Mapping[int, int]) -> int:
    return encoded.libc.spawn(_find_program(encoded), encoded.argv, encoded.env, encoded.cwd, streams)


def _find_program(encoded: _Encoded) -> bytes:
    """Return the first of the paths that exists, or else the last."""
    for path in encoded.paths[:-1]:
        if os.path.exists(path if encoded.cwd is None else os.path.join(encoded.cwd, path)):
            return path
    return encoded.paths[-1]


def _popen(launch: Launch, streams: Mapping[int, int], keep: Sequence[int]) -> int:
    # The exec closes the daemon's descriptors, as after `posix_spawn`. Without `close_range`, Popen would look each one
    # up in /proc first. The hundred sockets of `InstanceLock` then make a start take 50 % longer.
    must_close = bool(keep) or sys.platform != "linux"
    with _reset_signals_on_exec():
        popen = subprocess.Popen(
            launch.argv,
            stdin=streams.get(0, subprocess.DEVNULL),
            stdout=streams.get(1),
            stderr=streams.get(2),
            env=launch.env,
            cwd=launch.cwd,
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
        os.waitpid(start_process(prepare_launch(("/bin/sh", "-c", ""), {})), 0)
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

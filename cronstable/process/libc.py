"""Calls ``posix_spawn`` and ``pidfd_open`` through ctypes, so that they work alike on every build of Python.

conda-forge's build is compiled against an old C library. Its ``os`` lacks ``pidfd_open``, and ``setsid`` in
``posix_spawn``. No build lets ``posix_spawn`` enter a directory. The constants hold for glibc and musl.
"""

import errno
import os
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Final
lazy import ctypes

type CStrings = ctypes.Array[ctypes.c_char_p]

_SETSIGDEF: Final = 0x04
_SETSIGMASK: Final = 0x08
_SETSID: Final = 0x80
_SYS_PIDFD_OPEN: Final = 434
"""The same on x86-64 and arm64. musl has no function for this call, and glibc has one only since 2.36."""
_OPAQUE_WORDS: Final = 128
"""Room in 64-bit words for any structure of these calls. The largest, ``posix_spawnattr_t``, needs 42."""
_ALL_BITS: Final = 2**64 - 1


def make_c_strings(strings: Sequence[bytes]) -> CStrings:
    """Return an array for ``exec``, which ends with a null pointer. It keeps the strings alive."""
    return (ctypes.c_char_p * (len(strings) + 1))(*strings)


class Libc:
    """The C library of a Linux process. Each method raises OSError if the library or the kernel refuses a step."""

    def __init__(self) -> None:
        # The calls that return at once keep the GIL, because getting it back from a busy thread takes 5 ms.
        self._quick = ctypes.PyDLL(None, use_errno=True)
        self._posix_spawn = ctypes.CDLL(None).posix_spawn
        self._attributes = _make_opaque()
        # `sigfillset` would leave out the library's own signals, and glibc would then make the child ignore them.
        all_signals = _make_opaque(*[_ALL_BITS] * _OPAQUE_WORDS)
        flags = ctypes.c_short(_SETSID | _SETSIGDEF | _SETSIGMASK)
        _check(self._quick.posix_spawnattr_init(self._attributes))
        _check(self._quick.posix_spawnattr_setsigdefault(self._attributes, all_signals))
        _check(self._quick.posix_spawnattr_setsigmask(self._attributes, _make_opaque()))
        _check(self._quick.posix_spawnattr_setflags(self._attributes, flags))

    def spawn(self, path: bytes, argv: CStrings, env: CStrings, cwd: bytes | None, streams: Mapping[int, int]) -> int:
        """Start a program in a new session, with default signals and none blocked. Return its pid.

        ``streams`` maps standard descriptors of the child to ours. Its stdin is empty unless it is among them.
        """
        actions = _make_opaque()
        _check(self._quick.posix_spawn_file_actions_init(actions))
        try:
            _check(self._quick.posix_spawn_file_actions_addopen(actions, 0, b"/dev/null", os.O_RDONLY, 0))
            for target, fd in streams.items():
                _check(self._quick.posix_spawn_file_actions_adddup2(actions, fd, target))
            if cwd is not None:
                self._add_chdir(actions, cwd)
            pid = ctypes.c_int()
            _check(self._posix_spawn(ctypes.byref(pid), path, actions, self._attributes, argv, env))
            return pid.value
        finally:
            self._quick.posix_spawn_file_actions_destroy(actions)

    def _add_chdir(self, actions: ctypes.Array[ctypes.c_uint64], cwd: bytes) -> None:
        add_chdir = getattr(self._quick, "posix_spawn_file_actions_addchdir_np", None)
        _check(errno.ENOSYS if add_chdir is None else add_chdir(actions, cwd))

    def open_pidfd(self, pid: int) -> int:
        """Return a close-on-exec descriptor that becomes readable when the process exits."""
        fd: int = self._quick.syscall(ctypes.c_long(_SYS_PIDFD_OPEN), ctypes.c_long(pid), ctypes.c_long(0))
        if fd < 0:
            _check(ctypes.get_errno())
        return fd


@cache
def load_libc() -> Libc | None:
    """Return None on another system than Linux, without ctypes, and with a static Python or glibc before 2.26."""
    if sys.platform != "linux":
        return None
    try:
        return Libc()
    except ImportError, AttributeError, OSError:
        return None


def open_pidfd(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits. Raise OSError if there can be none."""
    if (libc := load_libc()) is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    return libc.open_pidfd(pid)


def _make_opaque(*words: int) -> ctypes.Array[ctypes.c_uint64]:
    return (ctypes.c_uint64 * _OPAQUE_WORDS)(*words)


def _check(code: int) -> None:
    if code:
        raise OSError(code, os.strerror(code))

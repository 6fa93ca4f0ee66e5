"""Names that only one process of a machine can hold, whatever its user.

Each is an abstract Unix socket of Linux. It has no file, and the kernel frees it when its process ends.
"""

import asyncio
import errno
import socket
import struct
from collections.abc import Container
from contextlib import ExitStack, suppress
from typing import Final

from msgspec import Struct

_CREDENTIALS: Final = struct.Struct("iII")


class Holder(Struct, frozen=True):
    """The process that holds a name. A field is None if the kernel does not tell it."""

    pid: int | None = None
    uid: int | None = None


class MachineNames:
    """The names that this process holds. No method blocks. Call them on the event loop."""

    def __init__(self) -> None:
        self._sockets: dict[str, socket.socket] = {}

    def take(self, name: str) -> Holder | None:
        """Hold a name, or return the other process that does. Raise ``OSError`` if the system has no such names."""
        if name in self._sockets:
            return None
        with ExitStack() as on_failure:
            listener = on_failure.enter_context(socket.socket(socket.AF_UNIX))
            try:
                listener.bind(f"\0{name}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                return _find_holder(name)
            listener.setblocking(False)
            listener.listen()
            asyncio.get_running_loop().add_reader(listener, _hang_up, listener)
            on_failure.pop_all()
        self._sockets[name] = listener
        return None

    def keep_only(self, names: Container[str]) -> None:
        """Free all other names."""
        for name in tuple(self._sockets):
            if name not in names:
                with self._sockets.pop(name) as listener:
                    asyncio.get_running_loop().remove_reader(listener)


def _find_holder(name: str) -> Holder:
    """Ask the kernel, which answers for a frozen process too."""
    with socket.socket(socket.AF_UNIX) as caller:
        caller.setblocking(False)
        try:
            caller.connect(f"\0{name}")
        except OSError:
            return Holder()
        pid, uid, _ = _CREDENTIALS.unpack(caller.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return Holder(pid or None, uid)  # The pid is 0 if it is in another namespace.


def _hang_up(listener: socket.socket) -> None:
    """Close a caller's connection unread. A full backlog would hide the holder from later callers."""
    with suppress(OSError):
        listener.accept()[0].close()

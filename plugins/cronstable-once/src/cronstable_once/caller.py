"""The process that makes a call, and the record that it leaves if it is refused."""

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec import Struct

from cronstable.api import ConfiguredStore, Seconds, StoreUnavailable
from cronstable_once.documents import Documents
from cronstable_once.records import Refusal, Refusals, locate_refusals
from cronstable_once.times import CallRefused

REFUSAL_PATIENCE: Final[Seconds] = 1.0
"""A refused call tries the store again for only this long, because its own error is more urgent."""


class Caller(Struct, frozen=True):
    """A calling process. ``is_alive`` tells whether a pid exists on its server."""

    node: str
    pid: int
    called_at: float
    is_alive: Callable[[int], bool]


def identify_caller(configured: ConfiguredStore) -> Caller:
    """Return this process, for a call that it makes now."""
    return Caller(socket.gethostname(), os.getpid(), configured.clock.now().wall, _is_alive)


async def record_refusal(documents: Documents, name: str, caller: Caller, detail: str, at: int | None) -> None:
    """Store why a call for the scheduled time ``at`` did not start the job ``name``, if the store can be reached."""
    refusal = Refusal(int(caller.called_at), caller.node, caller.pid, detail, at)
    with suppress(StoreUnavailable, CallRefused):
        await documents.change(locate_refusals(name), Refusals, lambda stored: stored.add(refusal), REFUSAL_PATIENCE)


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True

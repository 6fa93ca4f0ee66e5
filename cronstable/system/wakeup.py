"""Lets one task sleep until another has work for it."""

from typing import Protocol

import anyio

from cronstable.model.clock import Seconds


class Wakeup(Protocol):
    """A flag that one task waits for."""

    def set(self) -> None: ...
    def clear(self) -> None: ...

    async def wait(self, timeout: Seconds) -> None:
        """Return once the flag is set, or after ``timeout``."""


class EventWakeup:
    """Implements ``Wakeup`` on the event loop."""

    def __init__(self) -> None:
        self._event = anyio.Event()

    def set(self) -> None:
        self._event.set()

    def clear(self) -> None:
        self._event = anyio.Event()

    async def wait(self, timeout: Seconds | None = None) -> None:
        with anyio.move_on_after(timeout):
            await self._event.wait()

"""An event that can be set many times."""

import math

import anyio

from cronstable.api import Seconds


class Wakeup:
    """Wakes the tasks that wait for it."""

    def __init__(self) -> None:
        self._event = anyio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: Seconds = math.inf) -> None:
        """Wait until it is set, or for ``timeout``. Return at once if it was set since the previous wait."""
        with anyio.move_on_after(timeout):
            await self._event.wait()
        self._clear()

    async def wait_for_next(self) -> None:
        """Wait until it is set after this call."""
        self._clear()
        await self._event.wait()

    def _clear(self) -> None:
        if self._event.is_set():
            self._event = anyio.Event()

"""Decides when a node looks for requests in the store. An idle node does not."""

import math
from collections.abc import Callable
from typing import Final

import anyio

from cronstable.model.clock import Clock, Seconds

AFTER_RUN: Final[Seconds] = 5.0
"""How long a node listens after a run has ended. The other nodes learn of the end a little later."""
AFTER_REQUEST: Final[Seconds] = 30.0
"""How long a node listens after a request. A user who reads one run's output often reads another."""


class ListeningWindow:
    """The times at which this node polls the store for requests.

    It does so while ``is_busy`` says that it has active runs or waiting attempts, and a little longer.
    """

    def __init__(self, clock: Clock, is_busy: Callable[[], bool]) -> None:
        self.is_busy = is_busy
        self._clock = clock
        self._until = -math.inf
        self._began = anyio.Event()

    @property
    def is_on(self) -> bool:
        """True if this node should look for requests."""
        return self.is_busy() or self._clock.now().boot < self._until

    def extend(self, seconds: Seconds) -> None:
        """Listen for at least ``seconds`` from now."""
        self._until = max(self._until, self._clock.now().boot + seconds)
        self.wake()

    def wake(self) -> None:
        """End ``wait`` if this node should listen. Call this when it may have become busy."""
        if self.is_on:
            self._began.set()

    async def wait(self) -> None:
        """Wait until ``wake`` finds that this node should listen."""
        self._began = anyio.Event()
        await self._began.wait()

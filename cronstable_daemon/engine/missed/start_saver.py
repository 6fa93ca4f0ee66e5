"""Stores the checkpoints of each batch of a burst before the next batch starts.

A kill then repeats at most the starts of one batch. The checkpoints fall behind again if the store takes longer than
``MAX_WAIT`` for a batch, or if a directory's reserve is full.
"""

from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Seconds
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind

MAX_WAIT: Final[Seconds] = 0.2


@define(kw_only=True, eq=False, repr=False, slots=False)
class StartSaver:
    """Saves in a task of its own, so that the scheduler can stop waiting without cancelling a write."""

    _checkpoints: CheckpointStore
    _state: StateClient

    def __attrs_post_init__(self) -> None:
        self._starts = 0  # as of the last request
        self._requested = EventWakeup()
        self._next_done: anyio.Event | None = None
        self._is_saving = False

    def request(self) -> None:
        """Have the checkpoints saved, if a start has advanced one."""
        if self._starts != self._checkpoints.starts:
            self._starts = self._checkpoints.starts
            self._next_done = self._next_done or anyio.Event()
            self._requested.set()

    async def wait(self) -> None:
        """Wait for the last request. A store that is still busy with an earlier one delays no further start."""
        if self._next_done is not None and not self._is_saving:
            with anyio.move_on_after(MAX_WAIT):
                await self._next_done.wait()

    async def run(self) -> None:
        """Save until cancelled."""
        while True:
            await self._requested.wait()
            self._requested.clear()
            done = self._next_done or anyio.Event()
            self._next_done = None
            self._is_saving = True
            await self._state.secure(WriteKind.CHECKPOINT)
            self._is_saving = False
            done.set()

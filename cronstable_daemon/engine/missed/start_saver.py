"""Stores the checkpoints of each batch of a burst before the next batch starts.

A kill then repeats at most the starts of one batch. The checkpoints fall behind again if the store takes longer than
``MAX_WAIT`` for a batch, or if a directory's reserve is full. A run that waits for a parent, a pool or another run
is in no batch.
"""

from collections.abc import Iterable
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind

MAX_WAIT: Final[Seconds] = 0.2


@define(kw_only=True, eq=False, repr=False, slots=False)
class StartSaver:
    """Saves in a task of its own, so that the scheduler can stop waiting without cancelling a write."""

    _active: ActiveRuns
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

    async def save(self, batch: Iterable[Job]) -> None:
        """Wait until the batch has started and is saved. A store that is still busy delays no further batch."""
        # A job with a user or a directory looks them up first, and so starts some turns of the event loop later.
        runs = [run for job in filter(has_checkpoint, batch) for run in self._active.list_runs(job.name)]
        with anyio.move_on_after(MAX_WAIT):
            for run in runs:
                if not run.ahead:
                    await run.wait_started()
        self.request()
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

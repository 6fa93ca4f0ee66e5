"""Runs short background tasks that the daemon waits for briefly when it stops."""

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager

import anyio
from anyio.abc import TaskGroup

from cronstable.model.clock import Seconds

FINISH_TIMEOUT: Seconds = 3.0

type Work = Callable[[], Coroutine[None, None, None]]


class BackgroundTasks:
    """Starts tasks and counts the unfinished ones."""

    def __init__(self, tasks: TaskGroup) -> None:
        self._tasks = tasks
        self._unfinished = 0
        self._done = anyio.Event()

    def start(self, work: Work) -> None:
        """Run ``work`` in a new task."""
        self._unfinished += 1
        self._tasks.start_soon(self._run, work)

    async def _run(self, work: Work) -> None:
        try:
            await work()
        finally:
            self._end()

    @contextmanager
    def counting(self) -> Iterator[None]:
        """Count the work inside the block as an unfinished task."""
        self._unfinished += 1
        try:
            yield
        finally:
            self._end()

    def _end(self) -> None:
        self._unfinished -= 1
        if self._unfinished == 0:
            self._done.set()

    async def finish(self, within: Seconds = FINISH_TIMEOUT) -> None:
        """Wait for at most ``within`` seconds until all tasks have ended."""
        with anyio.move_on_after(within, shield=True):
            while self._unfinished:
                self._done = anyio.Event()
                await self._done.wait()

"""Looks after runs that were recorded without a known end: repeats their cancellation, and asks for their results.

A late result corrects the row. It is not reported or retried.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final, TypeAlias

import anyio
from anyio.abc import TaskGroup

from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.observer import RunObserver
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import Outcome, RowKind, RunKey, RunRecord

MAX_WAIT: Final[Seconds] = 86_400.0
MAX_RUNS: Final = 1000
"""The most lost runs that are polled. A further one evicts the oldest."""
FIRST_DELAY: Final[Seconds] = 1.0
MAX_DELAY: Final[Seconds] = 60.0
BACKOFF: Final = 1.1

Recheck: TypeAlias = Callable[[], Awaitable[RunRecord | None]]
"""Asks the engine again. Returns the run's real record, or None if it is still lost."""


class LostRuns(RunObserver):
    """The lost runs that this daemon has recorded. A shutdown cancels ``tasks`` and does not wait for them."""

    def __init__(self, *, tasks: TaskGroup, journal: Journal, clock: Clock) -> None:
        self._tasks = tasks
        self._journal = journal
        self._clock = clock
        self._unrecorded: dict[str, Recheck] = {}
        self._watched: dict[RunKey, anyio.CancelScope] = {}

    def add(self, run_id: str, recheck: Recheck) -> None:
        """Note an active run that is lost. It is polled only if this daemon records it."""
        self._unrecorded[run_id] = recheck

    def keep_cancelling(self, cancel: Callable[[], Awaitable[None]]) -> None:
        """Await ``cancel`` in the background. It returns once the engine has accepted the request."""
        self._tasks.start_soon(self._cancel, cancel)

    async def _cancel(self, cancel: Callable[[], Awaitable[None]]) -> None:
        with anyio.move_on_after(MAX_WAIT):
            await cancel()

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        recheck = self._unrecorded.pop(key.run_id, None)
        if recheck is None or record is None or record.kind not in (RowKind.LOST, RowKind.INTERRUPTED):
            return
        if len(self._watched) >= MAX_RUNS:
            self._watched.pop(next(iter(self._watched))).cancel()
        scope = self._watched[key] = anyio.CancelScope(deadline=anyio.current_time() + MAX_WAIT)
        self._tasks.start_soon(self._watch, replace(record, stdout=None, stderr=None, raw_output=()), recheck, scope)

    async def _watch(self, lost: RunRecord, recheck: Recheck, scope: anyio.CancelScope) -> None:
        with scope:
            record, delay = None, FIRST_DELAY
            while record is None:
                await self._clock.sleep(delay)
                record, delay = await recheck(), min(delay * BACKOFF, MAX_DELAY)
            if record.outcome is Outcome.FAILURE:
                # Failures in a row are counted by their times, so a second time would count this run twice.
                record = replace(record, finished_at=lost.finished_at, duration=lost.duration)
            if not record.interrupted:
                self._journal.correct_row(replace(record, handle=lost.handle))
        self._watched.pop(lost.key, None)

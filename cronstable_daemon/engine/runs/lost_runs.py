"""Looks after remote runs once they have a row: adopts a lost run whose engine is back, and discards stored output.

A late result corrects the row. It is not reported or retried.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.end_cause import EndKind
from cronstable.model.job import Job
from cronstable.model.output import strip_output
from cronstable.model.runs import LiveRun, Outcome, RowKind, RunKey, RunRecord
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.runs.launcher import Adoption, Launcher
from cronstable_daemon.engine.runs.remote_run import RemoteRun, RemoteRuns

MAX_WAIT: Final[Seconds] = 86_400.0
MAX_RUNS: Final = 1000
"""The most lost runs that are polled. A further one evicts the oldest."""
STORE_TIMEOUT: Final[Seconds] = 300.0
"""If a row is not stored within this time, the run's output stays in its engine."""
FIRST_DELAY: Final[Seconds] = 1.0
MAX_DELAY: Final[Seconds] = 60.0
BACKOFF: Final = 1.1


def _iter_delays() -> Iterator[Seconds]:
    delay = FIRST_DELAY
    while True:
        yield delay
        delay = min(delay * BACKOFF, MAX_DELAY)


def _is_presumed(row: RunRecord) -> bool:
    """Return True if a real result would replace the row. That of a cancel or a timeout stays."""
    return row.kind in (RowKind.LOST, RowKind.INTERRUPTED)


@define(kw_only=True, eq=False, repr=False, slots=False)
class LostRuns(RunObserver):
    """The runs that this daemon has recorded without a known end. A shutdown does not wait for them."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _remote: RemoteRuns
    _launcher: Launcher
    _recorder: RunRecorder
    _is_stored: Callable[[RunRecord], bool]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._polled: dict[RunKey, anyio.CancelScope] = {}
        self._adopted: dict[RunKey, anyio.CancelScope] = {}

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if (run := self._remote.take(key.run_id)) is not None and run.handle and record is not None:
            self._look_after(run, record, anyio.current_time() + MAX_WAIT)

    def leave_all(self) -> None:
        """Stop following the adopted runs, because the daemon is stopping."""
        for scope in self._adopted.values():
            scope.cancel()

    def _look_after(self, run: RemoteRun, record: RunRecord, deadline: float) -> None:
        row = strip_output(record)
        if run.is_lost:
            if len(self._polled) >= MAX_RUNS:
                self._polled.pop(next(iter(self._polled))).cancel()
            scope = self._polled[row.key] = anyio.CancelScope(deadline=deadline)
            self._tasks.start_soon(self._poll, run, row, scope)
        elif row.end_cause.kind in (EndKind.ERROR_ON_STDOUT, EndKind.ERROR_ON_STDERR):
            return  # Without the output, another daemon that follows the run would take it for a success.
        elif run.runner.supports_discard:
            self._tasks.start_soon(self._discard_output, run, row)

    async def _discard_output(self, run: RemoteRun, row: RunRecord) -> None:
        with anyio.move_on_after(STORE_TIMEOUT):
            while not self._is_stored(row):
                await self._clock.sleep(FIRST_DELAY)
            await run.runner.discard_output(run.handle)

    async def _poll(self, run: RemoteRun, row: RunRecord, scope: anyio.CancelScope) -> None:
        """Adopt the run as soon as its engine says that it lives, or has a result that corrects its row."""
        wants_result = _is_presumed(row) and not run.request.cancellation.requested

        async def wait_for_life() -> None:
            for delay in _iter_delays():
                await self._clock.sleep(delay)
                if is_alive := await run.runner.is_run_alive(run.handle):
                    questions.cancel_scope.cancel()
                elif is_alive is False and not wants_result:
                    return

        async def wait_for_result() -> None:
            for delay in _iter_delays():
                await self._clock.sleep(delay)
                if await run.has_result():
                    questions.cancel_scope.cancel()

        with scope:
            async with anyio.create_task_group() as questions:
                questions.start_soon(run.repeat_cancel)
                if run.runner.supports_liveness:
                    questions.start_soon(wait_for_life)
                if wants_result:
                    questions.start_soon(wait_for_result)
        self._polled.pop(row.key, None)
        if questions.cancel_scope.cancel_called and not (scope.cancel_called or self._loaded.stopping):
            self._adopted[row.key] = anyio.CancelScope()
            live = LiveRun(row.key, 0, run.started.wall, run.handle, was_lost=True)
            self._launcher.adopt(Adoption(run.request, live, partial(self._follow, run, row, scope.deadline)))

    async def _follow(self, run: RemoteRun, row: RunRecord, deadline: float) -> None:
        with self._adopted[row.key]:
            record = await run.follow()
            if _is_presumed(row) and not (run.is_lost or _is_presumed(record)):
                if record.outcome is Outcome.FAILURE:
                    # Failures in a row are counted by their times, so a second time would count this run twice.
                    record = replace(record, finished_at=row.finished_at, duration=row.duration)
                elif record.outcome is Outcome.CANCELLED:
                    record = replace(record, cancelled_by=run.request.cancellation.by)
                row = replace(record, handle=row.handle, param_values=row.param_values)
                self._recorder.correct_row(row)
            self._look_after(run, row, deadline)
        del self._adopted[row.key]

"""Passes each run to its job's runner."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunRecord
from cronstable.plugin.errors import PluginError
from cronstable.process.spawn import SpawnFailed
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.command_run import CommandRun
from cronstable_daemon.engine.runs.remote_run import RemoteRuns
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories

type Execute = Callable[[Callable[[LiveRun], None], Callable[[], None]], Awaitable[RunRecord]]
"""Executes one run and returns its record.

The first argument receives the started run. The second is called right before the start, and raises to prevent it.
"""


class DurableTracker(Protocol):
    """The part of ``DurableRuns`` in ``engine/recovery/durable_runs.py`` that a new run needs."""

    async def track(self, request: RunRequest, start: Callable[[], Awaitable[RunRecord]]) -> RunRecord: ...


class RunExecutor:
    """Executes a run as a local command, or in the engine of a runner plugin."""

    def __init__(
        self, *, tools: RunTools, factories: RunnerFactories, remote: RemoteRuns, durable: DurableTracker
    ) -> None:
        self._tools = tools
        self._factories = factories
        self._remote = remote
        self._durable = durable

    def plan(self, request: RunRequest) -> Execute:
        """Return what executes a run."""
        if request.job.runner is None:
            return CommandRun(request, self._tools).execute
        return partial(self._run_remotely, request)

    async def plan_ahead(self, request: RunRequest) -> Execute:
        """Act like ``plan``, and prepare a command's spawn too. The result may be dropped."""
        if request.job.runner is not None:
            return self.plan(request)
        run = CommandRun(request, self._tools)
        await run.plan()
        return run.execute

    async def _run_remotely(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        key = request.key
        clock = self._tools.clock
        try:
            remote = await self._remote.prepare_start(request)
        except (PluginError, SpawnFailed) as error:
            reason = EndCause(EndKind.LAUNCH_FAILED, str(error)).format()
            return make_unstarted_row(key, Outcome.FAILURE, at=clock.now().wall, reason=reason, exit_code=LAUNCH_FAILED)
        if request.cancellation.requested:
            reason = request.cancellation.cause.format()
            return make_unstarted_row(key, Outcome.CANCELLED, at=clock.now().wall, reason=reason)
        permit()
        # The run counts as started before the engine answers, so that its claim is never returned.
        on_started(LiveRun(key, 0, clock.now().wall))
        if self._factories.is_durable(request.job):
            return await self._durable.track(request, remote.start)
        return await remote.start()

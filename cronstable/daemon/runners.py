"""Passes each run to its job's runner."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from cronstable.engine.journal.request import RunRequest
from cronstable.engine.recovery.durable_runs import DurableRuns
from cronstable.engine.runs.command import RunTools, run_command
from cronstable.engine.runs.remote_run import RemoteRuns
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunRecord
from cronstable.plugin.errors import PluginError
from cronstable.process.spawn import SpawnFailed


class Runners:
    """Provides the launcher's ``Execute``."""

    def __init__(
        self, *, tools: RunTools, factories: RunnerFactories, remote: RemoteRuns, durable: DurableRuns
    ) -> None:
        self._tools = tools
        self._factories = factories
        self._remote = remote
        self._durable = durable

    def execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> Awaitable[RunRecord]:
        """Execute one run and return its record."""
        if request.job.runner is None:
            return run_command(request, self._tools, on_started, permit)
        return self._run_remotely(request, on_started, permit)

    async def _run_remotely(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        key, cancellation, clock = request.key, request.cancellation, self._tools.clock
        try:
            remote = await self._remote.prepare_start(request)
        except (PluginError, SpawnFailed) as error:
            reason = f"launch failed: {error}"
            return RunRecord(key, Outcome.FAILURE, LAUNCH_FAILED, None, clock.now().wall, None, reason)
        if cancellation.requested:
            return RunRecord(key, Outcome.CANCELLED, None, None, clock.now().wall, None, cancellation.reason)
        permit()
        # The run counts as started before the engine answers, so that its claim is never given back.
        on_started(LiveRun(key, 0, clock.now().wall))
        if self._factories.is_durable(request.job):
            return await self._durable.track(request, remote.start)
        return await remote.start()

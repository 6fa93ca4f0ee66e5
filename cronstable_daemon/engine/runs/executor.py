"""Passes each run to its job's runner."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.rows import make_unstarted_row
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunRecord
from cronstable.plugin.errors import PluginError
from cronstable.process.spawn import SpawnFailed
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import RunTools, run_command
from cronstable_daemon.engine.runs.remote_run import RemoteRuns
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories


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

    def execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> Awaitable[RunRecord]:
        """Execute one run and return its record.

        ``permit`` is called right before the start, and raises to prevent it. ``on_started`` receives the started run.
        """
        if request.job.runner is None:
            return run_command(request, self._tools, on_started, permit)
        return self._run_remotely(request, on_started, permit)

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

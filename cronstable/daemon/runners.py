"""Passes each run to its job's runner."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from cronstable.daemon.run_factory import DEPLOYMENT
from cronstable.daemon.runner_factories import RunnerFactories
from cronstable.model.job import Job
from cronstable.model.occurrence import build_occurrence_env
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.host import Host
from cronstable.plugin.errors import PluginError
from cronstable.runs.capture import LineSink
from cronstable.runs.guarded_runner import GuardedRunner
from cronstable.runs.launcher import Execute, Launcher
from cronstable.runs.remote_run import RemoteRun
from cronstable.runs.request import RunRequest
from cronstable.state.run_lists import RunLists
from cronstable.takeover.durable_runs import DurableRuns


class Runners:
    """The daemon's ``Execute``. Jobs with a command go to ``run_command``."""

    def __init__(
        self,
        *,
        factories: RunnerFactories,
        run_command: Execute,
        durable: DurableRuns,
        launcher: Launcher,
        lists: RunLists,
        host: Host,
        sink: LineSink,
    ) -> None:
        self._factories = factories
        self._run_command = run_command
        self._durable = durable
        self._launcher = launcher
        self._lists = lists
        self._host = host
        self._sink = sink

    def is_durable(self, job: Job) -> bool:
        """Return True if another daemon can follow the job's runs."""
        return job.runner is not None and self._factories.get_backend(job.runner).durable

    def is_idempotent(self, job: Job) -> bool:
        """Return True if a second start of one attempt of the job is harmless."""
        return job.runner is not None and self._factories.get_backend(job.runner).idempotent

    def execute(
        self, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> Awaitable[RunRecord]:
        """Execute one run and return its record."""
        if request.job.runner is None:
            return self._run_command(request, on_started, permit)
        return self._start(request.job.runner, request, on_started, permit)

    async def _start(
        self, name: str, request: RunRequest, on_started: Callable[[LiveRun], None], permit: Callable[[], None]
    ) -> RunRecord:
        key, cancellation, clock = request.key, request.cancellation, self._host.clock
        try:
            remote = await self._prepare(name, request)
        except PluginError as error:
            reason = f"launch failed: {error}"
            return RunRecord(key, Outcome.FAILURE, LAUNCH_FAILED, None, clock.now().wall, None, reason)
        if cancellation.requested:
            return RunRecord(key, Outcome.CANCELLED, None, None, clock.now().wall, None, cancellation.reason)
        permit()
        # The run counts as started before the engine answers, so that its claim is never given back.
        on_started(LiveRun(key, 0, clock.now().wall))
        return await (self._durable.track(request, remote.start) if self.is_durable(request.job) else remote.start())

    async def _prepare(self, name: str, request: RunRequest) -> RemoteRun:
        job, key = request.job, request.key
        runner = await self._factories.create(name, job.runner_settings)
        catchup = key.trigger is Trigger.CATCHUP
        own = build_occurrence_env(key, self._launcher.node, DEPLOYMENT, catchup, first_run_id=request.first_run_id)
        request = replace(request, variables={**dict(job.options.environment), **request.variables, **own})
        guarded = GuardedRunner(runner, request, self._host, idempotent=self.is_idempotent(job))
        return RemoteRun(guarded, request, self._host, self._sink, partial(self._set_handle, key, name))

    def _set_handle(self, key: RunKey, name: str, handle: str) -> None:
        self._lists.set_handle(key.run_id, name, handle)
        self._launcher.set_handle(key, handle)
        self._durable.confirm(key.run_id)

    async def resume(self, request: RunRequest, handle: str | None, started_at: float) -> RunRecord | None:
        """Follow a run that another daemon started. Return its record, or None if it cannot be found."""
        assert request.job.runner is not None
        try:
            remote = await self._prepare(request.job.runner, request)
        except PluginError as error:
            self._host.log.error("job %s: run %s cannot be followed: %s", request.job.name, request.key.run_id, error)
            return None
        return await remote.resume(handle, started_at)

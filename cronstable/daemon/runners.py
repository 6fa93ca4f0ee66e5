"""Passes each run to its job's runner, and takes over the remote runs of daemons that are gone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import anyio
from msgspec.structs import replace

from cronstable.daemon.run_factory import DEPLOYMENT
from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.occurrence import build_occurrence_env
from cronstable.model.open_run import OpenRun
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, RunRecord, Trigger
from cronstable.plugin.contract.host import Host
from cronstable.plugin.descriptors import RunnerBackend
from cronstable.plugin.errors import PluginError
from cronstable.plugin.manager import Provided, load_factory
from cronstable.runs.capture import LineSink
from cronstable.runs.launcher import Execute, Launcher
from cronstable.runs.runner import RunRequest
from cronstable.state.interruptions import Follower
from cronstable.state.run_lists import RunLists

if TYPE_CHECKING:
    from cronstable.plugin.contract.runner import Runner
    from cronstable.runs.remote_run import RemoteRun

IMPORT_TIMEOUT: Final[Seconds] = 60.0


class Runners:
    """The daemon's ``Execute`` and ``Follower``. Jobs with a command go to ``run_command`` and ``processes``."""

    def __init__(
        self,
        *,
        backends: Mapping[str, Provided[RunnerBackend]],
        run_command: Execute,
        processes: Follower,
        launcher: Launcher,
        lists: RunLists,
        host: Host,
        sink: LineSink,
    ) -> None:
        self._backends = backends
        self._run_command = run_command
        self._processes = processes
        self._launcher = launcher
        self._lists = lists
        self._host = host
        self._sink = sink
        self._factories: dict[str, Callable[..., object]] = {}
        self._importing = anyio.Lock()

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
        return await remote.start(cancellation, idempotent=self._backends[name].descriptor.idempotent)

    async def _prepare(self, name: str, request: RunRequest) -> RemoteRun:
        # Imported late, because most daemons run only commands.
        from cronstable.runs.remote_run import RemoteRun

        job, key = request.job, request.key
        runner = await self._create(name, job.runner_settings)
        catchup = key.trigger is Trigger.CATCHUP
        own = build_occurrence_env(key, self._launcher.node, DEPLOYMENT, catchup, first_run_id=request.first_run_id)
        request = replace(request, variables={**dict(job.options.environment), **request.variables, **own})
        return RemoteRun(runner, request, self._host, self._sink, partial(self._lists.set_handle, key.run_id, name))

    async def _create(self, name: str, settings: object) -> Runner:
        provided = self._backends[name]
        try:
            if name not in self._factories:
                await self._import(name, provided)
            return cast("Runner", self._factories[name](settings, self._host))
        except PluginError:
            raise
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything, and the text may quote a secret
            raise PluginError(f"plugin {provided.plugin} cannot create its runner: {type(error).__name__}") from None

    async def _import(self, name: str, provided: Provided[RunnerBackend]) -> None:
        async with self._importing:
            if name not in self._factories:
                load = partial(load_factory, provided.descriptor.factory, provided)
                self._factories[name] = await self._host.threads.run(load, timeout=IMPORT_TIMEOUT)

    async def find_orphans(self) -> frozenset[str]:
        """Return the ids of runs whose processes on this machine have lost their daemon."""
        return await self._processes.find_orphans()

    async def follow(self, job: Job, run: OpenRun) -> OpenRun | None:
        """Adopt a run and return it, or return None if it is gone. A run counts as alive while its engine is down."""
        if job.runner is None or run.process is not None:
            return await self._processes.follow(job, run)
        name, handle = run.handle or (job.runner, None)
        if name != job.runner or not self._backends[name].descriptor.durable:
            return None
        try:
            remote = await self._prepare(name, RunRequest(run.key, job))
            if handle is None and (handle := await remote.find()) is None:
                return None
        except PluginError as error:
            self._host.log.error("job %s: run %s cannot be followed: %s", job.name, run.key.run_id, error)
            return None
        except OSError:
            handle = None
        started_at = self._host.clock.now().wall if run.started_at is None else run.started_at
        if not self._launcher.stopping:
            self._host.log.info("job %s: following run %s, which %s started", job.name, run.key.run_id, run.node)
            self._launcher.resume(job, LiveRun(run.key, 0, started_at), partial(remote.resume, handle, started_at))
        return replace(run, node=self._launcher.node, started_at=started_at)

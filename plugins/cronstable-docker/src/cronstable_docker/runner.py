"""The ``Runner`` of the job key ``docker``."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import anyio

from cronstable.api import (
    Host,
    JobOptions,
    Occurrence,
    RunEnd,
    RunnerUnavailable,
    Seconds,
    StartRefused,
    StartRequest,
    WriteOutput,
    is_secret_variable,
)
from cronstable_docker.client import Engine, repeat_in_outage
from cronstable_docker.compose import Project
from cronstable_docker.containers import ContainerHandle, ContainerRun
from cronstable_docker.ends import NOT_STARTED
from cronstable_docker.execs import ExecHandle, ExecRun, find_exec, prepare_exec
from cronstable_docker.launch import Launch
from cronstable_docker.objects import Container
from cronstable_docker.processes import MARKER
from cronstable_docker.settings import Settings
from cronstable_docker.shared import Shared
from cronstable_docker.spec import name_run
from cronstable_docker.stopped import prepare_start, start_stopped

PREPARE_TIMEOUT: Final[Seconds] = 22.0
START_TIMEOUT: Final[Seconds] = 27.0
"""When ``start`` returns at the latest. After 30 s, the host would call the start unconfirmed."""


class DockerRunner:
    """Runs a job in a new container or in a running one, or starts a stopped one.

    A handle shows which of the three its run is, so a run can be followed after the job has changed.
    """

    def __init__(self, settings: Settings, host: Host, shared: Shared) -> None:
        self._settings, self._host, self._shared = settings, host, shared
        self._engine: Engine | None = None
        self._launches: dict[str, Launch] = {}
        self._runs: dict[str, ExecRun | ContainerRun] = {}

    async def start(self, request: StartRequest) -> str:
        """Start the run. If a pull takes longer than the host waits, it goes on during ``follow``."""
        clock, deadline = self._host.clock, anyio.current_time() + START_TIMEOUT
        try:
            with anyio.fail_after(PREPARE_TIMEOUT):
                engine = await self._open()
                engine.hide(self._list_secrets(request))
                start = await repeat_in_outage(lambda: self._prepare(engine, request), clock)
        except RunnerUnavailable as error:
            raise StartRefused(str(error)) from None
        except TimeoutError:
            raise StartRefused(f"the engine did not answer within {PREPARE_TIMEOUT:g} s") from None
        return str(await start(deadline - anyio.current_time()))

    def _list_secrets(self, request: StartRequest) -> list[str]:
        options = self._get_options(request.occurrence.job)
        named = {*dict(options.secret_files), *options.secret_params}
        return [value for name, value in request.variables.items() if name in named or is_secret_variable(name, value)]

    async def _prepare(self, engine: Engine, request: StartRequest) -> Callable[[Seconds], Awaitable[object]]:
        """Do what can be repeated. Return the start, which takes a timeout and returns the handle."""
        settings, project = self._settings, await self._open_project()
        name = self._name(request.occurrence, project)
        if settings.image is not None:
            return partial(self._start_container, engine, project, name, request)
        container = await self._choose_container(engine, project)
        if not settings.is_exec:
            prepared = await prepare_start(engine, container, self._host.clock)
            return partial(start_stopped, engine, prepared, self._host.clock)
        variables = {MARKER: self._host.ids.token(), **request.variables}
        handle, is_wrapped = await prepare_exec(engine, container, settings, name, variables)
        return partial(self._start_exec, engine, handle, is_wrapped)

    async def _choose_container(self, engine: Engine, project: Project) -> Container:
        settings = self._settings
        if settings.service is not None:
            return await project.choose_replica(settings.service, must_run=settings.is_exec)
        name = settings.container or ""
        if (found := await engine.inspect(name)) is None:
            raise StartRefused(f"there is no container {name}; `docker ps -a` lists the names")
        if settings.is_exec and not found.state.is_running:
            raise StartRefused(f"the container {name} is not running (it is {found.state.status})")
        return found

    async def _start_exec(self, engine: Engine, handle: ExecHandle, is_wrapped: bool, timeout: Seconds) -> ExecHandle:
        run = ExecRun(handle, self._settings.user, engine, self._shared, self._host)
        await run.start(is_wrapped=is_wrapped, timeout=timeout)
        self._runs[str(run.handle)] = run
        return run.handle

    async def _start_container(
        self, engine: Engine, project: Project, name: str, request: StartRequest, timeout: Seconds
    ) -> str:
        shared = self._shared
        shared.cleanup.add_project(project.name, engine)
        if name not in shared.launches:
            shared.launch(name, Launch(name, self._settings, request, engine, project, self._host))
        launch = self._launches[name] = shared.launches[name]
        with anyio.move_on_after(timeout):
            await launch.done.wait()
        if launch.refusal is not None:
            raise StartRefused(launch.refusal)
        return name

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Copy both streams, and return the run's end."""
        engine = await self._open()
        if isinstance(run := self._get_run(handle, engine), ExecRun):
            return await run.follow(handle, write)
        if (launch := self._launches.get(handle) or self._shared.launches.get(handle)) is not None:
            await launch.done.wait()
            if launch.refusal is not None:
                return RunEnd(NOT_STARTED, f"launch failed: {launch.refusal}")
        if ContainerHandle.parse(handle).is_own:
            self._shared.cleanup.add(handle, engine)
        return await run.follow(write)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Begin to end the run. ``follow`` returns only when the end is confirmed."""
        self._shared.stop(handle, grace, self._get_run(handle, await self._open()).end)

    async def is_run_alive(self, handle: str) -> bool:
        """Return True if the container or one of the command's processes still runs."""
        return await self._get_run(handle, await self._open()).is_alive()

    async def find(self, occurrence: Occurrence) -> str | None:
        """Look the attempt up on this node's engine. None does not mean that it has not run on another.

        The start of a stopped container is never found, because the engine does not know which attempt it was.
        """
        engine, project = await self._open(), await self._open_project()
        name, settings = self._name(occurrence, project), self._settings
        if settings.image is not None:
            is_known = name in self._shared.launches or await engine.inspect(name) is not None
            return name if is_known or await engine.recall_exit_code(name) is not None else None
        for container in await self._list_containers(engine, project):
            if (handle := await find_exec(engine, container, name)) is not None:
                return str(handle)
        return None

    async def _list_containers(self, engine: Engine, project: Project) -> list[Container]:
        if self._settings.service is None:
            found = await engine.inspect(self._settings.container or "")
            return [found] if found else []
        try:
            return await project.list_replicas(self._settings.service)
        except StartRefused:
            return []

    async def _open(self) -> Engine:
        if self._engine is None:
            self._engine = await self._shared.open_engine(self._settings)
        return self._engine

    async def _open_project(self) -> Project:
        return await self._shared.open_project(self._settings, await self._open())

    def _get_run(self, handle: str, engine: Engine) -> ExecRun | ContainerRun:
        if handle not in self._runs:
            if (parsed := ExecHandle.parse(handle)) is not None:
                self._runs[handle] = ExecRun(parsed, self._settings.user, engine, self._shared, self._host)
            else:
                self._runs[handle] = ContainerRun(ContainerHandle.parse(handle), engine, self._shared, self._host)
        return self._runs[handle]

    def _get_options(self, job: str) -> JobOptions:
        found = self._host.snapshot().jobs.get(job)
        return JobOptions() if found is None else found.options

    def _name(self, occurrence: Occurrence, project: Project) -> str:
        environment = self._get_options(occurrence.job).environment
        return name_run(occurrence, self._settings.digest, project.name, environment)

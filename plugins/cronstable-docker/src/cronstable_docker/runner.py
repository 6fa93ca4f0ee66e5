"""The ``Runner`` of the job key ``docker``."""

from __future__ import annotations

from typing import Final

import anyio

from cronstable.api import (
    ConcurrencyPolicy,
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
from cronstable_docker.containers import ContainerRun
from cronstable_docker.ends import NOT_STARTED
from cronstable_docker.execs import ExecHandle, ExecRun, find_exec, prepare_exec
from cronstable_docker.launch import Launch
from cronstable_docker.objects import Container
from cronstable_docker.processes import MARKER
from cronstable_docker.settings import Settings
from cronstable_docker.shared import Shared
from cronstable_docker.spec import name_run

PREPARE_TIMEOUT: Final[Seconds] = 22.0
START_TIMEOUT: Final[Seconds] = 27.0
"""When ``start`` returns at the latest. After 30 s, the host would call the start unconfirmed."""


class DockerRunner:
    """Runs a job in a new container or in a running one.

    A handle shows which of the two its run is, so a run can be followed after the job has changed.
    """

    def __init__(self, settings: Settings, host: Host, shared: Shared) -> None:
        self._settings, self._host, self._shared = settings, host, shared
        self._engine: Engine | None = None
        self._job: str | None = None
        self._launches: dict[str, Launch] = {}
        self._execs: dict[str, ExecRun] = {}

    async def start(self, request: StartRequest) -> str:
        """Start the run. If a pull takes longer than the host waits, it goes on during ``follow``."""
        self._job = request.occurrence.job
        self._check_unended_runs(self._job)
        deadline = anyio.current_time() + START_TIMEOUT
        try:
            with anyio.fail_after(PREPARE_TIMEOUT):
                engine = await self._open()
                engine.hide(self._list_secrets(request))
                project = await repeat_in_outage(self._open_project, self._host.clock)
                name = self._name(request.occurrence, project)
                if self._settings.image is None:
                    handle, is_wrapped = await repeat_in_outage(
                        lambda: self._prepare_exec(engine, project, name, request), self._host.clock
                    )
        except RunnerUnavailable as error:
            raise StartRefused(str(error)) from None
        except TimeoutError:
            raise StartRefused(f"the engine did not answer within {PREPARE_TIMEOUT:g} s") from None
        timeout = deadline - anyio.current_time()
        if self._settings.image is not None:
            return await self._start_container(engine, project, name, request, timeout)
        run = ExecRun(handle, self._settings.user, engine, self._shared, self._host)
        await run.start(is_wrapped=is_wrapped, timeout=timeout)
        self._execs[str(run.handle)] = run
        return str(run.handle)

    def _list_secrets(self, request: StartRequest) -> list[str]:
        files = dict(self._get_options(request.occurrence.job).secret_files)
        return [value for name, value in request.variables.items() if name in files or is_secret_variable(name, value)]

    async def _prepare_exec(
        self, engine: Engine, project: Project, name: str, request: StartRequest
    ) -> tuple[ExecHandle, bool]:
        variables = {MARKER: self._host.ids.token(), **request.variables}
        return await prepare_exec(
            engine, await self._choose_container(engine, project), self._settings, name, variables
        )

    async def _choose_container(self, engine: Engine, project: Project) -> Container:
        if self._settings.service is not None:
            return await project.choose_replica(self._settings.service)
        name = self._settings.container or ""
        if (found := await engine.inspect(name)) is None:
            raise StartRefused(f"there is no container {name}; `docker ps` lists the names")
        if found.state.status != "running":
            raise StartRefused(f"the container {name} is not running (it is {found.state.status})")
        return found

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

    def _check_unended_runs(self, job: str) -> None:
        """Refuse to start beside a run that the host has given up, and that may still be working."""
        if self._get_options(job).concurrency_policy is not ConcurrencyPolicy.ALLOW:
            for handle, stop in self._shared.stops.items():
                if stop.job == job and not stop.done.is_set() and (earlier := ExecHandle.parse(handle)):
                    raise StartRefused(f"run {earlier.run_id} could not be ended, and is still running")

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Copy both streams, and return the run's end."""
        engine = await self._open()
        if (run := self._get_exec(handle, engine)) is not None:
            return await run.follow(handle, write)
        if (launch := self._launches.get(handle) or self._shared.launches.get(handle)) is not None:
            await launch.done.wait()
            if launch.refusal is not None:
                return RunEnd(NOT_STARTED, f"launch failed: {launch.refusal}")
        self._shared.cleanup.add(handle, engine)
        container = ContainerRun(handle, engine, self._shared, self._host)
        return await container.follow(write, has_limit=self._settings.mem_limit is not None)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Begin to end the run. ``follow`` returns only when the end is confirmed."""
        engine = await self._open()
        run = self._get_exec(handle, engine) or ContainerRun(handle, engine, self._shared, self._host)
        self._shared.stop(handle, self._job, grace, run.end)

    async def find(self, occurrence: Occurrence) -> str | None:
        """Look the attempt up on this node's engine. None does not mean that it has not run on another."""
        self._job = occurrence.job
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
            return [found] if (found := await engine.inspect(self._settings.container or "")) else []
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

    def _get_exec(self, handle: str, engine: Engine) -> ExecRun | None:
        if handle not in self._execs and (parsed := ExecHandle.parse(handle)) is not None:
            self._execs[handle] = ExecRun(parsed, self._settings.user, engine, self._shared, self._host)
        return self._execs.get(handle)

    def _get_options(self, job: str) -> JobOptions:
        found = self._host.snapshot().jobs.get(job)
        return JobOptions() if found is None else found.options

    def _name(self, occurrence: Occurrence, project: Project) -> str:
        environment = self._get_options(occurrence.job).environment
        return name_run(occurrence, self._settings.digest, project.name, environment)

"""The state that the runs of one daemon share, and the tasks that outlive a call of the host."""

import math
import os
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

import anyio
from anyio.abc import TaskGroup

from cronstable.api import Host, PluginError, Seconds, TlsFiles, TlsLoader, load_system_cas
from cronstable_docker.address import Address, choose_address
from cronstable_docker.cleanup import Cleanup
from cronstable_docker.client import TIMEOUT, Engine
from cronstable_docker.compose import PROJECT, Project
from cronstable_docker.connection import NotSent
from cronstable_docker.launch import Launch
from cronstable_docker.settings import Settings
from cronstable_docker.stops import Stop

LANE: Final = "cronstable-docker"
CLOSE_TIMEOUT: Final[Seconds] = 10.0
STOP_MEMORY: Final[Seconds] = 60.0
"""How long a finished stop is kept, so that the run's follower sees it."""


class Shared:
    """The value of the lifespan. ``own_container`` is the ID of the container in which the daemon runs, if any."""

    def __init__(self, host: Host, tasks: TaskGroup, environ: Mapping[str, str], own_container: str | None) -> None:
        self._host, self._tasks, self._own_container = host, tasks, own_container
        self._loaders: dict[TlsFiles, TlsLoader] = {}
        self.environ = environ
        self.cleanup = Cleanup(host)
        self.launches: dict[str, Launch] = {}
        self.stops: dict[str, Stop] = {}

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run ``work`` until it ends or the daemon stops. An error in it does not end the tasks of other runs."""

        async def run() -> None:
            try:
                await work()
            except Exception as error:  # noqa: BLE001 - the text may quote a secret
                self._host.log.error("docker: internal error (%s)", type(error).__name__)

        self._tasks.start_soon(run)

    async def open_engine(self, settings: Settings) -> Engine:
        """Return a client of a job's engine. This sends no request."""
        choose = partial(choose_address, settings.host, settings.tls, self.environ, os.path.exists)
        try:
            address = await self._host.threads.run(choose, timeout=TIMEOUT, lane=LANE)
            return Engine(address, await self._load_context(address), self._host.clock)
        except ValueError as error:
            raise NotSent(f"DOCKER_HOST: {error}") from None
        except PluginError as error:
            raise NotSent(str(error)) from None
        except TimeoutError:
            raise NotSent("the engine's certificates could not be read in time") from None

    async def _load_context(self, address: Address) -> ssl.SSLContext | None:
        if not address.url.startswith("https:"):
            return None
        if address.tls not in self._loaders:
            self._loaders[address.tls] = TlsLoader(address.tls, self._host, "docker")
        if (context := await self._loaders[address.tls].get_context()) is not None:
            return context
        return await self._host.threads.run(load_system_cas, timeout=TIMEOUT, lane=LANE)

    async def open_project(self, settings: Settings, engine: Engine) -> Project:
        """Return the project that the job names, else that of the environment, else that of the daemon's container."""
        name = settings.project or self.environ.get("COMPOSE_PROJECT_NAME") or None
        if name is None and self._own_container is not None:
            own = await engine.inspect(self._own_container)
            name = None if own is None else own.get_label(PROJECT)
        return Project(engine, name)

    def launch(self, name: str, launch: Launch) -> None:
        """Run a launch. It is in ``launches`` while it lasts."""

        async def run() -> None:
            try:
                await launch.run(self.environ)
            except anyio.get_cancelled_exc_class():
                self._host.log.warning("docker: the daemon stops before the container %s has started", name)
                raise
            finally:
                del self.launches[name]

        self.launches[name] = launch
        self.spawn(run)

    def stop(self, handle: str, grace: Seconds, end: Callable[[Stop], Awaitable[None]]) -> None:
        """End a run by calling ``end``, or shorten the grace period if it is already being ended."""

        async def run(stop: Stop) -> None:
            await end(stop)
            stop.done.set()
            await self._host.clock.sleep(STOP_MEMORY)
            del self.stops[handle]

        if handle not in self.stops:
            self.stops[handle] = Stop(self._host.clock)
            self.spawn(partial(run, self.stops[handle]))
        self.stops[handle].limit(grace)


def find_own_container(mounts: str) -> str | None:
    """Return the ID of the container that has this ``/proc/self/mountinfo``. Both engines mount its host name."""
    match = re.search(r"/([0-9a-f]{64})/(?:userdata/)?hostname /etc/hostname ", mounts)
    return match and match[1]


def _read_mounts() -> str:
    try:
        return Path("/proc/self/mountinfo").read_text(errors="replace")
    except OSError:
        return ""


@asynccontextmanager
async def open_shared(
    host: Host, environ: Mapping[str, str] = os.environ, read_mounts: Callable[[], str] = _read_mounts
) -> AsyncIterator[Shared]:
    """The runner's lifespan."""
    own_container = find_own_container(await host.threads.run(read_mounts, timeout=TIMEOUT, lane=LANE))
    async with anyio.create_task_group() as tasks:
        shared = Shared(host, tasks, environ, own_container)
        for work in (shared.cleanup.watch_records, shared.cleanup.remove_in_time, shared.cleanup.sweep_in_time):
            shared.spawn(work)
        try:
            yield shared
        finally:
            tasks.cancel_scope.cancel()
            with anyio.move_on_after(CLOSE_TIMEOUT, shield=True):
                await shared.cleanup.remove_recorded(math.inf)

"""Removes the containers of ended runs."""

from contextlib import suppress
from typing import Final

import anyio

from cronstable.api import Host, RunFinished, RunnerUnavailable, Seconds
from cronstable_docker.address import Address
from cronstable_docker.client import Engine
from cronstable_docker.objects import CREATOR_LABEL, PROJECT_LABEL, Container, parse_time

KEEP: Final[Seconds] = 5.0
"""How long a container stays after its run is recorded. The record must reach the store first."""
SWEEP_DELAY: Final[Seconds] = 60.0
SWEEP_INTERVAL: Final[Seconds] = 3600.0
ORPHAN_AGE: Final[Seconds] = 86_400.0
"""The age at which an ended container is removed that no daemon has followed to its end."""


class Cleanup:
    """Removes a container once the host has recorded its run. Until then, another daemon may need its result."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._followed: dict[str, Engine] = {}
        self._recorded: dict[str, tuple[Engine, float]] = {}
        self._wake = anyio.Event()
        self._places: dict[tuple[Address, str], Engine] = {}

    def add(self, name: str, engine: Engine) -> None:
        """Note a container that this daemon follows."""
        self._followed[name] = engine

    def add_project(self, project: str | None, engine: Engine) -> None:
        """Note a project whose orphans are to be removed."""
        self._places[engine.address, project or ""] = engine

    async def watch_records(self) -> None:
        """Schedule the removal of each container whose run is recorded."""
        async for event in self._host.events(RunFinished):
            name = event.record.handle if isinstance(event, RunFinished) else None
            if name in self._followed:
                self._recorded[name] = self._followed.pop(name), self._host.clock.now().boot + KEEP
                self._wake.set()

    async def remove_in_time(self) -> None:
        """Remove the containers that are due. A removal that fails is tried again."""
        while True:
            if not self._recorded:
                self._wake = anyio.Event()
                await self._wake.wait()
            await self._host.clock.sleep(KEEP)
            await self.remove_recorded(self._host.clock.now().boot)

    async def remove_recorded(self, until: float) -> None:
        """Remove the containers that are due at the boot time ``until``."""
        for name, (engine, due_at) in list(self._recorded.items()):
            if due_at > until:
                continue
            try:
                await engine.remove(name)
            except RunnerUnavailable as error:
                if self._host.clock.now().boot < due_at + SWEEP_INTERVAL:
                    continue
                self._host.log.warning("docker: the container %s cannot be removed: %s", name, error)
            self._recorded.pop(name, None)

    async def sweep_in_time(self) -> None:
        """Remove the containers that killed daemons have left behind."""
        await self._host.clock.sleep(SWEEP_DELAY)
        while True:
            for (_, project), engine in list(self._places.items()):
                with suppress(RunnerUnavailable):
                    await self._sweep(engine, project)
            await self._host.clock.sleep(SWEEP_INTERVAL)

    async def _sweep(self, engine: Engine, project: str) -> None:
        now = await engine.ping()
        live = {run.handle for runs in self._host.snapshot().live.values() for run in runs}
        for item in await engine.list_containers(CREATOR_LABEL):
            found = await engine.inspect(item.id) if item.get_label(PROJECT_LABEL) == project else None
            if found is not None and found.name.lstrip("/") not in live and _is_old(found, now):
                await engine.remove(found.id)
                self._followed.pop(found.name.lstrip("/"), None)


def _is_old(container: Container, now: float) -> bool:
    state = container.state
    if not (state.is_new or state.has_ended):
        return False
    return now - (parse_time(state.finished_at) or parse_time(container.created) or now) > ORPHAN_AGE

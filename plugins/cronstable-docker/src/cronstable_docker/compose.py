"""Translates the names of a Compose project into those of the engine, by the labels that Compose sets."""

from __future__ import annotations

from typing import Final

from cronstable.api import StartRefused
from cronstable_docker.client import Engine
from cronstable_docker.objects import JOB_LABEL, Container, Item, Volumes
from cronstable_docker.settings import Volume

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
VOLUME: Final = "com.docker.compose.volume"
NETWORK: Final = "com.docker.compose.network"
ONE_OFF: Final = "com.docker.compose.oneoff"
_HEALTH_RANKS: Final = {"starting": 1, "unhealthy": 2}


class Project:
    """A Compose project on one engine. ``name`` is None if it is unknown."""

    def __init__(self, engine: Engine, name: str | None) -> None:
        self._engine = engine
        self.name = name

    async def list_replicas(self, service: str) -> list[Container]:
        """Return the running containers of a service, with the healthy ones first."""
        # A container of `compose run` is no replica. Neither is one of ours, which inherits its image's labels.
        items = [
            item
            for item in await self._engine.list_containers(f"{SERVICE}={service}")
            if (item.get_label(ONE_OFF) or "").lower() != "true" and item.get_label(JOB_LABEL) is None
        ]
        if self.name is not None:
            items = self._keep_own(items)
        elif len(projects := _list_projects(items)) > 1:
            raise StartRefused(f"the projects {', '.join(projects)} each have a service {service}; set `project`")
        found = [await self._engine.inspect(item.id) for item in items if item.state == "running"]
        return sorted((one for one in found if one is not None and one.state.status == "running"), key=_rank)

    async def choose_replica(self, service: str) -> Container:
        """Return the best running container of a service, or raise ``StartRefused``."""
        if replicas := await self.list_replicas(service):
            return replicas[0]
        where = "" if self.name is None else f" in the project {self.name}"
        raise StartRefused(f"no container of the service {service} is running{where}")

    async def resolve_volume(self, volume: Volume) -> str:
        """Return the engine's name of a named volume.

        The engine creates a volume that does not exist. That is refused where a backup would find it empty.
        """
        name = volume.source
        declared = (await self._engine.search("/volumes", Volumes, f"{VOLUME}={name}")).volumes or []
        if own := self._keep_own(declared):
            return own[0].name
        if await self._engine.get(f"/volumes/{name}", Item) is not None:
            return name
        if declared and self.name is None:
            projects = ", ".join(_list_projects(declared))
            raise StartRefused(f"the volume {name} exists only in Compose projects ({projects}); set `project`")
        if "ro" in volume.options:
            raise StartRefused(f"there is no volume {name}; `docker volume ls` lists the names")
        return name

    async def find_network(self, name: str) -> str | None:
        """Return the engine's name of one of the project's networks."""
        if self.name is None:
            return None
        own = self._keep_own(await self._engine.search("/networks", list[Item], f"{NETWORK}={name}"))
        return own[0].name if own else None

    async def resolve_network_mode(self, mode: str) -> str:
        """Return a ``network_mode`` as the engine takes it."""
        if mode.startswith("service:"):
            return f"container:{(await self.choose_replica(mode.removeprefix('service:'))).id}"
        return mode

    async def resolve_volumes_from(self, item: str) -> str:
        """Return an item of ``volumes_from`` as the engine takes it. A name that is no service's is a container's."""
        name, colon, mode = item.removeprefix("container:").partition(":")
        replicas = [] if item.startswith("container:") else await self.list_replicas(name)
        return f"{replicas[0].id if replicas else name}{colon}{mode}"

    def _keep_own(self, items: list[Item]) -> list[Item]:
        return [item for item in items if self.name is not None and item.get_label(PROJECT) == self.name]


def _list_projects(items: list[Item]) -> list[str]:
    return sorted({item.get_label(PROJECT) or "" for item in items})


def _rank(container: Container) -> tuple[int, str]:
    health = container.state.health
    return _HEALTH_RANKS.get(health.status if health else "", 0), container.name

"""Translates the names of a Compose project into those of the engine.

The Compose file cannot be read, so the evidence is Compose's labels, its way of naming, and what its containers use.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from cronstable.api import StartRefused
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.objects import JOB_LABEL, Container, Image, Item, Volumes
from cronstable_docker.settings import Volume

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
NUMBER: Final = "com.docker.compose.container-number"
VERSION: Final = "com.docker.compose.version"
CONFIG_HASH: Final = "com.docker.compose.config-hash"
ONE_OFF: Final = "com.docker.compose.oneoff"
_HEALTH_RANKS: Final = {"starting": 1, "unhealthy": 2}
_ENGINE_NETWORKS: Final = frozenset({"bridge", "host", "none", "podman"})


class Project:
    """A Compose project on one engine. ``name`` is None if it is unknown."""

    def __init__(self, engine: Engine, name: str | None) -> None:
        self._engine = engine
        self.name = name
        # Compose writes a project's name in lower case.
        self._label = name and name.lower()

    # -- containers ---------------------------------------------------------------------------------------------------

    async def list_replicas(self, service: str) -> list[Container]:
        """Return the containers of a service: first the running ones, among them the healthy ones, then by number."""
        items = await self._list_containers(f"{SERVICE}={service}")
        if len(projects := _list_projects(items)) > 1:
            raise StartRefused(f"the projects {', '.join(projects)} each have a service {service}; set `project`")
        found = [await self._engine.inspect(item.id) for item in items]
        return sorted((one for one in found if one is not None), key=_rank)

    async def choose_replica(self, service: str, *, must_run: bool = True) -> Container:
        """Return the first container of a service, or raise ``StartRefused``."""
        replicas = await self.list_replicas(service)
        if replicas and (replicas[0].state.is_running or not must_run):
            return replicas[0]
        where = "" if self.name is None else f" in the project {self.name}"
        if must_run:
            raise StartRefused(f"no container of the service {service} is running{where}")
        raise StartRefused(f"the service {service} has no container{where}; run `docker compose create {service}`")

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

    async def _list_containers(self, label: str = PROJECT) -> list[Item]:
        """Return the project's replicas that have a label, or those of all projects if it is unknown."""
        items = await self._engine.list_containers(label)
        return [item for item in items if self._is_own(item) and await self._is_replica(item)]

    async def _is_replica(self, item: Item) -> bool:
        """A container of ``compose run`` is no replica. Neither is one that only inherits the labels of its image."""
        if item.get_label(JOB_LABEL) is not None or (item.get_label(ONE_OFF) or "").lower() == "true":
            return False
        if item.get_label(CONFIG_HASH) or item.get_label(NUMBER):
            return True
        return not item.get_label(VERSION) and not (item.image_id and await self._may_inherit_service(item))

    async def _may_inherit_service(self, item: Item) -> bool:
        try:
            config = (await self._engine.fetch(f"/images/{item.image_id}/json", Image)).config
        except Refusal:
            return True
        return config is not None and (config.labels or {}).get(SERVICE) == item.get_label(SERVICE)

    def _is_own(self, item: Item) -> bool:
        return self._label in (None, (item.get_label(PROJECT) or "").lower())

    # -- volumes and networks -----------------------------------------------------------------------------------------

    async def resolve_volume(self, volume: Volume) -> str:
        """Return the engine's name of a named volume.

        The engine creates a volume that does not exist. That is refused where a backup would find it empty.
        """
        name, volumes = volume.source, (await self._engine.fetch("/volumes", Volumes)).volumes or []
        if (found := await self._find("volume", name, volumes, Item.list_volumes)) is not None:
            return found
        if self.name is not None:
            remedy = f"write the name that `docker volume ls` shows, or run `docker volume create {self._label}_{name}`"
            raise StartRefused(f"there is no volume {name} in the project {self.name}; {remedy}")
        names = {item.name for item in volumes}
        owners = [item for item in volumes if item.get_label("com.docker.compose.volume") == name]
        owners += [item for item in await self._list_containers() if f"{item.get_label(PROJECT)}_{name}" in names]
        if owners:
            projects = ", ".join(_list_projects(owners))
            raise StartRefused(f"the volume {name} exists only in Compose projects ({projects}); set `project`")
        if "ro" in volume.options:
            raise StartRefused(f"there is no volume {name}; `docker volume ls` lists the names")
        return name

    async def find_network(self, name: str) -> str | None:
        """Return the engine's name of one of the project's networks."""
        if self.name is None:
            return None
        networks = await self._engine.fetch("/networks", list[Item])
        found = await self._find("network", name, networks, Item.list_networks)
        if found is not None or name != "default":
            return found
        # An external default network has no label. It shows as the only network of the project's containers.
        used = {network for item in await self._list_containers() for network in item.list_networks()}
        used -= _ENGINE_NETWORKS
        external = [item.name for item in networks if item.name in used and not self._is_own(item)]
        return external[0] if external and len(used) == 1 else None

    async def _find(
        self, kind: str, name: str, items: Sequence[Item], list_used: Callable[[Item], Collection[str]]
    ) -> str | None:
        """Return the volume or network that ``name`` means. Of several, the one that the project uses is meant.

        One that was made by hand has Compose's name without its labels. An external one has the plain name.
        """
        names = {item.name for item in items}
        if self.name is None:
            return name if name in names else None
        label = f"com.docker.compose.{kind}"
        labelled = [item.name for item in items if item.get_label(label) == name and self._is_own(item)]
        candidates = [one for one in dict.fromkeys((*labelled, f"{self._label}_{name}", name)) if one in names]
        if len(candidates) > 1:
            containers = await self._list_containers()
            running = [item for item in containers if item.state == "running"]
            for users in (running, containers):
                used = {one for item in users for one in list_used(item)}
                if used.intersection(candidates):
                    candidates = [one for one in candidates if one in used]
        rivals = sorted(set(candidates) & set(labelled))
        if len(rivals) > 1:
            raise StartRefused(f"the {kind} {name} may be {' or '.join(rivals)}; write one of these names")
        return next(iter(candidates), None)


def _list_projects(items: list[Item]) -> list[str]:
    return sorted({item.get_label(PROJECT) or "" for item in items})


def _rank(container: Container) -> tuple[bool, int, int, str]:
    state, number = container.state, container.get_label(NUMBER) or ""
    health = _HEALTH_RANKS.get(state.health.status, 0) if state.health and state.is_running else 0
    return not state.is_running, health, int(number) if number.isdecimal() else 0, container.name

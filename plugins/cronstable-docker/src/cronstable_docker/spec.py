"""Names and describes the new container of one attempt."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from msgspec import Struct

from cronstable.api import Occurrence, is_secret_variable, make_entrypoint
from cronstable_docker.compose import Project
from cronstable_docker.settings import SHELL, Settings

_LOGS: Final = {"Type": "json-file", "Config": {"max-size": "1g"}}
"""A follower reads the log from its beginning, so the engine's own driver and rotation must not apply."""


class Spec(Struct, frozen=True):
    """The body that creates a container, and the networks that it joins afterwards."""

    body: dict[str, Any]
    more_networks: list[str]


def name_run(occurrence: Occurrence, digest: str, project: str | None, environment: Iterable[tuple[str, str]]) -> str:
    """Return a name such as ``backup-20270115-023000-3f2a9c41d07b-0``. Every version must derive the same name.

    Two deployments can have a job with one name and schedule, so the hash covers what that job does. It covers no
    secret, because the name is public.
    """
    job = re.sub("[^a-z0-9]+", "-", occurrence.job.lower()).strip("-")[:24].rstrip("-") or "job"
    at = occurrence.scheduled_at
    when = "manual" if at is None else f"{datetime.fromtimestamp(at, UTC):%Y%m%d-%H%M%S}"
    public = sorted(pair for pair in environment if not is_secret_variable(*pair))
    identity = hashlib.sha256(json.dumps([occurrence.id, digest, project, public]).encode()).hexdigest()
    return f"{job}-{when}-{identity[:12]}-{occurrence.attempt}"


def build_process(settings: Settings, variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields that a container and an exec share."""
    env = [f"{name}={value}" for name, value in variables.items()]
    return _drop_unset(Cmd=settings.command, Env=env, User=settings.user, WorkingDir=settings.working_dir)


async def build_spec(
    settings: Settings, project: Project, variables: Mapping[str, str], labels: Mapping[str, str]
) -> Spec:
    """Describe a container, with the project's names resolved."""
    network, *more_networks = await _list_networks(settings, project) or [""]
    host_config = await _build_mounts(settings, project) | _drop_unset(
        NetworkMode=network or None,
        Init=settings.init,
        Memory=settings.mem_limit,
        NanoCpus=settings.cpus and round(settings.cpus * 1e9),
        PidsLimit=settings.pids_limit,
        LogConfig=_LOGS,
    )
    anonymous_volumes: dict[str, object] = {volume.target: {} for volume in settings.volumes if not volume.source}
    body = build_process(settings, variables) | _drop_unset(
        Image=settings.image,
        # The API takes an empty list for "not set".
        Entrypoint=[""] if settings.entrypoint == () else settings.entrypoint,
        Hostname=settings.hostname,
        Labels=labels,
        Volumes=anonymous_volumes or None,
        HostConfig=host_config,
    )
    if settings.is_script:
        # The shell is the init process. Below another, it would signal only its own group.
        body |= {"Entrypoint": make_entrypoint(SHELL[0]), "HostConfig": host_config | {"Init": False}}
    return Spec(body, more_networks)


async def _list_networks(settings: Settings, project: Project) -> list[str]:
    if settings.network_mode is not None:
        return [await project.resolve_network_mode(settings.network_mode)]
    if settings.networks:
        return [await project.find_network(name) or name for name in settings.networks]
    return [default] if (default := await project.find_network("default")) else []


async def _build_mounts(settings: Settings, project: Project) -> dict[str, Any]:
    binds, mounts = [], []
    for volume in (volume for volume in settings.volumes if volume.source):
        is_path = volume.source.startswith("/")
        if is_path and volume.options == ("ro",):
            # Docker refuses a missing path in this form. With the other, it would mount a new, empty folder.
            mounts.append({"Type": "bind", "Source": volume.source, "Target": volume.target, "ReadOnly": True})
        else:
            source = volume.source if is_path else await project.resolve_volume(volume)
            binds.append(f"{source}:{volume.target}:{','.join(volume.options) or 'rw'}")
    others = [await project.resolve_volumes_from(item) for item in settings.volumes_from]
    return {"Binds": binds, "Mounts": mounts, "VolumesFrom": others}


def _drop_unset(**fields: object) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if value is not None}

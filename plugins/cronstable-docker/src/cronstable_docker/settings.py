"""Parses a job's ``docker`` section."""

import hashlib
import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NoReturn

from msgspec import Struct

from cronstable.api import InvalidSettings, JobOptions, KeyPath, Problem, Severity, TlsFiles
from cronstable_docker.address import parse_address
from cronstable_docker.schema import NEW_CONTAINER_KEYS

SHELL: Final = ("/bin/sh", "-c")
MIN_MEMORY: Final = 6 << 20
"""The lowest memory limit that Docker accepts."""

_NAME: Final = "[a-zA-Z0-9][a-zA-Z0-9_.-]*"
_NAME_HINT: Final = "use letters, digits, '_', '.' and '-'"
_IMAGE: Final = r"([\w.-]+(:\d+)?/)?[a-z0-9][a-z0-9_.-]*(/[a-z0-9][a-z0-9_.-]*)*(:\w[\w.-]*)?(@\w+:[0-9a-f]+)?"
_FORMS: Final = {
    "service": (_NAME, _NAME_HINT),
    "container": (_NAME, _NAME_HINT),
    "project": (_NAME, _NAME_HINT),
    "networks": (_NAME, _NAME_HINT),
    "image": (rf"(?!\.){_IMAGE}", "write [REGISTRY/]NAME[:TAG][@DIGEST], with the name in lower case"),
    "working_dir": ("/.*", "write an absolute path"),
    "network_mode": (f"((service|container):)?{_NAME}", "write none, host, service:NAME or container:NAME"),
    "volumes_from": (f"(container:)?{_NAME}(:r[ow])?", "write SERVICE or container:NAME, and optionally :ro"),
}
"""The pattern of each key's texts, and the remedy for a text that does not match."""
_MOUNT_OPTIONS: Final = re.compile("r[ow]|[zZUO]|nocopy|cached|delegated|consistent|r?(shared|slave|private)")


class Volume(Struct, frozen=True):
    """An item of ``volumes``. ``source`` is a path, a volume's name, or empty for an anonymous volume."""

    source: str
    target: str
    options: tuple[str, ...] = ()


class Settings(Struct, frozen=True, kw_only=True):
    """A parsed section. ``str`` and ``repr`` give a public summary.

    ``digest`` covers every key but the engine's address, which may differ between the nodes of a cluster.
    """

    digest: str
    service: str | None = None
    container: str | None = None
    image: str | None = None
    command: tuple[str, ...] | None = None
    entrypoint: tuple[str, ...] | None = None
    user: str | None = None
    working_dir: str | None = None
    project: str | None = None
    volumes: tuple[Volume, ...] = ()
    volumes_from: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    network_mode: str | None = None
    hostname: str | None = None
    init: bool | None = None
    mem_limit: int | None = None
    cpus: float | None = None
    pids_limit: int | None = None
    pull_policy: str = "missing"
    host: str | None = None
    tls: TlsFiles

    @property
    def is_exec(self) -> bool:
        """Whether the job runs a command in a running container."""
        return self.image is None and self.command is not None

    @property
    def is_script(self) -> bool:
        """Whether a new container runs nothing but a shell command."""
        return self.entrypoint == SHELL and len(self.command or ()) == 1

    def __repr__(self) -> str:
        if self.image:
            return f"Docker image {self.image}"
        return f"Docker service {self.service}" if self.service else f"Docker container {self.container}"


def parse(section: Mapping[str, Any]) -> Settings:
    """Parse a validated section, or raise ``InvalidSettings``."""
    problems = [*_check_combination(section), *_check_forms(section)]
    tls = TlsFiles.parse(section.get("tls"), problems)
    if problems:
        raise InvalidSettings(problems)
    if "host" in section:
        _check_host(section["host"], tls)
    keys: dict[str, Any] = {key: tuple(value) if isinstance(value, list) else value for key, value in section.items()}
    keys |= _parse_commands(section)
    keys["volumes"] = _parse_volumes(section.get("volumes", ()))
    if "mem_limit" in section:
        keys["mem_limit"] = _parse_memory(section["mem_limit"])
    work = json.dumps({key: value for key, value in section.items() if key not in ("host", "tls")}, sort_keys=True)
    keys |= {"tls": tls, "digest": hashlib.sha256(work.encode()).hexdigest()}
    return Settings(**keys)


def is_node_local(settings: Settings) -> bool:
    """Return True unless the job names an engine on the network. ``DOCKER_HOST`` may differ between the nodes."""
    return settings.host is None or parse_address(settings.host, settings.tls).is_local


def check_job(settings: Settings, job: JobOptions) -> Iterator[Problem]:
    """Yield the job's values that cannot reach a container which is only started."""
    if settings.image is None and not settings.is_exec:
        message = "does not reach a container that is only started"
        if job.params:
            yield Problem(("params",), message, hint="remove it, or use `docker.image`")
        # The variables may come from `defaults`, and be meant for other jobs.
        if job.environment or job.secret_files:
            hint = "set the variables where the container is created, or use `docker.image`"
            yield Problem(("environment",), message, Severity.ADVISORY, hint=hint)


def _refuse(path: KeyPath, message: str, hint: str) -> NoReturn:
    raise InvalidSettings([Problem(path, message, hint=hint)])


def _check_combination(section: Mapping[str, Any]) -> Iterator[Problem]:
    places = [key for key in ("service", "container", "image") if key in section]
    if not places:
        hint = "set `service` or `container` for a container that exists, or `image` for a new one"
        yield Problem((), "names no container", hint=hint)
    elif len(places) > 1:
        yield Problem((places[1],), f"the section also has `{places[0]}`", hint="keep only one of them")
    elif places != ["image"]:
        keys = [key for key in ("user", "working_dir") if key in section]
        if keys and "command" not in section:
            hint = f"name the program to run in the {places[0]}, or remove `{keys[0]}` to start its container as it is"
            yield Problem((), "`command` is missing", hint=hint)
        for key in NEW_CONTAINER_KEYS:
            if key in section:
                yield Problem((key,), "cannot change a container that exists", hint="remove it, or use `image`")
    if "networks" in section and "network_mode" in section:
        yield Problem(("network_mode",), "the section also has `networks`", hint="keep only one of them")
    if "hostname" in section and ":" in section.get("network_mode", ""):
        message = "a container that shares another's network has its host name too"
        yield Problem(("hostname",), message, hint="remove it, or use `networks`")


def _check_forms(section: Mapping[str, Any]) -> Iterator[Problem]:
    for key, (pattern, hint) in _FORMS.items():
        value = section.get(key, [])
        for i, text in enumerate(value if isinstance(value, list) else [value]):
            if not re.fullmatch(pattern, text, re.ASCII):
                yield Problem((key, i) if isinstance(value, list) else (key,), "is not valid", hint=hint)
    if "command" in section and not "".join(section["command"]).strip():
        yield Problem(("command",), "must not be empty")


def _check_host(host: str, tls: TlsFiles) -> None:
    try:
        parse_address(host, tls)
    except ValueError as error:
        raise InvalidSettings([Problem(("host",), str(error))]) from None


def _parse_commands(section: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
    """Return the keys ``command`` and ``entrypoint`` that are given as strings, as arguments."""
    command, entrypoint = section.get("command"), section.get("entrypoint")
    if isinstance(command, str):
        if entrypoint:
            hint = "write the arguments of the entry point as a list"
            _refuse(("command",), "a string runs in /bin/sh, which replaces `entrypoint`", hint)
        return {"entrypoint": SHELL, "command": (command,)} if "image" in section else {"command": (*SHELL, command)}
    try:
        return {"entrypoint": tuple(shlex.split(entrypoint))} if isinstance(entrypoint, str) else {}
    except ValueError:
        _refuse(("entrypoint",), "has an open quote", "close it, or write a list")


def _parse_volumes(texts: Iterable[str]) -> tuple[Volume, ...]:
    by_target: dict[str, Volume] = {}
    for i, text in enumerate(texts):
        volume = _parse_volume(text, ("volumes", i))
        if by_target.setdefault(volume.target.rstrip("/"), volume) is not volume:
            _refuse(("volumes", i), "has the target of an earlier mount", "give each mount its own target")
    return tuple(by_target.values())


def _parse_volume(text: str, path: KeyPath) -> Volume:
    parts = text.split(":")
    if len(parts) == 1:
        parts.insert(0, "")
    source, target, *rest = parts
    if len(rest) > 1 or not target.startswith("/") or text.startswith(":"):
        _refuse(path, "is not a mount", "write SOURCE:TARGET[:OPTIONS] with an absolute target, as in data:/data:ro")
    if not re.fullmatch(f"|/.*|{_NAME}", source):
        hint = "write a volume's name, or an absolute path on the engine's machine"
        _refuse(path, "the engine cannot resolve this source", hint)
    options = tuple(rest[0].split(",")) if rest else ()
    if not all(map(_MOUNT_OPTIONS.fullmatch, options)):
        _refuse(path, "has an unknown option", "write for example ro, rw, z or ro,z")
    return Volume(source, target, options)


def _parse_memory(text: str) -> int:
    match = re.fullmatch(r"([0-9]{1,18}(?:\.[0-9]+)?) ?(?:([kmgt])i?)?b?", text.lower())
    size = int(float(match[1]) * 1024 ** " kmgt".index(match[2] or " ")) if match else 0
    if size < MIN_MEMORY:
        _refuse(("mem_limit",), "is not a size of at least 6m", "write for example 512m or 2g")
    return size

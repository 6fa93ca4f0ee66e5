"""Parses the ``cluster.filesystem`` section."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from cronstable.api import Capability, InvalidSettings, Json, Problem, Seconds, Section

CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.REBOOT_MARKS, Capability.OCCURRENCE_CLAIMS})

MIN_TTL: Final = 3.0
"""Shortest ttl in seconds. A holder acts until ttl - 1 and renews every max(1, ttl / 3), so less allows no renewal."""

MAX_TTL: Final = 366 * 86_400.0
"""Longest ttl in seconds. More than a year is certainly a mistake."""

DEFAULT_TTL: Final = 15.0
DEFAULT_ELECTION: Final = "cluster/leader"
DEFAULT_DEPLOYMENT: Final = "default"


class Topology(StrEnum):
    """Whether other hosts share the directory. ``AUTO`` decides from the mount table."""

    AUTO = "auto"
    SINGLE_NODE = "single-node"
    SHARED = "shared"


class FilesystemSettings(Struct, frozen=True):
    """The parsed ``cluster.filesystem`` section. ``deployment`` is a namespace below the directory ``path``."""

    path: str
    election: str = DEFAULT_ELECTION
    ttl: Seconds = DEFAULT_TTL
    deployment: str = DEFAULT_DEPLOYMENT
    topology: Topology = Topology.AUTO


def parse(section: Section) -> FilesystemSettings:
    """Validate the section beyond its JSON Schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    path = parse_path(problems, section, "name a directory on a mount that every node shares")
    election = _parse_text(problems, section, "electionName", DEFAULT_ELECTION, "leave the key out for cluster/leader")
    deployment = parse_deployment(problems, section)
    ttl = _parse_ttl(problems, section.get("ttl", DEFAULT_TTL))
    topology = parse_topology(problems, section)
    if problems:
        raise InvalidSettings(problems)
    return FilesystemSettings(path, election, ttl, deployment, topology)


def parse_path(problems: list[Problem], section: Section, hint: str) -> str:
    """Return the value of ``path``, and add any error to ``problems``."""
    return _parse_text(problems, section, "path", None, hint)


def parse_deployment(problems: list[Problem], section: Section) -> str:
    """Return the value of ``deploymentId`` or its default, and add any error to ``problems``."""
    return _parse_text(problems, section, "deploymentId", DEFAULT_DEPLOYMENT, "leave the key out for default")


def _parse_text(problems: list[Problem], section: Section, key: str, default: str | None, hint: str) -> str:
    value = section.get(key)
    if value is None and default is not None and (key == "deploymentId" or key not in section):
        return default
    if value is None:
        problems.append(Problem((key,), f"{key} is missing", hint=hint))
    elif not isinstance(value, str) or not value.strip():
        problems.append(Problem((key,), f"{key} must not be blank", hint=hint))
    elif "\0" in value:
        problems.append(Problem((key,), f"{key} contains a NUL character", hint=hint))
    else:
        return value
    return ""


def _parse_ttl(problems: list[Problem], value: Json) -> Seconds:
    allowed = (f"a number of seconds from {MIN_TTL:g} to {MAX_TTL:.0f}",)
    hint = "use 15, or a little more than the longest outage of the mount that the leader should survive"
    # The range also rejects NaN and booleans.
    if isinstance(value, (int, float)) and MIN_TTL <= value <= MAX_TTL:
        return float(value)
    problems.append(Problem(("ttl",), f"ttl {value!r} is not usable", allowed=allowed, hint=hint))
    return DEFAULT_TTL


def parse_topology(problems: list[Problem], section: Section) -> Topology:
    """Return the value of ``topology`` or its default, and add any error to ``problems``."""
    value = section.get("topology", Topology.AUTO.value)
    try:
        return Topology(str(value))
    except ValueError:
        names = tuple(t.value for t in Topology)
        hint = "use auto, or shared where the mount table cannot tell"
        problems.append(Problem(("topology",), f"unknown topology {value!r}", allowed=names, hint=hint))
        return Topology.AUTO

"""Declares and parses the ``filesystem`` store's keys in the ``state`` section."""

from __future__ import annotations

from types import MappingProxyType
from typing import Final

from msgspec import Struct

from cronstable.api import InvalidSettings, JsonSchema, Problem, Section
from cronstable_fs.settings import DEFAULT_DEPLOYMENT, Topology, parse_deployment, parse_path, parse_topology

SCHEMAS: Final[MappingProxyType[str, JsonSchema]] = MappingProxyType(
    {
        "state.path": {
            "type": "string",
            "pattern": "\\S",
            "description": "A directory used only by cronstable, created with mode 0700.",
            "examples": ["/var/lib/cronstable"],
        },
        "state.topology": {
            "type": "string",
            "enum": [topology.value for topology in Topology],
            "default": Topology.AUTO.value,
            "description": "Whether other hosts share the directory; auto reads the mount table.",
        },
        "state.deploymentId": {
            "type": ["string", "null"],
            "description": "Keeps deployments that share a directory apart; null means default.",
            "examples": ["production"],
        },
    }
)


class StateSettings(Struct, frozen=True):
    """The parsed store settings. ``deployment`` is a namespace below the directory ``path``."""

    path: str
    deployment: str = DEFAULT_DEPLOYMENT
    topology: Topology = Topology.AUTO


def parse_state(section: Section) -> StateSettings:
    """Validate the section beyond its JSON Schema. Raise ``InvalidSettings`` with all problems."""
    problems: list[Problem] = []
    path = parse_path(problems, section, "name a directory that only cronstable writes to")
    deployment = parse_deployment(problems, section)
    topology = parse_topology(problems, section)
    if problems:
        raise InvalidSettings(problems)
    return StateSettings(path, deployment, topology)

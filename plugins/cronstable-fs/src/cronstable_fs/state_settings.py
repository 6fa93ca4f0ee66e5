"""Declares and parses the ``filesystem`` store's keys in the ``state`` section."""

from types import MappingProxyType
from typing import Final

from msgspec import Struct

from cronstable.api import JsonSchema, Section
from cronstable_fs.settings import DEFAULT_DEPLOYMENT, Topology, convert_section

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


class StateSettings(Struct, frozen=True, rename={"deployment": "deploymentId"}):
    """The parsed store settings. ``deployment`` is a namespace below the directory ``path``."""

    path: str
    deployment: str = DEFAULT_DEPLOYMENT
    topology: Topology = Topology.AUTO


def parse_state(section: Section) -> StateSettings:
    """Parse a section that matches its schema. Raise ``InvalidSettings`` with all problems."""
    return convert_section(section, StateSettings, "name a directory that only cronstable writes to")

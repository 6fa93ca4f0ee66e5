"""Parses the ``cluster.filesystem`` section."""

from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from msgspec import Struct, convert

from cronstable.api import Capability, InvalidSettings, Problem, Seconds, Section

CAPABILITIES = frozenset(
    {
        Capability.LEASE,
        Capability.FENCED,
        Capability.REBOOT_MARKS,
        Capability.OCCURRENCE_CLAIMS,
        Capability.LARGE_CLAIM_LOG,
    }
)

DEFAULT_DEPLOYMENT: Final = "default"


class Topology(StrEnum):
    """Whether other hosts share the directory. ``AUTO`` decides from the mount table."""

    AUTO = "auto"
    SINGLE_NODE = "single-node"
    SHARED = "shared"


class FilesystemSettings(Struct, frozen=True, rename={"election": "electionName", "deployment": "deploymentId"}):
    """The parsed ``cluster.filesystem`` section. ``deployment`` is a namespace below the directory ``path``."""

    path: str
    election: str = "cluster/leader"
    ttl: Seconds = 15.0
    deployment: str = DEFAULT_DEPLOYMENT
    topology: Topology = Topology.AUTO


def parse(section: Section) -> FilesystemSettings:
    """Parse a section that matches its schema. Raise ``InvalidSettings`` with all problems."""
    return convert_section(section, FilesystemSettings, "name a directory on a mount that every node shares")


def convert_section[T](section: Section, settings: type[T], path_hint: str) -> T:
    """Check the texts, which variables may have changed since the schema saw them, and convert the section."""
    given = {key: value for key, value in section.items() if value is not None}
    if problems := list(_check_texts(given, path_hint)):
        raise InvalidSettings(problems)
    return convert(given, settings)


def _check_texts(section: Section, path_hint: str) -> Iterator[Problem]:
    if "path" not in section:
        yield Problem(("path",), "path is missing", hint=path_hint)
    for key, hint in (
        ("path", path_hint),
        ("electionName", "leave the key out for cluster/leader"),
        ("deploymentId", "leave the key out for default"),
    ):
        if isinstance(text := section.get(key), str):
            if not text.strip():
                yield Problem((key,), f"{key} must not be blank", hint=hint)
            elif "\0" in text:
                yield Problem((key,), f"{key} contains a NUL character", hint=hint)

"""The hooks of the gossip plugin, which elects a leader peer to peer over mutual TLS."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import cast

from cronstable.api import (
    Capability,
    CliCommand,
    ConfigFragment,
    ElectionBackend,
    Json,
    JsonSchema,
    Problem,
    ServiceProvider,
    hookimpl,
)
from cronstable_gossip.settings import check_cluster, check_mesh, parse_mesh

_MESH = "cluster.observability"


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Declare the ``gossip`` backend. Its keys are directly under ``cluster``."""
    yield ElectionBackend(
        name="gossip",
        factory="cronstable_gossip.backend:make",
        capabilities=frozenset({Capability.SPREAD}),
    )


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Declare the keys ``listen``, ``tls``, ``peers``, ``interval`` and ``driftAfter`` of ``cluster``."""
    schemas = {path: schema for path, schema in _load_schemas().items() if path != _MESH}
    yield ConfigFragment(id="https://cronstable.dev/schema/gossip", schemas=schemas)


@hookimpl
def cronstable_services() -> Iterable[ServiceProvider]:
    """Declare ``cluster.observability``, which shares run summaries when another backend elects."""
    yield ServiceProvider(
        name="observability",
        section=_MESH,
        schema=_load_schemas()[_MESH],
        parse=parse_mesh,
        factory="cronstable_gossip.mesh:make",
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Check the required keys, addresses and member count of gossip or of the observability mesh."""
    section = config.get("cluster")
    if isinstance(section, dict):
        gossip = section.get("backend", "gossip") == "gossip"
        yield from check_cluster(section) if gossip else check_mesh(section)


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Declare the ``cronstable certs`` command."""
    yield CliCommand(
        name="certs",
        help="Make and renew the certificates of a gossip cluster.",
        target="cronstable_gossip.certs:certs",
    )


def _load_schemas() -> dict[str, JsonSchema]:
    text = Path(__file__).with_name("schema.json").read_text(encoding="utf-8")
    return cast("dict[str, JsonSchema]", json.loads(text))

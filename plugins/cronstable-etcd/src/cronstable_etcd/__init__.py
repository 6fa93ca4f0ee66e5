"""Hooks of the ``etcd`` election backend and state store. Each is imported only when it is configured."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import cast

from cronstable.api import Capability, ElectionBackend, Json, JsonSchema, Problem, StateStoreBackend, hookimpl
from cronstable_etcd.settings import find_advisories, parse, parse_state

CAPABILITIES = frozenset(
    {
        Capability.LEASE,
        Capability.FENCED,
        Capability.EXPIRES_ITSELF,
        Capability.KEEPS_NONCE,
        Capability.REBOOT_MARKS,
        Capability.OCCURRENCE_CLAIMS,
        Capability.LARGE_CLAIM_LOG,
    }
)


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``etcd`` election backend."""
    yield ElectionBackend(
        name="etcd",
        factory="cronstable_etcd.backend:make",
        schema=_load_schema("schema.json"),
        capabilities=CAPABILITIES,
        parse=parse,
    )


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Register the ``etcd`` state store."""
    yield StateStoreBackend(
        name="etcd", factory="cronstable_etcd.state:make", schema=_load_schema("state.schema.json"), parse=parse_state
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report advisories for valid but risky ``cluster.etcd`` settings."""
    cluster = config.get("cluster")
    if not isinstance(cluster, Mapping) or cluster.get("backend") != "etcd":
        return
    section = cluster.get("etcd")
    for problem in find_advisories(section if isinstance(section, Mapping) else {}):
        yield Problem(("cluster", "etcd", *problem.path), problem.message, problem.severity, hint=problem.hint)


def _load_schema(name: str) -> JsonSchema:
    text = Path(__file__).with_name(name).read_text(encoding="utf-8")
    return cast("JsonSchema", json.loads(text))

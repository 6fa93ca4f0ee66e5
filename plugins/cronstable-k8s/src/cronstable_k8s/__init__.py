"""Hooks of the ``kubernetes`` election backend. The backend is imported only when it is configured."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from cronstable.api import Capability, ElectionBackend, Json, Problem, Section, hookimpl

CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.REBOOT_MARKS, Capability.OCCURRENCE_CLAIMS})


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``kubernetes`` election backend."""
    yield ElectionBackend(
        name="kubernetes",
        factory="cronstable_k8s.backend:make",
        schema=json.loads(Path(__file__).with_name("schema.json").read_bytes()),
        capabilities=CAPABILITIES,
        parse=_parse,
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report advisories for valid but risky ``cluster.kubernetes`` settings."""
    cluster = config.get("cluster")
    if not isinstance(cluster, Mapping) or cluster.get("backend") != "kubernetes":
        return
    from cronstable_k8s.settings import find_advisories

    section = cluster.get("kubernetes")
    for problem in find_advisories(section if isinstance(section, Mapping) else {}):
        yield Problem(("cluster", "kubernetes", *problem.path), problem.message, problem.severity, hint=problem.hint)


def _parse(section: Section) -> object:
    from cronstable_k8s.settings import parse

    return parse(section)

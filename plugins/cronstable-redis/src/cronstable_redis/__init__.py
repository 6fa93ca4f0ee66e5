"""The hook of the ``redis`` election backend. Its parser and store are imported only when they are needed."""

from __future__ import annotations

from collections.abc import Iterable

from cronstable.api import Capability, ElectionBackend, Section, hookimpl
from cronstable_redis.schema import SCHEMA

CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.OCCURRENCE_CLAIMS, Capability.REBOOT_MARKS})


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register the ``redis`` election backend."""
    yield ElectionBackend(
        name="redis", factory="cronstable_redis.store:make", schema=SCHEMA, capabilities=CAPABILITIES, parse=_parse
    )


def _parse(section: Section) -> object:
    from cronstable_redis.settings import parse

    return parse(section)

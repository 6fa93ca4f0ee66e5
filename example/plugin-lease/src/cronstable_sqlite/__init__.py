"""The hook of the SQLite lease backend. The store is imported only for ``backend: sqlite``."""

from collections.abc import Iterable

from cronstable.api import Capability, ElectionBackend, hookimpl

CAPABILITIES = frozenset({Capability.LEASE, Capability.FENCED, Capability.OCCURRENCE_CLAIMS, Capability.REBOOT_MARKS})
SCHEMA = {
    "$id": "https://example.org/cronstable-sqlite/cluster.sqlite.json",
    "type": "object",
    "additionalProperties": False,
    "required": ["path"],
    "properties": {
        "path": {"type": "string", "minLength": 1, "description": "The SQLite file. It is created if missing."},
        "ttl": {"type": "number", "minimum": 3, "default": 15, "description": "The lease duration in seconds."},
    },
    "examples": [{"path": "/var/lib/cronstable/lease.db"}],
}


@hookimpl
def cronstable_election_backends() -> Iterable[ElectionBackend]:
    """Register ``sqlite`` as a value of ``cluster.backend``."""
    yield ElectionBackend(
        name="sqlite", factory="cronstable_sqlite.store:make", schema=SCHEMA, capabilities=CAPABILITIES
    )

"""The hook of the SQLite state store. The store is imported only for ``backend: sqlite``."""

from collections.abc import Iterable

from cronstable.api import StateStoreBackend, hookimpl

SCHEMA = {
    "$id": "https://example.org/cronstable-sqlite-state/state.sqlite.json",
    "type": "object",
    "additionalProperties": False,
    "required": ["path"],
    "properties": {
        "path": {"type": "string", "minLength": 1, "description": "The SQLite file. It is created if missing."},
    },
    "examples": [{"path": "/var/lib/cronstable/state.db"}],
}


@hookimpl
def cronstable_state_stores() -> Iterable[StateStoreBackend]:
    """Register ``sqlite`` as a value of ``state.backend``."""
    yield StateStoreBackend(name="sqlite", factory="cronstable_sqlite_state.store:make", schema=SCHEMA)

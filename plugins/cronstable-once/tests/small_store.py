"""A state store with only documents, in SQLite. It logs a warning and a library's message each time it opens."""

import asyncio
import logging
import sqlite3
import threading
import warnings

from cronstable.api import Document, StateStoreBackend, StoreInfo, Topology, hookimpl

THREADS = set()
"""The system's IDs of the threads that have opened a store."""
SCHEMA = {
    "$id": "urn:small",
    "type": "object",
    "additionalProperties": False,
    "properties": {"path": {"type": "string"}, "noisy": {"type": "boolean"}},
    "examples": [{"path": "state.db"}],
}


@hookimpl
def cronstable_state_stores():
    yield StateStoreBackend(name="small", schema=SCHEMA, factory="small_store:SmallStore")


class SmallStore:
    def __init__(self, settings, host):
        self._settings, self._host, self._database = settings, host, None

    async def open(self):
        THREADS.add(str(threading.get_native_id()))
        if self._settings.get("noisy"):
            self._host.log.warning("the store is small")
            logging.getLogger("library").error("a library's message")
            warnings.warn("a library's warning", stacklevel=1)
        self._database = sqlite3.connect(self._settings["path"], timeout=60, isolation_level=None)
        self._database.execute("CREATE TABLE IF NOT EXISTS documents (name PRIMARY KEY, data, version)")
        return StoreInfo("small", Topology.SINGLE_NODE, self._settings["path"])

    async def aclose(self):
        if self._database is not None:
            self._database.close()

    async def get(self, document):
        rows = self._database.execute("SELECT data, version FROM documents WHERE name = ?", [document]).fetchall()
        return Document(*rows[0]) if rows else None

    async def put(self, document, data, expect):
        await asyncio.get_running_loop().run_in_executor(None, int)  # as the lookup of a host name does
        values = [document, data, self._host.ids.token(), expect]
        if expect is None:
            done = self._database.execute("INSERT OR IGNORE INTO documents VALUES (?, ?, ?)", values[:3])
        else:
            statement = "UPDATE documents SET data = :data, version = :new WHERE name = :name AND version = :old"
            done = self._database.execute(statement, dict(zip(("name", "data", "new", "old"), values, strict=True)))
        return Document(data, values[2]) if done.rowcount else None

    async def documents(self, prefix=""):
        return sorted(
            name for (name,) in self._database.execute("SELECT name FROM documents") if name.startswith(prefix)
        )

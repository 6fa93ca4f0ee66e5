"""Streams, documents and leases in an SQLite file."""

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any

from cronstable.api import Document, Host, LeaseStore, StateStore, StoredRecord, StoreInfo, StoreUnavailable, Topology
from cronstable.leadership import CasStore, LeaseTiming

TIMEOUT = 5.0
# AUTOINCREMENT never reuses an ID, so IDs can serve as the names of records and the versions of documents.
# A quarantined record keeps its row. The name of its stream moves to the column `aside`.
TABLES = """
CREATE TABLE IF NOT EXISTS records (id INTEGER PRIMARY KEY AUTOINCREMENT, stream TEXT, aside TEXT, data BLOB);
CREATE INDEX IF NOT EXISTS records_by_stream ON records (stream);
CREATE TABLE IF NOT EXISTS documents (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, data BLOB);
CREATE TABLE IF NOT EXISTS leases (name TEXT, key TEXT, value BLOB, PRIMARY KEY (name, key));
"""


def make(settings: Mapping[str, str], host: Host) -> StateStore:
    return SqliteState(host, settings["path"])


class SqliteState:
    def __init__(self, host: Host, path: str) -> None:
        self.host, self._path = host, path

    async def open(self) -> StoreInfo:
        await self.transact(lambda db: db.executescript(TABLES))
        return StoreInfo("sqlite", Topology.SINGLE_NODE, self._path)

    async def aclose(self) -> None:
        """Do nothing, because each call closes its own connection."""

    async def append(self, stream: str, data: bytes) -> str:
        [(number,)] = await self._query("INSERT INTO records (stream, data) VALUES (?, ?) RETURNING id", stream, data)
        return format_name(number)

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        sql = "SELECT id, data FROM records WHERE stream = ? AND id > ? ORDER BY id DESC LIMIT ?"
        rows = await self._query(sql, stream, after or 0, -1 if limit is None else limit)
        return [StoredRecord(format_name(number), data) for number, data in reversed(rows)]

    async def trim(self, stream: str, keep: int) -> None:
        older = "SELECT id FROM records WHERE stream = ? ORDER BY id DESC LIMIT -1 OFFSET ?"
        await self._query(f"DELETE FROM records WHERE id IN ({older})", stream, keep)

    async def put_aside(self, stream: str, name: str) -> None:
        await self._query("UPDATE records SET aside = stream, stream = NULL WHERE stream = ? AND id = ?", stream, name)

    async def get(self, document: str) -> Document | None:
        rows = await self._query("SELECT data, CAST(id AS TEXT) FROM documents WHERE name = ?", document)
        return Document(*rows[0]) if rows else None

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        unchanged = "(SELECT id FROM documents WHERE name = ?) IS ?"
        sql = f"REPLACE INTO documents (name, data) SELECT ?, ? WHERE {unchanged} RETURNING id"
        rows = await self._query(sql, document, data, document, expect)
        return Document(data, str(rows[0][0])) if rows else None

    async def delete(self, document: str, expect: str) -> bool:
        return bool(await self._query("DELETE FROM documents WHERE name = ? AND id = ? RETURNING id", document, expect))

    async def streams(self, prefix: str = "") -> Sequence[str]:
        rows = await self._query("SELECT DISTINCT stream FROM records WHERE stream IS NOT NULL")
        return sorted(name for (name,) in rows if name.startswith(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        return sorted(name for (name,) in await self._query("SELECT name FROM documents") if name.startswith(prefix))

    def lease(self, name: str) -> LeaseStore:
        return SqliteLease(self, name)

    async def _query(self, sql: str, *values: object) -> list[Any]:
        return await self.transact(lambda db: db.execute(sql, values).fetchall())

    async def transact[T](self, step: Callable[[sqlite3.Connection], T]) -> T:
        """Run ``step`` in a thread, in one transaction."""

        def call() -> T:
            with closing(sqlite3.connect(self._path, timeout=TIMEOUT)) as db, db:
                return step(db)

        try:
            return await self.host.threads.run(call, timeout=TIMEOUT, lane=__name__)
        except (sqlite3.Error, OSError) as error:
            # After a timeout, the thread may still commit.
            raise StoreUnavailable(f"{self._path}: {error}", ambiguous=isinstance(error, TimeoutError)) from error


class SqliteLease(CasStore):
    def __init__(self, state: SqliteState, name: str) -> None:
        # The host passes a lease's own ttl to `acquire`.
        super().__init__(state.host, LeaseTiming.for_ttl(15))
        self._state, self._name = state, name

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        values = await self._state.transact(self._select)
        return {key: values[key] for key in keys if key in values}

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        def step(db: sqlite3.Connection) -> bool:
            db.execute("BEGIN IMMEDIATE")  # Lock before comparing.
            if self._select(db).get(key) != old:
                return False
            rows = [(self._name, *pair) for pair in {key: new, **also}.items()]
            db.executemany("REPLACE INTO leases VALUES (?, ?, ?)", rows)
            return True

        return await self._state.transact(step)

    def _select(self, db: sqlite3.Connection) -> dict[str, bytes]:
        return dict(db.execute("SELECT key, value FROM leases WHERE name = ? AND value IS NOT NULL", [self._name]))


def format_name(number: int) -> str:
    """Return the name of a record. The zeros make names sort as text."""
    return f"{number:019d}"

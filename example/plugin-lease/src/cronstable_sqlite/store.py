"""A lease, claims and @reboot marks in one SQLite table."""

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing

from cronstable.api import ElectionContext, Host
from cronstable.leadership import CasBackend, CasStore, LeaseTiming


def make(context: ElectionContext, host: Host) -> CasBackend:
    assert isinstance(context.settings, Mapping)
    path, timing = context.settings["path"], LeaseTiming.for_ttl(context.settings["ttl"], context.connect_timeout)
    return CasBackend(SqliteStore(host, timing, path), context, lease_fields=[("path", path)])


class SqliteStore(CasStore):
    errors = (sqlite3.Error,)

    def __init__(self, host: Host, timing: LeaseTiming, path: str) -> None:
        super().__init__(host, timing)
        self._path = path

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        return await self._transact(lambda db: select(db, keys))

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        def step(db: sqlite3.Connection) -> bool:
            db.execute("BEGIN IMMEDIATE")  # Lock before comparing.
            if select(db, [key]).get(key) != old:
                return False
            db.executemany("REPLACE INTO kv VALUES (?, ?)", {key: new, **also}.items())
            db.execute("DELETE FROM kv WHERE value IS NULL")
            return True

        return await self._transact(step)

    async def _transact[T](self, step: Callable[[sqlite3.Connection], T]) -> T:
        def call() -> T:
            # Each call has its own connection, so it shares nothing with a call that hangs.
            with closing(sqlite3.connect(self._path, timeout=self.timing.op_timeout)) as db, db:
                db.execute("CREATE TABLE IF NOT EXISTS kv (key TEXT PRIMARY KEY, value BLOB)")
                return step(db)

        return await self.run_blocking(call)


def select(db: sqlite3.Connection, keys: Sequence[str]) -> dict[str, bytes]:
    return dict(db.execute(f"SELECT key, CAST(value AS BLOB) FROM kv WHERE key IN ({','.join('?' * len(keys))})", keys))

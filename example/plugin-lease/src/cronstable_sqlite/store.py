"""A lease store in which each operation is one SQLite transaction on one row."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from cronstable.api import (
    ElectionContext,
    Grant,
    Held,
    Holder,
    Host,
    LeaseRecord,
    Observation,
    Seconds,
    Seen,
    StoreUnavailable,
    Unreadable,
    Vacant,
)
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable_sqlite import CAPABILITIES

T = TypeVar("T")

# A fence must never repeat. AUTOINCREMENT remembers the highest one if rows are deleted. Starting from the Unix time
# keeps fences growing if the whole file is deleted.
NEXT_FENCE = "INSERT INTO term SELECT max(?, 1 + ifnull((SELECT seq FROM sqlite_sequence WHERE name = 'term'), 0))"
TABLES = """
CREATE TABLE IF NOT EXISTS term (fence INTEGER PRIMARY KEY AUTOINCREMENT);
CREATE TABLE IF NOT EXISTS lease (only INTEGER PRIMARY KEY CHECK (only = 1),
    holder TEXT, fence INTEGER, nonce TEXT, ttl REAL, expires REAL, returned TEXT);
"""


def make(context: ElectionContext, host: Host) -> LeaseBackend:
    """Create the store and wrap it in the host's lease driver."""
    settings = context.settings
    assert isinstance(settings, Mapping)
    timing = LeaseTiming.for_ttl(float(settings.get("ttl", 15)), context.connect_timeout)
    store = SqliteLeaseStore(host, str(settings["path"]), timing.op_timeout)
    return LeaseBackend(
        store, context, host, timing=timing, capabilities=CAPABILITIES, lease_fields=(("path", store.path),)
    )


class SqliteLeaseStore:
    """A ``LeaseStore`` whose calls time out after ``op_timeout`` seconds."""

    def __init__(self, host: Host, path: str, op_timeout: Seconds) -> None:
        self._host, self.path, self._op_timeout = host, path, op_timeout

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """Take the lease if it is free, or if the record ``over`` is unchanged."""

        def step(db: sqlite3.Connection) -> Observation:
            current = read_lease(db)
            free = isinstance(current, Vacant) and over is None
            dead = isinstance(current, Seen) and over is not None and current.record.mark == over.record.mark
            if not (free or dead):
                return current
            wall = self._host.clock.now().wall
            fence = db.execute(NEXT_FENCE, (int(wall),)).lastrowid or 0
            return write_lease(db, Grant(me, fence, nonce, ttl, wall + ttl))

        return await self._transact(step)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """Extend the lease if the grant still owns it."""

        def step(db: sqlite3.Connection) -> Observation:
            current = read_lease(db)
            if not isinstance(current, Seen) or not grant.owns(current.record):
                return current
            expires = self._host.clock.now().wall + grant.ttl
            return write_lease(db, Grant(grant.holder, grant.fence, nonce, grant.ttl, expires))

        return await self._transact(step)

    async def observe(self) -> Observation:
        """Read the current lease."""
        return await self._transact(read_lease)

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Free the lease if the grant still owns it. Keep the row, so that the next holder finds the run IDs."""

        def step(db: sqlite3.Connection) -> None:
            current = read_lease(db)
            if isinstance(current, Seen) and grant.owns(current.record):
                db.execute("UPDATE lease SET holder = NULL, returned = ?", (json.dumps(list(returned)),))

        await self._transact(step)

    async def _transact(self, step: Callable[[sqlite3.Connection], T]) -> T:
        """Run ``step`` in a thread, inside a write transaction. Raise ``StoreUnavailable`` on failure."""

        def call() -> T:
            # Each call has its own connection, so nothing is cached or shared with a call that hangs.
            db = sqlite3.connect(self.path, timeout=self._op_timeout, isolation_level=None)
            with contextlib.closing(db):
                db.executescript(TABLES)
                db.execute("BEGIN IMMEDIATE")
                result = step(db)
                db.execute("COMMIT")
                return result

        try:
            return await self._host.threads.run(call, timeout=self._op_timeout, lane="cronstable-sqlite")
        except TimeoutError:
            # The thread may still commit, so the outcome is unknown.
            raise StoreUnavailable(f"{self.path}: no answer in time", ambiguous=True) from None
        except sqlite3.Error as error:
            raise StoreUnavailable(f"{self.path}: {error}") from error


def read_lease(db: sqlite3.Connection) -> Seen | Vacant | Unreadable:
    """Read the lease row as an observation."""
    row = db.execute("SELECT holder, fence, nonce, ttl, expires, returned FROM lease").fetchone()
    if row is None:
        return Vacant()
    holder, fence, nonce, ttl, expires, returned = row
    try:
        if holder is None:
            return Vacant(int(fence), tuple(json.loads(returned)))
        # Every write has a new nonce, so fence and nonce identify this version of the row.
        mark = f"{int(fence)} {nonce}"
        return Seen(LeaseRecord(Holder.parse(holder), int(fence), nonce, float(ttl), float(expires), mark))
    except (TypeError, ValueError) as error:
        return Unreadable(f"the row is not a lease: {error}")


def write_lease(db: sqlite3.Connection, grant: Grant) -> Held:
    """Store the grant as the current lease."""
    values = (str(grant.holder), grant.fence, grant.nonce, grant.ttl, grant.expires_at)
    db.execute("REPLACE INTO lease VALUES (1, ?, ?, ?, ?, ?, '[]')", values)
    return Held(grant)

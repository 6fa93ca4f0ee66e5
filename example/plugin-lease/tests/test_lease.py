"""Runs the contract kit against the SQLite lease store."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from cronstable_sqlite import CAPABILITIES
from cronstable_sqlite.store import SqliteLeaseStore

from cronstable.api import Holder, LeaseRecord, LeaseStore
from cronstable.testing.clock import VirtualClock
from cronstable.testing.election_contract import ElectionContract, LeaseWorld
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import LeaseHarness, LeaseStoreContract


class SqliteHarness:
    """Opens the store under test, and inspects or damages its file with plain SQL."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory / "store"
        self._directory.mkdir()
        self._file = self._directory / "lease.db"
        self._host = FakeHost(VirtualClock())

    def store(self) -> LeaseStore:
        """Return a new handle, as another process would open it."""
        return SqliteLeaseStore(self._host, str(self._file), op_timeout=5.0)

    async def record(self) -> LeaseRecord | None:
        """Return the stored lease, or None if it is free."""
        rows = self._execute("SELECT holder, fence, nonce, ttl FROM lease WHERE holder IS NOT NULL")
        return next((LeaseRecord(Holder.parse(h), int(f), n, float(t)) for h, f, n, t in rows), None)

    async def delete(self) -> None:
        """Delete the lease row."""
        self._execute("DELETE FROM lease")

    async def garble(self) -> None:
        """Corrupt the lease row."""
        self._execute("UPDATE lease SET fence = 'seven', ttl = 'soon'")

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        """Hide the directory temporarily, as if its disk had failed."""
        away = self._directory.with_name("away")
        self._directory.rename(away)
        try:
            yield
        finally:
            away.rename(self._directory)

    def _execute(self, statement: str) -> list[tuple[str, int, str, float]]:
        if not self._file.exists():
            return []
        with contextlib.closing(sqlite3.connect(self._file, isolation_level=None)) as db:
            return db.execute(statement).fetchall()


class TestSqliteLease(LeaseStoreContract):
    """The whole contract, on a fresh file for each test."""

    @pytest.fixture
    def door(self, tmp_path: Path) -> LeaseHarness:
        return SqliteHarness(tmp_path)


class TestSqliteElection(ElectionContract):
    """Elections through this store in virtual time, with nodes that die, hang and return."""

    @pytest.fixture
    def make_world(self, tmp_path: Path) -> Callable[[], LeaseWorld]:
        file = str(tmp_path / "lease.db")
        return lambda: LeaseWorld(lambda host: SqliteLeaseStore(host, file, op_timeout=5.0), capabilities=CAPABILITIES)

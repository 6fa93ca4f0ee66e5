"""Runs the contract kit against the SQLite state store and its leases."""

import sqlite3
from contextlib import asynccontextmanager, closing
from itertools import count

import pytest
from cronstable_sqlite_state.store import SqliteState

from cronstable.testing import CasHarness, FakeHost, LeaseStoreContract, StateStoreContract, VirtualClock


class Harness:
    def __init__(self, directory):
        self.directory, self.path, self.clock = directory, str(directory / "state.db"), VirtualClock()
        self.numbers = count()

    def store(self):
        # Hosts with the same name would draw the same IDs.
        return SqliteState(FakeHost(self.clock, f"node-{next(self.numbers)}"), self.path)

    def step_clock(self, seconds):
        self.clock.step_wall(seconds)

    async def aside(self):
        with closing(sqlite3.connect(self.path)) as db:
            return [data for (data,) in db.execute("SELECT data FROM records WHERE aside IS NOT NULL")]

    @asynccontextmanager
    async def outage(self):
        """Hide the directory, as if its disk had failed."""
        away = self.directory.rename(self.directory.with_suffix(".away"))
        yield
        away.rename(self.directory)


class TestState(StateStoreContract):
    @pytest.fixture
    def harness(self, memory_path):
        return Harness(memory_path)


class TestLease(LeaseStoreContract):
    @pytest.fixture
    async def harness(self, memory_path):
        state = Harness(memory_path)
        await state.store().open()
        harness = CasHarness(lambda host: SqliteState(host, state.path).lease("l"))
        harness.outage = state.outage
        return harness

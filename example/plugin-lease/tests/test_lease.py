"""Runs the contract kit against the SQLite store."""

from contextlib import asynccontextmanager

import pytest
from cronstable_sqlite import CAPABILITIES
from cronstable_sqlite.store import SqliteStore

from cronstable.leadership import LeaseTiming
from cronstable.testing import (
    CasHarness,
    ClaimFaultContract,
    ClaimLogContract,
    ElectionContract,
    LeaseFaultContract,
    LeaseStoreContract,
    LeaseWorld,
    Level,
    RebootMarksContract,
    certify,
)


@pytest.fixture
def make_store(memory_path):
    return lambda host: SqliteStore(host, LeaseTiming.for_ttl(15), str(memory_path / "lease.db"))


@pytest.fixture
def harness(make_store, memory_path):
    class Harness(CasHarness):
        @asynccontextmanager
        async def outage(self):
            """Hide the directory, as if its disk had failed."""
            away = memory_path.rename(memory_path.with_suffix(".away"))
            yield
            away.rename(memory_path)

    return Harness(make_store)


@pytest.fixture
def make_world(make_store):
    return lambda: LeaseWorld(make_store, capabilities=CAPABILITIES)


class TestLease(LeaseStoreContract): ...


class TestElection(ElectionContract): ...


class TestClaims(ClaimLogContract): ...


class TestMarks(RebootMarksContract): ...


class TestLeaseFaults(LeaseFaultContract): ...


class TestClaimFaults(ClaimFaultContract): ...


def test_certification_level():
    certificate = certify(__name__, capabilities=CAPABILITIES)
    assert certificate.level is Level.FAULTS, str(certificate)

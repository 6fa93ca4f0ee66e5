"""Runs the contract kit against a real server, whose clock the tests can step."""

import time
from pathlib import Path

import pytest
from cronstable_postgres import CAPABILITIES
from cronstable_postgres.database import Database
from cronstable_postgres.election import PostgresStore
from cronstable_postgres.layout import render_tables
from cronstable_postgres.settings import parse
from cronstable_postgres.state import PostgresStateStore

from cronstable.leadership import LeaseTiming
from cronstable.testing.batch_contract import BatchContract
from cronstable.testing.bulk_contract import BulkContract
from cronstable.testing.cas import CasServerHarness
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.clock import VirtualClock
from cronstable.testing.election_contract import ElectionContract, LeaseWorld
from cronstable.testing.fault_contract import ClaimFaultContract, LeaseFaultContract
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.levels import Level, certify
from cronstable.testing.marks_contract import RebootMarksContract
from cronstable.testing.proxy import TcpProxy
from cronstable.testing.state_contract import StateStoreContract

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def server(make_server):
    library = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
    if library is None:
        pytest.skip("libfaketime is not installed: apt-get install libfaketime")
    # The plugin must override this isolation level, or concurrent swaps fail with errors.
    with make_server(default_transaction_isolation="serializable") as server:
        server.write_file("clock", "+0")
        clock = str(server.directory / "clock")
        server.start(
            LD_PRELOAD=str(library), FAKETIME_TIMESTAMP_FILE=clock, FAKETIME_NO_CACHE="1", DONT_FAKE_MONOTONIC="1"
        )
        server.query(render_tables(None, create_schema=False))
        yield server


def step_server_clock(server, seconds):
    clock = server.directory / "clock"
    offset = int(clock.read_text()) + round(seconds)
    server.write_file("next-clock", f"{offset:+d}")
    clock.with_name("next-clock").replace(clock)
    assert server.query("SELECT extract(epoch FROM now())::float8")[0][0] == pytest.approx(time.time() + offset, abs=30)


def make_settings(port, namespace):
    return parse({"url": f"postgresql://postgres@127.0.0.1:{port}/postgres?sslmode=disable", "namespace": namespace})


def make_store(host, port, namespace):
    return PostgresStore(host, LeaseTiming.for_ttl(15), Database(make_settings(port, namespace), host))


@pytest.fixture
def harness(server, namespace):
    class Harness(CasServerHarness):
        def step_clock(self, seconds):
            step_server_clock(server, seconds)

    with TcpProxy(server.port) as proxy:
        yield Harness(lambda host: make_store(host, proxy.port, namespace), proxy)


@pytest.fixture
def make_world(server, namespace):
    class World(LeaseWorld):
        def step_clock(self, seconds):
            step_server_clock(server, seconds)

    return lambda: World(lambda host: make_store(host, server.port, namespace), capabilities=CAPABILITIES, real_io=True)


class TestLease(LeaseStoreContract):
    backend_name = "postgres"


class TestElection(ElectionContract): ...


class TestClaims(ClaimLogContract): ...


class TestMarks(RebootMarksContract): ...


class TestLeaseFaults(LeaseFaultContract): ...


class TestClaimFaults(ClaimFaultContract): ...


def test_certification_level():
    certificate = certify(__name__, capabilities=CAPABILITIES)
    assert certificate.level is Level.FAULTS, str(certificate)


class StateHarness:
    def __init__(self, server, proxy, namespace):
        self._server = server
        self._settings = make_settings(proxy.port, namespace)
        self._clock = VirtualClock(time=time.monotonic)
        self.outage, self.cut_connection = proxy.outage, proxy.cut
        self.stores = []

    def store(self):
        self.stores.append(PostgresStateStore(self._settings, FakeHost(self._clock, f"node-{len(self.stores)}")))
        return self.stores[-1]

    def step_clock(self, seconds):
        self._clock.step_wall(seconds)
        step_server_clock(self._server, seconds)

    async def aside(self):
        statement = "SELECT data FROM cronstable_quarantine WHERE namespace = %s"
        return [data for (data,) in self._server.query(statement, self._settings.namespace)]


class TestState(StateStoreContract, BatchContract, BulkContract):
    backend_name = "postgres"

    @pytest.fixture(params=["direct", "pgbouncer"])
    def port(self, request, server):
        return server.port if request.param == "direct" else request.getfixturevalue("pgbouncer")

    @pytest.fixture
    async def harness(self, server, port, namespace):
        with TcpProxy(port) as proxy:
            harness = StateHarness(server, proxy, namespace)
            yield harness
            for store in harness.stores:
                await store.aclose()

"""Runs the contract kit against a real Consul."""

from dataclasses import replace

import pytest
from cronstable_consul import CAPABILITIES

from cronstable.testing.cas import CasServerHarness
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.election_contract import ElectionContract, LeaseWorld
from cronstable.testing.fault_contract import ClaimFaultContract, LeaseFaultContract
from cronstable.testing.lease_contract import LeaseStoreContract
from cronstable.testing.levels import Level, certify
from cronstable.testing.marks_contract import RebootMarksContract
from cronstable.testing.proxy import TcpProxy

pytestmark = pytest.mark.integration


@pytest.fixture
def harness(server, make_store):
    with TcpProxy(server.port) as proxy:
        yield CasServerHarness(lambda host: make_store(host, url=f"http://127.0.0.1:{proxy.port}"), proxy)


@pytest.fixture
def make_world(server, make_store):
    def make():
        world = LeaseWorld(
            lambda host: make_store(host, url=server.url), ttl=9, capabilities=CAPABILITIES, real_io=True
        )
        world.timing = replace(world.timing, poll=0.75)  # Each poll is a real request.
        return world

    return make


class TestLease(LeaseStoreContract):
    backend_name = "consul"


class TestElection(ElectionContract): ...


class TestClaims(ClaimLogContract): ...


class TestMarks(RebootMarksContract): ...


class TestLeaseFaults(LeaseFaultContract): ...


class TestClaimFaults(ClaimFaultContract): ...


def test_certification_level():
    certificate = certify(__name__, capabilities=CAPABILITIES)
    assert certificate.level is Level.FAULTS, str(certificate)

"""The host's lease driver passes the election contract, and the contract catches broken elections."""

from dataclasses import replace

import pytest

from cronstable.model.cluster_view import ClusterView
from cronstable.plugin.contract.election import Election, Observable
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.system import Started
from cronstable.testing.election_contract import ElectionContract, ElectionWorld, LeaseWorld, MakeWorld
from cronstable.testing.host import FakeHost
from cronstable.testing.kit import violations
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore
from cronstable.testing.planted import GivesAHeldLeaseAway, ObservesFromMemory, RenewsAnything


def memory_world(kind: type[MemoryLeaseStore] = MemoryLeaseStore, ttl: float = 15.0, wall: bool = True) -> MakeWorld:
    def make() -> ElectionWorld:
        lease = MemoryLease()
        return LeaseWorld(lambda host: kind(lease, clock=host.clock if wall else None), ttl=ttl)

    return make


@pytest.mark.slow
class TestLeaseBackend(ElectionContract):
    @pytest.fixture(params=[(15.0, True), (15.0, False), (3.0, True)], ids=["wall expiry", "no expiry", "shortest ttl"])
    def make_world(self, request: pytest.FixtureRequest) -> MakeWorld:
        ttl, wall = request.param
        return memory_world(ttl=ttl, wall=wall)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [GivesAHeldLeaseAway, ObservesFromMemory, RenewsAnything])
def test_the_contract_catches_an_election_over_a_broken_store(kind: type[MemoryLeaseStore]) -> None:
    assert violations(ElectionContract, lambda: memory_world(kind))


class DeadlineIgnoringElection:
    """A faulty election that keeps leading after its deadline."""

    def __init__(self, inner: Election) -> None:
        self._inner = inner
        self._won = False

    def view(self) -> ClusterView:
        view = self._inner.view()
        self._won = view.is_leader or (self._won and view.leader in (None, view.node_name))
        return replace(view, is_leader=self._won)

    async def run(self, host: Host, *, task_status: Started) -> None:
        await self._inner.run(host, task_status=task_status)

    async def wait_change(self) -> None:
        assert isinstance(self._inner, Observable)
        await self._inner.wait_change()


class DeadlineIgnoringWorld(LeaseWorld):
    def election(self, host: FakeHost) -> Election:
        return DeadlineIgnoringElection(super().election(host))


@pytest.mark.slow
def test_the_contract_catches_a_driver_without_deadlines() -> None:
    def make() -> ElectionWorld:
        lease = MemoryLease()
        return DeadlineIgnoringWorld(lambda host: MemoryLeaseStore(lease, clock=host.clock))

    assert "test_a_leader_that_was_suspended_does_not_lead_on_waking" in violations(ElectionContract, lambda: make)

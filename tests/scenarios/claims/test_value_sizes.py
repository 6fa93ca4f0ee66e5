"""Tests the sizes that a ``CasStore`` must hold: the kit demands them, and a busy cluster stays within them."""

from collections import Counter

import anyio
import pytest

from cronstable.leadership import CasBackend, CasStore, LeaseTiming
from cronstable.testing.cas import CasHarness
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.clock import run_virtual
from tests.daemons import REPORT, Fleet, Node, virtual

LARGEST_RECORD, LARGEST_VALUE = 96 * 1024, 256 * 1024


class Store(CasStore):
    """A store in ``data`` that passes each new value through ``write``."""

    def __init__(self, host, data, write):
        super().__init__(host, LeaseTiming.for_ttl(5))
        self.data, self.write = data, write

    async def get(self, keys):
        await anyio.lowlevel.checkpoint()
        return {key: self.data[key] for key in keys if self.data.get(key) is not None}

    async def swap(self, key, old, new, also):
        await anyio.lowlevel.checkpoint()
        if self.data.get(key) != old:
            return False
        self.data |= {name: value and self.write(name, value) for name, value in {key: new, **also}.items()}
        return True


def run_kit(record_size, value_size):
    def truncate(key, value):
        return value[: record_size if key.startswith("log/") else value_size]

    data = {}
    harness = CasHarness(lambda host: Store(host, data, truncate))
    run_virtual(lambda: ClaimLogContract().test_a_cas_store_holds_the_largest_values(harness))


def test_the_kit_demands_exactly_the_documented_sizes():
    run_kit(LARGEST_RECORD, LARGEST_VALUE)
    for sizes in (LARGEST_RECORD - 1, LARGEST_VALUE), (LARGEST_RECORD, LARGEST_VALUE - 1):
        with pytest.raises(AssertionError):
            run_kit(*sizes)


@pytest.mark.slow
@virtual
async def test_1000_jobs_with_names_of_100_bytes_fit_through_a_reload_and_a_handover():
    data, sizes = {}, Counter()

    def measure(key, value):
        kind = key.partition("/")[0]
        sizes[kind] = max(sizes[kind], len(value))
        return value

    class CasNode(Node):
        def make_election(self, config, context, host):
            return CasBackend(Store(host, data, measure), context)

    jobs = [{"name": f"{number:x>100}", "command": "true", "schedule": "30 * * * *"} for number in range(1000)]
    fleet = Fleet(*jobs, election="claims", lasts=10, defaults={"concurrencyPolicy": "Forbid", "onFailure": REPORT})
    fleet.node_class, fleet.failing, fleet.at = CasNode, {job["name"] for job in jobs}, fleet.at - 20
    async with fleet.running():
        leader = await fleet.start("a", wait=15)
        await leader.reload(*({**job, "schedule": "0 * * * *"} for job in jobs))
        await fleet.wait_until(3)
        await leader.stop()
        await fleet.start("b", wait=10)
    assert len(fleet.starts) == 1000
    assert sizes["log"] <= LARGEST_RECORD
    assert 64 * 1024 < max(sizes.values()) <= LARGEST_VALUE

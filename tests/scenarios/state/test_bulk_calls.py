"""The recovery from an outage costs a store call for many jobs, and has the same results as with single calls."""

from collections import Counter

import pytest

from cronstable.api import Topology, template_variables
from tests.daemons import DUE, REPORT, StateStore, virtual
from tests.setups import ClientNode, Guide
from tests.terminal import type_in

NAMES = [f"job-{number:03}" for number in range(200)]
ALERT = {"groupInterval": 5, **REPORT}
JOB = {"command": "true", "schedule": "0 8 * * *", "startingDeadlineSeconds": 5, "alert": ALERT}


class BulkStore(StateStore):
    async def read_many(self, limits):
        await self.node.reach_state("read_many")
        return {stream: await self.inner.read(stream, limit=limit) for stream, limit in limits.items()}

    async def get_many(self, documents):
        await self.node.reach_state("get_many")
        return {name: await self.inner.get(name) for name in documents}

    async def put_many(self, updates):
        await self.node.reach_state("put_many")
        return {name: written for name, update in updates.items() if (written := await self.inner.put(name, *update))}

    async def append_many(self, records):
        await self.node.reach_state("append_many")
        return {stream: await self.inner.append(stream, data) for stream, data in records.items()}

    async def trim_many(self, keep):
        await self.node.reach_state("trim_many")
        for stream, count in keep.items():
            await self.inner.trim(stream, count)
        return keep.keys()


class BulkNode(ClientNode):
    def make_store(self, config, host):
        return BulkStore(self, self.fleet.state_server.contents, Topology.SHARED)

    async def reach_state(self, *call):
        await self.clock.sleep(0.001)  # Calls overlap only if they take time.
        await super().reach_state(*call)


def count_calls(site):
    """Return the calls by operation since the last count."""
    calls = Counter(operation for _, operation, *_ in site.state_calls)
    site.state_calls.clear()
    return calls


@pytest.mark.parametrize("node_class", [BulkNode, ClientNode])
@virtual
async def test_each_miss_has_its_row_its_alert_and_its_repair(node_class):
    site = Guide(*({"name": name, **JOB} for name in NAMES), at=DUE - 30)
    site.node_class = node_class
    async with site.running():
        node = await site.start()
        await site.wait_until(-10)
        await node.stop()
        await site.wait_until(30)
        count_calls(site)
        node = await site.start()
        await site.wait_until(59)
        recovery = count_calls(site)
        audit = await type_in(node, "audit --to-repair")
        audit_calls = count_calls(site)

        assert audit.text.splitlines()[-1] == f"{len(NAMES)} to repair"
        assert sorted(job for each in site.messages for job in template_variables(each)["jobs"]) == NAMES
        assert [len(await node.host.runs(name, 9)) for name in NAMES] == [1] * len(NAMES)
        if node_class is BulkNode:
            # Single calls would be 15 for each job. A start itself makes about 50.
            assert recovery.total() < 1.5 * len(NAMES), recovery
            assert audit_calls.total() < len(NAMES) / 3, audit_calls

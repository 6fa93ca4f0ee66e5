"""Very many waiting attempts: they fit a Kubernetes Lease, and cost no calls to a store."""

import inspect
import json
import math
import runpy
import string
from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random

import anyio
import pytest
from cronstable_k8s import CAPABILITIES, claim_log, record
from cronstable_k8s.backend import KubernetesElection
from cronstable_k8s.settings import parse
from msgspec import structs

from cronstable.api import Capability
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.testing.memory import MemoryLeaseStore
from tests.daemons import DUE, Fleet, Node, virtual

KUBERNETES = runpy.run_path(str(Path(__file__).parents[3] / "plugins/cronstable-k8s/tests/conftest.py"))
KUBECONFIG = {
    "current-context": "c",
    "contexts": [{"name": "c", "context": {"cluster": "c", "namespace": "default"}}],
    "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:8001"}}],
}


def describe(name, minute=1, second=0, **keys):
    return {"name": name, "command": "true", "schedule": f"{second} {minute} * * * * *", **keys}


class BlockedFleet(Fleet):
    """A fleet whose pool is full from ``DUE`` on."""

    def __init__(self, *jobs, **keys):
        blocker = describe("blocker", 0, pool="only")
        super().__init__(blocker, *jobs, election="claims", at=DUE - 30, pools={"only": {"limit": 1}}, **keys)

    def script(self, process):
        if process.job.startswith("blocker"):
            process.lasts = math.inf


class KubernetesNode(Node):
    """A daemon that elects through the Kubernetes plugin, on the plugin's stand-in for an apiserver."""

    def load(self):
        result = super().load()
        cluster = result.config.cluster
        backend = replace(cluster.backend, capabilities=CAPABILITIES)
        result.config = structs.replace(result.config, cluster=structs.replace(cluster, backend=backend))
        return result

    def make_election(self, config, context, host):
        connection = KUBERNETES["Connection"](self.fleet.server)
        self.request, self.stream = connection.request, connection.stream
        path = self.fleet.directory / "kubeconfig"
        path.write_text(json.dumps(KUBECONFIG))
        return KubernetesElection(context, host, parse({"kubeconfig": str(path), "clientLibrary": "http"}))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("length", "expected"),
    [pytest.param(4, range(2000, 2800), marks=pytest.mark.release), (60, range(600, 1000))],
    ids=["most", "longest"],
)
@virtual
async def test_the_limit_of_waiting_attempts_fits_a_kubernetes_lease(length, expected):
    random = Random(length)

    def draw_name(length):
        return "".join(random.choices(string.ascii_letters + string.digits, k=length))

    def read_log():
        return claim_log.decode(fleet.server.lease()["metadata"]["annotations"][record.CLAIMS])[0]

    def list_waiting(node):
        return sorted(node.snapshot().waiting)

    # The results of these parents exceed their room in the log.
    parents = [describe(draw_name(60), 0) for _ in range(600)]
    children = [describe(f"child-{n}", 59, after=[each["name"] for each in parents[n::6]]) for n in range(6)]
    names = list(dict.fromkeys(f"j{draw_name(length)}" for _ in range(max(expected) + 5)))
    other = describe("other", 1, 2, after=["blocker-2"])
    tick = {"name": "tick", "command": "true", "schedule": "*/2 * * * * * *"}
    pooled = (describe(name, pool="only") for name in names)
    fleet = BlockedFleet(*parents, *children, tick, describe("blocker-2", 0), other, *pooled)
    fleet.node_class = KubernetesNode
    async with fleet.running():
        fleet.server = KUBERNETES["STAND_IN"].ApiServer(lambda: fleet.clock.now().wall)
        first = await fleet.start("a")
        await fleet.wait_until(65)
        waiting, newest = list_waiting(first), read_log().last
        refused = {name: first.get_rows(name) for name in set(names).difference(waiting)}
        assert len(waiting) in expected
        assert "other" in waiting, "the full pool has taken the capacity of a job that has no part in it"
        assert {row.skip_reason for (row,) in refused.values()} == {"too-many-waiting"}

        await fleet.wait_until(400)
        assert read_log().first > newest, "the records that first listed the waits have not been trimmed"
        second = await fleet.start("b")
        first.request_stop()
        await fleet.wait_until(421)
        assert list_waiting(second) == waiting
        late = {start.at - DUE: start.when - start.at for start in fleet.starts if start.job == "tick"}
        assert [at for at in range(0, 421, 2) if late.get(at, math.inf) > 1] == []
        assert not first.logged("no room") + second.logged("no room")


class CountingStore(MemoryLeaseStore):
    def __getattribute__(self, name):
        if inspect.iscoroutinefunction(getattr(MemoryLeaseStore, name, None)):
            self.calls[name] += 1
        return super().__getattribute__(name)


class CountingNode(Node):
    def make_election(self, config, context, host):
        store = CountingStore(self.fleet.lease, clock=self.fleet.clock)
        store.calls = self.fleet.calls
        capabilities = frozenset({Capability.OCCURRENCE_CLAIMS})
        return LeaseBackend(store, context, host, timing=LeaseTiming.for_ttl(15), capabilities=capabilities)


@pytest.mark.slow
@virtual
async def test_a_thousand_waiting_attempts_cost_no_more_calls_than_one():
    needs = ({"pool": "only"}, {"after": ["blocker"]})

    async def count_calls(due):
        fleet = BlockedFleet(*(describe(f"job-{n}", **needs[n % 2]) for n in range(due)), state="shared")
        fleet.node_class, fleet.calls = CountingNode, Counter()
        async with fleet.running():
            leader, _ = await fleet.start("a"), await fleet.start("b")
            await fleet.wait_until(65)
            fleet.calls.clear()
            fleet.state_calls.clear()
            await anyio.sleep(130)
            assert len(leader.snapshot().waiting) == due
            calls = fleet.calls + Counter(f"state {operation}" for _, operation, *_ in fleet.state_calls)
            calls["state trim"] = await count_trims(fleet)
            return calls

    async def count_trims(fleet):
        """A trim follows every 32 appends, so the count begins right after one."""
        fleet.state_calls.clear()
        for _ in range(100):
            await anyio.sleep(5)
            if any(call[:2] == ("a", "trim") for call in fleet.state_calls):
                break
        fleet.state_calls.clear()
        await anyio.sleep(130)
        return sum(call[1] == "trim" for call in fleet.state_calls)

    one, thousand = await count_calls(1), await count_calls(1000)
    assert {"renew", "entries"} <= set(one)
    assert thousand - one == Counter()

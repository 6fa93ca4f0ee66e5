"""The contracts of lease, @reboot marks and claim log, over the model and a real etcd; elections in virtual time."""

import base64
import copy
import itertools
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest
from cronstable_etcd import CAPABILITIES
from cronstable_etcd.backend import make
from cronstable_etcd.gateway import Credentials
from cronstable_etcd.settings import parse

from cronstable.api import Election, LeaseRecord, LeaseStore, SecretSource
from cronstable.testing.claims_contract import ClaimLogContract
from cronstable.testing.election_contract import ElectionContract, LeaseWorld
from cronstable.testing.fault_contract import ClaimFaultContract, LeaseFaultContract
from cronstable.testing.host import FakeHost
from cronstable.testing.lease_contract import LeaseHarness, LeaseStoreContract
from cronstable.testing.levels import Level, certify
from cronstable.testing.marks_contract import RebootMarksContract
from cronstable.testing.proxy import TcpProxy

pytestmark = pytest.mark.slow

NUMBERS: Iterator[int] = itertools.count()


class ModelHarness:
    """The contract harness for the model."""

    def __init__(self, model: Any, node: Any, read: Any) -> None:
        self.model, self._node, self._read = model, node, read
        self._nodes: list[Any] = []
        self._down = False

    def store(self) -> LeaseStore:
        self._nodes.append(self._node(self.model, f"handle-{len(self._nodes)}"))
        self._nodes[-1].line.cut = "refused" if self._down else None
        store: LeaseStore = self._nodes[-1].store
        return store

    async def record(self) -> LeaseRecord | None:
        keys = {key: stored.value for key, stored in self.model.keys.items()}
        record: LeaseRecord | None = self._read(keys, b"cronstable/leader")
        return record

    async def delete(self) -> None:
        self.model.revision += 1
        self.model.remove(b"cronstable/leader", self.model.revision)

    async def garble(self) -> None:
        key = base64.b64encode(b"cronstable/leader").decode()
        value = base64.b64encode(b"garbage").decode()
        self.model.kv_txn({"success": [{"request_put": {"key": key, "value": value}}]})

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        self._down = True
        for node in self._nodes:
            node.line.cut = "refused"
        yield
        self._down = False
        for node in self._nodes:
            node.line.cut = None

    def step_clock(self, seconds: float) -> None:
        self.model.wall_step += seconds

    async def pass_time(self, seconds: float) -> None:
        self.model.skipped += seconds
        for node in self._nodes:
            node.host.clock.advance(seconds)

    async def expire_now(self) -> None:
        self.model.revoke(self.model.keys[b"cronstable/leader"].lease)

    @asynccontextmanager
    async def rollback(self) -> AsyncIterator[None]:
        """Simulate a snapshot restore, after which revisions repeat."""
        model = self.model
        before = copy.deepcopy((model.keys, model.leases, model.deleted, model.revision))
        yield
        model.keys, model.leases, model.deleted, model.revision = before


class RealHarness:
    """The contract harness for one election in a real etcd. It counts no connections, because the host owns them."""

    def __init__(
        self, cluster: Any, proxy: TcpProxy, make_real: Any, read: Any, credentials: Credentials | None = None
    ) -> None:
        self._cluster, self._make, self._read, self._credentials = cluster, make_real, read, credentials
        self._name = f"cron/contract-{next(NUMBERS)}/leader"
        self._proxy = proxy

    def store(self) -> LeaseStore:
        urls = [f"http://127.0.0.1:{self._proxy.port}"]
        real = self._make(urls, self._name, credentials=self._credentials)
        store: LeaseStore = real.store
        return store

    async def record(self) -> LeaseRecord | None:
        found = await self._everything()
        keys = {base64.b64decode(kv["key"]): base64.b64decode(kv["value"]) for kv in found}
        record: LeaseRecord | None = self._read(keys, self._name.encode())
        return record

    async def delete(self) -> None:
        await self._call("kv/deleterange", {"key": self._key})

    async def garble(self) -> None:
        value = base64.b64encode(b"garbage").decode()
        await self._call("kv/put", {"key": self._key, "value": value})

    async def expire_now(self) -> None:
        (leader,) = [kv for kv in await self._everything() if kv["key"] == self._key]
        await self._call("lease/revoke", {"ID": leader["lease"]})

    @asynccontextmanager
    async def rollback(self) -> AsyncIterator[None]:
        """Simulate restoring a copy of the keys while their leases are alive."""
        before = await self._everything()
        yield
        await self._call("kv/deleterange", self._prefix)
        puts = [{"request_put": {key: kv[key] for key in ("key", "value", "lease") if key in kv}} for kv in before]
        await self._call("kv/txn", {"success": puts})

    async def _everything(self) -> list[dict[str, Any]]:
        found = await self._call("kv/range", self._prefix)
        keys: list[dict[str, Any]] = found.get("kvs", [])
        return keys

    async def _call(self, name: str, body: Mapping[str, Any]) -> dict[str, Any]:
        if self._credentials is not None:
            answer: dict[str, Any] = await self._cluster.as_root(f"/v3/{name}", body)
        else:
            answer = await self._cluster.call(f"/v3/{name}", body, timeout=20)
        assert answer["status"] == 200, answer
        return answer

    @property
    def _key(self) -> str:
        return base64.b64encode(self._name.encode()).decode()

    @property
    def _prefix(self) -> dict[str, str]:
        return {"key": self._key, "range_end": base64.b64encode(self._name.encode() + b"0").decode()}

    def outage(self):
        return self._proxy.outage()

    def silence(self):
        return self._proxy.silence()


@pytest.fixture
def make_proxy():
    with ExitStack() as stack:
        yield lambda cluster: stack.enter_context(TcpProxy(urlsplit(cluster.urls[0]).port))


@pytest.fixture(params=["model", pytest.param("etcd", marks=pytest.mark.integration)])
async def harness(request, model, node, make_proxy, real, read_back) -> LeaseHarness:
    if request.param == "model":
        return ModelHarness(model(), node, read_back)
    cluster = request.getfixturevalue("shared_etcd")
    await cluster.ready()
    return RealHarness(cluster, make_proxy(cluster), real, read_back)


class TestEtcdLease(LeaseStoreContract):
    """The lease contract."""

    backend_name = "etcd"


class TestEtcdMarks(RebootMarksContract):
    """The reboot marks contract."""


class TestEtcdClaims(ClaimLogContract):
    """The claim log contract."""


class TestEtcdLeaseFaults(LeaseFaultContract):
    """The lease contract under faults."""

    expires_itself = True
    keeps_nonce = True


class TestEtcdClaimFaults(ClaimFaultContract):
    """The claim log contract under faults."""


def test_the_backend_is_certified_for_all_that_it_declares() -> None:
    assert certify(sys.modules[__name__], capabilities=CAPABILITIES).level is Level.FAULTS


@pytest.mark.integration
class TestEtcdClaimsOfAUser(ClaimLogContract):
    """The claim log contract for an etcd user restricted to its own prefix."""

    @pytest.fixture
    async def harness(self, shared_users_etcd: Any, make_proxy: Any, real: Any, read_back: Any) -> LeaseHarness:
        await shared_users_etcd.as_root("/v3/kv/range", {"key": "eA=="})
        credentials = Credentials("cron", SecretSource(value="s3cret"))
        return RealHarness(shared_users_etcd, make_proxy(shared_users_etcd), real, read_back, credentials)


class TestStoreUnderTheDriver(ElectionContract):
    """The election contract for the bare store, polled by the host."""

    @pytest.fixture
    def make_world(self, model: Any, node: Any) -> Callable[[], LeaseWorld]:
        def world() -> LeaseWorld:
            etcd = model()

            def store(host: FakeHost) -> LeaseStore:
                created: LeaseStore = node(etcd, host.name).store
                return created

            return LeaseWorld(store, capabilities=CAPABILITIES)

        return world


class EtcdWorld:
    """The backend as the daemon builds it, including the watch."""

    def __init__(self, etcd: Any, node: Any) -> None:
        self._etcd, self._node = etcd, node
        self.lines: dict[str, Any] = {}
        self.settings = parse({"endpoints": ["http://member-1:2379"], "ttl": 15})

    @property
    def bound(self) -> float:
        """The documented takeover bound of ttl + 2 s, plus one request."""
        return 15 + 2 + 1.8

    def election(self, host: FakeHost) -> Election:
        self.lines[host.name] = self._node(self._etcd, host.name).line
        host.http = self.lines[host.name]
        return make(host.context("etcd", self.settings), host)

    def cut(self, name: str, *, silent: bool) -> None:
        self.lines[name].cut = "silent" if silent else "refused"

    def step_clock(self, seconds: float) -> None:
        self._etcd.wall_step += seconds

    def heal(self, name: str) -> None:
        self.lines[name].cut = None


class TestEtcdElection(ElectionContract):
    """The election contract for the whole backend."""

    @pytest.fixture
    def make_world(self, model: Any, node: Any) -> Callable[[], EtcdWorld]:
        return lambda: EtcdWorld(model(), node)

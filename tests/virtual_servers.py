"""The servers of ``setups.py``. Each can hold the election, the state or both, and can be dumped and restored."""

import importlib
from copy import deepcopy

import anyio
from cronstable_etcd import backend as etcd_backend
from cronstable_etcd import state as etcd_state
from msgspec import structs

from cronstable.api import Seen, StoreUnavailable, Topology
from cronstable.builtin.memory_state import Contents
from cronstable.leadership import CasBackend, LeaseTiming
from tests.daemons import Notification, StateStore
from tests.expiry import DictStore

etcd_model = importlib.import_module("plugins.cronstable-etcd.tests.conftest")


class Server:
    """``backend`` and ``settings`` are what a configuration says of the server. Set ``is_down`` for an outage."""

    def __init__(self, backend, **settings):
        self.backend, self.settings, self.is_down = backend, settings, False

    def make_section(self, **settings):
        return {"backend": self.backend, self.backend: self.settings | settings}

    def answers(self, node):
        return not (self.is_down or node.cut_off)


class Database(Server):
    """A server whose keys never expire. The shipped ``CasStore`` elects on it, as on PostgreSQL, Redis and Consul."""

    def __init__(self, backend, **settings):
        super().__init__(backend, **settings)
        self.keys, self.contents, self.written = {}, Contents(), Notification()
        self.copied_lease = None

    def make_election(self, node, context, host):
        store = _ElectionKeys(self, node, host, LeaseTiming.for_ttl(context.settings.ttl).with_watch())
        return CasBackend(store, context)

    def make_store(self, node, config, host):
        store = StateStore(node, self.contents, Topology.SHARED)
        store.inner.lease = lambda name: DictStore(host, self.contents.leases.setdefault(name, {}))
        return store

    def dump(self):
        return deepcopy((self.keys, self.contents))

    def restore(self, dump):
        """Change the data in place, because running nodes hold references to it."""
        keys, contents = deepcopy(dump)
        _refill(self.keys, keys)
        if self.backend == "postgres":  # Only this plugin recognises a copy.
            self.copied_lease = keys.get("lease")
        for name, kept in self.contents.leases.items():
            _refill(kept, contents.leases.get(name, {}))
            contents.leases[name] = kept
        for name, value in structs.asdict(contents).items():
            setattr(self.contents, name, value)


def _refill(mapping, items):
    mapping.clear()
    mapping.update(items)


class _ElectionKeys(DictStore):
    def __init__(self, server, node, host, timing):
        super().__init__(host, server.keys)
        self._server, self._node, self.timing = server, node, timing

    async def get(self, keys):
        await self._reach()
        return await super().get(keys)

    async def swap(self, key, old, new, also):
        await self._reach()
        self._server.written.notify()
        return await super().swap(key, old, new, also)

    async def watch(self, key, known, timeout):
        if self._server.keys.get(key) == known:
            await self._server.written.wait(timeout)
        return (await self.get([key])).get(key)

    async def observe(self):
        found = await super().observe()
        if isinstance(found, Seen):
            return Seen(found.record, is_copy=self._server.keys.get("lease") == self._server.copied_lease)
        return found

    async def read_time(self):
        return self._node.fleet.clock.now().wall

    async def _reach(self):
        await anyio.lowlevel.checkpoint()
        if not self._server.answers(self._node):
            raise StoreUnavailable("connection refused")


class EtcdServer(Server):
    """The model of the plugin's tests, which deletes the keys of an expired lease. The shipped plugin talks to it."""

    URL = "http://etcd.invalid:2379"

    def __init__(self):
        super().__init__("etcd", endpoints=[self.URL])
        self.model = etcd_model.Model()

    def make_election(self, node, context, host):
        return etcd_backend.make(context, host)

    def make_store(self, node, config, host):
        return etcd_state.make(config.settings, host)

    def connect(self, node):
        """Return a connection for one request. The answer's date is that of the fleet's clock."""
        self.model.wall_step = node.fleet.clock.now().wall - etcd_model.EPOCH - self.model.now
        return etcd_model.Connection(self.model, cut=None if self.answers(node) else "refused")

    def dump(self):
        model = self.model
        model.expire()
        return deepcopy((model.revision, model.keys, model.deleted, model.leases))

    def restore(self, dump):
        """As after ``etcdctl snapshot restore``, each lease of the snapshot lasts for one more ttl."""
        model = self.model
        model.revision, model.keys, model.deleted, leases = deepcopy(dump)
        model.leases = {lease: (ttl, model.now + ttl) for lease, (ttl, _) in leases.items()}
        model.wake()

"""The set-ups that the manual offers, as fleets on virtual time. ``README.md`` shows how a story uses them."""

import logging
import signal
from functools import partial
from unittest.mock import Mock

from cronstable.api import StoreUnavailable
from cronstable.testing.clock import until
from cronstable_daemon.lifecycle.identity import list_daemon_names
from cronstable_daemon.lifecycle.instance_lock import InstanceLock
from cronstable_daemon.system.directory_names import DirectoryNames
from tests.daemons import DUE, Fleet, Node
from tests.gossip import Gossip
from tests.virtual_servers import Database, EtcdServer

POSTGRES_URL = "postgresql:///cronstable"


class SetUp(Fleet):
    """What a story can do on every set-up. ``servers`` is empty where each node keeps its own state."""

    machines = "abc"
    servers = ()

    def __init__(self, *jobs, at=DUE - 30, **keys):
        super().__init__(*jobs, at=at, **keys)

    @property
    def running_nodes(self):
        return [node for node in self.nodes if node.is_running]

    async def start_all(self):
        return [await self.start(name) for name in self.machines]

    async def restart(self, node):
        """Stop a node in order, unless it is dead, and return its successor."""
        if node.is_running:
            await node.stop()
        return await self.start(node.name)

    def disconnect(self, node):
        """Cut a node off from the servers and the other nodes. Its own disk keeps working."""
        node.cut_off = bool(self.servers)

    def reconnect_all(self):
        for node in self.running_nodes:
            node.cut_off = False

    async def wait_for_leader(self):
        """Return the node that starts the jobs."""
        await until(self._find_leader, within=120, every=0.1, what="a leader")
        return self._find_leader()

    def _find_leader(self):
        return next((node for node in self.running_nodes if node.leads), None)


class OneMachine(SetUp):
    """One daemon with a state store, and no election."""

    machines = "a"

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, state="local", **keys)

    def _find_leader(self):
        return next(iter(self.running_nodes), None)


class GossipCluster(SetUp, Gossip):
    """Gossip elects, and each node has its own state store. Jobs cannot have ``after`` here."""

    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, state="local", **keys)

    def disconnect(self, node):
        self.network.cut(node.name, self.machines, silent=False)

    def reconnect_all(self):
        self.network.heal()


class ClientNode(Node):
    """A node whose election and state are on the fleet's servers. Use their ``is_down``, not ``election_down``."""

    def make_election(self, config, context, host):
        return self.fleet.election_server.make_election(self, context, host)

    def make_store(self, config, host):
        return self.fleet.state_server.make_store(self, config, host)

    async def reach_state(self, *call):
        await super().reach_state(*call)
        if self.fleet.state_server.is_down:
            raise StoreUnavailable("connection refused")


class Guide(SetUp):
    """The production guide's: one PostgreSQL elects and keeps the state."""

    node_class = ClientNode

    def __init__(self, *jobs, ttl=15, **keys):
        super().__init__(*jobs, election="claims", state="shared", **keys)
        self.ttl, self.servers = ttl, self.make_servers()
        self.election_server, self.state_server = self.servers[0], self.servers[-1]

    def make_servers(self):
        return [Database("postgres", url=POSTGRES_URL)]

    def locate_election(self):
        return self.election_server.make_section(ttl=self.ttl)

    def locate_state(self):
        return self.state_server.make_section()

    def get_contents(self, node="a"):
        return self.state_server.contents


class MachineOnDatabase(Guide):
    """One daemon without an election, so that its jobs also run while the database is down."""

    machines = "a"
    _find_leader = OneMachine._find_leader

    def __init__(self, **keys):
        super().__init__(**keys)
        self.election = None


class EtcdNode(ClientNode):
    async def request(self, method, url, **keys):
        if not url.startswith(EtcdServer.URL):
            return await super().request(method, url, **keys)
        return await self.fleet.election_server.connect(self).request(method, url, **keys)

    def stream(self, method, url, **keys):
        return self.fleet.election_server.connect(self).stream(method, url, **keys)


class Etcd(Guide):
    """One etcd elects and keeps the state."""

    node_class = EtcdNode

    def make_servers(self):
        return [EtcdServer()]


class Split(Guide):
    """Consul elects, and PostgreSQL keeps the state."""

    def make_servers(self):
        return [Database("consul", url="http://consul.invalid:8500"), *super().make_servers()]


class ContainerNode(ClientNode):
    """The daemon is process 1, so the processes of its jobs end with it."""

    def kill(self, *, with_jobs=True):
        super().kill(with_jobs=True)


class Containers(Guide):
    """Like the guide's, but each start has an empty disk and a new host name, such as ``a-4`` after ``a-1``."""

    node_class = ContainerNode

    async def start(self, name="a", **keys):
        replica = name.partition("-")[0]
        return await super().start(f"{replica}-{len(self.nodes) + 1}", **keys)


class VolumeNode(Node):
    """A container that sees only its own processes. Its locks are real, on the fleet's directory."""

    def make_instance_lock(self):
        self._names = DirectoryNames(), DirectoryNames()
        return InstanceLock(
            list_names=partial(list_daemon_names, path="/etc/cronstable.d", hostname=self.name, environ={}),
            read_environ=Mock(),
            machine=Mock(take=lambda name: None),
            directory=self._names[0],
            own_name=self._names[1],
            owner_file=Mock(),
            service_uid=None,
            is_typed=False,
            threads=self.threads,
            clock=self.clock,
            log=logging.getLogger(self.name),
        )

    async def run(self):
        try:
            assert await self.lock.acquire(self.load().config) is None
            await super().run()
        finally:
            self._release_names()

    def kill(self, *, with_jobs=True):
        self.pause()
        self.is_dead = True
        for process in list(self.fleet.processes.values()):
            if process.machine is self:
                process.end(signal.SIGKILL)
        self._release_names()

    def _release_names(self):
        for names in self._names:
            names.release()

    def identify(self, pid):
        return "start" if pid == self.pid or self._find_process(pid) else None

    def _find_process(self, pid):
        process = self.fleet.processes.get(pid)
        return process if process is not None and process.machine is self else None


class OneContainer(OneMachine):
    """Daemons without an election, whose one local store is on a volume. The second stands by for the first."""

    node_class = VolumeNode

    def get_contents(self, node="a"):
        return super().get_contents("volume")

    def _find_leader(self):
        snapshots = ((node, node.snapshot()) for node in self.running_nodes)
        return next((node for node, snapshot in snapshots if snapshot.ready and not snapshot.stopping), None)


WITH_SERVERS = (Guide, Etcd, Split, Containers)
CLUSTERS = (*WITH_SERVERS, GossipCluster)
SETUPS = (*CLUSTERS, OneMachine)

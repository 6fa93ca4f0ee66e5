"""A ``Fleet`` whose daemons run the shipped gossip election on the in-memory network of the plugin's tests."""

import asyncio
import importlib
import json
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import anyio
from cronstable_gossip import settings
from cronstable_gossip.backend import GossipElection

from cronstable.model.decision import is_missed
from cronstable.model.events import Decided
from cronstable.testing.host import SeededRng
from tests.daemons import DUE, REPORT, Fleet, Node

memory = importlib.import_module("plugins.cronstable-gossip.tests.conftest")

NAMES = "abc"


def once(name, second, **keys):
    """Return a job that is due only at ``DUE + second``, and alerts if it is missed."""
    return every(name, {"at": datetime.fromtimestamp(DUE + second, UTC).isoformat()}, **keys)


def every(name, schedule, **keys):
    alert = {"onMissed": True, **REPORT}
    return {"name": name, "command": "true", "schedule": schedule, "alert": alert, "onPermanentFailure": REPORT, **keys}


class _InContext:
    """Calls the methods of a responder as its own node, so that a freeze holds the timers that they set."""

    def __init__(self, node, responder):
        self.node, self._responder = node, responder

    def __getattr__(self, name):
        def call(*args):
            with self.node._own_context():
                return None if self.node.is_dead else getattr(self._responder, name)(*args)

        return call


class Transport(memory.MemoryTransport):
    def __init__(self, node, peers, instance_id):
        host = SimpleNamespace(name=node.name, rng=SeededRng(f"{node.fleet.seed}/{node.pid}"))
        super().__init__(node.fleet.network, host, peers, instance_id)
        self._node = node

    async def open(self, responder):
        await super().open(_InContext(self._node, responder))

    async def close(self):
        if not self._node.is_dead:
            self._node.close_port()

    async def _reach(self, index, timeout):
        """A frozen process still has its port, and answers a waiting request when it resumes."""
        while (server := self._network.open.get(self._peers[index])) is not None and server.node.resumed is not None:
            with anyio.fail_after(timeout):
                await server.node.resumed.wait()
        return await super()._reach(index, timeout)

    async def exchange(self, index, body, timeout):
        body = self._node.filter_sent(body)
        server, answers, answered = (await self._reach(index, timeout)).node, [], anyio.Event()
        self._node.fleet.exchanged.append((self._node.name, server.name, json.loads(body)["type"]))

        async def answer():
            try:
                answers.append(await server.answer(body))
            except ValueError:
                answers.append(None)
            answered.set()

        with server._own_context():
            self._node.fleet.tasks.start_soon(answer)
        with anyio.fail_after(timeout):
            await answered.wait()
        await anyio.sleep(memory.LATENCY)
        if answers[0] is None:
            raise OSError("answered 400")
        return answers[0]


class GossipNode(Node):
    resumed = None
    """While the node is frozen, the event that ends the freeze."""

    def make_election(self, config, context, host):
        section = settings.read(context.cluster, context.node_name)
        return GossipElection(context, host, section, partial(Transport, self, [peer.host for peer in section.peers]))

    def filter_sent(self, body):
        """Return a message of the host as it leaves the node."""
        return body

    async def answer(self, body):
        return await self.snapshot().cluster_runs.answer(body)

    def snapshot(self):
        with self._own_context():
            return super().snapshot()

    def close_port(self):
        network = self.fleet.network
        network.open.pop(self.name, None)
        for link in [link for link in network.connections if self.name in link]:
            hung_up = network.connections.pop(link)
            if link[1] == self.name and link not in network.silent:
                asyncio.get_running_loop().call_later(memory.LATENCY, hung_up, context=self.fleet.context)

    def freeze(self):
        self.pause()
        self.resumed = anyio.Event()

    def heal(self):
        self._end_freeze()
        super().heal()

    def _end_freeze(self):
        resumed, self.resumed = self.resumed, None
        if resumed is not None:
            resumed.set()

    def kill(self, *, with_jobs=True):
        super().kill(with_jobs=with_jobs)
        self.close_port()
        self._end_freeze()

    def get_runs(self, job):
        """Return the job's runs on all nodes, as this node shows them."""
        snapshot = self.snapshot()
        return snapshot.cluster_runs.get_job(snapshot.jobs[job])


class Gossip(Fleet):
    """Three nodes. ``up`` has the latest daemon of each. ``exchanged`` lists the host's messages between them."""

    node_class = GossipNode
    members = NAMES
    """The names in the list of peers."""

    def __init__(self, *jobs, seed=0, at=DUE - 30, interval=30, timeout=10, distribution="single-leader", **keys):
        super().__init__(*jobs, at=at, **keys)
        self.seed, self.network, self.up, self.exchanged = seed, memory.Network(), {}, []
        self.cluster = {
            "listen": "0.0.0.0:8443",
            "tls": {"ca": "ca.pem", "cert": "node.pem", "key": "node.key"},
            "electLeader": True,
            "interval": interval,
            "connectTimeout": timeout,
            "distribution": distribution,
        }

    def load(self, hostname):
        peers = [{"host": f"{name}:8443"} for name in self.members if name != hostname]
        self.sections["cluster"] = {**self.cluster, "nodeName": hostname, "peers": peers}
        return super().load(hostname)

    async def start(self, name="a", **keys):
        node = self.up[name] = await super().start(name, **keys)
        return node

    async def start_all(self):
        return [await self.start(name) for name in self.members]

    def list_starts(self, job):
        """Return the node and the scheduled second of each start of ``job``."""
        return [(start.node, start.at and start.at - DUE) for start in self.starts if start.job == job]

    def list_told(self, job=None):
        """Return the reports of failures and misses. An alert's has the event ``onFailure``."""
        return [each for each in self.messages if each.event != "onSuccess" and job in (None, each.job.name)]

    def list_missed(self, job):
        """Return the first second, the last second and the reason of each miss that a node has recorded."""
        records = (event.record for node in self.nodes for event in node.events if isinstance(event, Decided))
        return [
            (
                each.decision.evidence.get("first", each.scheduled_at) - DUE,
                each.scheduled_at - DUE,
                each.decision.reason,
            )
            for each in records
            if each.job == job and is_missed(each.decision.reason) and not each.provisional
        ]

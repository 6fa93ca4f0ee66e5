"""Test clusters: pure nodes on a reachability graph, and real elections on an in-memory network in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from types import MappingProxyType

import anyio
import hypothesis
import pytest
from anyio.abc import TaskGroup, TaskStatus
from cronstable_gossip import payload
from cronstable_gossip.backend import GossipElection
from cronstable_gossip.cluster_state import ClusterState, derive, list_members
from cronstable_gossip.model import LocalNode, Peer, PollFailure, PollSuccess, Report, observe
from cronstable_gossip.settings import Address, Settings, TlsFiles
from cronstable_gossip.wire import Caller, Reply, Responder, Untrusted

from cronstable.api import ElectionContext
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

# No deadline per example, so that a slow machine fails no property. Fixed examples make failures reproducible.
hypothesis.settings.register_profile(
    "repeatable", deadline=None, derandomize=True, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("repeatable")

Edges = frozenset[tuple[str, str]]
"""Directed links, as (client, server)."""


def build_local_node(name: str, **changes: object) -> LocalNode:
    facts: dict[str, object] = {
        "name": name,
        "instance_id": f"i-{name}",
        "job_set_id": "v1:0",
        "scheme_version": "v1",
        "distribution": "single-leader",
        "elect_leader": True,
    }
    return LocalNode(**{**facts, **changes})


class Graph:
    """Nodes that poll each other in synchronous rounds until their views converge."""

    def __init__(self, names: Iterable[str], edges: Edges, *, distribution: str = "single-leader") -> None:
        self.names = tuple(names)
        self.edges = edges
        self.me = {name: build_local_node(name, distribution=distribution) for name in self.names}
        self.peers = {name: tuple(Peer(other) for other in self.names if other != name) for name in self.names}
        self.views: dict[str, ClusterState] = {}

    def report(self, name: str) -> Report:
        view = self.views[name]
        me, peers = self.me[name], self.peers[name]
        return Report(
            name,
            me.job_set_id,
            me.scheme_version,
            me.instance_id,
            view.size,
            me.distribution,
            me.elect_leader,
            list_members(peers, me),
            view.live - {name},
            frozenset(view.vouched),
        )

    def round(self) -> bool:
        self.views = {name: derive(self.peers[name], self.me[name]) for name in self.names}
        reports = {name: self.report(name) for name in self.names}
        before = dict(self.peers)
        for name in self.names:
            self.peers[name] = tuple(
                observe(
                    peer,
                    PollSuccess(reports[peer.host], 0.0, 0.0)
                    if (name, peer.host) in self.edges
                    else PollFailure("no route", 0.0),
                    self.me[name],
                )
                for peer in before[name]
            )
        return any(
            new.report is not old.report and new.report != old.report
            for name in self.names
            for new, old in zip(self.peers[name], before[name], strict=True)
        )

    def converge(self) -> Mapping[str, ClusterState]:
        for _ in range(4 * len(self.names)):
            if not self.round():
                return self.views
        raise AssertionError("the views do not converge")


# -- a network in memory ----------------------------------------------------------------------------------------------

LATENCY = 0.004


class Network:
    """An in-memory network. ``errors``, ``silent`` and ``untrusted`` hold broken links as (client, server).

    ``questions`` records decision queries, and ``forged`` overrides their responses. ``connections`` maps open
    connections to their hang-up callbacks. Clear ``hangs_up`` to imitate a proxy that hides closed connections.
    """

    def __init__(self) -> None:
        self.open: dict[str, Responder] = {}
        self.errors: set[tuple[str, str]] = set()
        self.silent: set[tuple[str, str]] = set()
        self.untrusted: set[tuple[str, str]] = set()
        self.asked: list[tuple[str, str, int]] = []
        self.connections: dict[tuple[str, str], Callable[[], None]] = {}
        self.hangs_up = True
        self.questions: list[tuple[str, str, str, int]] = []
        self.forged: dict[str, bytes | Exception] = {}

    def cut(self, name: str, others: Iterable[str], *, silent: bool) -> None:
        for other in others:
            (self.silent if silent else self.errors).update({(name, other), (other, name)})

    def heal(self) -> None:
        self.errors.clear()
        self.silent.clear()
        self.untrusted.clear()


class MemoryTransport:
    """One node's transport on a ``Network``."""

    def __init__(self, network: Network, host: FakeHost, peers: tuple[str, ...], instance_id: str) -> None:
        self._network = network
        self._host = host
        self._peers = peers
        self._instance_id = instance_id
        self._responder: Responder | None = None
        self.rotations = 0

    async def rehearse(self) -> None:
        """There is nothing to load."""

    async def open(self, responder: Responder) -> None:
        self._responder = self._network.open[self._host.name] = responder

    async def close(self) -> None:
        me, network = self._host.name, self._network
        network.open.pop(me, None)
        for link in [link for link in network.connections if me in link]:
            hung_up = network.connections.pop(link)
            if link[1] == me and network.hangs_up and link not in network.errors | network.silent:
                asyncio.get_running_loop().call_later(LATENCY, hung_up)

    async def rotate(self) -> None:
        self.rotations += 1

    async def _reach(self, index: int, timeout: float) -> Responder:
        link = (self._host.name, self._peers[index])
        await anyio.sleep(LATENCY * (1 + self._host.rng.random()))
        if link in self._network.silent:
            await anyio.sleep(timeout)
            raise TimeoutError("no answer in time")
        if link in self._network.errors:
            raise OSError("no route to host")
        if link in self._network.untrusted:
            raise Untrusted("certificate verify failed")
        if link[1] not in self._network.open:
            raise ConnectionRefusedError("refused")
        return self._network.open[link[1]]

    async def poll(
        self, index: int, etag: str | None, timeout: float, *, is_follower: bool = False, job_set_id: str | None = None
    ) -> Reply:
        responder = await self._reach(index, timeout)
        reply = responder.handle_poll(Caller(etag, self._instance_id, is_follower, job_set_id))
        self._network.asked.append((self._host.name, self._peers[index], reply.status))
        if self._responder is not None:
            self._network.connections[self._host.name, self._peers[index]] = partial(
                self._responder.handle_hangup, index
            )
        await anyio.sleep(LATENCY)
        return reply

    async def fetch_decisions(self, index: int, job: str, limit: int, timeout: float) -> bytes:
        self._network.questions.append((self._host.name, self._peers[index], job, limit))
        responder = await self._reach(index, timeout)
        forged = self._network.forged.get(self._peers[index])
        if isinstance(forged, Exception):
            raise forged
        return forged if forged is not None else responder.prepare_decisions(job, limit)()

    async def push(self, index: int, body: bytes, timeout: float) -> None:
        assert (await self._reach(index, timeout)).handle_push(body)


class Member:
    """One node: its clock, its host, its election."""

    def __init__(self, network: Network, name: str, names: Iterable[str], **options: object) -> None:
        self.clock = VirtualClock.of_loop()
        self.host = FakeHost(self.clock, name)
        self.host.rng = type(self.host.rng)(f"{name}/{len(network.asked)}")
        self.host.ids = type(self.host.ids)(f"{name}/{len(network.asked)}")
        self.job_set_id = str(options.get("job_set_id", "v1:0"))
        self.peers = tuple(other for other in names if other != name)
        interval = float(str(options.get("interval", 1.0)))
        self.timeout = float(str(options.get("timeout", 2.0)))
        self.bound = 2 * interval + self.timeout
        context = ElectionContext(
            backend="gossip",
            node_name=str(options.get("node_name", name)),
            settings=None,
            cluster=MappingProxyType({}),
            job_set_id=lambda: self.job_set_id,
            connect_timeout=self.timeout,
            elect_leader=bool(options.get("elect_leader", True)),
            distribution=str(options.get("distribution", "single-leader")),
            memory=options.get("memory", {}),
        )
        section = Settings(
            Address("0.0.0.0", 1),
            TlsFiles("", "", ""),
            tuple(Address(other, 1) for other in self.peers),
            interval=interval,
        )
        self.election = GossipElection(
            context,
            self.host,
            section,
            lambda instance_id: MemoryTransport(network, self.host, self.peers, instance_id),
        )
        self.scope = anyio.CancelScope()
        self.ended = anyio.Event()

    @property
    def leads(self) -> bool:
        return self.election.view().is_leader

    async def run(self, *, task_status: TaskStatus[None]) -> None:
        try:
            with self.scope:
                await self.election.run(self.host, task_status=_Ready(task_status))
        finally:
            self.ended.set()


class _Ready:
    def __init__(self, status: TaskStatus[None]) -> None:
        self._status = status

    def started(self, value: None = None) -> None:
        self._status.started(value)


class Cluster:
    """The members of one network. ``double`` records the moments at which two of them led."""

    def __init__(self, tasks: TaskGroup, **options: object) -> None:
        self.network = Network()
        self.members: dict[str, Member] = {}
        self.options = options
        self.double: list[tuple[float, list[str]]] = []
        self._tasks = tasks

    async def start(self, name: str, names: Iterable[str], **options: object) -> Member:
        member = self.members[name] = Member(self.network, name, names, **{**self.options, **options})
        await self._tasks.start(member.run)
        return member

    async def start_all(self, names: Iterable[str]) -> None:
        """Start all nodes at once, as after a power cut."""
        names = tuple(names)
        async with anyio.create_task_group() as starts:
            for name in names:
                starts.start_soon(self.start, name, names)

    async def stop(self, name: str) -> None:
        self.members[name].scope.cancel()
        await self.members[name].ended.wait()

    async def pause(self, seconds: float) -> None:
        """Let virtual time pass."""
        await anyio.sleep(seconds)

    def leaders(self) -> list[str]:
        return [name for name, member in self.members.items() if member.leads]

    async def watch(self) -> None:
        """Check for two leaders a hundred times per second."""
        while True:
            found = self.leaders()
            if len(found) > 1:
                self.double.append((anyio.current_time(), found))
            await anyio.sleep(0.01)


Scenario = Callable[[Cluster], Awaitable[None]]


def play(scenario: Scenario, names: str = "abc", **options: object) -> Cluster:
    """Run ``scenario`` on a fresh cluster in virtual time, watching for two leaders at a time."""

    async def main() -> Cluster:
        async with anyio.create_task_group() as tasks:
            cluster = Cluster(tasks, **options)
            tasks.start_soon(cluster.watch)
            await cluster.start_all(names)
            await scenario(cluster)
            tasks.cancel_scope.cancel()
        return cluster

    return run_virtual(main)


@pytest.fixture(scope="session")
def cluster() -> Callable[..., Cluster]:
    return play


@pytest.fixture(scope="session")
def graph() -> type[Graph]:
    return Graph


@pytest.fixture(scope="session")
def make_me() -> Callable[..., LocalNode]:
    return build_local_node


@pytest.fixture(scope="session")
def as_bytes() -> Callable[[Report], bytes]:
    return lambda report: payload.build(report, 0.0).content

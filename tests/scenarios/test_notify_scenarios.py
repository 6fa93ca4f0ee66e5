"""Changes of leadership and losses of quorum reach every notifier: each once, in order, within a second."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace

import anyio
import pytest

from cronstable.config import ClusterConfig
from cronstable.election.manager import POLL_INTERVAL, ClusterManager
from cronstable.model.cluster_view import ClusterView, LeaseView
from cronstable.monitoring.reports import Reports
from cronstable.plugin.contract.election import Election, ElectionContext
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import LeaderChange, Message, Notifier, QuorumLoss
from cronstable.plugin.contract.system import Started
from cronstable.plugin.descriptors import ElectionBackend, NotifierBackend, Section
from cronstable.plugin.manager import PluginInfo, Provided
from cronstable.system.event_bus import EventBus
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost

LOG = logging.getLogger("test.notify")
MAX_DELAY = 1.0
"""Maximum seconds from a transition to its message."""


def config(node: str, ttl: int = 15) -> ClusterConfig:
    return ClusterConfig(
        backend=ElectionBackend(name="fake", factory="nowhere:make"),
        node_name=node,
        connect_timeout=10.0,
        elect_leader=True,
        distribution="single-leader",
        settings={"ttl": ttl},
        section={},
    )


class PolledElection:
    """An election whose leader the test sets. Its changes are visible only by polling."""

    def __init__(self, node: str) -> None:
        self.answer = ClusterView("fake", node, "v1:0", lease=LeaseView(node, None, None, None))

    def view(self) -> ClusterView:
        return self.answer

    def become(self, *, leader: bool, quorate: bool) -> None:
        self.answer = replace(self.answer, is_leader=leader, quorate=quorate)

    async def run(self, host: Host, *, task_status: Started) -> None:
        task_status.started()
        await anyio.sleep_forever()


class AnnouncingElection(PolledElection):
    """An election that also announces its changes."""

    def __init__(self, node: str) -> None:
        super().__init__(node)
        self._changed = anyio.Event()

    def become(self, *, leader: bool, quorate: bool) -> None:
        super().become(leader=leader, quorate=quorate)
        changed, self._changed = self._changed, anyio.Event()
        changed.set()

    async def wait_change(self) -> None:
        await self._changed.wait()


@dataclass
class Inbox:
    """The messages that one notifier received, with their times."""

    messages: list[tuple[float, Message]] = field(default_factory=list)

    def list_labels(self) -> list[str]:
        return [get_label(message) for _, message in self.messages]

    def latest(self) -> float:
        changes = [(at, received) for at, received in self.messages if isinstance(received, LeaderChange | QuorumLoss)]
        return max((at - received.at for at, received in changes), default=0.0)


def get_label(message: Message) -> str:
    match message:
        case LeaderChange():
            return "leader" if message.is_leader else "follower"
        case QuorumLoss():
            return "no quorum"
    return "report"


class Node:
    """A cluster manager and reports, as the daemon has them, with two notifiers that work and one that hangs."""

    def __init__(self, name: str, election: PolledElection, tasks) -> None:
        self.clock = VirtualClock.of_loop()
        self.election = election
        self.received = {"one": Inbox(), "two": Inbox()}
        host = FakeHost(self.clock, name)
        bus = EventBus(LOG)
        self.manager = ClusterManager(
            make=self._elect, host=host, bus=bus, clock=self.clock, log=LOG, job_set_id=lambda: "v1:0"
        )
        self.reports = Reports(
            tasks=tasks,
            notifiers={name: provided(name) for name in ("one", "hangs", "two")},
            make=self._notifier,
            host=host,
            bus=bus,
            log=LOG,
            hostname=name,
        )
        self.reports.configure({"report": {name: {"to": name} for name in ("one", "hangs", "two")}})

    def _elect(self, config: ClusterConfig, context: ElectionContext, host: Host) -> Election:
        return self.election

    def _notifier(self, found: Provided[NotifierBackend], settings: object, host: Host) -> Notifier:
        return RecordingNotifier(self.clock, self.received.get(found.descriptor.name))


class RecordingNotifier:
    """A notifier that records messages, or hangs forever if it has no inbox."""

    def __init__(self, clock: VirtualClock, received: Inbox | None) -> None:
        self._clock = clock
        self._inbox = received

    async def send(self, message: Message) -> None:
        if self._inbox is None:
            await anyio.sleep_forever()
        else:
            self._inbox.messages.append((self._clock.now().wall, message))


def parse(section: Section) -> object:
    return dict(section)


def provided(name: str) -> Provided[NotifierBackend]:
    backend = NotifierBackend(name=name, factory="nowhere:make", parse=parse)
    return Provided(backend, PluginInfo(name, "acme", "1.0", "m", builtin=False))


def play_scenario(
    nodes: Mapping[str, Callable[[str], PolledElection]], body: Callable[..., Awaitable[None]]
) -> dict[str, Node]:
    async def run() -> dict[str, Node]:
        async with anyio.create_task_group() as tasks:
            started = {name: Node(name, election(name), tasks) for name, election in nodes.items()}
            for name, node in started.items():
                node.manager.bind(tasks)
                tasks.start_soon(node.reports.run)
                await anyio.lowlevel.checkpoint()
                await node.manager.reconcile(config(name))
            # Let the observer run before the election changes again.
            await anyio.wait_all_tasks_blocked()
            await body(*started.values())
            await started[next(iter(started))].clock.sleep(MAX_DELAY)
            tasks.cancel_scope.cancel()
        return started

    return run_virtual(run)


@pytest.mark.parametrize("every", [0.001, 0.02, 0.3, 5.0])
def test_every_announced_change_is_reported_however_fast(every: float) -> None:
    async def body(node: Node) -> None:
        for _ in range(30):
            node.election.become(leader=True, quorate=True)
            await node.clock.sleep(every)
            node.election.become(leader=False, quorate=False)
            await node.clock.sleep(every)

    node = play_scenario({"node-a": AnnouncingElection}, body)["node-a"]
    wanted = ["leader", *["no quorum", "follower", "leader"] * 29, "no quorum", "follower"]
    for received in node.received.values():
        assert received.list_labels() == wanted
        assert received.latest() <= MAX_DELAY
    assert node.manager.leader_transitions == 60
    assert node.reports.counts["one"].sent == len(wanted)


def test_a_polled_change_is_reported_if_it_lasts_one_poll() -> None:
    async def body(node: Node) -> None:
        for leader in (True, False) * 10:
            node.election.become(leader=leader, quorate=True)
            await node.clock.sleep(POLL_INTERVAL * 1.5)

    node = play_scenario({"node-a": PolledElection}, body)["node-a"]
    for received in node.received.values():
        assert received.list_labels() == ["leader", "follower"] * 10
        assert received.latest() <= MAX_DELAY


def test_a_handover_is_reported_on_both_nodes_and_regained_quorum_is_not() -> None:
    async def body(old: Node, new: Node) -> None:
        old.election.become(leader=True, quorate=True)
        await old.clock.sleep(5)
        old.election.become(leader=False, quorate=True)
        await old.clock.sleep(0.2)
        new.election.become(leader=True, quorate=True)
        await old.clock.sleep(5)
        old.election.become(leader=False, quorate=False)
        await old.clock.sleep(5)
        old.election.become(leader=False, quorate=True)
        await old.clock.sleep(5)

    nodes = play_scenario({"node-a": AnnouncingElection, "node-b": AnnouncingElection}, body)
    for received in nodes["node-a"].received.values():
        assert received.list_labels() == ["leader", "follower", "no quorum"]
    for received in nodes["node-b"].received.values():
        assert received.list_labels() == ["leader"]
        ((_, message),) = received.messages
        assert isinstance(message, LeaderChange)
        assert message.node == "node-b"


def test_a_reload_that_stops_a_leader_is_reported_once_and_its_next_term_as_well() -> None:
    async def body(node: Node) -> None:
        node.election.become(leader=True, quorate=True)
        await node.clock.sleep(1)
        await node.manager.reconcile(config("node-a", ttl=20))
        await node.clock.sleep(1)
        await node.manager.reconcile(None)
        await node.clock.sleep(1)

    node = play_scenario({"node-a": AnnouncingElection}, body)["node-a"]
    for received in node.received.values():
        assert received.list_labels() == ["leader", "no quorum", "follower", "leader", "no quorum", "follower"]
        assert received.latest() <= MAX_DELAY

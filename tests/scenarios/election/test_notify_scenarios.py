"""Changes of leadership and losses of quorum reach every notifier: each once, in order, within a second."""

from contextlib import asynccontextmanager
from dataclasses import replace

import anyio
import pytest

from cronstable.api import ClusterView, LeaderChange, LeaseView
from cronstable.election.manager import POLL_INTERVAL
from tests.daemons import Fleet, Node, ScriptedElection, virtual

MAX_DELAY = 1.0
"""Maximum seconds from a transition to its message."""
REPORTERS = {
    "shell": {"command": "true"},
    "mail": {"from": "cron@example.com", "to": "ops@example.com", "smtpHost": "mail.example.com"},
    "webhook": {"url": {"value": "https://hooks.example/cron"}},
}


class NotifyingNode(Node):
    """A node whose view the test sets. The notifier that sends first hangs, and the other two work."""

    def __init__(self, fleet, name, clock):
        self.answer = ClusterView("filesystem", name, "", lease=LeaseView(name, None, None, None))
        self.changed, self.inboxes, self.is_hanging = anyio.Event(), ([], []), False
        super().__init__(fleet, name, clock)

    def make_election(self, config, context, host):
        election = ScriptedElection(self)
        if self.fleet.announces:
            election.wait_change = lambda: self.changed.wait()
        return election

    def view(self):
        return self.answer

    async def become(self, *, leader, quorate, lasts):
        self.answer = replace(self.answer, is_leader=leader, quorate=quorate)
        changed, self.changed = self.changed, anyio.Event()
        changed.set()
        await anyio.sleep(lasts)

    async def send(self, message):
        # The hanging notifier gets its later messages after a timeout, when both inboxes have them.
        inbox = next((inbox for inbox in self.inboxes if message not in inbox), None)
        if inbox is None or not self.is_hanging:
            self.is_hanging = True
            await anyio.sleep_forever()
        inbox.append(message)
        self.fleet.delays.append(self.clock.now().wall - message.at)

    def assert_received(self, labels):
        for inbox in self.inboxes:
            assert [get_label(message) for message in inbox] == labels
            assert {message.node for message in inbox} == {self.name}
        counts = self.snapshot().tally.notifiers
        assert sorted(counts[name].sent for name in REPORTERS) == [0, len(labels), len(labels)]
        assert max(self.fleet.delays) <= MAX_DELAY


def get_label(message):
    if isinstance(message, LeaderChange):
        return "leader" if message.is_leader else "follower"
    return "no quorum"


@asynccontextmanager
async def running(names, *, announces=True):
    fleet = Fleet(election="scripted", notify={"report": REPORTERS})
    fleet.node_class, fleet.announces, fleet.delays = NotifyingNode, announces, []
    async with fleet.running():
        yield [await fleet.start(name) for name in names]
        await anyio.sleep(MAX_DELAY)


@pytest.mark.parametrize("every", [0.001, 0.02, 0.3, 5.0])
@virtual
async def test_every_announced_change_is_reported_however_fast(every):
    async with running("a") as (node,):
        for leader in (True, False) * 30:
            await node.become(leader=leader, quorate=leader, lasts=every)
    node.assert_received(["leader", "no quorum", "follower"] * 30)
    assert node.snapshot().tally.leader_transitions == 60


@virtual
async def test_a_polled_change_is_reported_if_it_lasts_one_poll():
    async with running("a", announces=False) as (node,):
        for leader in (True, False) * 10:
            await node.become(leader=leader, quorate=True, lasts=POLL_INTERVAL * 1.5)
    node.assert_received(["leader", "follower"] * 10)


@virtual
async def test_a_handover_is_reported_on_both_nodes_and_regained_quorum_is_not():
    async with running("ab") as (old, new):
        await old.become(leader=True, quorate=True, lasts=5)
        await old.become(leader=False, quorate=True, lasts=0.2)
        await new.become(leader=True, quorate=True, lasts=5)
        await old.become(leader=False, quorate=False, lasts=5)
        await old.become(leader=False, quorate=True, lasts=5)
    old.assert_received(["leader", "follower", "no quorum"])
    new.assert_received(["leader"])


@virtual
async def test_a_reload_that_stops_a_leader_is_reported_once_and_its_next_term_as_well():
    async with running("a") as (node,):
        await node.become(leader=True, quorate=True, lasts=1)
        node.fleet.sections["cluster"] = {"connectTimeout": 20}
        await node.reload()
        await anyio.sleep(1)
        node.fleet.election = None
        del node.fleet.sections["cluster"]
        await node.reload()
    node.assert_received(["leader", "no quorum", "follower"] * 2)

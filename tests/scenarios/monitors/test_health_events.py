"""The ``notify`` events about stores, silent nodes and recoveries, in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import ClusterView, Pause, StoreUnavailable, template_variables
from cronstable.builtin.notify import EVENTS
from cronstable.leadership import LeaseTiming
from cronstable_daemon.builtin.web.documents.health import count_nodes
from tests.daemons import REPORT, Fleet, virtual
from tests.scenarios.peers import Peer

NIGHTLY = {"name": "job", "command": "true", "schedule": "0 8 * * *"}
NODE_EVENTS = ["node_silence", "node_recovery"]
STORE_EVENTS = ["state_store_failure", "state_store_recovery"]
LINKS = pytest.mark.parametrize(
    ("election", "state"), [("claims", "shared"), ("scripted", "shared"), ("scripted", None)], ids=str
)


class Machine(Peer):
    latency = 0.001

    def find_peers(self):
        return {name: peer for name, peer in super().find_peers().items() if not (self.cut_off or peer.cut_off)}

    def view(self):
        if self.cut_off:
            return ClusterView("filesystem", self.name, "")
        return super().view()

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if self.fleet.fault == "away" or (self.fleet.fault == "full" and operation in ("append", "put")):
            raise StoreUnavailable("no space left")
        if self.fleet.fault == "hangs" and operation in ("append", "put"):
            await anyio.sleep_forever()


class Site(Fleet):
    node_class = Machine
    fault = None

    def __init__(self, events, **keys):
        super().__init__(NIGHTLY, notify={**REPORT, **({} if events is None else {"events": list(events)})}, **keys)

    async def start_all(self):
        nodes = {name: await self.start(name) for name in "abc"}
        await anyio.sleep(30)
        return nodes

    async def take(self, seconds):
        """Wait, and return the events since the last call, each with the node that it is about."""
        await anyio.sleep(seconds)
        found, self.messages = [template_variables(message) for message in self.messages], []
        return [(each["event"], each["name"]) for each in found]


@pytest.mark.parametrize("fault", ["away", "full", "hangs"])
@virtual
async def test_a_single_daemon_with_a_nightly_job_announces_its_failing_store_once(fault):
    async with Site(None, state="local").running() as site:
        await site.start(wait=2)
        site.fault = fault
        await site.wait_until(40)
        assert "cannot write to its state store (" in template_variables(site.messages[0])["message"]
        assert await site.take(600) == [("state_store_failure", "a")]
        site.fault = None
        assert await site.take(60) == [("state_store_recovery", "a")]
        assert len(site.read_stream("runs/job")) == 1


@virtual
async def test_a_store_that_a_reload_adds_is_watched_at_once():
    async with Site(STORE_EVENTS).running() as site:
        node = await site.start(wait=10)
        site.state, site.fault = "local", "away"
        await node.reload()
        assert await site.take(20) == [("state_store_failure", "a")]


@virtual
async def test_the_events_that_a_reload_adds_need_no_restart():
    async with Site(STORE_EVENTS, election="claims", state="shared").running() as site:
        nodes = await site.start_all()
        site.sections["notify"]["events"] = NODE_EVENTS
        for node in nodes.values():
            await node.reload()
        nodes["c"].kill()
        assert await site.take(100) == [("node_silence", "c")]


@virtual
async def test_one_refused_write_is_no_outage_although_nothing_else_writes():
    async with Site(EVENTS, state="local").running() as site:
        node = await site.start(wait=60)
        site.fault = "full"
        await node.do(Pause("job", 60))
        site.fault = None
        assert await site.take(600) == []


@pytest.mark.slow
@pytest.mark.parametrize("period", [7, 90])
@virtual
async def test_a_flapping_store_does_not_flood(period):
    async with Site(STORE_EVENTS, state="shared").running() as site:
        await site.start()
        for _ in range(1800 // period):
            site.fault = None if site.fault else "away"
            await anyio.sleep(period)
        site.fault = None
        events = [event for event, _ in await site.take(1100)]
        assert events in (STORE_EVENTS, 2 * STORE_EVENTS, 3 * STORE_EVENTS)


@virtual
async def test_a_written_list_leaves_out_the_other_events():
    async with Site(["leader_change", "quorum_loss"], election="claims", state="shared").running() as site:
        nodes = await site.start_all()
        nodes["c"].kill()
        await anyio.sleep(90)
        nodes["b"].cut_off = True
        await anyio.sleep(60)
        nodes["b"].heal()
        assert await site.take(60) == [("leader_change", "a"), ("quorum_loss", "b")]


@virtual
async def test_a_node_that_is_cut_off_announces_its_own_problem_and_its_end():
    async with Site(EVENTS[1:], election="claims", state="shared").running() as site:
        nodes = await site.start_all()
        nodes["a"].cut_off = True
        assert sorted(await site.take(200)) == [("node_silence", "a"), ("quorum_loss", "a")]
        nodes["a"].heal()
        assert sorted(await site.take(200)) == [("node_recovery", "a"), ("quorum_recovery", "a")]


@pytest.mark.parametrize(("ttl", "seconds"), [(15, 24), (5, 24), (60, 90), (15, 600)])
@virtual
async def test_an_outage_of_the_one_database_gets_one_message_from_each_node_and_one_end(ttl, seconds):
    async with Site(EVENTS[1:], election="claims", state="shared").running() as site:
        site.timing = LeaseTiming.for_ttl(ttl)
        nodes = await site.start_all()
        for node in nodes.values():
            node.cut_off = True
        await anyio.sleep(seconds)
        for node in nodes.values():
            node.heal()
        await anyio.sleep(300)
        found = [template_variables(message) for message in site.messages]
        for name in nodes:
            assert [each["event"] for each in found if each["name"] == name] == ["quorum_loss", "quorum_recovery"]
        assert [each for each in found if "quorum" in each["subject"] + each["message"]] == []
        assert any("a restart can lose them" in each["message"] for each in found)


@pytest.mark.parametrize("events", [EVENTS[1:], STORE_EVENTS])
@virtual
async def test_a_store_that_fails_for_longer_than_the_election_is_announced(events):
    async with Site(events, election="claims", state="shared").running() as site:
        node = await site.start(wait=30)
        node.election_down = node.state_down = True
        first = await site.take(100)
        node.election_down = False
        later = [("quorum_recovery", "a"), ("state_store_failure", "a")]
        expected = ([("quorum_loss", "a")], later) if "quorum_loss" in events else (later[1:], [])
        assert (first, await site.take(100)) == expected
        node.state_down = False
        assert await site.take(100) == [("state_store_recovery", "a")]


@pytest.mark.rotate("election", "state")
@pytest.mark.slow
@LINKS
@pytest.mark.parametrize("victim", ["a", "c"])
@virtual
async def test_the_cluster_announces_a_silent_node_and_its_return_once(election, state, victim):
    async with Site(NODE_EVENTS, election=election, state=state).running() as site:
        nodes = await site.start_all()
        nodes[victim].kill()
        site.leader = "b"
        assert await site.take(100) == [("node_silence", victim)]
        assert await site.take(200) == []
        await site.start(victim)
        site.leader = "a"
        assert await site.take(200) == [("node_recovery", victim)]


@pytest.mark.rotate("election", "state")
@LINKS
@virtual
async def test_an_orderly_stop_is_not_announced(election, state):
    async with Site(NODE_EVENTS, election=election, state=state).running() as site:
        nodes = await site.start_all()
        await nodes["a"].stop()
        site.leader = "b"
        assert await site.take(200) == []
        assert count_nodes(nodes["b"].snapshot())["nodes"]["silent"] == []
        again = await site.start("a")
        assert await site.take(60) == []
        again.kill()
        assert await site.take(100) == [("node_silence", "a")]


@pytest.mark.slow
@virtual
async def test_restarts_of_the_other_nodes_neither_repeat_the_silence_nor_lose_its_end():
    async with Site(NODE_EVENTS, election="claims", state="shared").running() as site:
        nodes = await site.start_all()
        nodes["c"].kill()
        assert await site.take(100) == [("node_silence", "c")]
        for name in "ab":
            await nodes[name].stop()
            await site.start(name, wait=40)
        assert await site.take(60) == []
        await site.start("c")
        assert await site.take(60) == [("node_recovery", "c")]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["away", "full"])
@virtual
async def test_an_outage_of_the_store_makes_no_node_silent(fault):
    async with Site(NODE_EVENTS, election="claims", state="shared").running() as site:
        await site.start_all()
        site.fault = fault
        await anyio.sleep(150)
        site.fault = None
        assert await site.take(150) == []


@virtual
async def test_a_peer_without_quorum_does_not_call_the_others_silent():
    async with Site(NODE_EVENTS, election="scripted").running() as site:
        nodes = await site.start_all()
        nodes["a"].cut_off = True
        assert await site.take(100) == [("node_silence", "a")]
        nodes["a"].heal()
        assert await site.take(100) == [("node_recovery", "a")]

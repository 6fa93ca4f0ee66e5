"""``notify`` tells once that too few nodes are up, and once that enough are."""

import pytest

from cronstable.api import Drain
from cronstable_daemon.builtin.web.documents.health import count_nodes
from tests.daemons import REPORT, make_job, virtual
from tests.scenarios.monitors.sites import NotifyingSite

EVENTS = LOW, RECOVERY = ["node_count_low", "node_count_recovery"]
SETUPS = pytest.mark.parametrize(
    ("election", "state"), [("claims", "shared"), ("scripted", None), ("lease", "shared")], ids=str
)
pytestmark = pytest.mark.slow


class Site(NotifyingSite):
    def __init__(self, election="claims", state="shared"):
        super().__init__(election, state)
        self.jobs = [make_job("backup", "0 3 * * *")]
        self.sections["notify"] = {**REPORT, "events": EVENTS, "minNodes": 3}


@pytest.mark.rotate("election", "state")
@SETUPS
@pytest.mark.parametrize("lost", "ac")
@virtual
async def test_a_node_that_never_comes_back_is_told_once_although_the_others_restart(election, state, lost):
    async with Site(election, state).running() as site:
        site.leader = "b"
        await site.restart("abc")
        # A node that the others have not heard of yet would count as absent from their start.
        assert await site.take(30) == []
        await site.up.pop(lost).stop()
        assert await site.take(590) == []
        assert await site.take(40) == [(LOW, lost)]
        assert f"2 of 3 nodes up: {', '.join(site.up)}; {lost} " in site.taken[0]["message"]
        nodes = count_nodes(site.up["b"].snapshot())["nodes"]
        assert (nodes["up"], nodes["total"], nodes["stopped"]) == (2, 3, [lost])
        for name in [*site.up]:
            await site.restart(name)
        assert await site.take(630) == []
        await site.restart(lost)
        assert await site.take(60) == [(RECOVERY, lost)]
        published = site.read_stream("fleet/bulletins")
        assert await site.take(40) == []
        assert site.read_stream("fleet/bulletins") == published


@virtual
async def test_slow_reboots_without_a_break_are_not_told():
    async with Site().running() as site:
        await site.restart("abc")
        await site.up.pop("c").stop()
        assert await site.take(400) == []
        await site.up.pop("b").stop()
        await site.restart("c")
        await site.restart("b", down_for=400)
        assert await site.take(60) == []


@virtual
async def test_a_restart_of_all_nodes_keeps_the_message_and_a_lower_number_ends_it():
    async with Site().running() as site:
        await site.restart("ab")
        await site.up["a"].do(Drain())
        assert await site.take(620) == [(LOW, "a")]
        await site.restart("ab")
        assert await site.take(620) == []
        site.sections["notify"]["minNodes"] = 2
        await site.reload()
        assert await site.take(60) == [(RECOVERY, "a")]


@virtual
async def test_an_outage_of_the_store_is_no_loss_of_nodes():
    async with Site().running() as site:
        await site.restart("abc")
        for is_cut_off, seconds in [(True, 800), (False, 100)]:
            for node in site.up.values():
                node.cut_off = is_cut_off
            assert await site.take(seconds) == []

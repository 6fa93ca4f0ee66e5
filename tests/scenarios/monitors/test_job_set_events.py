"""``notify`` tells once that a node has missed a deployment, and once that the nodes agree again."""

import pytest

from tests.daemons import REPORT, make_job, virtual
from tests.scenarios.monitors.sites import SETUPS, NotifyingSite

EVENTS = DIFFERENCE, RECOVERY = ["job_set_difference", "job_set_recovery"]
OLD = [make_job("backup", "0 3 * * *")]
NEW = [*OLD, make_job("bill", "0 4 * * *")]
pytestmark = pytest.mark.slow


class Site(NotifyingSite):
    """Three nodes. Those in ``stale`` read the old files, which have ``old_events``."""

    def __init__(self, election, state, old_events=EVENTS):
        super().__init__(election, state)
        self.stale, self.old_events = "abc", old_events

    def load(self, hostname):
        self.jobs, events = (OLD, self.old_events) if hostname in self.stale else (NEW, EVENTS)
        self.sections["notify"] = {**REPORT, "events": events}
        return super().load(hostname)

    async def deploy(self, misses=""):
        if not self.up:
            await self.restart("abc")
        self.stale = misses
        await self.reload()


@pytest.mark.rotate("election", "state")
@SETUPS
@pytest.mark.parametrize("stale", "ac")
@virtual
async def test_a_missed_deployment_is_told_once_although_every_node_reboots(election, state, stale):
    async with Site(election, state).running() as site:
        await site.deploy(misses=stale)
        assert await site.take(295) == []
        assert await site.take(25) == [(DIFFERENCE, stale)]
        assert f"only {'b' if stale == 'a' else 'a'} has bill" in site.taken[0]["message"]
        assert not site.taken[0]["success"]
        for name in "abc":
            site.leader = "b" if name == "a" else "a"
            await site.restart(name, down_for=70)
        assert await site.take(320) == []
        site.stale = ""
        await site.restart(stale)
        assert await site.take(60) == [(RECOVERY, stale)]
        assert site.taken[0]["success"]
        published = site.read_stream("fleet/bulletins")
        assert await site.take(40) == []
        assert site.read_stream("fleet/bulletins") == published


@pytest.mark.rotate("election", "state")
@SETUPS
@virtual
async def test_two_slow_deployments_in_a_row_are_not_told(election, state):
    async with Site(election, state).running() as site:
        for misses, seconds in [("bc", 120), ("c", 120), ("", 20), ("a", 120), ("abc", 60)]:
            await site.deploy(misses)
            assert await site.take(seconds) == []


@pytest.mark.rotate("election", "state")
@SETUPS
@virtual
async def test_a_leader_whose_old_files_lack_the_events_is_reported_although_the_sender_dies(election, state):
    async with Site(election, state, old_events=["node_recovery"]).running() as site:
        await site.deploy(misses="a")
        assert await site.take(330) == [(DIFFERENCE, "a")]
        site.up.pop(site.taken[0]["host"]).kill()
        assert await site.take(60) == []
        await site.deploy()
        assert await site.take(60) == [(RECOVERY, "a")]


@virtual
async def test_an_outage_of_the_store_is_no_agreement_and_a_restart_of_all_nodes_keeps_the_end():
    async with Site("claims", "shared").running() as site:
        await site.deploy(misses="c")
        assert await site.take(320) == [(DIFFERENCE, "c")]
        for is_cut_off, seconds in [(True, 380), (False, 60)]:
            for node in site.up.values():
                node.cut_off = is_cut_off
            assert await site.take(seconds) == []
        site.stale = ""
        await site.restart("abc")
        assert await site.take(60) == [(RECOVERY, "c")]

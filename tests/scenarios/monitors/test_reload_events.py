"""``notify`` tells once that reloads keep failing, and once that all nodes have loaded their files."""

import pytest

from tests.daemons import REPORT, virtual
from tests.scenarios.monitors.sites import SETUPS, NotifyingSite

EVENTS = FAILURE, RECOVERY = ["reload_failure", "reload_recovery"]
pytestmark = pytest.mark.slow


class Site(NotifyingSite):
    """The nodes in ``broken`` have a typing error in their files."""

    def __init__(self, election, state):
        super().__init__(election, state)
        self.broken, self.sections["notify"] = "", {**REPORT, "events": EVENTS}

    def load(self, hostname):
        self.jobs = [
            {"name": "backup", "command": "true", "schedule": f"0 {33 if hostname in self.broken else 3} * * *"}
        ]
        return super().load(hostname)

    async def deploy(self, broken):
        self.broken = broken
        await self.reload()


@pytest.mark.rotate("election", "state")
@SETUPS
@pytest.mark.parametrize("broken", ["abc", "c"])
@virtual
async def test_bad_files_are_told_once_and_end_with_the_last_repair(election, state, broken):
    async with Site(election, state).running() as site:
        await site.restart("abc")
        await site.deploy(broken)
        assert await site.take(295) == []
        assert await site.take(30) == [(FAILURE, broken[0])]
        message = site.taken[0]["message"]
        assert f"{broken[0]}.yaml:1:" in message
        assert ("also fails on b, c" in message) == (broken == "abc")
        await site.deploy("c")
        await site.restart("a", down_for=60)
        assert await site.take(60) == []
        site.broken = ""
        await site.restart("c")
        assert await site.take(60) == [(RECOVERY, broken[0])]


@virtual
async def test_two_mistakes_that_are_soon_repaired_are_not_told():
    async with Site("claims", "shared").running() as site:
        await site.restart("ab")
        for broken, seconds in [("b", 240), ("", 20), ("ab", 240), ("", 90)]:
            await site.deploy(broken)
            assert await site.take(seconds) == []


@pytest.mark.parametrize(("state", "others"), [("single-node", ""), ("shared", "a")])
@virtual
async def test_a_daemon_without_a_cluster_sends_its_own_end_after_a_restart(state, others):
    async with Site(None, state).running() as site:
        await site.restart("b")
        await site.deploy("b")
        assert await site.take(310) == [(FAILURE, "b")]
        await site.restart(others)
        assert await site.take(60) == []
        site.broken = ""
        await site.restart("b")
        assert await site.take(60) == [(RECOVERY, "b")]


@virtual
async def test_the_default_events_include_reloads_and_the_number_of_nodes():
    async with Site("claims", "shared").running() as site:
        site.sections["notify"] = {**REPORT, "minNodes": 3}
        await site.restart("a")
        await site.deploy("a")
        assert await site.take(700) == [("leader_change", "a"), (FAILURE, "a"), ("node_count_low", "a")]

"""A notifier that cannot be imported is shown on the other nodes, and its messages arrive later."""

from unittest.mock import AsyncMock

import anyio
import pytest
from msgspec.structs import replace

from cronstable.api import StartRun
from cronstable.plugin.errors import FactoryError
from cronstable_daemon.builtin.web.documents.conditions import describe_conditions
from tests.daemons import REPORT, virtual
from tests.scenarios.monitors.sites import SETUPS, NotifyingSite
from tests.scenarios.peers import Peer

ERROR = FactoryError("pager", "pager:make", "did not load")
pytestmark = pytest.mark.slow


class Node(Peer):
    def make_dependencies(self):
        self.importer = AsyncMock(faults=())
        return replace(super().make_dependencies(), plugin_importer=self.importer, make_notifier=self.make_notifier)

    def make_notifier(self, *_):
        if self.importer.faults:
            raise ERROR
        return self

    def read_conditions(self):
        return {row["reason"]: row["message"] for row in describe_conditions(self.snapshot()).get("conditions", [])}


async def fail_with_broken_notifier(site, names, key):
    site.node_class, site.failing, site.lasts = Node, {"job"}, 1
    site.jobs = [{"name": "job", "command": "true", "schedule": "@manual", key: REPORT}]
    await site.restart(names)
    site.up["a"].importer.faults = (str(ERROR),)
    await site.up["a"].do(StartRun("job"))
    await anyio.sleep(60)
    assert not site.messages


@pytest.mark.rotate("election", "state")
@SETUPS
@virtual
async def test_a_follower_shows_the_faults_of_the_leader_until_the_repair(election, state):
    async with NotifyingSite(election, state).running() as site:
        await fail_with_broken_notifier(site, "ab", "alert")
        leader, follower = site.up.values()
        assert follower.read_conditions() == {
            "peer-plugin-broken": f"on a, {ERROR}",
            "peer-report-undelivered": f"on a, {leader.read_conditions()['report-undelivered']}",
        }
        await anyio.sleep(360)  # By now, the alert was sent again in vain.
        leader.importer.faults = ()
        await anyio.sleep(60)
        assert len(site.messages) == 1
        assert follower.read_conditions() == leader.read_conditions() == {}


@pytest.mark.parametrize("key", ["alert", "onFailure"])
@pytest.mark.parametrize("names", ["a", "ab"], ids=["restart", "takeover"])
@virtual
async def test_the_next_daemon_sends_the_message(names, key):
    async with NotifyingSite("claims", "shared").running() as site:
        await fail_with_broken_notifier(site, names, key)
        await site.restart("a", down_for=30)
        await anyio.sleep(360)
        assert len(site.messages) == 1

"""A planned change sends no message, and leaves no node that counts as silent."""

import re

import anyio
import pytest
import yaml

from cronstable.api import template_variables
from tests.daemons import REPORT, Fleet, virtual
from tests.packaging.pages import REPO
from tests.setups import ContainerNode, Containers, GossipCluster

NIGHTLY = {"name": "export", "command": "true", "schedule": "30 2 * * *", "alert": REPORT}


def read_guide():
    """Return the ``notify`` section of the gossip guide, with the tests' reporter."""
    page = (REPO / "docs/install/gossip.md").read_text()
    return yaml.safe_load(re.search(r"jobs.yaml <<'EOF'\n(.*?)EOF", page, re.DOTALL)[1])["notify"] | REPORT


class Site(GossipCluster):
    """All nodes get the same list of ``members``, as ``cronstable certs`` prints it."""

    members = "abc"

    def load(self, hostname):
        peers = [{"host": f"{name}:8443"} for name in self.members]
        self.sections["cluster"] = {**self.cluster, "nodeName": hostname, "peers": peers}
        return Fleet.load(self, hostname)

    async def change_members(self, members, pace):
        before, self.members = self.members, members
        for name in sorted({*members} - {*before}):
            await self.start(name, wait=pace)
        for name in members:
            await self.up[name].reload()
            await anyio.sleep(pace)
        for name in sorted({*before} - {*members}):
            await self.up[name].stop()
            await anyio.sleep(pace)

    async def take(self, seconds):
        await anyio.sleep(seconds)
        found, self.messages = map(template_variables, self.messages), []
        return [each["subject"] for each in found if each["event"] != "leader_change"]


@pytest.mark.slow
@pytest.mark.parametrize("pace", [30, *(pytest.param(pace, marks=pytest.mark.release) for pace in (3, 60))])
@virtual
async def test_with_the_gossip_guides_files_only_a_dead_node_is_a_problem(pace):
    async with Site(NIGHTLY, notify=read_guide()).running() as site:
        for name in "abc":
            await site.start(name, wait=pace)
        for name in "abc":
            await site.up[name].stop()
            await anyio.sleep(pace)
            await site.start(name, wait=pace)
        for name in "abc":
            await site.up[name].reload({**NIGHTLY, "command": "edited"})
            await anyio.sleep(pace)
        await site.change_members("abcde", pace)
        await site.change_members("bcd", pace)
        assert await site.take(60) == []
        site.up["b"].kill()
        assert await site.take(340) == ["node b has gone silent"]
        await site.start("b")
        assert await site.take(45) == ["node b is back"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("abc", "bcd"),
        *(pytest.param(*each, marks=pytest.mark.release) for each in [("abc", "ab"), ("abc", "abd"), ("abcde", "cde")]),
    ],
)
@virtual
async def test_a_removed_member_is_not_called_silent_without_min_duration(before, after):
    async with Site(NIGHTLY, notify={**REPORT, "events": ["node_silence", "node_recovery"]}).running() as site:
        site.members = site.machines = before
        await site.start_all()
        await anyio.sleep(30)
        await site.change_members(after, 45)
        assert await site.take(100) == []


@virtual
async def test_containers_that_a_deployment_has_replaced_count_as_stopped():
    """A slow write delays the update about the last run until after the update about the stop."""

    class DistantNode(ContainerNode):
        async def reach_state(self, *call):
            await anyio.sleep(1.5 if call[:2] == ("append", "fleet/updates") else 0.01)
            await super().reach_state(*call)

    busy = {"name": "sync", "command": "true", "schedule": "*/3 * * * * * *"}
    site = Containers(busy)
    site.node_class, site.lasts = DistantNode, 2.5
    async with site.running():
        for old in await site.start_all():
            new = await site.start(old.name, wait=10)
            await old.stop()
        await anyio.sleep(30)
        members = new.snapshot().cluster_runs.list_members()
        assert sorted(each.status for each in members) == 3 * ["stopped"] + 3 * ["up"]

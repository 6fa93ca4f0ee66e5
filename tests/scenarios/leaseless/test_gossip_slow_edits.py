"""A night falls into an edit that takes longer than the nodes wait for each other."""

from unittest.mock import patch

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.gossip import Gossip, every
from tests.terminal import type_in

pytestmark = pytest.mark.slow

CHARGE = every("charge", "0 8 * * *")
IDLE = every("idle", "@manual", command="idle")
BEFORE = {
    "other job": [CHARGE],
    "added": [],
    "renamed": [CHARGE | {"name": "old"}],
    "moved": [CHARGE | {"schedule": "0 7 * * *"}],
}


class Site(Gossip):
    """Four nodes, so that half an edit leaves no quorum. Only the ``edited`` nodes find the new file."""

    members = "abcd"

    def __init__(self, edit, **keys):
        super().__init__(CHARGE | keys, IDLE, state="local", interval=5, timeout=2, lasts=0.1, at=DUE - 25)
        self.before, self.edited = [*(job | keys for job in BEFORE[edit]), IDLE | {"command": "other"}], set()

    def load(self, hostname):
        with patch.object(self, "jobs", self.jobs if hostname in self.edited else self.before):
            return super().load(hostname)

    async def edit(self, name, how):
        self.edited.add(name)
        if how == "reload":
            await self.up[name].reload()
        elif how == "restart":
            await self.up[name].stop()
        else:
            self.up[name].kill()
            del self.stores[name]
        if how in ("restart", "reinstall"):
            await self.start(name)
        await anyio.sleep(1)

    async def roll(self, how, third):
        await self.start_all()
        await self.wait_until(-10)
        await self.edit("a", how)
        await self.edit("b", how)
        await self.wait_until(35)
        await self.edit("c", third)
        await self.edit("d", how)
        await self.wait_until(70)


def again(*values):
    return pytest.param(*values, marks=pytest.mark.release)


@pytest.mark.parametrize(
    ("edit", "how"),
    [("renamed", "restart"), ("added", "reload"), again("other job", "reload"), again("moved", "restart")],
)
@virtual
async def test_the_night_is_missed_for_the_edit_and_needs_no_force(edit, how):
    async with (site := Site(edit)).running():
        await site.roll(how, how)
        listed = await type_in(site.up["d"], "audit --to-repair")
        assert "missed: no node could start it during a rolling edit" in listed.text
        assert "--force" not in listed.text
        assert (len(site.list_told()), site.starts) == (1, [])
        await type_in(site.up["d"], "rerun --to-repair")
        assert site.list_starts("charge") == [("a", 0)]


@pytest.mark.parametrize(("edit", "starts"), [("moved", []), again("renamed", [("a", 0)])])
@virtual
async def test_a_time_is_caught_up_only_if_the_old_file_has_it_too(edit, starts):
    async with (site := Site(edit, onMissed="run-all")).running():
        await site.roll("restart", "restart")
        assert site.list_starts("charge") == starts
        assert bool(site.list_missed("charge")) == (not starts)


@pytest.mark.parametrize("fault", ["reinstall", again("kill")])
@virtual
async def test_a_node_that_cannot_confirm_leaves_the_doubt(fault):
    async with (site := Site("renamed")).running():
        await site.roll("reload", fault)
        assert site.list_missed("charge") == [(0, 0, "fate-unknown")]
        refused = await type_in(site.up["d"], "rerun charge")
        assert "--force" in refused.text
        assert "was new" not in refused.text
        assert not site.starts


@virtual
async def test_an_owner_that_has_never_met_a_stopped_member_learns_that_it_started_nothing():
    site = Site("other job")
    site.members = "abc"
    async with site.running():
        await site.start_all()
        await site.wait_until(-8)
        await site.edit("b", "restart")
        await site.up["a"].stop()
        await site.wait_until(35)
        await site.up["c"].stop()
        site.edited.add("a")
        with patch.object(site.up["b"], "filter_sent", side_effect=OSError):  # Or b decides before a leads.
            await site.start("a")
            await site.wait_until(45)
        await site.wait_until(70)
        assert site.list_missed("charge") == [(0, 0, "outside-window")]


@virtual
async def test_a_doubt_after_orderly_restarts_is_not_called_a_loss():
    """The peers remember only a node's last stop."""
    async with (site := Site("other job")).running():
        await site.start_all()
        await site.wait_until(-10)
        for name in "ab":
            await site.edit(name, "reload")
        await site.wait_until(35)
        for name in "bbcd":
            await site.edit(name, "restart")
        await site.wait_until(70)
        listed = await type_in(site.up["d"], "audit --to-repair")
        assert "may have run: it was due during a rolling edit or restart" in listed.text
        assert "--force" in listed.text

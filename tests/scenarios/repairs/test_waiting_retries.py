"""What the commands say and do while a retry waits, also after its leader has gone."""

import pytest

from tests.daemons import DUE, virtual
from tests.setups import SETUPS, Guide
from tests.terminal import type_in

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 60}}
CHARGE = {"name": "charge", "command": "true", "schedule": "0 8 * * *", "onFailure": RETRY}


async def fail_once(site):
    """Return the leader, on which the retry waits, and another node if there is one."""
    site.failing.add("charge")
    nodes = await site.start_all()
    await site.wait_until(5)
    site.failing.clear()
    leader = await site.wait_for_leader()
    return leader, next((node for node in nodes if node is not leader), leader)


def list_starts(site):
    return [int(start.when - DUE) for start in site.starts if start.job == "charge"]


@pytest.mark.parametrize("how", ["kill", "stop", "drain"])
@virtual
async def test_a_rerun_says_when_the_retry_of_an_earlier_leader_is_due(how):
    async with Guide(CHARGE).running() as site:
        leader, other = await fail_once(site)
        if how == "kill":
            leader.kill()
        elif how == "stop":
            await leader.stop()
        else:
            await type_in(leader, "drain")
        await site.wait_until(35)
        said = await type_in(other, "rerun charge --yes")
        assert said.code == 1
        assert "T08:01:00Z" in said.text, said.text
        assert "`cronstable run`" in said.text
        assert (await type_in(other, "run charge")).code == 0
        await site.wait_until(70)
        assert list_starts(site) == [0, pytest.approx(40, abs=5)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("cancels", [False, True])
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_dismissal_warns_that_the_retry_still_starts(setup, cancels):
    async with setup(CHARGE).running() as site:
        _, other = await fail_once(site)
        said = await type_in(other, "dismiss charge --reason no --yes")
        assert (said.code, "`cronstable cancel charge`" in said.text) == (0, True), said.text
        if cancels:
            await type_in(other, "cancel charge")
        await site.wait_until(70)
        assert list_starts(site) == ([0] if cancels else [0, 60])
        assert "cronstable cancel" not in (await type_in(other, "dismiss charge --reason no --yes")).text

"""What the commands say and do while a retry waits, also after its leader has gone."""

import pytest

from tests.daemons import DUE, virtual
from tests.setups import SETUPS, WITH_SERVERS, Guide
from tests.terminal import type_in

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 60}}
CHARGE = {"name": "charge", "command": "true", "schedule": "0 8 * * *", "onFailure": RETRY}
LONG = {"name": "long", "command": "true", "schedule": "0 8 * * *"}


async def fail_once(site):
    """Return the leader, on which the retry waits, and another node if there is one."""
    site.failing.add("charge")
    nodes = await site.start_all()
    await site.wait_until(5)
    site.failing.clear()
    leader = await site.wait_for_leader()
    return leader, next((node for node in nodes if node is not leader), leader)


def prolong(process):
    if process.job == "long":
        process.lasts = 50


def list_starts(site):
    return [int(start.when - DUE) for start in site.starts if start.job == "charge"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("how", ["drain", "drain and restart", "slow stop", "crash and restart"])
@pytest.mark.parametrize("setup", WITH_SERVERS[:3])  # A container has another name after its crash.
@virtual
async def test_the_next_leader_shows_the_retry_and_a_rerun_starts_it(setup, how):
    async with setup(CHARGE, *([LONG] if how == "slow stop" else [])).running() as site:
        site.script = prolong
        leader, other = await fail_once(site)
        if "drain" in how:
            assert (await type_in(leader, "drain")).code == 0
        elif "crash" in how:
            leader.kill()
            await site.wait_until(25)
        else:
            leader.request_stop()
        if "restart" in how:
            await site.restart(leader)
        await site.wait_until(35)
        status = (await type_in(other, "status")).text
        assert "retry" in status, status
        assert "to repair" not in status
        said = await type_in(other, "rerun charge --yes")
        assert said.code == 0, said.text
        await site.wait_until(70)
        assert list_starts(site) == [0, pytest.approx(36, abs=2)]


@virtual
async def test_a_rerun_says_when_the_retry_of_a_dead_leader_is_due():
    async with Guide(CHARGE).running() as site:
        leader, other = await fail_once(site)
        leader.kill()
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


@virtual
async def test_many_retries_leave_room_in_the_handover_note_and_each_starts_once():
    names = [f"charge-{number:02}" for number in range(30)]
    async with Guide(*(CHARGE | {"name": name} for name in names)).running() as site:
        site.failing.update(names)
        leader, _ = await fail_once(site)
        await leader.stop()
        await site.wait_until(35)
        assert 5 <= len((await site.wait_for_leader()).logged("is taken over")) <= 12
        await site.wait_until(70)
        assert sorted(start.job for start in site.starts if start.attempt) == names


@pytest.mark.parametrize("how", ["drain", "stop"])
@virtual
async def test_a_retry_follows_two_changes_of_leader(how):
    async with Guide(CHARGE).running() as site:
        await fail_once(site)
        await type_in(await site.wait_for_leader(), "drain")
        await site.wait_until(22)
        second = await site.wait_for_leader()
        assert second.logged("is taken over")
        if how == "drain":
            await type_in(second, "drain")
        else:
            await second.stop()
        await site.wait_until(40)
        said = await type_in(await site.wait_for_leader(), "rerun charge --yes")
        assert said.code == 0, said.text
        await site.wait_until(70)
        assert list_starts(site) == [0, pytest.approx(41, abs=2)]

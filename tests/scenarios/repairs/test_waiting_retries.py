"""What the commands say and do while a retry waits, also after its leader has gone."""

import anyio
import pytest

from cronstable.builtin.memory_state import MemoryStateStore
from cronstable.model.lease import Holder
from cronstable.testing.clock import until
from tests.daemons import DUE, virtual
from tests.setups import SETUPS, WITH_SERVERS, GossipCluster, Guide, OneMachine, SetUp, Split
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
    return [round(start.when - DUE) for start in site.starts if start.job == "charge"]


def list_holders(site):
    return [node for node in site.running_nodes if "charge" in node.snapshot().retries]


async def replace_leader(site, leader, how):
    if "drain" in how:
        assert (await type_in(leader, "drain")).code == 0
    elif "kill" in how:
        leader.kill()
    else:
        leader.request_stop()
    if "restart" in how:
        await site.restart(leader)
    await site.wait_until(35)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("command", ["rerun charge --yes", "cancel charge"])
@pytest.mark.parametrize("how", ["drain", "stop", "kill", "stop and restart", "kill and restart"])
@pytest.mark.parametrize("setup", WITH_SERVERS)
@virtual
async def test_the_next_leader_shows_the_retry_and_commands_reach_it(setup, how, command):
    async with setup(CHARGE).running() as site:
        leader, other = await fail_once(site)
        await replace_leader(site, leader, how)
        status = (await type_in(other, "status")).text
        assert "retry" in status, status
        assert "to repair" not in status
        assert list_holders(site) == [await site.wait_for_leader()]
        said = await type_in(other, command)
        assert said.code == 0, said.text
        await site.wait_until(100)
        assert list_starts(site) == ([0] if "cancel" in command else [0, pytest.approx(37, abs=3)])


@pytest.mark.parametrize("first_term", [1, 20])
@virtual
async def test_a_retry_starts_on_time_after_its_first_leader_has_returned(first_term):
    async with Guide(CHARGE).running() as site:
        first, _ = await fail_once(site)
        others = [node for node in site.running_nodes if node is not first]
        await type_in(first, "drain")
        await until(lambda: any(node.logged("is taken over") for node in others), within=10)
        await anyio.sleep(first_term)
        await type_in(first, "undrain")
        for node in others:
            node.request_stop()
        await site.wait_until(130)
        assert [(start.node, round(start.when - DUE)) for start in site.starts] == [(first.name, 0), (first.name, 60)]


@virtual
async def test_a_retry_waits_only_as_long_as_another_daemon_has_its_lock():
    async with SetUp(CHARGE, election="claims", state="shared").running() as site:
        await fail_once(site)
        await site.wait_until(59)
        lock = MemoryStateStore(site.clock, site.get_contents()).lease("retry-claim/charge")
        await lock.acquire(Holder("former leader", "token"), 4, nonce="nonce")
        await site.wait_until(130)
        assert list_starts(site) == [0, pytest.approx(64, abs=2)]


@virtual
async def test_a_leader_that_is_behind_with_an_edit_keeps_the_retry():
    async with Guide(CHARGE | {"onFailure": {"retry": {"maximumRetries": 0}}}).running() as site:
        leader, *others = await site.start_all()
        await site.wait_until(-10)
        assert leader.leads
        await leader.reload(CHARGE)
        site.failing.add("charge")
        await site.wait_until(5)
        site.failing.clear()
        await replace_leader(site, leader, "stop")
        for node in others:
            await node.reload(CHARGE)
        await site.wait_until(70)
        assert list_starts(site) == [0, 60]


@virtual
async def test_a_rerun_says_when_the_retry_of_a_node_that_needs_no_claim_is_due():
    async with Guide(CHARGE | {"clusterPolicy": "PreferLeader"}).running() as site:
        leader, other = await fail_once(site)
        await replace_leader(site, leader, "kill")
        said = await type_in(other, "rerun charge --yes")
        assert said.code == 1
        assert " 08:01 UTC" in said.text, said.text
        assert "`cronstable run`" in said.text
        assert (await type_in(other, "run charge")).code == 0
        await site.wait_until(100)
        assert list_starts(site) == [0, pytest.approx(40, abs=5)]


@pytest.mark.parametrize("how", ["stop", "kill", "drain"])
@pytest.mark.parametrize(("election", "policy"), [("claims", "PreferLeader"), ("lease", "Leader")])
@virtual
async def test_a_cancel_reaches_a_retry_that_needs_no_claim(election, policy, how):
    async with SetUp(CHARGE | {"clusterPolicy": policy}, election=election, state="shared").running() as site:
        leader, other = await fail_once(site)
        await replace_leader(site, leader, how)
        said = await type_in(other, "cancel charge")
        assert "the waiting retry" in said.text
        # Nobody can tell a killed node from one that is cut off, and that starts the retry without the store.
        assert (said.code, "may still start" in said.text) == ((1, True) if how == "kill" else (0, False)), said.text
        assert (await type_in(other, "cancel charge")).code == 1
        await site.wait_until(200)
        assert list_starts(site) == [0]


@virtual
async def test_a_former_leader_that_returns_drops_the_retry_that_was_cancelled_meanwhile():
    async with Guide(CHARGE | {"clusterPolicy": "PreferLeader"}).running() as site:
        leader, other = await fail_once(site)
        leader.pause()
        await site.wait_until(30)
        assert "may still start" in (await type_in(other, "cancel charge")).text
        leader.heal()
        await site.wait_until(55)
        assert list_holders(site) == []
        await site.wait_until(200)
        assert list_starts(site) == [0]


@pytest.mark.parametrize(("ttl", "frozen_for"), [(15, 0), (300, 45)])
@virtual
async def test_a_cancel_leaves_the_retry_to_a_leader_that_does_not_answer(ttl, frozen_for):
    async with Guide(CHARGE, ttl=ttl).running() as site:
        leader, other = await fail_once(site)
        leader.pause()
        await anyio.sleep(frozen_for)
        said = await type_in(other, "cancel charge")
        assert (said.code, "no cancellation is confirmed" in said.text) == (1, True), said.text
        leader.heal()
        await site.wait_until(100)
        assert list_starts(site) == [0, 60]


@pytest.mark.parametrize("setup", [Split, OneMachine])
@virtual
async def test_a_cancel_that_the_state_store_lacks_is_unconfirmed(setup):
    async with setup(CHARGE).running() as site:
        leader, _ = await fail_once(site)
        for node in site.running_nodes:
            node.state_down = True
        said = await type_in(leader, "cancel charge")
        assert (said.code, f"can still start if {leader.name} stops" in said.text) == (1, True), said.text
        await site.restart(leader)
        for node in site.running_nodes:
            node.state_down = False
        await site.wait_until(50)
        said = await type_in(site.running_nodes[0], "cancel charge")
        assert said.code == 0, said.text
        await site.wait_until(200)
        assert list_starts(site) == [0]


@virtual
async def test_a_cancel_of_a_retry_that_began_without_the_state_store_is_unconfirmed():
    async with OneMachine(CHARGE).running() as site:
        node, _ = await fail_once(site)
        site.lasts, node.state_down = 100, True
        await site.wait_until(75)
        said = await type_in(node, "cancel charge")
        assert (said.code, "1 run" in said.text, "can still start" in said.text) == (1, True, True), said.text
        said = await type_in(node, "cancel charge")
        assert (said.code, "may have a waiting retry" in said.text) == (1, True), said.text
        node.state_down = False
        await anyio.sleep(40)
        assert "charge is not running" in (await type_in(node, "cancel charge")).text


@pytest.mark.parametrize(
    ("setup", "how"),
    [(Guide, "stays"), (Guide, "pause"), (Guide, "request_stop"), (GossipCluster, "stays"), (GossipCluster, "kill")],
)
@virtual
async def test_a_cancel_on_all_nodes_is_unconfirmed_while_an_unreached_node_has_a_retry(setup, how):
    async with setup(CHARGE | {"clusterPolicy": "EveryNode"}).running() as site:
        leader, other = await fail_once(site)
        if how != "stays":
            getattr(other, how)()
        await anyio.sleep(1)
        said = await type_in(leader, "cancel charge --all-nodes")
        warns = f"{other.name} was not reached, and may still start its retry" in said.text
        assert (said.code, warns) == ((0, False) if how == "stays" else (1, True)), said.text
        await site.wait_until(100)
        assert list_starts(site) == [0, 0, 0]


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

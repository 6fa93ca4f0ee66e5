"""A run is cancelled, and then its daemon ends. ``cancel`` exits with 0 only if the work does not start again."""

import anyio
import pytest

from tests.daemons import virtual
from tests.scenarios.runners import Engine
from tests.setups import SETUPS, GossipCluster, Guide, OneMachine, Split
from tests.terminal import type_in

CHARGE = {"name": "charge", "schedule": "0 8 * * *"}
REPEATS = {"onUnfinishedClaim": "rerun"}
RETRIES = {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 60}}}


def set_stores_down(site, is_down):
    for server in site.servers:
        server.is_down = is_down
    for node in site.running_nodes:
        node.state_down = is_down


async def cancel_and_restart(site, *, is_store_down, keeps_copy=False):
    """Return the answer to the cancel. It must hold for a next daemon without the node's copy, too."""
    await site.start_all()
    await site.wait_until(5)
    leader = await site.wait_for_leader()
    set_stores_down(site, is_store_down)
    said = await type_in(leader, "cancel charge")
    await anyio.sleep(5)
    await leader.stop()
    if not keeps_copy:
        site.disks[leader.name].clear()
    await site.restart(leader)
    await anyio.sleep(40)
    set_stores_down(site, False)
    await anyio.sleep(150)
    return said


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [OneMachine, GossipCluster, Guide])
@pytest.mark.parametrize(
    ("keys", "is_store_down", "starts_again"), [(REPEATS, True, True), (REPEATS, False, False), (RETRIES, True, False)]
)
@virtual
async def test_the_cancel_of_a_command(setup, keys, is_store_down, starts_again):
    async with setup(CHARGE | {"command": "true"} | keys).running() as site:
        site.lasts = 1000
        said = await cancel_and_restart(site, is_store_down=is_store_down)
        assert len(site.starts) == 1 + starts_again
        assert (said.code, "can still start" in said.text) == (int(starts_again), starts_again), said.text


@virtual
async def test_the_nodes_copy_keeps_a_cancel_that_the_store_has_missed():
    async with OneMachine(CHARGE | {"command": "true"} | REPEATS).running() as site:
        site.lasts = 1000
        await cancel_and_restart(site, is_store_down=True, keeps_copy=True)
        assert len(site.starts) == 1


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize(("is_cancelled", "holds"), [(True, False), (True, True), (False, False)])
@virtual
async def test_a_cancelled_command_is_not_repeated_if_its_node_dies_before_its_end(setup, is_cancelled, holds):
    async with setup(CHARGE | {"command": "true", "onlyIfLastSucceeded": holds} | REPEATS).running() as site:
        site.lasts = 1000
        await site.start_all()
        await site.wait_until(5)
        leader = await site.wait_for_leader()
        site.starts[0].ignores_sigterm = True
        if is_cancelled:
            assert (await type_in(leader, "cancel charge")).code == 0
        await anyio.sleep(3)
        leader.kill()
        await site.wait_until(90)
        node = await site.restart(leader)
        await site.wait_until(200)
        assert len(site.starts) == (1 if is_cancelled else 2)
        said = await type_in(node, "runs charge")
        assert "interrupted" in said.text, said.text


@pytest.mark.parametrize(("keys", "starts_again"), [(RETRIES, True), ({}, False)])
@virtual
async def test_the_cancel_of_a_remote_run(keys, starts_again):
    site = OneMachine(CHARGE | {"engine": {"lasts": 1000}} | keys)
    engine = Engine(site)
    async with site.running():
        said = await cancel_and_restart(site, is_store_down=True)
        assert len(engine.list_runs("charge")) == 1 + starts_again
        assert (said.code, "can still start" in said.text) == (int(starts_again), starts_again), said.text


@pytest.mark.parametrize(("keys", "may_have_retry"), [(RETRIES, True), ({}, False)])
@virtual
async def test_a_node_of_a_cluster_that_cannot_read_the_stored_retries_says_so(keys, may_have_retry):
    async with Split(CHARGE | {"command": "true"} | keys).running() as site:
        site.failing.add("charge")
        await site.start_all()
        await site.wait_until(5)
        leader = await site.wait_for_leader()
        site.state_server.is_down = True
        said = await type_in(await site.restart(leader), "cancel charge")
        assert (said.code, "repeat the command when the store answers" in said.text) == (1, may_have_retry), said.text

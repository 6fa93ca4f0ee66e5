"""A nightly job runs once on every set-up, whatever happens between two nights."""

import anyio
import pytest

from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.flows import ALERT, job
from tests.setups import CLUSTERS, SETUPS, Containers, Etcd

NIGHT = 180
RETRY = {"retry": {"maximumRetries": 1, "initialDelay": 30}}
CHARGE = job("charge", "*/3 * * * *", onMissed="run-all", onFailure=RETRY, alert=ALERT)
NOTIFY = {"events": ["store_rollback"], **REPORT}


def list_nights(site):
    """Return the night of each start."""
    return [(start.at - DUE) // NIGHT for start in site.starts]


@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_rolling_restart_costs_no_night(setup):
    async with setup(CHARGE).running() as site:
        old = await site.start_all()
        await site.wait_until(30)
        for node in old:
            new = await site.restart(node)
            assert (site.disks[new.name] is site.disks[node.name]) == (setup is not Containers)
            await anyio.sleep(30)
        await site.wait_until(NIGHT + 20)
        assert (list_nights(site), site.messages) == ([0, 1], [])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("fault", ["kill", "cut"])
@pytest.mark.parametrize("setup", CLUSTERS)
@virtual
async def test_another_node_runs_the_night_after_the_leader_is_lost(setup, fault):
    async with setup(CHARGE).running() as site:
        await site.start_all()
        await site.wait_until(30)
        leader = await site.wait_for_leader()
        if fault == "kill":
            leader.kill()
        else:
            site.disconnect(leader)
        await site.wait_until(NIGHT + 10)
        site.reconnect_all()
        await site.wait_until(NIGHT + 50)
        assert list_nights(site) == [0, 1]
        assert site.starts[0].node == leader.name != site.starts[-1].node


@pytest.mark.parametrize("is_old", [True, False], ids=["restore", "move"])
@pytest.mark.parametrize("nodes", ["running", "followers", "stopped", "killed"])
@virtual
async def test_an_expired_lease_tells_a_restore_from_a_move(nodes, is_old):
    """The server is away over night 2. ``followers`` keep running, but their leader is dead."""
    async with Etcd(CHARGE, notify=NOTIFY).running() as site:
        leader, *followers = await site.start_all()
        await site.wait_until(30)
        dump = site.state_server.dump()
        await site.wait_until(2 * NIGHT - 20)
        for node in (*followers, leader):
            if nodes == "stopped":
                await node.stop()
            elif nodes == "killed" or (nodes == "followers" and node is leader):
                node.kill()
        site.state_server.is_down = True
        site.state_server.restore(dump if is_old else site.state_server.dump())
        await site.wait_until(2 * NIGHT + 20)
        site.state_server.is_down = False
        if not site.running_nodes:
            await site.start_all()
        await site.wait_until(2 * NIGHT + 80)
        # Only a leader that has kept running knows that the forgotten period ends before night 2.
        is_caught_up = nodes == "running" or not is_old
        assert list_nights(site) == ([0, 1, 2] if is_caught_up else [0, 1])
        assert [message.event for message in site.messages] == (["store_rollback"] if is_old else [])

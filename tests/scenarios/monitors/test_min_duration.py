"""``notify.minDuration``: a problem must last before it is told."""

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.builtin.notify import EVENTS
from tests.daemons import REPORT, virtual
from tests.setups import CLUSTERS, GossipCluster, Guide, OneMachine

NIGHTLY = {"name": "export", "command": "true", "schedule": "30 2 * * *"}
PROBLEMS = [event for event in EVENTS if event != "leader_change"]


def make_site(setup, events=PROBLEMS, **keys):
    return setup(NIGHTLY, notify={**REPORT, "events": events, "minDuration": "2m", **keys}).running()


async def take(site, seconds):
    """Wait, and return the events since the last call, each with the machine that it is about."""
    await anyio.sleep(seconds)
    found, site.messages = map(template_variables, site.messages), []
    return sorted((each["event"], each["node"][0]) for each in found)


@pytest.mark.parametrize("setup", [Guide, *(pytest.param(each, marks=pytest.mark.release) for each in CLUSTERS[1:])])
@virtual
async def test_only_a_lasting_partition_is_told(setup):
    victim = "a"  # the leader
    async with make_site(setup) as site:
        node, *_ = await site.start_all()
        await anyio.sleep(30)
        site.disconnect(node)
        await anyio.sleep(90)
        site.reconnect_all()
        assert await take(site, 120) == []
        site.disconnect(node)
        assert await take(site, 115) == []
        assert await take(site, 120) == [("node_silence", victim), ("quorum_loss", victim)]
        site.reconnect_all()
        assert await take(site, 100) == [("node_recovery", victim), ("quorum_recovery", victim)]


@pytest.mark.parametrize("setup", [GossipCluster, pytest.param(Guide, marks=pytest.mark.release)])
@pytest.mark.parametrize("restarted", [2, pytest.param(1, marks=pytest.mark.release)])
@pytest.mark.parametrize("victim", ["a", pytest.param("c", marks=pytest.mark.release)])
@virtual
async def test_restarts_of_the_others_neither_lose_nor_repeat_a_dead_node(setup, restarted, victim):
    async def restart_others():
        for node in sorted(site.running_nodes, key=lambda node: node.name)[:restarted]:
            await site.restart(node)
            await anyio.sleep(15)

    async with make_site(setup) as site:
        dead = (await site.start_all())["abc".index(victim)]
        await anyio.sleep(30)
        dead.kill()
        assert await take(site, 80) == []
        await restart_others()
        assert await take(site, 220) == [("node_silence", victim)]
        await restart_others()
        assert await take(site, 220) == []
        await site.restart(dead)
        assert await take(site, 100) == [("node_recovery", victim)]


@pytest.mark.parametrize(("edited", "wait"), [(0, 10), ("4m", 190)])
@virtual
async def test_a_reload_changes_the_length_of_a_wait_and_not_its_beginning(edited, wait):
    async with make_site(Guide) as site:
        node = await site.start(wait=30)
        site.disconnect(node)
        await anyio.sleep(80)
        site.sections["notify"]["minDuration"] = edited
        await node.reload()
        await anyio.sleep(max(0, wait - 40))
        assert site.messages == []
        await anyio.sleep(min(wait, 40))
        (message,) = site.messages
        assert "the postgres store" in message.detail


@virtual
async def test_the_failures_of_a_flapping_store_add_up():
    async with make_site(OneMachine) as site:
        site.state = "shared"  # The daemon then uses its store all the time.
        node, told = await site.start(wait=10), []
        for _ in range(2):
            node.state_down = True
            told.append(await take(site, 100))
            node.state_down = False
            await anyio.sleep(25)
        assert told == [[], [("state_store_failure", "a")]]
        assert await take(site, 60) == [("state_store_recovery", "a")]


@virtual
async def test_an_event_without_a_duration_is_told_at_once():
    async with make_site(Guide, [*EVENTS], minDuration="1h") as site:
        site.jobs = [{**NIGHTLY, "schedule": "* * * * *"}]
        await site.start()
        assert await take(site, 30) == [("leader_change", "a")]
        dump = site.state_server.dump()
        await anyio.sleep(90)
        site.state_server.restore(dump)
        assert ("store_rollback", "a") in await take(site, 120)


@virtual
async def test_a_longer_duration_replaces_the_wait_of_a_slow_event():
    async with make_site(Guide, minDuration="12m", minNodes=3) as site:
        await site.start("a")
        second = await site.start("b")
        await second.reload({**NIGHTLY, "command": "other"})
        await second.reload({**NIGHTLY, "schedule": "never"})
        assert await take(site, 700) == []
        assert dict(await take(site, 60)).keys() == {"job_set_difference", "node_count_low", "reload_failure"}

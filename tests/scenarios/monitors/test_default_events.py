"""``notify`` without ``events``, in whole daemons on virtual time."""

import anyio
import pytest

from cronstable.api import HealthChange, NotDelivered, template_variables
from tests.daemons import REPORT, virtual
from tests.setups import SETUPS, GossipCluster, Guide, OneMachine

NIGHTLY = {"name": "job", "command": "true", "schedule": "0 8 * * *"}


def list_problems(site):
    events = (template_variables(message)["event"] for message in site.messages)
    return [event for event in events if event != "leader_change"]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", SETUPS)
@virtual
async def test_a_rolling_deployment_and_a_scale_down_send_no_problem(setup):
    async with setup(NIGHTLY, notify=REPORT, sharedDefaults={"alert": REPORT}).running() as site:
        await site.start_all()
        await site.wait_until(20)
        site.jobs = [NIGHTLY | {"command": "edited"}]
        for node in site.running_nodes:
            await site.restart(node)
            await anyio.sleep(20)
        if len(site.running_nodes) > 1:
            await site.running_nodes[-1].stop()
        await anyio.sleep(330)
        assert list_problems(site) == []


@virtual
async def test_a_gossip_node_that_a_rollout_leaves_outside_the_majority_says_so_after_five_minutes():
    async with GossipCluster(NIGHTLY, notify={**REPORT, "events": ["quorum_loss"]}).running() as site:
        first, *_ = await site.start_all()
        await site.wait_until(20)
        site.jobs = [NIGHTLY | {"command": "edited"}]
        await site.restart(first)
        await anyio.sleep(290)
        assert list_problems(site) == []
        await anyio.sleep(40)
        assert list_problems(site) == ["quorum_loss"]


@virtual
async def test_a_dead_follower_and_its_return_are_told():
    async with Guide(NIGHTLY, notify=REPORT).running() as site:
        await site.start_all()
        leader = await site.wait_for_leader()
        await site.wait_until(20)
        follower = next(node for node in site.running_nodes if node is not leader)
        follower.kill()
        await anyio.sleep(110)
        await site.start(follower.name, wait=60)
        assert list_problems(site) == ["node_silence", "node_recovery"]
        assert template_variables(site.messages[0])["event"] == "leader_change"


@virtual
async def test_a_problem_and_its_end_arrive_in_order_after_an_outage_of_the_receiver(monkeypatch):
    async def refuse(message):
        raise NotDelivered("the mail server is down", retry=True)

    async with Guide(NIGHTLY, notify=REPORT).running() as site:
        await site.start_all()
        leader = await site.wait_for_leader()
        await site.wait_until(20)
        follower = next(node for node in site.running_nodes if node is not leader)
        with monkeypatch.context() as patch:
            patch.setattr(type(leader), "send", staticmethod(refuse))
            follower.kill()
            await anyio.sleep(110)
            await site.start(follower.name, wait=60)
        await anyio.sleep(300)
        assert list_problems(site) == ["node_silence", "node_recovery"]


@pytest.mark.parametrize("notify", [REPORT, {"minDuration": 60}, {"report": {"webhook": {}}}])
@virtual
async def test_a_failing_reload_is_told_once_even_if_notify_has_no_address(notify):
    async with OneMachine(NIGHTLY, notify=notify, sharedDefaults={"alert": REPORT}).running() as site:
        node = await site.start(wait=5)
        await node.reload(NIGHTLY | {"schedule": "nonsense"})
        await anyio.sleep(330)
        assert list_problems(site) == ["reload_failure"]


@virtual
async def test_a_notifier_that_fails_on_a_problem_still_hears_of_leaders():
    class FailingNode(Guide.node_class):
        async def send(self, message):
            if isinstance(message, HealthChange):
                raise AttributeError("job")
            await super().send(message)

    site = Guide(NIGHTLY, notify=REPORT)
    site.node_class = FailingNode
    async with site.running():
        node = await site.start(wait=20)
        await node.reload(NIGHTLY | {"schedule": "nonsense"})
        await anyio.sleep(330)
        assert node.logged("AttributeError")
        site.election_server.is_down = True
        await anyio.sleep(30)
        assert list_problems(site) == ["quorum_loss"]

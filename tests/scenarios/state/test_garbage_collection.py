"""Whole daemons delete the records of former nodes."""

from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.api import StartRun, StoreUnavailable
from cronstable_daemon.engine.state.rules.retention import Manifest
from tests.daemons import REPORT, Fleet, Node, pass_hours, virtual

JOB = {"name": "job", "command": "true", "schedule": "@yearly", "clusterPolicy": "EveryNode", "onMissed": "run-once"}


@asynccontextmanager
async def after_old_pod(state="shared", election=None):
    fleet = Fleet({**JOB, "alert": REPORT}, state=state, election=election)
    fleet.state_keys, fleet.failing = {"gcGraceSeconds": 86_400}, {"job"}
    contents = fleet.get_contents()
    fleet.get_contents = lambda node="a": contents  # each pod mounts the same volume
    async with fleet.running():
        await run_pod(fleet, "old-pod", 0)
        yield fleet


async def run_pod(fleet, name, hours):
    node = await fleet.start(name, wait=5)
    await node.do(StartRun("job"))
    await anyio.sleep(1)
    await pass_hours(node, hours)
    await node.stop()


def find_names(fleet, node="old-pod"):
    contents = fleet.get_contents()
    return {name for name in (*contents.streams, *contents.documents) if node in name}


@pytest.mark.rotate("state")
@pytest.mark.parametrize("election", [None, "claims"])
@pytest.mark.parametrize("state", ["local", "shared"])
@virtual
async def test_short_lived_pods_delete_all_names_of_a_former_one(state, election):
    async with after_old_pod(state, election) as fleet:
        fleet.add_record("catchup/job/unlisted/old-pod", {"at": fleet.at})
        names = find_names(fleet)
        assert {name.split("/")[0] for name in names} >= {"manifests", "counters", "alerts"}
        for number in range(4):
            assert find_names(fleet) == names
            await run_pod(fleet, f"pod-{number}", 11)
        assert not find_names(fleet)
        # A pod with the same jobs has no new version of them to store. In an election, it stores when it got them.
        written_by_each = names - {"catchup/job/unlisted/old-pod", *(() if election else ["roster/versions/old-pod"])}
        assert find_names(fleet, "pod-1") == {name.replace("old-pod", "pod-1") for name in written_by_each}


@virtual
async def test_a_long_shutdown_of_all_nodes_deletes_nothing():
    async with after_old_pod() as fleet:
        await run_pod(fleet, "other", 0)
        names = find_names(fleet, "old-pod") | find_names(fleet, "other")
        await anyio.sleep(30 * 86_400)
        await run_pod(fleet, "other", 20)
        assert find_names(fleet, "") >= names


@pytest.mark.parametrize("sign_of_life", ["checkpoint", "manifest with a slow clock"])
@virtual
async def test_a_node_that_still_writes_keeps_its_records(sign_of_life):
    async with after_old_pod() as fleet:
        names, node = find_names(fleet), await fleet.start()
        await pass_hours(node, 40)
        if sign_of_life == "checkpoint":
            fleet.add_record("catchup/job/old-pod", {"at": fleet.clock.now().wall})
        else:
            fleet.add_record("manifests/old-pod", Manifest("old-pod", "", frozenset(), 1.0).encode())
        await pass_hours(node, 20)
        assert find_names(fleet) == names
        await pass_hours(node, 24)
        assert not find_names(fleet)


@virtual
async def test_another_daemon_finishes_an_interrupted_collection():
    class Interrupted(Node):
        async def reach_state(self, *call):
            if call[:2] == ("trim", "roster/node/old-pod"):
                raise StoreUnavailable("down")

    async with after_old_pod() as fleet:
        fleet.node_class = Interrupted
        await run_pod(fleet, "a", 60)
        assert find_names(fleet) == {"manifests/old-pod", "roster/node/old-pod", "roster/versions/old-pod"}
        fleet.node_class = Node
        await run_pod(fleet, "b", 3)
        assert not find_names(fleet)

"""What the other nodes show of a leader that was replaced."""

import anyio
import pytest

from cronstable_daemon.builtin.web.documents.cluster_runs import describe_members
from cronstable_daemon.builtin.web.documents.handover import describe_handover
from tests.daemons import Fleet, virtual

JOB = {"name": "job", "command": "true", "schedule": "@yearly"}


async def look(node, describe):
    await node.snapshot().cluster_runs.refresh()
    return describe(node.snapshot())


@pytest.mark.parametrize("fault", ["kill", "pause"])
@virtual
async def test_a_replaced_leader_is_silent_until_it_is_heard_again(fault):
    async with Fleet(JOB, election="claims", state="shared").running() as fleet:
        a, b = await fleet.start("a", wait=2), await fleet.start("b", wait=2)

        async def describe_a():
            member = (await look(b, describe_members))["members"][0]
            return member["status"], member["role"]

        assert await describe_a() == ("up", "leader")
        getattr(a, fault)()
        await anyio.sleep(8)
        assert (b.leads, await describe_a()) == (True, ("silent", None))
        if fault == "kill":
            await fleet.start("a")
        else:
            a.heal()
        await anyio.sleep(2)
        assert await describe_a() == ("up", "follower")


@pytest.mark.slow
@virtual
async def test_a_follower_lists_what_the_new_leader_started_late_or_skipped():
    async with Fleet(JOB | {"schedule": "*/2 * * * * * *"}, election="claims", state="shared").running() as fleet:
        a, b, c = [await fleet.start(name, wait=1) for name in "abc"]
        await anyio.sleep(60)
        assert await look(c, describe_handover) == {"occurrences": []}
        a.kill()
        await anyio.sleep(12)
        leader, follower = (b, c) if b.leads else (c, b)
        rows = (await look(follower, describe_handover))["occurrences"]
        assert {(row["job"], row["node"]) for row in rows} == {("job", leader.name)}
        assert rows[0]["reason"] == "catch-up"

"""With gossip, a repair does its work once, although the node that has run it is gone."""

import anyio
import pytest

from tests.daemons import virtual
from tests.gossip import Gossip, GossipNode, every
from tests.terminal import type_in

pytestmark = pytest.mark.slow

NIGHT = "charge --scheduled-at 2027-01-15T08:00:00Z"
REPAIRS = ("rerun --to-repair", f"rerun {NIGHT}", f"run {NIGHT} --repair")


def make_world(state="local"):
    job = every("charge", "0 8 * * *", onMissed="run-all", onPaused="repair", concurrencyPolicy="Queue")
    return Gossip(job, state=state, interval=5, timeout=2, lasts=0.1)


async def succeed(node, line):
    result = await type_in(node, line)
    assert result.code == 0, result.text


@pytest.mark.rotate("state")
@pytest.mark.parametrize("line", REPAIRS)
@pytest.mark.parametrize("state", ["local", "shared"])
@pytest.mark.parametrize(("event", "left"), [("kill", 1), ("stop", 0)])
@virtual
async def test_a_second_repair_starts_nothing_while_the_first_has_no_result(event, left, state, line):
    async with (world := make_world(state)).running():
        a, _, c = await world.start_all()
        world.failing = {"charge"}
        await world.wait_until(10)
        world.failing, world.lasts = set(), 20
        await succeed(c, f"rerun {NIGHT}")
        await anyio.sleep(2)
        a.kill() if event == "kill" else world.tasks.start_soon(a.stop)
        for _ in range(10):
            await anyio.sleep(2)
            await type_in(c, line)
        await world.wait_until(120)
        assert world.list_starts("charge") == [("a", 0), ("a", 0)]
        assert (await type_in(c, "audit --to-repair")).text.endswith(f"{left} to repair\n")


@pytest.mark.rotate("restart")
@pytest.mark.parametrize("restart", ["rolling", "without the leader"])
@pytest.mark.parametrize(
    ("cause", "repair"),
    [("pause", REPAIRS[0]), ("failure", REPAIRS[0]), ("failure", "dismiss"), ("renamed failure", REPAIRS[0])],
)
@virtual
async def test_a_night_stays_repaired_for_the_node_that_has_stored_it_as_not_done(cause, repair, restart):
    world = make_world()
    if cause == "renamed failure":
        world.jobs = [world.jobs[0] | {"name": "old"}]
    async with world.running():
        a, b, c = await world.start_all()
        await anyio.sleep(10)
        await a.stop()
        await anyio.sleep(5)
        world.failing = {"charge", "old"}
        if cause == "pause":
            await succeed(b, "pause charge --for 30s")
        await world.wait_until(20)
        a, world.failing = await world.start("a", wait=20), set()
        if cause == "renamed failure":
            world.jobs = make_world().jobs
            for node in a, b, c:
                await node.reload()
            await anyio.sleep(20)
        await succeed(a, repair.replace("dismiss", f"dismiss {NIGHT} --reason refunded"))
        for _ in range(22):  # The peers keep fewer rows in memory.
            await succeed(a, "run charge --wait")
        before = len(world.starts)
        if restart == "rolling":
            for name in "cb":
                await world.up[name].stop()
                await world.start(name, wait=15)
            await a.stop()
        else:
            for name in "abc":
                await world.up[name].stop()
            for name in "bc":
                await world.start(name)
        await anyio.sleep(20)
        result, *_ = [await type_in(world.up["b"], line) for line in REPAIRS]
        await anyio.sleep(5)
        assert not world.starts[before:]
        assert (result.code, result.text.splitlines()[-1]) == (3, "0 to repair")


@virtual
async def test_the_command_says_that_a_repair_may_have_run_if_no_peer_has_heard_of_it():
    async def answer(body):
        if world.starts[1:]:
            raise ValueError("the leader dies before it answers")
        return await GossipNode.answer(a, body)

    async def kill_soon():
        await anyio.sleep(3)
        a.kill()

    async with (world := make_world()).running():
        a, _, c = await world.start_all()
        world.failing = {"charge"}
        await world.wait_until(10)
        world.failing, world.lasts, a.answer = set(), 20, answer
        world.tasks.start_soon(kill_soon)
        code, text = await type_in(c, "rerun --to-repair")
        assert (code, len(world.starts)) == (1, 2)
        assert "unknown: the leader has no record of this rerun" in text

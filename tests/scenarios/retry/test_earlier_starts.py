"""A retry that starts while the state store is away does not start again, although the log forgets its claim."""

import anyio
import pytest

from cronstable.testing.clock import until
from cronstable_daemon.engine.claims.rules import metadata
from tests.daemons import virtual
from tests.scenarios.retry.world import FENCED, World, reported_job

TICK = {"name": "tick", "command": "true", "schedule": "*/20 * * * * * *"}
LOST_AT = 400
"""Several catch-up windows after the retry is due."""


async def lose_the_leader_in_an_outage(world, names):
    """Save the retry, take the state store away before it is due, and kill the leader much later."""
    nodes = await world.start_until(20, names)
    for node in nodes:
        node.state_down = True
    await world.wait_until(LOST_AT)
    assert world.story == ["pending"]
    nodes[0].kill()
    return nodes[1:]


def list_attempts(world):
    return [start.attempt for start in world.starts if start.job == "job"]


@pytest.mark.slow
@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize(("names", "outage"), [("a", 0), ("ab", 0), ("ab", 200)])
@virtual
async def test_the_next_leader_finds_the_run(names, outage, is_running):
    class Slow(World):
        def script(self, process):
            if process.attempt and is_running:
                process.lasts = 1000.0

    async with Slow(reported_job(), TICK, **FENCED).running() as world:
        others = await lose_the_leader_in_an_outage(world, names)
        await world.wait_until(LOST_AT + outage)
        for node in others:
            node.state_down = False
        await world.start_until(LOST_AT + outage + 120)
    assert list_attempts(world) == [0, 1]
    assert world.story[-1] == "launched"


@pytest.mark.slow
@virtual
async def test_a_retry_is_given_up_if_the_log_had_no_capacity_for_its_row(monkeypatch):
    monkeypatch.setattr(metadata, "OUTBOX_BYTES", 200)
    async with World(reported_job(), TICK, **FENCED).running() as world:
        (successor,) = await lose_the_leader_in_an_outage(world, "ab")
        successor.state_down = False
        await world.wait_until(LOST_AT + 120)
    assert list_attempts(world) == [0, 1]
    assert successor.logged("no store can rule out an earlier start")
    assert [(row.key.attempt, row.skip_reason) for row in successor.get_rows() if row.missed] == [(1, "fate-unknown")]


@virtual
async def test_a_retry_that_nobody_could_start_still_starts_long_after_it_was_due():
    async with World(reported_job(), TICK, **FENCED).running() as world:
        (node,) = await world.start_until(20)
        node.kill()
        await world.wait_until(LOST_AT)
        await world.start_until(LOST_AT + 30, "b")
    assert list_attempts(world) == [0, 1]


@virtual
async def test_a_due_retry_starts_as_soon_as_a_slow_leader_has_opened_its_term():
    async with World(reported_job(), **FENCED).running() as world:
        first, second = await world.start_until(58, "ab")
        second.slow_claims = 10.0
        first.kill()
        await until(lambda: second.logged("retry 1 is taken over"), within=20)
        await anyio.sleep(2)
        second.slow_claims = 0.0
        await world.wait_until(80)
    assert world.numbers == [("a", 0, 0), ("b", 0, 1)]


@pytest.mark.parametrize("successor", ["a", "b"])
@pytest.mark.parametrize("slow_state", [0.0, 3.0])
@virtual
async def test_a_leader_that_trims_the_claim_at_once_has_seen_it_before(slow_state, successor):
    async with World(reported_job(), TICK, **FENCED).running() as world:
        (first,) = await world.start_until(20)
        first.state_down = True
        await world.wait_until(70)
        first.kill()
        await world.wait_until(LOST_AT)
        (await world.start(successor, wait=0)).slow_state = slow_state
        await world.wait_until(LOST_AT + 120)
    assert list_attempts(world) == [0, 1]

"""The first election of a node that does not know the names of all its peers yet."""

import os
import random

import anyio
import pytest

from cronstable.testing.clock import until

SEEDS = int(os.environ.get("CRONSTABLE_SIM_SEEDS", "20"))


@pytest.mark.parametrize("broken", [{("a", "c")}, {("a", "c"), ("c", "a")}])
def test_a_new_node_waits_for_a_leader_that_it_has_never_reached(cluster, broken):
    async def scenario(c):
        c.network.errors.update(broken)
        await c.start("c", "acd")
        await c.start("d", "acd")
        await until(lambda: c.leaders() == ["c"], within=4)
        await c.start("a", "acd")
        await until(lambda: c.leaders() == ["a"], within=4)

    assert cluster(scenario, "").double == []


@pytest.mark.slow
@pytest.mark.parametrize("names", ["abc", "abcd"])
def test_links_that_come_up_in_any_order_never_give_two_leaders(cluster, names):
    def play(draw):
        def draw_pause():
            return draw.random() * draw.choice([0.02, 0.3, 1.5])

        async def start_later(c, name):
            await c.pause(draw_pause())
            await c.start(name, names)

        async def scenario(c):
            links = [(x, y) for x in names for y in names if x != y]
            broken = draw.sample(links, draw.randrange(len(links)))
            c.network.errors.update(broken)
            async with anyio.create_task_group() as starts:
                for name in names:
                    starts.start_soon(start_later, c, name)
                for link in broken:
                    await c.pause(draw_pause())
                    c.network.errors.discard(link)
            await until(lambda: c.leaders() == ["a"], within=10)

        return cluster(scenario, "")

    assert [seed for seed in range(SEEDS) if play(random.Random(seed)).double] == []


@pytest.mark.slow
def test_a_staggered_start_has_a_leader_long_before_the_first_interval_ends(cluster):
    """The leader need not be the lowest name. A node that started earlier may lead until its next poll."""

    def play(draw):
        async def scenario(c):
            async with anyio.create_task_group() as starts:
                for name in draw.sample("abcde", 5):
                    starts.start_soon(c.start, name, "abcde")
                    await c.pause(draw.random() * draw.choice([0.02, 0.3, 1.5]))
            await until(c.leaders, within=3)

        return cluster(scenario, "", interval=30, timeout=10)

    assert [seed for seed in range(SEEDS) if play(random.Random(seed)).double] == []

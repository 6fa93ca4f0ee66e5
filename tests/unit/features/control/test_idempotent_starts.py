"""Tests idempotent starts of several nodes over one slow or failing store, in virtual time."""

import logging
import random

import anyio
import pytest

from cronstable.api import Done, Refused, StartRun, StoreUnavailable
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import SeededIds
from cronstable_daemon.features.control.idempotency_stores import MemoryKeys
from cronstable_daemon.features.control.idempotent_starts import IdempotentStarts
from cronstable_daemon.features.control.rules import idempotency_keys as keys
from cronstable_daemon.system.background_tasks import BackgroundTasks

COMMAND = StartRun("job", "key")


class World(MemoryKeys):
    """A store that loses a share of its requests and answers, with three nodes."""

    def __init__(self, tasks, seed):
        super().__init__()
        self.rng, self.loss, self.runs = random.Random(seed), 0.0, []
        self.nodes = [
            IdempotentStarts(
                choose_store=lambda: (self, "cluster"),
                background=BackgroundTasks(tasks),
                clock=VirtualClock.of_loop(),
                ids=SeededIds(name),
                log=logging.getLogger("test"),
            )
            for name in "abc"
        ]

    async def travel(self):
        await anyio.sleep(self.rng.random() / 10)
        if self.rng.random() < self.loss:
            raise StoreUnavailable("lost", ambiguous=True)

    async def swap_start_keys(self, shard, before, after):
        await self.travel()
        swapped = await super().swap_start_keys(shard, before, after)
        await self.travel()
        return swapped

    async def launch(self, run_id):
        if self.rng.random() < self.loss:
            return Refused("the job is running")
        self.runs.append(run_id)
        return Done(run_id)

    async def deliver(self, command=COMMAND):
        return await self.rng.choice(self.nodes).start(command, self.launch)


def simulate(scenario, seed=0):
    async def main():
        async with anyio.create_task_group() as tasks:
            await scenario(World(tasks, seed))
            tasks.cancel_scope.cancel()

    run_virtual(main)


@pytest.mark.parametrize("seed", range(20))
def test_senders_that_retry_get_one_run_despite_losses_refusals_and_cancellations(seed):
    async def scenario(world):
        world.loss, answers = 0.3, []

        async def send():
            outcome = None
            while not isinstance(outcome, Done):
                with anyio.move_on_after(world.rng.choice([0.08, 30])):
                    outcome = await world.deliver()
            answers.append(outcome)

        with anyio.fail_after(600):
            async with anyio.create_task_group() as senders:
                for _ in range(6):
                    senders.start_soon(send)
        assert [answer.detail for answer in answers] == world.runs * 6
        assert sum(answer.duplicate for answer in answers) == 5

    simulate(scenario, seed)


@pytest.mark.parametrize(
    ("first", "second", "hours", "runs"),
    [
        (COMMAND, COMMAND, 23.9, 1),
        (COMMAND, COMMAND, 24.1, 2),
        (COMMAND, StartRun("other", "key"), 0, 2),
        (COMMAND, StartRun("job", "key", 60), 0, 1),
        (StartRun("job", None, 0), StartRun("job", None, 0), 0, 1),
        (StartRun("job", None, 60), StartRun("job", "60"), 0, 2),
    ],
)
def test_what_counts_as_a_repetition(first, second, hours, runs):
    async def scenario(world):
        await world.deliver(first)
        await anyio.sleep(hours * 3600)
        await world.deliver(second)
        assert len(world.runs) == runs

    simulate(scenario)


def test_an_unconfirmed_start_is_neither_repeated_nor_called_a_success():
    async def scenario(world):
        async def launch_and_lose_the_store(run_id):
            world.loss = 1.0
            return Done(run_id)

        first = await world.nodes[0].start(COMMAND, launch_and_lose_the_store)
        assert f"may have started run {first.detail}" in (await world.deliver()).reason
        world.loss = 0.0
        assert await world.deliver() == Done(first.detail, duplicate=True, idempotency_scope="cluster")

    simulate(scenario)


def test_a_full_store_refuses_new_keys_for_an_hour():
    async def scenario(world):
        world.start_keys_limit = 100
        commands = [StartRun("job", str(number)) for number in range(keys.SHARDS + 1)]
        refused = [command for command in commands if isinstance(await world.deliver(command), Refused)]
        assert (await world.deliver(refused[0])).temporary
        assert (await world.deliver(commands[0])).duplicate
        await anyio.sleep(3601)
        assert not (await world.deliver(refused[0])).duplicate

    simulate(scenario)


@pytest.mark.parametrize("damage", [b"\xff", b"[]", b'{"v":1,"keys":{"a":[]}}'])
def test_a_damaged_shard_is_logged_and_reset(damage, caplog):
    async def scenario(world):
        await world.swap_start_keys(keys.locate_shard(keys.hash_key("job", "key", None, ())), b"", damage)
        assert [(await world.deliver()).duplicate for _ in range(2)] == [False, True]

    simulate(scenario)
    assert caplog.text.count("is damaged") == 1

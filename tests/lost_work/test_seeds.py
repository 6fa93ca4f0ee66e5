"""After any single kill, freeze, restart or edit, each occurrence has run or is named by a message."""

import math
import os
import random
from collections import Counter

import anyio
import pytest

from cronstable.api import Outcome
from tests.daemons import DUE, virtual
from tests.gossip import NAMES, Gossip, every, once

SEEDS = range(*map(int, os.environ.get("CRONSTABLE_LOST_WORK_SEEDS", "0-14").split("-")))
QUICK = range(1)
FAULTS = ("kill", "kill and return", "freeze", "freeze and return", "restart", "rolling restart", "edit")
SECONDS = (-12, -4, -2, -1, 0, 1, 2, 3, 5, 8, 13, 21, 34, 55)
"""When the jobs are due, each only once. The fault is within a second after 0."""
UNSEEN = 1.0
"""The peers may not have heard of what a node did in its last second."""
END = 170


class World(Gossip):
    """A seed chooses the fault, the distribution and the store in turn, so 42 seeds have each combination."""

    def __init__(self, seed):
        draw = self.draw = random.Random(seed)
        self.fault = FAULTS[seed % len(FAULTS)]
        interval, timeout = draw.choice([(30, 10), (30, 10), (5, 4)])
        super().__init__(
            seed=seed,
            interval=interval,
            timeout=timeout,
            distribution=("single-leader", "spread")[seed % 2],
            state=(None, "shared", "local")[seed % 3],
        )
        self.durations, self.lost_at = {}, math.inf
        for second in SECONDS:
            name, keys = f"rare{second}", {"onMissed": draw.choice(["skip", "run-once", "run-all"])}
            if draw.random() < 0.3:
                keys["onFailure"] = {"retry": {"maximumRetries": 1, "initialDelay": 15, "maximumDelay": 15}}
                self.failing.add(name)
            self.jobs.append(once(name, second, concurrencyPolicy=draw.choice(["Allow", "Forbid"]), **keys))
            self.durations[name] = draw.choice([0.05, 0.05, 3, 25])
        self.jobs.append(every("often", "*/3 * * * * * *"))

    def script(self, process):
        process.lasts = self.durations.get(process.job, 0.05)
        process.exit_code = int(process.job in self.failing and not process.attempt)

    async def cause_fault(self):
        draw, node = self.draw, self.up[self.draw.choice("aaabc")]
        if self.fault.startswith(("kill", "freeze")):
            self.lost_at, is_kill = self.clock.now().wall, self.fault.startswith("kill")
            node.kill() if is_kill else node.freeze()
            if self.fault.endswith("return"):
                await anyio.sleep(draw.choice([0.5, 3, 14, 30, 90]))
                await self.start(node.name) if is_kill else node.heal()
            return
        if self.fault != "restart":
            self.jobs.append(every("added", "*/2 * * * * * *"))
        for name in [node.name] if self.fault == "restart" else draw.sample(NAMES, 3):
            if self.fault == "edit":
                await self.up[name].reload()
            else:
                await self.up[name].stop()
                await anyio.sleep(draw.choice([0.3, 2, 12]))
                await self.start(name)
            await anyio.sleep(draw.choice([0.5, 2, 20]))

    def check_rare(self, name):
        starts = [start for start in self.starts if start.job == name]
        told = [report.record for report in self.list_told(name)]
        has_succeeded = any(start.killed_by is None and not start.exit_code for start in starts)
        assert has_succeeded or told, f"{name} has neither succeeded nor been reported"
        for row in told:
            if row.outcome is Outcome.SKIPPED:
                assert not starts or self.is_unseen(starts[0].when), f"{name} ran, and is told as missed"
            if row.interrupted:
                run = self.by_run_id[row.key.run_id]
                assert run.when <= self.lost_at < run.ended_at + UNSEEN, f"{name} was not interrupted"
        kinds = Counter((report.event, report.record.outcome) for report in self.list_told(name))
        assert self.fault == "freeze and return" or max(kinds.values(), default=0) <= 1, f"{name} is told twice"

    def check_frequent(self):
        started = {start.at - DUE: start.when for start in self.starts if start.job == "often"}
        missed = Counter(at for first, last, _ in self.list_missed("often") for at in range(first, last + 1, 3))
        for at in range(-12, END - 30, 3):
            assert at in started or missed[at] == 1, f"{at} has not started, and has {missed[at]} missed rows"
            assert not (at in started and missed[at]) or self.is_unseen(started[at]), f"{at} was not missed"

    def is_unseen(self, when):
        return self.lost_at - UNSEEN < when <= self.lost_at


@pytest.mark.parametrize("seed", [pytest.param(n, marks=() if n in QUICK else pytest.mark.slow) for n in SEEDS])
@virtual
async def test_each_occurrence_runs_or_is_told(seed):
    async with World(seed).running() as world:
        await world.start_all()
        await world.wait_until(world.draw.choice([0.002, 0.5, 0.9, 0.99]))
        await world.cause_fault()
        await world.wait_until(END)

        starts = Counter((start.job, start.at, start.attempt) for start in world.starts)
        assert [key for key, count in starts.items() if count > 1] == []
        for second in SECONDS:
            world.check_rare(f"rare{second}")
        world.check_frequent()

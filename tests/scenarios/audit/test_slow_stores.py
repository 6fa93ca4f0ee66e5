"""A night and its repair give the same alerts and the same list, however long each call to a store takes."""

import random
from contextlib import asynccontextmanager

import anyio
import pytest

from cronstable.leadership import LeaseTiming
from tests.daemons import DUE, REPORT, Fleet, Node, virtual
from tests.gossip import Gossip, GossipNode
from tests.scenarios.audit.cluster import expect, job, list_alerts
from tests.terminal import type_in

STEP = {"onMissed": "run-all", "concurrencyPolicy": "Queue", "alert": {"onMissed": True, **REPORT}}
CHAIN = (
    job("invoice", "0,10 0 8 * * * *", **STEP),
    job("charge", after=["invoice"], **STEP),
    job("receipts", after=["charge"], **STEP),
)
STEPS = {"shared store": ["invoice", "charge", "receipts"], "gossip": ["invoice"]}
"""A chain needs a claim log, which gossip lacks."""
LONGEST = ((0.01, 0.2), (0.05, 0.2), (0.2, 0.2), (0.2, 0.01))
"""The longest call to the state store, and to the election's. The seeds take turns."""
LAST_NIGHT = "--scheduled-at 2027-01-15T08:00:10Z"

pytestmark = [pytest.mark.parametrize("setup", STEPS), pytest.mark.parametrize("seed", range(4))]


class SlowNode(Node):
    def __init__(self, fleet, name, clock):
        self._rng = random.Random(f"{fleet.seed}/{name}")
        self._state_time, self._election_time = LONGEST[fleet.seed % len(LONGEST)]
        super().__init__(fleet, name, clock)

    async def reach_state(self, *arguments):
        await anyio.sleep(self._rng.uniform(0, self._state_time))
        await super().reach_state(*arguments)

    async def reach_election(self, *arguments):
        await anyio.sleep(self._rng.uniform(0, self._election_time))
        await super().reach_election(*arguments)


class SlowGossipNode(SlowNode, GossipNode):
    pass


@asynccontextmanager
async def running(setup, seed, *failures):
    """Yield the fleet and a follower. ``failures`` has the job and the second of each first attempt that fails."""

    def script(process):
        process.exit_code = int(not process.attempt and (process.job, process.at - DUE) in failures)

    if setup == "gossip":
        fleet = Gossip(CHAIN[0], state="local")
        fleet.node_class = SlowGossipNode
    else:
        fleet = Fleet(*CHAIN, at=DUE - 30, election="claims", state="shared")
        fleet.node_class, fleet.timing = SlowNode, LeaseTiming.for_ttl(15)
    rng = random.Random(seed)
    fleet.seed, fleet.script, fleet.lasts, fleet.prepare = seed, script, rng.uniform(0, 0.1), rng.uniform(0, 0.1)
    async with fleet.running():
        for name in "abc" if setup == "gossip" else "ab":
            node = await fleet.start(name, wait=1)
        await fleet.wait_until(25 if failures else 0)
        yield fleet, node


async def repair(fleet, node, command):
    """Type a command. Return the jobs that it has started, and check that nothing is left."""
    before, result = len(fleet.starts), await type_in(node, command)
    assert result.code == 0, result.text
    await anyio.sleep(40)
    await expect(node, 0)
    return [each.job for each in fleet.starts[before:]]


@pytest.mark.rotate("seed")
@virtual
async def test_a_good_night_never_shows_a_repair(setup, seed):
    async with running(setup, seed) as (fleet, _):
        while len(fleet.starts) < len(STEPS[setup]):
            for node in fleet.nodes:
                assert (await type_in(node, "audit --to-repair")).text == "0 to repair\n"
        await anyio.sleep(5)
        assert fleet.messages == []


@pytest.mark.rotate("seed")
@virtual
async def test_the_rerun_of_a_chain_sends_one_recovery(setup, seed):
    async with running(setup, seed, ("invoice", 10)) as (fleet, node):
        assert await repair(fleet, node, f"rerun invoice {LAST_NIGHT} --wait") == STEPS[setup]
        assert list_alerts(fleet) == ["has failed", "has recovered"]


@pytest.mark.rotate("seed")
@virtual
async def test_a_confirmed_step_sends_one_recovery(setup, seed):
    async with running(setup, seed, ("invoice", 10)) as (fleet, node):
        assert await repair(fleet, node, f"dismiss invoice {LAST_NIGHT} --succeeded --reason done") == STEPS[setup][1:]
        assert list_alerts(fleet) == ["has failed", "has recovered"]


@pytest.mark.rotate("seed")
@virtual
async def test_one_command_repairs_two_nights(setup, seed):
    async with running(setup, seed, ("invoice", 0), ("invoice", 10)) as (fleet, node):
        assert await repair(fleet, node, "rerun --to-repair --yes") == STEPS[setup] * 2
        assert list_alerts(fleet) == ["has failed", "has recovered"]

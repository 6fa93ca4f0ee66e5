"""A daemon that restarts after a crash takes over its node's lease at once, and starts nothing twice."""

import random
from collections import Counter

import anyio
import pytest

from cronstable.election.rules.lease import RESTART_MESSAGE
from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import until
from tests.daemons import DUE, REPORT, Fleet, Node, virtual

TTL = 15
NIGHTLY = {"name": "job", "command": "true", "schedule": "0 8 * * *"}
FREQUENT = {**NIGHTLY, "schedule": "*/2 * * * * * *"}


class MemoryLock:
    """A node lock whose file is the pair of its last owner and that owner's words."""

    def __init__(self, node, name):
        self._node, self._files, self._name = node, node.fleet.files, name

    def take(self):
        owner, words = self._files.get(self._name, (self._node, ()))
        if owner is not self._node and owner.is_running:
            raise BlockingIOError
        self._files[self._name] = self._node, words
        return words

    def write(self, words):
        self.take()
        self._files[self._name] = self._node, words

    def remove(self):
        if self._files.get(self._name, (None,))[0] is self._node:
            del self._files[self._name]


class LockingNode(Node):
    def make_node_lock(self, name):
        return MemoryLock(self, name)


class Cluster(Fleet):
    node_class = LockingNode

    def __init__(self, *jobs, state="shared", **keys):
        super().__init__(*jobs, election="claims", state=state, at=DUE - 30, **keys)
        self.timing, self.files = LeaseTiming.for_ttl(TTL), {}

    async def start_all(self, names):
        return [await self.start(name) for name in names]

    def list_starts(self):
        return [(each.node, each.at - DUE, each.attempt) for each in self.starts]


@virtual
async def test_the_nightly_run_starts_as_soon_as_all_nodes_return():
    async with Cluster(NIGHTLY).running() as fleet:
        old = await fleet.start_all("abc")
        await fleet.wait_until(-5)
        fence = fleet.lease.record.fence
        for node in old:
            node.kill()
        await fleet.wait_until(15)
        *_, new = await fleet.start_all("cba")
        assert new.leads
        assert new.logged(RESTART_MESSAGE)
        assert not new.logged("following")
        assert fleet.lease.record.fence > fence
        await fleet.wait_until(16)
        assert fleet.list_starts() == [("a", 0, 0)]
        await fleet.wait_until(60)
        assert len(fleet.starts) == 1


async def crash_without_the_store(fleet, old):
    old.cut_off = True
    await anyio.sleep(40)
    old.kill()


async def stop_without_the_store(fleet, old):
    old.cut_off = True
    await old.stop()


async def reboot(fleet, old):
    old.kill()
    fleet.files.clear()


async def freeze(fleet, old):
    old.pause()


@pytest.mark.parametrize(
    ("fault", "name", "is_quick"),
    [
        (crash_without_the_store, "a", True),
        (crash_without_the_store, "b", False),
        (stop_without_the_store, "a", False),
        (reboot, "a", False),
        (freeze, "a", False),
    ],
)
@virtual
async def test_only_a_proof_shortens_the_wait(fault, name, is_quick):
    async with Cluster(NIGHTLY, state=None).running() as fleet:
        await fault(fleet, await fleet.start("a", wait=6))
        new = await fleet.start(name, wait=0.1 if is_quick else TTL - 0.1)
        assert new.leads is is_quick
        await until(lambda: new.leads, within=2, what="the takeover")
        assert bool(new.logged(RESTART_MESSAGE)) is is_quick


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("policy", ["Forbid", "Queue", "Replace"])
@virtual
async def test_a_run_that_outlived_the_daemon_is_not_overlapped(policy, state):
    async with Cluster({**FREQUENT, "concurrencyPolicy": policy}, state=state, lasts=9).running() as fleet:
        old = await fleet.start("a")
        await until(lambda: fleet.starts, within=30, what="a run")
        await anyio.sleep(0.5)
        old.kill(with_jobs=False)
        assert (await fleet.start("a")).leads
        await anyio.sleep(12)
        first, second, *_ = fleet.starts
        assert first.ended_at <= second.when


@virtual
async def test_a_run_that_outlived_the_daemon_keeps_its_permit():
    later = {**NIGHTLY, "name": "later", "schedule": "3 0 8 * * * *", "pool": "one"}
    async with Cluster({**NIGHTLY, "pool": "one"}, later, lasts=40, pools={"one": {"limit": 1}}).running() as fleet:
        old = await fleet.start("a")
        await fleet.wait_until(1)
        old.kill(with_jobs=False)
        assert (await fleet.start("a")).leads
        await fleet.wait_until(60)
        first, second = fleet.starts
        assert first.ended_at <= second.when


@virtual
async def test_an_occurrence_waits_for_the_slot_of_the_dead_daemon():
    job = {**NIGHTLY, "schedule": "0,3 0 8 * * * *", "concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
    async with Cluster(job, lasts=2).running() as fleet:
        old = await fleet.start("a")
        await fleet.wait_until(1)
        old.kill()
        assert (await fleet.start("a")).leads
        await fleet.wait_until(60)
        assert fleet.list_starts() == [("a", 0, 0), ("a", 3, 0)]


@virtual
async def test_a_run_that_died_with_the_daemon_is_reported_and_rerun_once():
    job = {**NIGHTLY, "onUnfinishedClaim": "rerun", "onFailure": REPORT}
    async with Cluster(job, lasts=10).running() as fleet:
        old, _ = await fleet.start_all("ab")
        await fleet.wait_until(1)
        old.kill()
        assert (await fleet.start("a")).leads
        await fleet.wait_until(90)
        assert fleet.list_starts() == [("a", 0, 0), ("a", 0, 1)]
        assert len(fleet.messages) == 1


async def watch_leaders(fleet):
    while True:
        assert sum(node.leads for node in fleet.nodes if node.is_running) <= 1
        await anyio.sleep(0.25)


@pytest.mark.rotate("seed")
@pytest.mark.parametrize("seed", range(4))
@virtual
async def test_random_restarts_give_neither_two_leaders_nor_a_second_start(seed):
    """The leader is killed, frozen or cut off, and another daemon of its name starts in each case."""
    rng = random.Random(seed)
    async with Cluster(FREQUENT, state=None, lasts=1).running() as fleet, anyio.create_task_group() as tasks:
        tasks.start_soon(watch_leaders, fleet)
        await fleet.start_all("ab")
        for fault in rng.sample(["kill"] * 4 + ["freeze", "cut"], 6):
            await anyio.sleep(rng.uniform(0, 8))
            await until(lambda: any(n.leads for n in fleet.nodes if n.is_running), within=40, what="a leader")
            old = next(node for node in fleet.nodes if node.is_running and node.leads)
            if fault == "kill":
                old.kill(with_jobs=rng.random() < 0.5)
            elif fault == "freeze":
                old.pause()
            else:
                old.cut_off = True
            await anyio.sleep(rng.choice([0, 1, 5]))
            await fleet.start(old.name, wait=rng.uniform(0.1, 20))
            old.heal()
            if old.is_running:
                await old.stop()
        await anyio.sleep(TTL + 5)
        tasks.cancel_scope.cancel()
    assert set(Counter(each.at for each in fleet.starts).values()) == {1}
    fences = [int(each.fence) for each in fleet.starts]
    assert fences == sorted(fences)
    assert any(node.logged(RESTART_MESSAGE) for node in fleet.nodes)

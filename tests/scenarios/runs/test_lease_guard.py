"""Tests that ``onLeaseLost`` ends runs by the lease deadline, on virtual time."""

import asyncio
import math
import signal
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import anyio
import pytest

from cronstable.api import StartRun
from cronstable_daemon.engine.runs.rules.lease_loss import KILL_MARGIN
from tests.daemons import DUE, Fleet, Node, ScriptedElection, virtual

pytestmark = pytest.mark.smoke

TERM = 14.0
"""Seconds from a renewal to the deadline, as with a ttl of 15."""
GONE_BY = TERM - KILL_MARGIN


class Election(ScriptedElection):
    """An election that announces its changes, and notes when it releases the lease."""

    def __init__(self, node):
        super().__init__(node)
        self.node, self.world = node, node.fleet

    async def wait_change(self):
        await self.world.changed.wait()

    async def run(self, host, *, task_status):
        try:
            await super().run(host, task_status=task_status)
        finally:
            if self.node.is_running:
                self.world.released_at = self.world.now


class LeaseNode(Node):
    def make_election(self, config, context, host):
        if self.fleet.is_broken:
            raise RuntimeError("the backend does not start")
        return Election(self)

    def view(self):
        if self.fleet.is_broken:
            raise RuntimeError("a plugin's view broke")
        view = super().view()
        return replace(view, available=view.leader != "b", deadline=self.fleet.deadline if view.is_leader else None)


class World(Fleet):
    """A leader that renews its lease at second 0. Its run begins then, never ends by itself and ignores SIGTERM."""

    node_class = LeaseNode

    def __init__(self, mode, *, state=None, **keys):
        mode = {} if mode is None else {"onLeaseLost": mode}
        job = {"name": "job", "command": "true", "schedule": "0 8 * * *", "killTimeout": 30, **mode, **keys}
        super().__init__(job, election="scripted", state=state, lasts=math.inf)
        self.is_broken, self.released_at, self.changed = False, None, anyio.Event()

    @property
    def now(self):
        return round(self.clock.now().wall - DUE, 3)

    def renew(self):
        self.deadline = self.clock.now().boot + TERM

    def elect(self, leader):
        self.leader, changed, self.changed = leader, self.changed, anyio.Event()
        changed.set()

    def script(self, process):
        process.ignores_sigterm = True
        self.renew()

    @asynccontextmanager
    async def leading(self):
        """Run the block from second 0, and then wait until second 60."""
        async with self.running():
            self.renew()
            node = await self.start()
            await self.wait_until(0.0001)
            yield node
            await self.wait_until(60)

    @asynccontextmanager
    async def surviving(self):
        """Kill the daemon at second 1, without its run. The block starts the next daemon."""
        async with self.leading() as node:
            await self.wait_until(1)
            node.kill(with_jobs=False)
            yield

    async def keep_renewing(self, until):
        while self.now < until:
            self.renew()
            await self.wait_until(min(self.now + 5, until))

    @property
    def signals(self):
        """The seconds of the run's SIGTERM and SIGKILL, without those at the end of the test."""
        (process,) = self.starts
        return [at - DUE for at, number in process.signals if number != signal.SIGCONT and at < DUE + 59.9]


def at(*seconds):
    return pytest.approx(list(seconds), abs=0.002)


@virtual
async def test_a_run_whose_lease_is_renewed_is_left_alone():
    async with (world := World("kill")).leading():
        await world.keep_renewing(60)
    assert world.signals == []


@pytest.mark.parametrize(
    ("mode", "kill_timeout", "notice"), [("kill", 30, 0), ("term", 30, TERM / 3), ("term", 2, 2), ("term", 0, 0)]
)
@virtual
async def test_a_run_is_gone_before_the_deadline(mode, kill_timeout, notice):
    async with (world := World(mode, killTimeout=kill_timeout)).leading():
        pass
    assert world.signals == at(GONE_BY - notice, GONE_BY)


@virtual
async def test_a_late_renewal_spares_the_run():
    async with (world := World("term")).leading():
        await world.wait_until(GONE_BY - TERM / 3 - 0.01)
        world.renew()
        await world.wait_until(GONE_BY + 1)
        assert world.signals == []


@pytest.mark.parametrize(("mode", "killed_at"), [("term", GONE_BY), ("kill", 3.1)])
@virtual
async def test_a_lease_taken_by_another_node_ends_the_run_immediately(mode, killed_at):
    async with (world := World(mode)).leading():
        await world.wait_until(3.1)
        world.elect("b")
    assert world.signals == at(3.1, killed_at)


@pytest.mark.parametrize(
    ("mode", "keys"),
    [("continue", {}), (None, {}), ("kill", {"schedule": "0 0 1 1 *"}), ("kill", {"clusterPolicy": "EveryNode"})],
    ids=["continue", "the default", "started by hand", "every node has its own"],
)
@virtual
async def test_a_run_without_a_lease_continues(mode, keys):
    async with (world := World(mode, **keys)).leading() as node:
        if "schedule" in keys:
            await node.do(StartRun("job"))
        await world.wait_until(1)
        world.elect("b")
        await world.wait_until(50)
        node.request_stop()
    assert world.released_at == 50
    assert world.signals == []


@virtual
async def test_a_prefer_leader_run_outlives_an_outage_but_not_another_leader():
    async with (world := World("kill", clusterPolicy="PreferLeader")).leading():
        world.elect(None)
        await world.wait_until(50.1)
        world.elect("b")
    assert world.signals == at(50.1, 50.1)


@virtual
async def test_a_run_that_ended_in_time_is_not_ended_again():
    world = World("kill")
    world.lasts = 5.0
    async with world.leading() as node:
        pass
    assert world.signals == node.logged("the lease under which it was started is lost") == []


@virtual
async def test_a_view_exception_does_not_extend_the_deadline():
    async with (world := World("kill")).leading():
        await world.wait_until(5)
        world.is_broken = world.expects_tracebacks = True
    assert world.signals == at(GONE_BY, GONE_BY)


@virtual
async def test_a_reload_that_removes_the_election_ends_the_run_before_it_releases_the_lease():
    async with (world := World("kill")).leading() as node:
        await world.wait_until(1)
        world.election = None
        await node.reload()
    assert [*world.signals, world.released_at] == at(1, 1, 1)


@pytest.mark.parametrize(("dying", "released_at"), [(0.2, 1.2), (3600, 3)], ids=["slow to die", "unkillable"])
@virtual
async def test_an_orderly_stop_keeps_the_lease_briefly_until_the_killed_are_gone(dying, released_at):
    async with (world := World("kill")).leading() as node:
        (process,) = world.starts
        process.end = partial(asyncio.get_running_loop().call_later, dying, process.end)
        await world.wait_until(1)
        node.request_stop()
        await world.wait_until(10)
        assert [*world.signals, world.released_at] == at(1, 1, released_at)
        del process.end
        process.end()


@virtual
async def test_an_orderly_stop_releases_the_lease_at_once_and_gives_a_terminated_run_its_kill_timeout():
    async with (world := World("term")).leading() as node:
        await world.wait_until(1)
        node.request_stop()
    assert [*world.signals, world.released_at] == at(1, 31, 1)


# -- runs that outlived their daemon


@pytest.mark.parametrize(("mode", "signals"), [("kill", [1, 1]), ("term", [1, 5.5]), ("continue", [])])
@virtual
async def test_a_survivor_on_a_node_that_does_not_lead_gets_its_policy_at_once(mode, signals):
    async with (world := World(mode, state="local")).surviving():
        world.elect("b")
        node = await world.start()
    assert node.logged("outlived its daemon")
    assert world.signals == at(*signals)


@virtual
async def test_a_survivor_whose_node_has_no_view_yet_is_gone_within_seconds():
    async with (world := World("kill", state="local")).surviving():
        world.is_broken = True
        await world.start()
    assert world.signals == at(5.5, 5.5)


@virtual
async def test_a_survivor_on_a_node_without_an_election_keeps_running():
    async with (world := World("kill", state="local")).surviving():
        world.election = None
        node = await world.start()
    assert node.logged("outlived its daemon")
    assert world.signals == []


@pytest.mark.parametrize("end", ["lost", "released"])
@virtual
async def test_a_survivor_on_a_node_that_leads_goes_on_until_that_lease_ends(end):
    async with (world := World("kill", state="local")).surviving():
        node = await world.start()
        await world.keep_renewing(26.1)
        if end == "lost":
            world.elect("b")
            await world.wait_until(27)
        node.request_stop()
    assert world.signals == at(26.1, 26.1)
    assert world.released_at == pytest.approx(27 if end == "lost" else 26.1, abs=0.002)

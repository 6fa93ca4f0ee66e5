"""A durable run stays with its node if each node may have its own engine."""

from collections import defaultdict
from contextlib import asynccontextmanager
from functools import partial

import pytest

from cronstable.api import Done, Drain, Outcome, RunEnd
from tests.daemons import DUE, REPORT, Fleet, virtual
from tests.gossip import Gossip
from tests.scenarios import runners
from tests.scenarios.runners import RETRY, list_reports

CLUSTERS = ["log", "log shared", "gossip", "gossip shared"]
ORDERLY = [*((setup, "stop") for setup in CLUSTERS), ("log", "drain"), ("log shared", "drain")]
LASTS = 70


class Runner(runners.Runner):
    def __init__(self, engine, settings, host):
        super().__init__(engine, settings, host)
        self.machine = "all" if engine.is_shared else host.snapshot().node_name

    async def reach(self):
        await super().reach()
        return self.engine.machines[self.machine]

    async def follow(self, handle, write):
        if handle not in await self.reach():
            return RunEnd(1, "no such run", lost=True)
        return await super().follow(handle, write)


class Engines(runners.Engine):
    """One engine for each node, or one for all with ``is_shared``."""

    def __init__(self, fleet, is_shared):
        super().__init__(fleet)
        self.is_shared, self.machines = is_shared, defaultdict(dict)

    def declare(self, **keys):
        own = {"parse": lambda keys: partial(Runner, self, keys), "idempotent": False, "node_local": lambda _: True}
        super().declare(**own | keys)

    def list_runs(self, job="job"):
        runs = (run for machine in self.machines.values() for run in machine.values() if run.occurrence.job == job)
        return sorted(runs, key=lambda run: run.start)


class Site:
    """A nightly job that node "a" starts at second 0. ``seconds`` can add occurrences to that minute."""

    def __init__(self, setup, *, is_shared=False, seconds="0", lasts=LASTS, exit_code=0, **keys):
        job = {"name": "job", "schedule": f"{seconds} 0 8 * * * *", "engine": {"lasts": lasts, "exit": exit_code}}
        job |= {"timezone": "UTC", "onSuccess": REPORT, "onFailure": REPORT | RETRY, **keys}
        state = next((word for word in ("shared", "local") if word in setup), None)
        if "gossip" in setup:
            self.fleet, self.names = Gossip(job, state=state, interval=5, timeout=2), "abc"
        elif "log" in setup:
            self.fleet, self.names = Fleet(job, state=state, election="claims"), "ab"
        else:
            self.fleet, self.names = Fleet(job, state=state), "a"
        self.engines, self.wait_until = Engines(self.fleet, is_shared), self.fleet.wait_until

    @asynccontextmanager
    async def running(self):
        async with self.fleet.running():
            nodes = [await self.fleet.start(name) for name in self.names]
            await self.wait_until(3)
            assert nodes[0].snapshot().live
            yield nodes

    @property
    def reports(self):
        return [message.record for message in self.fleet.messages]

    def list_spans(self):
        """Return the scheduled second, the attempt and the exit code of each run in an engine."""
        runs = self.engines.list_runs()
        return [(run.occurrence.scheduled_at - DUE, run.occurrence.attempt, run.exit_code) for run in runs]


async def hand_over(node, event):
    if event == "stop":
        node.request_stop()
    else:
        assert isinstance(await node.do(Drain()), Done)


@pytest.mark.rotate("keys", "code")
@pytest.mark.parametrize(("setup", "event"), ORDERLY)
@pytest.mark.parametrize(("keys", "code"), [({}, 0), ({"executionTimeout": 60, "onFailure": REPORT}, -100)])
@virtual
async def test_an_orderly_event_keeps_the_result_the_timeout_and_forbid(setup, event, keys, code):
    site = Site(setup, seconds="0,40", concurrencyPolicy="Forbid", **keys)
    async with site.running() as (a, b, *_):
        await hand_over(a, event)
        await site.wait_until(50)
        assert (a.is_running, b.leads, site.reports) == (True, True, [])
        assert b.get_decision("job", DUE + 40).decision.reason == "concurrency-forbid"
        await site.wait_until(LASTS + 60)
        assert (list_reports(site), site.list_spans()) == ([(0, 0, code)], [(0, 0, 143 if code else 0)])
        assert (a.has_exited, b.logged("following run")) == (event == "stop", [])


@pytest.mark.rotate("policy", "first")
@pytest.mark.parametrize(("setup", "event"), ORDERLY[1:5])
@pytest.mark.parametrize(("policy", "first"), [("Replace", 143), ("Queue", 0)])
@virtual
async def test_the_next_leader_replaces_the_run_or_waits_for_it(setup, event, policy, first):
    site = Site(setup, seconds="0,10", concurrencyPolicy=policy)
    async with site.running() as (a, *_):
        await hand_over(a, event)
        await site.wait_until(LASTS + 10)
        assert (site.list_spans(), site.engines.has_overlap()) == ([(0, 0, first), (10, 0, 0)], False)


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log shared", "gossip shared"])
@virtual
async def test_a_failure_on_a_stopping_node_is_retried(setup):
    site = Site(setup, lasts=[30, 1, 1], exit_code=3)
    async with site.running() as (a, *_):
        a.request_stop()
        await site.wait_until(LASTS)
        assert list_reports(site) == site.list_spans() == runners.THREE_FAILURES


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "gossip shared"])
@virtual
async def test_the_grace_period_of_a_stop_ends_the_run(setup):
    site = Site(setup)
    site.fleet.shutdown_grace = 20
    async with site.running() as (a, *_):
        a.request_stop()
        await site.wait_until(90)
        (report,) = site.reports
        assert (report.interrupted, "grace period" in report.fail_reason) == (True, True)
        assert (a.has_exited, site.list_spans()) == (True, [(0, 0, 143)])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log local", "log shared"])
@virtual
async def test_a_stop_of_the_whole_cluster_raises_no_false_alarm(setup):
    site = Site(setup)
    async with site.running() as (a, b):
        b.request_stop()
        a.request_stop()
        await site.wait_until(LASTS + 60)
        site.fleet.lease.entries.clear()
        await site.fleet.start("b")
        await site.wait_until(LASTS + 120)
        assert list_reports(site) == [(0, 0, 0)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared"])
@pytest.mark.parametrize("is_shared", [False, True])
@virtual
async def test_a_node_that_lost_the_lease_in_an_outage_keeps_its_run(setup, is_shared):
    site = Site(setup, is_shared=is_shared)
    async with site.running() as (a, b):
        a.election_down = b.election_down = True
        await site.wait_until(30)
        b.election_down = False
        while not b.leads:
            await site.fleet.clock.sleep(0.1)
        await site.fleet.clock.sleep(1)
        a.election_down = False
        await site.wait_until(LASTS + 60)
        assert (list_reports(site), b.leads, b.logged("following run")) == ([(0, 0, 0)], True, [])


@pytest.mark.parametrize("setup", ["log", "log shared", "gossip shared"])
@virtual
async def test_the_result_of_a_frozen_node_replaces_the_interrupted_row(setup):
    site = Site(setup)
    async with site.running() as (a, b, *_):
        a.freeze() if "gossip" in setup else a.pause()
        await site.wait_until(60)
        assert [row.outcome for row in await b.read_rows()] == [Outcome.UNKNOWN]
        a.heal()
        await site.wait_until(LASTS + 60)
        assert [row.outcome for row in await b.read_rows()] == [Outcome.SUCCESS]
        assert site.list_spans() == [(0, 0, 0)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", CLUSTERS)
@pytest.mark.parametrize("policy", ["skip", "rerun"])
@virtual
async def test_a_kill_interrupts_the_run_and_only_on_unfinished_claim_repeats_it(setup, policy):
    site = Site(setup, lasts=[LASTS, 1], onUnfinishedClaim=policy)
    async with site.running() as (a, b, *_):
        a.kill()
        await site.wait_until(LASTS)
        rerun = [(0, 1, 0)] if policy == "rerun" else []
        assert (list_reports(site), site.list_spans()) == ([(0, 0, "interrupted"), *rerun], [(0, 0, 0), *rerun])
        row = (await b.read_rows())[-1]
        assert (row.outcome, row.node) == (Outcome.UNKNOWN, "a")


@virtual
async def test_an_unconfirmed_start_is_not_repeated_in_another_engine():
    site = Site("log")
    site.engines.declare(idempotent=True)
    site.engines.delay = 4
    async with site.running() as (a, _):
        a.kill()
        site.engines.delay = 0.01
        await site.wait_until(40)
        assert (list_reports(site), site.list_spans()) == ([(0, 0, "interrupted: may have started")], [])


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared"])
@virtual
async def test_a_kill_during_the_stop_is_reported(setup):
    site = Site(setup)
    async with site.running() as (a, _):
        a.request_stop()
        await site.wait_until(33)
        a.kill()
        await site.wait_until(90)
        assert list_reports(site) == [(0, 0, "interrupted")]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared", "gossip shared"])
@pytest.mark.parametrize("stops_first", [False, True])
@virtual
async def test_the_next_leader_follows_the_run_on_a_shared_engine(setup, stops_first):
    site = Site(setup, is_shared=True, seconds="0,8", concurrencyPolicy="Forbid")
    async with site.running() as (a, *_):
        if stops_first:
            a.request_stop()
            await site.wait_until(5)
        a.kill()
        await site.wait_until(LASTS + 60)
        assert list_reports(site) == site.list_spans() == [(0, 0, 0)]


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["log", "log shared", "gossip shared"])
@virtual
async def test_a_node_that_restarts_and_leads_again_follows_its_run(setup):
    site = Site(setup)
    async with site.running() as nodes:
        for node in nodes:
            node.kill()
        await site.fleet.start("a")
        await site.wait_until(20)
        await site.fleet.start("b")
        await site.wait_until(LASTS + 60)
        assert list_reports(site) == [(0, 0, 0)]


@virtual
async def test_a_single_daemon_stops_at_once_and_follows_the_run_after_its_restart():
    site = Site("single local")
    async with site.running() as (a,):
        a.request_stop()
        await site.wait_until(4)
        assert a.has_exited
        await site.fleet.start("a")
        await site.wait_until(LASTS + 1)
        assert list_reports(site) == [(0, 0, 0)]


@pytest.mark.parametrize(("node_local", "waits"), [(lambda _: False, False), (lambda _: 1 / 0, True)])
@virtual
async def test_only_a_clear_no_lets_the_run_move(node_local, waits):
    site = Site("log", is_shared=True)
    site.engines.declare(node_local=node_local)
    async with site.running() as (a, _):
        a.request_stop()
        await site.wait_until(10)
        assert a.is_running == waits
        await site.wait_until(LASTS + 10)
        assert list_reports(site) == [(0, 0, 0)]

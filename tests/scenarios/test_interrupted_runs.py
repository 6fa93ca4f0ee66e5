"""Whole daemons on virtual time lose a node during a run: with a claim log, with a shared store, and with both."""

import json
import logging
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import Mock

import anyio
import pytest
from msgspec import structs

from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import load
from cronstable.daemon.assembly import assemble
from cronstable.daemon.components import Dependencies
from cronstable.daemon.host import Seams
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.model.lease import StoreUnavailable
from cronstable.model.runs import LiveRun, Outcome, RunRecord
from cronstable.plugin.contract.state_store import StoreInfo, Topology
from cronstable.plugin.descriptors import Capability
from cronstable.plugin.manager import load_plugins
from cronstable.runs.capture import LineBatch
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import InlineThreads, NoHttp, NoProcesses, SeededIds, SeededRng
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore
from cronstable.testing.memory_runner import MemoryEngine

DUE = 1_800_000_000
PLUGINS = load_plugins({})
EVERY_SETUP = pytest.mark.parametrize("setup", ["log", "shared", "log shared", "log local"])


class StateStore:
    """A store that fails while its node is cut off."""

    def __init__(self, node, contents, topology):
        self.node, self.topology = node, topology
        self.inner = MemoryStateStore(node.fleet.clock, contents)
        self.lease, self.aclose = self.inner.lease, self.inner.aclose

    def __getattr__(self, name):
        method = getattr(self.inner, name)

        async def call(*args, **keys):
            await self.node.reach()
            self.node.fleet.calls.append(args)
            return StoreInfo("memory", self.topology, "") if name == "open" else await method(*args, **keys)

        return call


class Node:
    """A daemon, and the process table of its machine."""

    def __init__(self, fleet, name):
        self.fleet, self.name, self.cut_off = fleet, name, False
        self.pid = fleet.spawn(name, None)
        self.scope = anyio.CancelScope()
        clock, shared = fleet.clock, "shared" in fleet.setup
        first = load(str(fleet.config), plugins=fleet.plugins, environ={}, hostname=name)
        assert first.config is not None, first.findings
        contents = fleet.stores.setdefault("all" if shared else name, Contents())
        seams = Seams(
            clock=clock,
            rng=SeededRng(),
            ids=SeededIds(str(self.pid)),
            fs=SystemFiles(),
            http=NoHttp(),
            threads=InlineThreads(clock),
            processes=NoProcesses(),
        )
        dependencies = Dependencies(
            seams=seams,
            plugins=fleet.plugins,
            make_election=self.make_election,
            make_service=Mock(),
            make_notifier=lambda *_: self,
            make_store=lambda *_: StateStore(self, contents, Topology.SHARED if shared else Topology.SINGLE_NODE),
            make_execute=lambda host, hub, node: lambda *args: self.execute(hub, *args),
            load=lambda: first,
            hostname=name,
            log=logging.getLogger(name),
            configure_logging=Mock(),
            table=self,
            pid=self.pid,
        )
        self.daemon = assemble(first, first.config, dependencies)

    def make_election(self, config, context, host):
        store = MemoryLeaseStore(self.fleet.lease, clock=self.fleet.clock, at=self.reach)
        capabilities = frozenset({Capability.OCCURRENCE_CLAIMS} if "log" in self.fleet.setup else ())
        return LeaseBackend(store, context, host, timing=LeaseTiming.for_ttl(5), capabilities=capabilities)

    async def reach(self, *_):
        await anyio.lowlevel.checkpoint()
        if self.cut_off:
            raise StoreUnavailable("cut off")

    async def execute(self, hub, request, on_started, permit):
        fleet, key = self.fleet, request.key
        await anyio.sleep(fleet.prepare)
        permit()
        pid, now = fleet.spawn(self.name, key.run_id), fleet.clock.now().wall
        on_started(LiveRun(key, pid, now))
        hub.extend(key.run_id, LineBatch(key, "stderr", "", 1, ["half done, hunter2-hunter2"], now))
        await anyio.sleep(fleet.lasts)
        del fleet.processes[pid]
        fleet.completed.append((key.scheduled_at - DUE, key.attempt))
        return RunRecord(key, Outcome.SUCCESS, 0, now, fleet.clock.now().wall, fleet.lasts)

    async def send(self, report):
        self.fleet.reports.append(report.record)

    def identify(self, pid):
        return "mark" if self.fleet.processes.get(pid, [None])[0] == self.name else None

    def find_orphans(self, node):
        return {run: (pid, "mark") for pid, (name, run) in self.fleet.processes.items() if run and name == node}

    async def run(self):
        with self.scope:
            await self.daemon.run()

    def kill(self, *, with_jobs=True):
        self.cut_off = True
        self.scope.cancel()
        for pid in [pid for pid in self.fleet.processes if pid == self.pid or (with_jobs and self.identify(pid))]:
            del self.fleet.processes[pid]

    async def read_rows(self):
        return await self.daemon.parts.host.runs("job", 50)


class Fleet:
    """Nodes with one job that is due at second 0. Node "a" leads then."""

    def __init__(self, config, setup):
        self.config, self.setup = config, setup
        self.lease, self.stores, self.processes, self.last_pid = MemoryLease(), {}, {}, 0
        self.nodes, self.reports, self.completed, self.calls = [], [], [], []
        self.prepare, self.lasts = 0.0, 20.0
        self.plugins, self.work = PLUGINS, {"command": "true"}

    def spawn(self, node, run_id):
        self.last_pid += 1
        self.processes[self.last_pid] = (node, run_id)
        return self.last_pid

    async def start(self, name):
        self.nodes.append(Node(self, name))
        self.tasks.start_soon(self.nodes[-1].run)
        await anyio.sleep(0.1)
        return self.nodes[-1]

    async def wait_until(self, second):
        await anyio.sleep(DUE + second - self.clock.now().wall)

    @asynccontextmanager
    async def running(self, *others, **keys):
        job = {"name": "job", **self.work, "schedule": "0 * * * *", **keys}
        job["onFailure"] = {**keys.get("onFailure", {}), "report": {"shell": {"command": "true"}}}
        path = {"path": str(self.config.parent)}
        document = {"cluster": {"backend": "filesystem", "filesystem": path}, "jobs": [job, *others]}
        self.config.write_text(json.dumps(document | ({} if self.setup == "log" else {"state": path})))
        self.clock = VirtualClock.of_loop(wall=DUE - 8)
        async with anyio.create_task_group() as self.tasks:
            yield await self.start("a"), await self.start("b")
            for node in self.nodes:
                node.kill()


@pytest.fixture
def fleet(tmp_path, setup, caplog):
    yield Fleet(tmp_path / "jobs.yaml", setup)
    assert not [record.getMessage() for record in caplog.get_records("call") if record.exc_info]


@EVERY_SETUP
@pytest.mark.parametrize(("policy", "restart_at"), [("skip", 5), ("skip", 25), ("rerun", 5), ("rerun", 25)])
def test_concurrent_runs_of_a_killed_node_are_each_reported_once(fleet, policy, restart_at):
    async def scenario():
        async with fleet.running(schedule="0-2 0 * * * * *", onUnfinishedClaim=policy) as (a, _):
            await fleet.wait_until(4)
            a.kill()
            await fleet.wait_until(restart_at)
            await fleet.start("a")
            await fleet.wait_until(50)
            facts = sorted((int(row.started_at) - DUE, row.node, row.outcome, row.fail_reason) for row in fleet.reports)
            assert facts == [(at, "a", "unknown", "interrupted") for at in range(3)]
            assert sorted(fleet.completed) == [(at, 1) for at in range(3) if policy == "rerun"]
            shown = [sum(row.interrupted for row in await node.read_rows()) for node in fleet.nodes[1:]]
            assert (min if "shared" in fleet.setup else max)(shown) == 3

    run_virtual(scenario)


@EVERY_SETUP
def test_a_run_that_ended_just_before_the_kill_is_not_interrupted(fleet):
    async def scenario():
        fleet.lasts = 0.01
        async with fleet.running(onUnfinishedClaim="rerun") as (a, b):
            await fleet.wait_until(0.05)
            a.kill()
            await fleet.wait_until(30)
            assert (fleet.reports, fleet.completed) == ([], [(0, 0)])
            assert all(row.outcome is Outcome.SUCCESS for row in await b.read_rows())

    run_virtual(scenario)


@EVERY_SETUP
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_draining_node_is_interrupted_only_if_it_is_killed(fleet, is_killed):
    async def scenario():
        async with fleet.running() as (a, _):
            await fleet.wait_until(1)
            a.daemon.request_stop()
            await fleet.wait_until(19)
            assert not fleet.reports
            if is_killed:
                a.kill()
            await fleet.wait_until(40)
            assert len(fleet.reports) == is_killed

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_an_orderly_stop_of_all_nodes_is_no_interruption_after_the_notes_expire(fleet):
    async def scenario():
        async with fleet.running() as nodes:
            await fleet.wait_until(1)
            for node in nodes:
                node.daemon.request_stop()
            await fleet.wait_until(40)
            fleet.lease.entries.clear()
            await fleet.start("a")
            await fleet.wait_until(55)
            assert not fleet.reports

    run_virtual(scenario)


@EVERY_SETUP
def test_the_result_of_a_node_that_was_cut_off_replaces_the_row(fleet):
    async def scenario():
        async with fleet.running() as (a, b):
            await fleet.wait_until(1)
            a.cut_off = True
            await fleet.wait_until(25)
            assert [row.interrupted for row in await b.read_rows()] == [True]
            a.cut_off = False
            await fleet.wait_until(50)
            assert [(row.outcome, row.node) for row in await b.read_rows()] == [(Outcome.SUCCESS, "a")]
            assert len(fleet.reports) == 1

    run_virtual(scenario)


@EVERY_SETUP
def test_a_process_that_outlived_its_daemon_is_not_interrupted(fleet):
    async def scenario():
        async with fleet.running(onUnfinishedClaim="rerun") as (a, _):
            await fleet.wait_until(1)
            a.kill(with_jobs=False)
            await fleet.wait_until(9)
            a = await fleet.start("a")
            await fleet.wait_until(25)
            (run,) = a.daemon.snapshot().live["job"]
            del fleet.processes[run.pid]
            await fleet.wait_until(50)
            assert [(row.outcome, row.interrupted) for row in await a.read_rows()] == [(Outcome.UNKNOWN, False)]
            assert fleet.reports == fleet.completed == []

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log", "log shared"])
def test_a_kill_between_claim_and_start_is_recorded_and_reported(fleet):
    async def scenario():
        fleet.prepare = 0.5
        async with fleet.running() as (a, b):
            await fleet.wait_until(0.3)
            a.kill()
            await fleet.wait_until(14)
            assert [row.fail_reason for row in await b.read_rows()] == ["interrupted: may have started"]
            assert len(fleet.reports) == 1

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_long_runs_stay_tracked_after_their_claims_leave_the_log(fleet):
    async def scenario():
        fleet.lasts = 1000
        tick = {"name": "tick", "command": "true", "schedule": "*/10 * * * * * *", "concurrencyPolicy": "Forbid"}
        others = [{"name": f"other-{n}", "command": "true", "schedule": "0 * * * *"} for n in range(70)]
        async with fleet.running(tick, *others) as (a, b):
            await fleet.wait_until(155)
            assert json.loads(fleet.lease.records[max(fleet.lease.records)])["lo"] > 3
            a.kill()
            await fleet.wait_until(170)
            assert sum(row.interrupted for rows in b.daemon.snapshot().history.values() for row in rows) == 72

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["shared", "log shared"])
def test_a_rerun_waits_for_the_slot_of_the_dead_node(fleet):
    async def scenario():
        keys = {"concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}
        async with fleet.running(onUnfinishedClaim="rerun", **keys) as (a, _):
            await fleet.wait_until(1)
            a.kill()
            await fleet.wait_until(80)
            assert (len(fleet.reports), fleet.completed) == (1, [(0, 1)])

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log shared"])
def test_a_dead_follower_is_reported_with_redacted_output_and_polling_ends(fleet):
    async def scenario():
        secret = [{"key": "DB_PASSWORD", "value": "hunter2-hunter2"}]
        keys = {"schedule": "30 0 * * * * *", "archiveOutput": True, "environment": secret}
        async with fleet.running(clusterPolicy="EveryNode", **keys) as (_, b):
            await fleet.wait_until(34)
            b.kill()
            await fleet.wait_until(55)
            (row,) = fleet.reports
            assert (row.node, row.stderr[:9]) == ("b", "half done")
            assert "hunter2" not in repr(fleet.calls)
            assert b"half done" in b"".join(fleet.stores["all"].streams["logs/job"].values())
            fleet.calls.clear()
            await fleet.wait_until(120)
            assert "running/" not in repr(fleet.calls)

    run_virtual(scenario)


# -- runs in an engine ------------------------------------------------------------------------------------------------


def add_engine(fleet, **declared):
    engine = MemoryEngine()
    provided = structs.replace(PLUGINS.runners["http"], descriptor=replace(engine.backend, **declared))
    fleet.plugins, fleet.work = (
        structs.replace(PLUGINS, runners={"memory": provided}),
        {"memory": {}, "captureStdout": True},
    )
    return engine


@EVERY_SETUP
@pytest.mark.parametrize(("restart_at", "ends_at"), [(3, 40), (15, 40), (3, 3)])
def test_a_remote_run_is_taken_over_reported_once_and_retried(fleet, restart_at, ends_at):
    engine = add_engine(fleet)
    retry = {"maximumRetries": 1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}

    async def scenario():
        async with fleet.running(onFailure={"retry": retry}, onUnfinishedClaim="rerun") as (a, _):
            await fleet.wait_until(2)
            a.kill()
            await fleet.wait_until(restart_at)
            await fleet.start("a")
            await fleet.wait_until(ends_at + 1)
            await engine.finish(*engine.runs, 3, b"done\n")
            await fleet.wait_until(120)
            assert [(row.exit_code, row.stdout) for row in fleet.reports] == [(3, "done\n")]
            assert [handle[-1] for handle in engine.runs] == ["0", "1"]

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize(("durable", "reason"), [(True, "executionTimeout of 60 s expired"), (False, "interrupted")])
def test_a_takeover_outlasts_an_outage_and_keeps_the_timeout(fleet, durable, reason):
    engine = add_engine(fleet, durable=durable)

    async def scenario():
        async with fleet.running(executionTimeout=60) as (a, _):
            await fleet.wait_until(2)
            a.kill()
            with engine.outage():
                await fleet.wait_until(40)
            await fleet.wait_until(62)
            assert [row.fail_reason for row in fleet.reports] == [reason]
            assert await engine.count_running() == (0 if durable else 1)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("idempotent", [True, False])
def test_only_an_idempotent_start_is_repeated(fleet, idempotent):
    engine = add_engine(fleet, idempotent=idempotent)

    async def scenario():
        async with fleet.running():
            with engine.outage():
                await fleet.wait_until(1)
            await fleet.wait_until(10)
            assert len(engine.runs) == idempotent
            assert ["may have started" in row.fail_reason for row in fleet.reports] == [True] * (not idempotent)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
@pytest.mark.parametrize("back_at", [8, 30])
def test_an_outage_doubles_no_output_and_an_unconfirmed_end_is_named(fleet, back_at):
    engine = add_engine(fleet)

    async def scenario():
        async with fleet.running(executionTimeout=15, killTimeout=1):
            await fleet.wait_until(1)
            with engine.outage():
                await engine.finish(*engine.runs, 3, b"once\n")
                await fleet.wait_until(back_at)
            await fleet.wait_until(31)
            (row,) = fleet.reports
            assert (row.stdout, "may still be going" in row.fail_reason) == ("once\n", back_at == 30)

    run_virtual(scenario)


@pytest.mark.parametrize("setup", ["log"])
def test_replace_and_a_lost_lease_end_remote_runs(fleet):
    engine = add_engine(fleet)

    async def scenario():
        async with fleet.running(schedule="0,2 0 * * * * *", concurrencyPolicy="Replace", onLeaseLost="kill") as (a, _):
            await fleet.wait_until(3)
            assert (len(engine.runs), await engine.count_running()) == (2, 1)
            a.cut_off = True
            await fleet.wait_until(8)
            assert await engine.count_running() == 0
            assert [row.outcome for row in await a.read_rows()] == ["cancelled"] * 2

    run_virtual(scenario)

"""A fleet of whole daemons on virtual time. A test's ``setup`` names its stores."""

import asyncio
import json
import logging
from contextlib import asynccontextmanager
from contextvars import ContextVar
from unittest.mock import Mock

import anyio
import pytest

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
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import InlineThreads, NoProcesses, SeededIds, SeededRng
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore

DUE = 1_800_000_000
PLUGINS = load_plugins({})
CURRENT_NODE = ContextVar("node")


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
        self.scope, self.frozen, self.has_exited = anyio.CancelScope(), None, False
        clock, shared = fleet.clock, "shared" in fleet.setup
        first = self.load()
        assert first.config is not None, first.findings
        contents = fleet.stores.setdefault("all" if shared else name, Contents())
        seams = Seams(
            clock=clock,
            rng=SeededRng(),
            ids=SeededIds(str(self.pid)),
            fs=SystemFiles(),
            http=self,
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
            load=self.load,
            hostname=name,
            log=logging.getLogger(name),
            configure_logging=Mock(),
            table=self,
            pid=self.pid,
        )
        self.daemon = assemble(first, first.config, dependencies)

    def load(self):
        return load(str(self.fleet.config), plugins=self.fleet.plugins, environ={}, hostname=self.name)

    async def request(self, method, url, **_):
        self.fleet.check_ins.append(url)
        return Mock(status=200)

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
        await fleet.clock.sleep(fleet.prepare)
        permit()
        pid, now = fleet.spawn(self.name, key.run_id), fleet.clock.now().wall
        on_started(LiveRun(key, pid, now))
        hub.extend(key.run_id, LineBatch(key, "stderr", "", 1, ["half done, hunter2-hunter2"], now))
        await fleet.clock.sleep(fleet.lasts)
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
        CURRENT_NODE.set(self)
        with self.scope:
            await self.daemon.run()
        self.has_exited = True

    def pause(self):
        """Freeze all tasks and timers of the daemon, like SIGSTOP."""
        self.frozen = []

    def heal(self):
        asyncio.get_running_loop()._ready.extend(self.frozen or ())
        self.frozen, self.cut_off = None, False

    def kill(self, *, with_jobs=True):
        self.heal()
        self.cut_off = True
        self.scope.cancel()
        for pid in [pid for pid in self.fleet.processes if pid == self.pid or (with_jobs and self.identify(pid))]:
            del self.fleet.processes[pid]

    async def read_rows(self, job="job"):
        return await self.daemon.parts.host.runs(job, 50)


class Fleet:
    """Nodes with one job that is due at second 0. Node "a" leads then."""

    def __init__(self, config, setup):
        self.config, self.setup = config, setup
        self.lease, self.stores, self.processes, self.last_pid = MemoryLease(), {}, {}, 0
        self.nodes, self.reports, self.completed, self.calls, self.check_ins = [], [], [], [], []
        self.prepare, self.lasts, self.state = 0.0, 20.0, {}
        self.plugins, self.work = PLUGINS, {"command": "true"}

    def spawn(self, node, run_id):
        self.last_pid += 1
        self.processes[self.last_pid] = (node, run_id)
        return self.last_pid

    async def start(self, name):
        self.nodes.append(Node(self, name))
        self.tasks.start_soon(self.nodes[-1].run)
        await self.clock.sleep(0.1)
        return self.nodes[-1]

    async def wait_until(self, second):
        await self.clock.sleep(DUE + second - self.clock.now().wall)

    @asynccontextmanager
    async def running(self, *others, **keys):
        job = {"name": "job", **self.work, "schedule": "0 * * * *", **keys}
        job["onFailure"] = {**keys.get("onFailure", {}), "report": {"shell": {"command": "true"}}}
        path = {"path": str(self.config.parent)}
        document = {"cluster": {"backend": "filesystem", "filesystem": path}, "jobs": [job, *others]}
        if "single" in self.setup:
            del document["cluster"]
        self.config.write_text(
            json.dumps(document | ({} if self.setup in ("log", "single") else {"state": path | self.state}))
        )
        self.clock = VirtualClock.of_loop(wall=DUE - 8)
        async with anyio.create_task_group() as self.tasks:
            try:
                yield [await self.start(name) for name in ("a" if "single" in self.setup else "ab")]
            finally:
                for node in self.nodes:
                    node.kill()


@pytest.fixture
def fleet(tmp_path, setup, caplog, monkeypatch):
    def run_unless_frozen(handle, run=asyncio.Handle._run):
        node = handle._context.get(CURRENT_NODE)
        (run if node is None or node.frozen is None else node.frozen.append)(handle)

    monkeypatch.setattr(asyncio.Handle, "_run", run_unless_frozen)
    yield Fleet(tmp_path / "jobs.yaml", setup)
    assert not [record.getMessage() for record in caplog.get_records("call") if record.exc_info]

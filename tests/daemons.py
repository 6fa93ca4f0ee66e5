"""Whole daemons on virtual time. ``assemble`` builds them, and only the world outside a daemon is fake.

    async def scenario():
        async with Fleet({"name": "a", "command": "true", "schedule": "* * * * *"}).running() as fleet:
            node = await fleet.start("a")
            await fleet.wait_until(61)
            assert [start.at for start in fleet.starts] == [DUE, DUE + 60]

    run_virtual(scenario)

A test acts as an operator, a plugin or the outside world does. It does not reach into the daemon's components.
"""

import asyncio
import inspect
import json
import logging
import math
import signal
import tempfile
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache, wraps
from pathlib import Path
from types import MappingProxyType
from unittest.mock import Mock, patch

import anyio
from msgspec import structs

from cronstable.api import Actor, Capability, ClusterView, StoreInfo, StoreUnavailable, Topology
from cronstable.builtin.memory_state import Contents, MemoryStateStore
from cronstable.config import load
from cronstable.cron.expression import Schedule
from cronstable.election import manager
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.model.clock import Instant
from cronstable.model.events import RunStarted
from cronstable.model.fingerprint import compute_job_set_id
from cronstable.model.job import Job, JobOptions
from cronstable.plugin.manager import load_factory, load_plugins
from cronstable.process.spawn import SpawnFailed
from cronstable.system.files import SystemFiles
from cronstable.system.wakeup import EventWakeup
from cronstable.testing.clock import VirtualClock, run_virtual, until
from cronstable.testing.host import InlineThreads, NoProcesses, SeededIds, SeededRng
from cronstable.testing.memory import MemoryLease, MemoryLeaseStore
from cronstable_daemon.assembly import assemble
from cronstable_daemon.engine.schedule.rules.reboot import BOOT_ID_PATH, INIT_STAT_PATH
from cronstable_daemon.engine.state.rules import records
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.host import Seams
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.system.process_table import Orphan
from cronstable_daemon.system.reaper import Reaper

DUE = 1_800_000_000
"""A full hour. ``Fleet.wait_until`` counts from it."""
OPERATOR = Actor("operator", "test")
REPORT = {"report": {"shell": {"command": "true"}}}
"""The section of a hook whose messages arrive in ``Fleet.messages``."""

get_plugins = cache(lambda: load_plugins({}))
_CURRENT_NODE = ContextVar("node")


def virtual(test):
    """Decorate an async test, so that it runs on virtual time."""
    return wraps(test)(lambda *args, **keys: run_virtual(lambda: test(*args, **keys)))


def make_job(name="job", schedule="* * * * *", *, raw=(), **fields):
    """Return a ready job, which is not validated. ``fields`` are those of ``JobOptions``."""
    options = JobOptions(raw=MappingProxyType(dict(raw)), **fields)
    return Job(name, "true", Schedule.parse(schedule, job_name=name, zone=UTC), options)


@dataclass
class Process:
    """A job's process. ``Fleet.script`` may change what it will do.

    ``at`` is its scheduled time and ``when`` the wall time of its spawn. ``key`` is set once the daemon has announced
    the start. ``spawning`` is how long the spawn takes, and ``refusal`` makes it fail.
    """

    machine: Node
    pid: int
    env: dict
    when: float
    lasts: float
    exit_code: int = 0
    stdout: bytes = b""
    stderr: bytes = b""
    spawning: float = 0.0
    refusal: str | None = None
    ignores_sigterm: bool = False
    key: object = None
    signals: list = field(default_factory=list)  # (wall time, number)
    ended_at: float | None = None
    killed_by: int | None = None

    def __post_init__(self):
        self.node, self.job, self.run_id = (self.env[f"CRONSTABLE_{n}"] for n in ("NODE", "JOB_NAME", "RUN_ID"))
        self.attempt, self.fence = int(self.env["CRONSTABLE_ATTEMPT"]), self.env.get("CRONSTABLE_FENCE")
        at = self.env["CRONSTABLE_SCHEDULED_AT"]
        self.at = int(datetime.fromisoformat(at).timestamp()) if at else None
        self._ended, self._unread = anyio.Event(), {"stdout", "stderr"}

    @property
    def trigger(self):
        return self.key.trigger

    @property
    def direct(self):
        return not self.spawning

    def end(self, killed_by=None):
        if self.ended_at is None:
            self.ended_at, self.killed_by = self.machine.clock.now().wall, killed_by
            del self.machine.fleet.processes[self.pid]
            self._ended.set()

    async def wait_started(self):
        await anyio.sleep(self.spawning - (self.machine.clock.now().wall - self.when))

    def describe_wait(self):
        return None

    async def wait(self):
        await self._ended.wait()
        return self.exit_code if self.killed_by is None else -self.killed_by

    async def wait_for_output(self, streams):
        if "read" in vars(self):  # A story has replaced it, and decides when there is output.
            return streams
        has_output = any(getattr(self, stream) for stream in streams)
        await (anyio.lowlevel.checkpoint() if has_output else self.wait())
        return [stream for stream in streams if getattr(self, stream)]

    @property
    def is_over(self):
        return self.ended_at is not None

    async def read(self, stream):
        data = getattr(self, stream) if stream in self._unread else b""
        self._unread.discard(stream)
        return data

    def signal_group(self, number):
        if self.ended_at is None:
            self.signals.append((self.machine.clock.now().wall, number))
            if number == signal.SIGKILL or (number == signal.SIGTERM and not self.ignores_sigterm):
                self.end(number)

    def open_tree(self, run_id):
        return GroupTree(self.pid, self.signal_group, lambda: self.ended_at is None)

    end_output = share_output = detach_output = release = renice = staticmethod(lambda *_: None)


class GroupTree:
    """The ``ProcessTree`` of a fake command that has one process group."""

    def __init__(self, pid, signal_group, is_alive):
        self._pid, self._signal_group, self._is_alive = pid, signal_group, is_alive
        self._is_killed = False

    async def search(self):
        return [self._pid] if self._is_alive() else []

    def send(self, *signals):
        # The daemon repeats SIGKILL for processes that it finds later. This group has none, so tests see it once.
        for number in () if self._is_killed else signals:
            self._is_killed = number == signal.SIGKILL
            self._signal_group(number)

    def freeze(self):
        """A search takes no time here, so there is nothing to stop."""


class ScriptedElection:
    """An election without a claim log. ``Node.view`` gives its views."""

    def __init__(self, node):
        self.view, self.refresh = lambda: node.view(), lambda: node.refresh()

    async def run(self, host, *, task_status):
        task_status.started()
        await anyio.sleep_forever()


class WatchedLeaseStore(MemoryLeaseStore):
    """A lease store whose reads wait for the next write, as on PostgreSQL. Polls would cost a fifth of the CPU time."""

    def __init__(self, node, timing):
        super().__init__(node.fleet.lease, clock=node.fleet.clock, at=node.reach_election)
        self._written, self._timing, self._observed = node.fleet.lease_written, timing, None

    async def observe(self):
        # After a failure or a cancellation, the next call reads without waiting.
        before, self._observed = self._observed, None
        if before == self.lease.look():
            await self._written.wait(self._timing.watch)
        self._observed = await super().observe()
        return self._observed

    def commit_release(self, *arguments):
        self._written.notify()
        return super().commit_release(*arguments)

    def _hold(self, *arguments):
        self._written.notify()
        return super()._hold(*arguments)


class Notification(EventWakeup):
    def notify(self):
        """Wake the tasks that wait now."""
        self.set()
        self.clear()


class StateStore:
    """A store in memory that calls ``Node.reach_state`` before each operation."""

    def __init__(self, node, contents, topology):
        self.node, self.topology = node, topology
        self.inner = MemoryStateStore(node.fleet.clock, contents)
        self.aclose = self.inner.aclose

    def lease(self, name):
        return _Reached(self.node, self.inner.lease(name), name)

    async def open(self):
        await self.node.reach_state("open")
        return StoreInfo("memory", self.topology, "")

    def __getattr__(self, name):
        return getattr(_Reached(self.node, self.inner), name)


class _Reached:
    def __init__(self, node, inner, *subject):
        self._node, self._inner, self._subject = node, inner, subject

    def __getattr__(self, name):
        method = getattr(self._inner, name)

        async def call(*args, **keys):
            await self._node.reach_state(name, *self._subject, *args)
            return await method(*args, **keys)

        return call if inspect.iscoroutinefunction(method) else method


class _Files(SystemFiles):
    def __init__(self, node):
        super().__init__()
        self._node = node

    def open(self, path, *args, **keys):
        if path == BOOT_ID_PATH:
            path = self._node.fleet.directory / "boot_id"
            if self._node.fleet.boot_id is None:
                raise FileNotFoundError(BOOT_ID_PATH)
            path.write_text(self._node.fleet.boot_id)
        elif path == INIT_STAT_PATH:
            path = self._node.fleet.directory / "init_stat"
            if self._node.fleet.init_start is None:
                raise FileNotFoundError(INIT_STAT_PATH)
            path.write_text(f"1 (a) b) S{' 0' * 18} {self._node.fleet.init_start} 0 0")
        return super().open(str(path), *args, **keys)


class _NodeFiles(dict):
    write = dict.__setitem__

    def read(self, key):
        if key not in self:
            raise FileNotFoundError(key)
        return self[key]

    read_copy, replace_copy = read, write

    def unlock(self):
        pass

    def find_temporary_directory(self):
        return None


class _NoLock:
    """An ``InstanceLock`` without names, so that a test can start two daemons on one machine."""

    awaited = None

    def stop(self):
        pass

    async def follow(self, config):
        pass

    hand_over = follow

    def get_alone_since(self, job):
        return None

    async def is_finishing(self, token):
        return False


class _Threads(InlineThreads):
    def __init__(self, node):
        super().__init__(node.clock)
        self._fleet = node.fleet

    async def run(self, call, *, timeout, lane="default"):
        if lane.startswith("spawn") and self._fleet.prepare:
            await anyio.sleep(self._fleet.prepare)
        return await super().run(call, timeout=timeout, lane=lane)


class _Reaper(Reaper):
    def collect(self):
        """Leave the children of the test process alone."""

    def _has_unknown_child(self):
        """Ignore an earlier test's server. It would end a timer, and so reorder the timers that are due together."""
        return False


class _Log(logging.Logger):
    def __init__(self, node):
        super().__init__(node.name, logging.DEBUG)
        self.parent, self._node = logging.root, node

    def handle(self, record):
        if not self._node.is_dead:
            self._node.log_records.append(record)
            super().handle(record)


class ReadingTime:
    """The time that a fleet's daemons spend on reading their clocks.

    It puts their reads ahead of the loop until the loop's next jump, so the lead does not add up. The daemons share it,
    so that no daemon finds another's record dated in the future.
    """

    STEP = 5e-7
    """The seconds between two reads. A float can tell wall times apart from half of that on."""

    def __init__(self):
        self._read_loop_time, self._busy_until = asyncio.get_running_loop().time, 0.0

    @property
    def lead(self):
        """How far the end of the last read is ahead of the loop."""
        return max(0.0, self._busy_until - self._read_loop_time())

    def spend(self):
        """Count one read, and return how far its beginning is ahead of the loop."""
        now = self._read_loop_time()
        begins = max(now, self._busy_until)
        self._busy_until = begins + self.STEP
        return begins - now


class MovingClock:
    """A daemon's view of its machine's clock. Two reads differ, as on a real machine."""

    def __init__(self, clock, reading_time):
        self._clock, self._reading_time = clock, reading_time

    def now(self):
        wall, boot = self._clock.now()
        lead = self._reading_time.spend()
        return Instant(wall + lead, boot + lead)

    async def sleep(self, seconds):
        # The sleep begins after the last read. Otherwise it would end before its deadline, as no real sleep does.
        await self._clock.sleep(seconds + self._reading_time.lead if seconds > 0 else 0)


class Node:
    """One daemon, and everything that it sees of its machine. A subclass may override how the world answers."""

    streams = ()

    def __init__(self, fleet, name, clock):
        self.fleet, self.name, self.clock = fleet, name, clock
        self.pid = fleet.allocate_pid()
        self.cut_off = self.election_down = self.state_down = self.is_dead = self.has_exited = False
        self.events, self.log_records, self.console = [], [], bytearray()
        self._scope, self._frozen = anyio.CancelScope(), None
        self.threads = _Threads(self)
        self.lock = self.make_instance_lock()
        first = self.load()
        assert first.config is not None, first.findings
        self.daemon = assemble(first, first.config, self.make_dependencies())
        self.host = self.daemon.host

    def make_dependencies(self):
        seams = Seams(
            clock=MovingClock(self.clock, self.fleet.reading_time) if self.fleet.clock_moves else self.clock,
            rng=SeededRng(),
            ids=SeededIds(str(self.pid)),
            fs=_Files(self),
            http=self,
            threads=self.threads,
            processes=NoProcesses(),
            make_node_lock=self.make_node_lock,
            node_files=self.fleet.disks.setdefault(self.name, _NodeFiles()),
        )
        return Dependencies(
            seams=seams,
            plugins=self.fleet.plugins,
            make_election=self.make_election,
            make_service=self.make_service,
            make_notifier=lambda *_: self,
            make_store=self.make_store,
            spawner=self,
            reaper=_Reaper(frozenset, self.clock),
            stdout=Mock(
                write=lambda data, run: self.console.extend(data), must_wait=lambda run: False, take_losses=set
            ),
            json_log=None,
            instance_lock=self.lock,
            refusal_record=RefusalRecord([]),
            streams=self.streams,
            supervisor=None,
            load=self.load,
            hostname=self.name,
            log=_Log(self),
            configure_logging=lambda section: None,
            shutdown_grace=self.fleet.shutdown_grace,
            environ=self.fleet.environ,
            table=self,
            pid=self.pid,
        )

    # -- what the test does and sees

    async def do(self, command):
        with self._own_context():
            return await self.host.do(command, OPERATOR)

    async def reload(self, *jobs):
        """Reload like SIGHUP, after replacing the fleet's jobs if any are given."""
        self.fleet.jobs = list(jobs or self.fleet.jobs)
        with self._own_context():
            self.daemon.request_reload()
        await anyio.sleep(0.001)

    def request_stop(self):
        """Act like SIGTERM."""
        with self._own_context():
            self.daemon.request_stop()

    async def stop(self):
        """Act like SIGTERM, and wait for the exit."""
        self.request_stop()
        await until(lambda: self.has_exited, within=3600, what="the exit")

    def pause(self):
        """Freeze all tasks and timers of the daemon, like SIGSTOP."""
        if self._frozen is None:
            self._frozen = []

    def heal(self):
        """End a pause and a partition."""
        if not self.is_dead:
            self._thaw()
            self.cut_off = False

    def kill(self, *, with_jobs=True):
        """Act like SIGKILL. Without ``with_jobs``, the processes of the jobs live on."""
        self.pause()
        self.is_dead = True
        for process in list(self.fleet.processes.values()):
            if with_jobs and process.machine.name == self.name:
                process.end(signal.SIGKILL)

    def snapshot(self):
        return self.host.snapshot()

    @property
    def leads(self):
        view = self.snapshot().cluster
        return view is not None and view.is_leader

    def get_rows(self, job="job"):
        """Return the history in memory, oldest first."""
        return self.snapshot().history.get(job, ())

    async def read_rows(self, job="job"):
        """Return the history as the API shows it, newest first."""
        return await self.host.runs(job, 1000)

    def get_decision(self, job, at):
        """Return the record of the latest decision about an occurrence, or None."""
        return next((record for record in self.host.decisions(job, 10_000) if record.scheduled_at == at), None)

    def logged(self, text):
        return [line for record in self.log_records if text in (line := record.getMessage())]

    # -- the configuration and the plugins

    def load(self):
        return self.fleet.load(self.name)

    def make_election(self, config, context, host):
        if self.fleet.election == "scripted":
            return ScriptedElection(self)
        timing = self.fleet.timing.with_watch()
        capabilities = frozenset({Capability.OCCURRENCE_CLAIMS} if self.fleet.election == "claims" else ())
        return LeaseBackend(WatchedLeaseStore(self, timing), context, host, timing=timing, capabilities=capabilities)

    def make_instance_lock(self):
        return _NoLock()

    def make_node_lock(self, name):
        """Offer no node lock, so that a restart after a crash waits for the ttl."""

    def view(self):
        """Return the view of a scripted election, which ``Fleet.leader`` wins."""
        leader, is_leader = self.fleet.leader, self.fleet.leader == self.name
        return ClusterView(
            "filesystem", self.name, "", quorate=bool(leader), leader=leader, is_leader=is_leader, available=is_leader
        )

    async def refresh(self):
        """Refresh a stale view of a scripted election."""

    async def reach_election(self, point, operation):
        await anyio.lowlevel.checkpoint()
        if self.cut_off or self.election_down:
            raise StoreUnavailable("cut off")

    def make_store(self, config, host):
        is_shared = self.fleet.state == "shared"
        contents = self.fleet.get_contents(self.name)
        return StateStore(self, contents, Topology.SHARED if is_shared else Topology.SINGLE_NODE)

    async def reach_state(self, operation, *arguments):
        await anyio.lowlevel.checkpoint()
        if self.cut_off or self.state_down:
            raise StoreUnavailable("cut off")
        self.fleet.state_calls.append((self.name, operation, *arguments))

    def make_service(self, provided, settings, host):
        return load_factory(provided.descriptor.factory, provided)(settings, host)

    async def send(self, message):
        if not self.is_dead:
            self.fleet.messages.append(message)

    async def request(self, method, url, **_):
        if not self.is_dead:
            self.fleet.requests.append(url)
        return Mock(status=200, headers={})

    # -- processes

    def may_hang(self, spec):
        return False

    def spawn(self, spec):
        fleet = self.fleet
        if self.is_dead:
            raise SpawnFailed("the daemon is dead")
        process = Process(self, fleet.allocate_pid(), dict(spec.env), self.clock.now().wall, fleet.lasts)
        process.exit_code = int(process.job in fleet.failing)
        fleet.script(process)
        if process.refusal is not None:
            raise SpawnFailed(process.refusal)
        fleet.processes[process.pid] = fleet.by_run_id[process.run_id] = process
        fleet.starts.append(process)
        if process.lasts < math.inf:
            loop = asyncio.get_running_loop()
            loop.call_later(process.spawning + process.lasts, process.end, context=fleet.context)
        return process

    def identify(self, pid):
        daemons = (node.pid for node in self.fleet.nodes if node.name == self.name and node.is_running)
        return "start" if pid == self.pid or self._find_process(pid) or pid in daemons else None

    def signal_group(self, pid, number):
        if process := self._find_process(pid):
            process.signal_group(number)

    def is_group_alive(self, pid):
        return self._find_process(pid) is not None

    def open_tree(self, process, run_id):
        pid = process[0]

        def send(number):
            if self.is_group_alive(pid):
                self.signal_group(pid, number)

        return GroupTree(pid, send, lambda: self.is_group_alive(pid))

    def find_orphans(self, node):
        found = (process for process in self.fleet.processes.values() if process.machine.name == self.name)
        return {p.run_id: Orphan(p.job, (p.pid, "start")) for p in found if p.node == node and not p.machine.is_running}

    def _find_process(self, pid):
        process = self.fleet.processes.get(pid)
        return process if process is not None and process.machine.name == self.name else None

    # -- the daemon's life

    @property
    def is_running(self):
        return not (self.is_dead or self.has_exited)

    async def run(self):
        _CURRENT_NODE.set(self)
        with self._scope:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._collect_events)
                await anyio.lowlevel.checkpoint()
                self.exit_code = await self.daemon.run()
                tasks.cancel_scope.cancel()
        self.has_exited = True

    async def _collect_events(self):
        async for event in self.host.events():
            self.events.append(event)
            if isinstance(event, RunStarted) and (process := self.fleet.by_run_id.get(event.run.key.run_id)):
                process.key = event.run.key

    @contextmanager
    def _own_context(self):
        token = _CURRENT_NODE.set(self)
        try:
            yield
        finally:
            _CURRENT_NODE.reset(token)

    def _thaw(self):
        asyncio.get_running_loop()._ready.extend(self._frozen or ())
        self._frozen = None

    def _tear_down(self):
        self.is_dead = self.cut_off = True
        self._thaw()
        self._scope.cancel()


def _run_unless_frozen(handle, run=asyncio.Handle._run):
    node = handle._context.get(_CURRENT_NODE)
    (run if node is None or node._frozen is None else node._frozen.append)(handle)


class Fleet:
    """The machines, stores and receivers that daemons share. Its attributes may be changed at any time.

    ``jobs``: mappings as in a job file, or ready ``Job`` values. ``sections``: other top-level keys of that file.
    ``election``: None, "scripted" (see ``leader``), "lease", or "claims" for a lease with a claim log.
    ``state``: None, "local" for one store per machine, or "shared". ``at``: the wall time at the beginning.
    ``lasts``: the seconds that a process runs. ``failing``: the jobs whose processes exit with 1.
    ``prepare``: the seconds between the admission of a run and its last check.
    ``clock_moves``: the daemons get a ``MovingClock``. Their times then differ from the test's by microseconds.
    """

    node_class = Node
    clock_moves = False

    def __init__(self, *jobs, election=None, state=None, at=DUE - 8, lasts=0.0, **sections):
        self.jobs, self.sections, self.election, self.state = list(jobs), sections, election, state
        self.at, self.lasts, self.prepare, self.failing = at, lasts, 0.0, set()
        self.leader, self.timing, self.lease = "a", LeaseTiming.for_ttl(5), MemoryLease()
        self.plugins, self.environ, self.boot_id, self.shutdown_grace = get_plugins(), {}, "b0070001", None
        self.init_start = 0  # the tick at which process 1 has started, or None if /proc hides it
        self.expects_tracebacks = False
        self.nodes, self.stores, self.processes, self.by_run_id = [], {}, {}, {}
        self.starts, self.messages, self.requests, self.state_calls = [], [], [], []
        self.disks, self._last_pid = {}, 0

    def script(self, process):
        """Change what a new process will do."""

    @asynccontextmanager
    async def running(self):
        """Provide the clock and the task group. At the end, no daemon may have logged an unexpected traceback."""
        self.clock, self.context = VirtualClock.of_loop(wall=self.at), copy_context()
        self.lease_written, self.reading_time = Notification(), ReadingTime()
        # A lease announces each change of its view, so the daemon's four polls a second would find nothing.
        has_lease = self.election in ("lease", "claims")
        view_poll = manager.FALLBACK_POLL_INTERVAL if has_lease else manager.POLL_INTERVAL
        with (
            tempfile.TemporaryDirectory() as directory,
            patch.object(asyncio.Handle, "_run", _run_unless_frozen),
            patch.object(manager, "POLL_INTERVAL", view_poll),
        ):
            self.directory = Path(directory)
            async with anyio.create_task_group() as self.tasks:
                try:
                    yield self
                finally:
                    for node in self.nodes:
                        node._tear_down()
        failures = [record.getMessage() for node in self.nodes for record in node.log_records if record.exc_info]
        assert self.expects_tracebacks or not failures, failures

    async def start(self, name="a", *, clock=None, wait=0.1):
        """Start a daemon on the machine ``name``. A second daemon of that name finds the same disk and processes."""
        node = self.node_class(self, name, clock or self.clock)
        self.nodes.append(node)
        self.tasks.start_soon(node.run)
        await anyio.sleep(wait)
        return node

    async def wait_until(self, second):
        """Wait until the fleet's wall clock shows ``DUE + second``."""
        await anyio.sleep(max(0.0, DUE + second - self.clock.now().wall))

    def load(self, hostname):
        document = {**self.sections, "jobs": [job for job in self.jobs if not isinstance(job, Job)]}
        if self.election is not None:
            document["cluster"] = {**self.locate_election(), **self.sections.get("cluster", {})}
        if self.state is not None:
            document["state"] = {**self.locate_state(), **self.state_keys}
        path = self.directory / f"{hostname}.yaml"
        path.write_text(json.dumps(document))
        result = load(
            str(path), plugins=self.plugins, environ=self.environ, hostname=hostname, now=self.clock.now().wall
        )
        if result.config is not None:
            loaded = iter(result.config.jobs)
            jobs = tuple(_make_slow_to_prepare(job if isinstance(job, Job) else next(loaded)) for job in self.jobs)
            result.config = structs.replace(result.config, jobs=jobs, job_set_id=compute_job_set_id(jobs))
        # The file is written for each load, so it must not count as an edit.
        result.watched = ()
        return result

    def locate_election(self):
        """Return the keys of the ``cluster`` section that name the store."""
        return {"backend": "filesystem", "filesystem": {"path": str(self.directory)}}

    def locate_state(self):
        """Return the keys of the ``state`` section that name the store."""
        return {"path": str(self.directory)}

    state_keys = MappingProxyType({})
    """The keys of the ``state`` section, such as ``onStoreUnavailable``."""

    def allocate_pid(self):
        self._last_pid += 1
        return self._last_pid

    def delete_copies(self):
        """Delete each node's copy, with its reserve. The node's file stays."""
        for disk in self.disks.values():
            for key in [key for key in disk if key.startswith("cronstable-")]:
                del disk[key]

    def get_contents(self, node="a"):
        """Return the contents of the state store that ``node`` uses."""
        return self.stores.setdefault("all" if self.state == "shared" else node, Contents())

    def read_stream(self, name, node="a"):
        """Return the stored records of a stream, oldest first."""
        return [records.decode(raw) for raw in self.get_contents(node).streams.get(name, {}).values()]

    def add_record(self, name, data, node="a"):
        """Append a record to a stream, as an earlier daemon would have."""
        contents = self.get_contents(node)
        contents.streams.setdefault(name, {})[contents.allocate_id()] = records.encode(data)


def _make_slow_to_prepare(job):
    """Give a command a working directory. The daemon checks that in a thread, which takes ``Fleet.prepare``."""
    if job.runner is not None or job.options.working_directory is not None:
        return job
    return replace(job, options=replace(job.options, working_directory="/"))


async def pass_hours(node, hours):
    """Let the daemon work for only a second in each hour, which saves its idle timers."""
    for _ in range(hours):
        node.pause()
        await anyio.sleep(3599)
        node.heal()
        await anyio.sleep(1)

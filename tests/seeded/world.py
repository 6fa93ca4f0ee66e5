"""Daemons, stores and a receiver that faults can harm, and that keep the evidence."""

import asyncio
import logging
import math
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache
from itertools import chain
from random import Random

import anyio
from msgspec import structs

from cronstable.api import Capability, NotDelivered, ObserverProvider, StartRun, StoreInfo, StoreUnavailable, Topology
from cronstable.builtin.memory_state import MemoryStateStore
from cronstable.leadership import LeaseBackend, LeaseTiming
from cronstable.model.clock import Instant
from cronstable.model.decision import UNSTORED
from cronstable.model.lease import Fenced, Full, Won
from cronstable.model.runs import identify_row
from cronstable.plugin.manager import Provided
from cronstable.testing.clock import VirtualClock
from cronstable.testing.memory import MemoryLeaseStore, Point
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.rules.records import decode_run
from tests.calendars import add_ranges
from tests.daemons import DUE, Fleet, Node, get_plugins
from tests.expiry import set_expiry
from tests.gossip import Gossip, GossipNode
from tests.seeded.evidence import Append, Episode, Evidence, Life, Message, Row, Run, Sighting, get_machine
from tests.seeded.plan import CALENDARS, TTL, format_time

LOG_OPERATIONS = frozenset({"append", "read", "span", "trim"})


class _Historian(RunObserver):
    """Notes each history row of a node. A snapshot has only the latest 20 of a job."""

    def __init__(self, node):
        self._node = node

    def on_recorded(self, record):
        self._node.fleet.rows.append(Row(record, self._node.life, self._node.fleet.now))


@asynccontextmanager
async def observe(context):
    yield _Historian(context.host.clock.node)


@cache
def _get_plugins():
    plugins = add_ranges(get_plugins())
    historian = Provided(
        ObserverProvider(name="historian", factory=f"{__name__}:observe"), plugins.notifiers["shell"].plugin
    )
    return structs.replace(plugins, observers={"historian": historian})


class _Lines(list):
    """Turns a node's log records into evidence at the time when they are logged."""

    def __init__(self, node):
        self._node = node

    def append(self, record):
        if record.levelno >= logging.INFO:
            text = record.getMessage().replace(str(self._node.fleet.directory), ".")
            if record.exc_info:
                text += "\n" + logging.Formatter().formatException(record.exc_info)
            self._node.life.lines.append((self._node.fleet.now, record.levelno, text))


class _StoreClock:
    """The clock of the election store."""

    def __init__(self, world):
        self._world = world

    def now(self):
        now = self._world.clock.now()
        return Instant(
            now.wall + sum(each.amount for each in self._world.active if each.kind == "store-clock"), now.boot
        )


class _LogStore(MemoryLeaseStore):
    """An election store with limited room."""

    def __init__(self, node):
        super().__init__(node.fleet.lease, clock=_StoreClock(node.fleet), at=node.reach_election)
        self._node = node

    def _hold(self, *args):
        held = super()._hold(*args)
        if self._node.fleet.plan.expiry != "dated":
            self.lease.record = replace(self.lease.record, expires_at=None)
        return held

    def commit_append(self, grant, number, record):
        world, refused = self._node.fleet, None
        if self.holds(grant) and number >= self.lease.low and number not in self.lease.records:
            if number > max(self.lease.records, default=max(0, self.lease.low - 1)) + 1 and not world.allows_gaps:
                return Fenced()
            if len(record) > world.largest_record:
                refused = "size"
            elif world.find(self._node.name, "no-room") or world.measure_log() + len(record) > world.room:
                refused = "room"
        answer = Full(self.wall()) if refused else super().commit_append(grant, number, record)
        if isinstance(answer, Won):
            world.written[record] = world.now
        if isinstance(answer, Won | Full):
            oldest = world.written[next(iter(self.lease.records.values()))] if self.lease.records else math.inf
            world.appends.append(Append(world.now, self._node.life, len(record), refused, oldest))
        return answer


class _StateAccess:
    """A node's way to the state store, or to one of its leases."""

    def __init__(self, node, inner):
        self._node, self._inner = node, inner

    def lease(self, name):
        return _StateAccess(self._node, self._inner.lease(name))

    async def open(self):
        await self._node.travel("state", is_answer=False)
        return StoreInfo("memory", Topology.SHARED if self._node.fleet.state == "shared" else Topology.SINGLE_NODE, "")

    async def aclose(self):
        """Hold nothing."""

    def __getattr__(self, name):
        method = getattr(self._inner, name)

        async def call(*args, **keys):
            await self._node.travel("state", is_answer=False)
            answer = await method(*args, **keys)
            await self._node.travel("state", is_answer=True)
            return answer

        return call


class _BatchStore(MemoryStateStore):
    """A store that takes batches, and leaves some streams out of each."""

    def __init__(self, random, *arguments):
        super().__init__(*arguments)
        self._chance = random.random

    async def append_many(self, records):
        return {stream: await self.append(stream, data) for stream, data in records.items() if self._chance() < 0.8}

    async def trim_many(self, keep):
        done = [stream for stream in keep if self._chance() < 0.8]
        for stream in done:
            await self.trim(stream, keep[stream])
        return done


class _BatchAccess(_StateAccess):
    """Names the two methods, because a check for a protocol may not ask ``__getattr__``."""

    async def append_many(self, records):
        return await self.__getattr__("append_many")(records)

    async def trim_many(self, keep):
        return await self.__getattr__("trim_many")(keep)


class Daemon(Node):
    """A node whose stores and receiver answer as the current faults dictate. ``name`` is that of its machine."""

    def __init__(self, fleet, name, clock):
        self.life = Life(name, fleet.now, hostname=fleet.choose_hostname(name))
        self._random = Random(f"{fleet.plan.seed}/{len(fleet.nodes)}")
        super().__init__(fleet, name, clock)
        self.log_records = _Lines(self)

    def load(self):
        world = self.fleet
        self.specs = {job.name: job for job in world.specs}
        self.life.configs.append((world.now, self.specs))
        mappings = (job.to_mapping() for job in world.specs)
        world.jobs = [*mappings, *world.ballast]
        result = world.load(self.life.hostname)
        assert result.config is not None, result.findings
        return result

    def make_dependencies(self):
        dependencies = super().make_dependencies()
        dependencies.seams.clock.node = self  # ``observe`` finds the node here.
        return structs.replace(dependencies, hostname=self.life.hostname)

    def make_election(self, config, context, host):
        capabilities = frozenset({Capability.OCCURRENCE_CLAIMS} if self.fleet.election == "claims" else ())
        return LeaseBackend(_LogStore(self), context, host, timing=self.fleet.timing, capabilities=capabilities)

    def make_store(self, config, host):
        parts = self.fleet.clock, self.fleet.get_contents(self.name)
        takes_batches = self.fleet.plan.seed % 2
        store = _BatchStore(self._random, *parts) if takes_batches else MemoryStateStore(*parts)
        set_expiry(store, self.fleet.plan.expiry, host, self.fleet.clock)
        return (_BatchAccess if takes_batches else _StateAccess)(self, store)

    async def reach_election(self, point, operation):
        if point is Point.AFTER_ANSWER:
            return
        if point is Point.BEFORE_ANSWER and operation == "append" and self.fleet.give_cue("append"):
            await anyio.sleep(0.002)
        if operation in LOG_OPERATIONS and self.fleet.find(self.name, "log-mute"):
            await anyio.lowlevel.checkpoint()
            raise StoreUnavailable("the log does not answer")
        await self.travel("log", is_answer=point is Point.BEFORE_ANSWER)

    async def travel(self, store, *, is_answer):
        """Carry a request to a store, or its answer back."""
        world = self.fleet
        if not is_answer:
            await anyio.lowlevel.checkpoint()
        if self.is_dead:
            raise StoreUnavailable("the daemon is dead")
        if not world.active:
            return
        if world.find(self.name, f"{store}-slow"):
            await anyio.sleep(self._random.uniform(0, 0.4))
        while outage := world.find(self.name, f"{store}-outage", "cut-off"):
            if outage.note != "silent":
                raise StoreUnavailable("connection refused", ambiguous=is_answer)
            await anyio.sleep(0.5)
        if is_answer and world.find(self.name, f"{store}-lossy") and self._random.random() < 0.3:
            raise StoreUnavailable("the answer was lost", ambiguous=True)

    async def send(self, message):
        await anyio.sleep(0.01)
        if self.fleet.find(self.name, "receiver"):
            raise NotDelivered("HTTP 503", retry=True)
        # A stop's notice of a possible second start is no result. The scenarios of a full disk check it.
        if not self.is_dead and message.record.skip_reason != UNSTORED:
            event = f"alert:{message.alert.kind}" if message.alert else message.event
            lists_undone = bool(message.alert and message.alert.undone)
            sender, world = message.job.name, self.fleet
            world.delivered.append(Message(event, message.record, self.life, world.now, lists_undone, sender))

    async def _collect_events(self):
        """Leave the events alone. The rows say more."""

    def freeze(self):
        self.pause()

    @property
    def is_frozen(self):
        return self._frozen is not None

    def take_sample(self):
        snapshot = self.snapshot()
        leads = snapshot.cluster is not None and snapshot.cluster.is_leader
        self.life.samples.append((self.fleet.now, leads, getattr(snapshot, "blocked", None)))
        for name, metrics in snapshot.tally.jobs.items():
            self.life.missed[name] = max(self.life.missed[name], metrics.missed)
        waiting = chain.from_iterable(snapshot.waiting.values())
        self.fleet.sightings += [Sighting(self.fleet.now, self.life, each) for each in waiting]

    def kill(self, *, with_jobs=True):
        self.life.end, self.life.killed = self.fleet.now, True
        super().kill(with_jobs=with_jobs)

    def request_stop(self):
        self.life.stopping = self.fleet.now
        super().request_stop()

    async def run(self):
        await super().run()
        if not self.is_dead:
            self.life.end = self.fleet.now


class World(Fleet):
    """The fleet of a plan.

    ``specs``: the jobs that the next load finds. ``ballast``: further jobs, which are never due.
    ``active``: the episodes that are going on. ``room``, ``largest_record``: the limits of the claim log in bytes.
    ``allows_gaps``: the log takes a record whose predecessor is missing, as a third party's store may.
    ``gate_fails``: the periods in which the job with ``onlyIfLastSucceeded`` fails.
    """

    node_class = Daemon
    clock_moves = True

    def __init__(self, plan, **keys):
        super().__init__(state=plan.state, at=DUE + plan.begins, **keys)
        self.plan, self.specs, self.ballast = plan, plan.jobs, []
        self.plugins = _get_plugins()
        # The polls of followers would take a quarter of the CPU time.
        self.timing = replace(LeaseTiming.for_ttl(plan.ttl), poll=1.0 if plan.ttl == TTL else 2.0)
        self.state_keys, self.shutdown_grace, self.prepare = {"maxRunsPerJob": plan.history}, plan.grace, plan.prepare
        self.episodes, self.active, self.rows, self.delivered, self.appends, self.runs = [], [], [], [], [], []
        self.sightings, self.asked, self.confirmed = [], [], set()
        self.room, self.largest_record, self.allows_gaps = math.inf, math.inf, False
        self.written, self.current, self.gate_fails, self._cues = {}, {}, [], {}
        if self.election and plan.window:
            self.sections["cluster"] = {"catchUp": {"window": plan.window}}
        if plan.maintenance:
            start, end = plan.maintenance
            self.sections["maintenance"] = [{"name": "db", "schedule": {"at": format_time(start)}, "for": end - start}]
        if plan.last is not None:
            spans = {name: f"{format_time(each.start)} {format_time(each.stop)}" for name, each in CALENDARS.items()}
            self.sections["calendars"] = {name: {"ranges": [span]} for name, span in spans.items()}

    def load(self, hostname):
        self.sections["pools"] = {
            pool.name: {"limit": pool.limit} | ({"maxWaitSeconds": pool.max_wait} if pool.max_wait else {})
            for pool in (job.pool for job in self.specs if job.pool)
        }
        return super().load(hostname)

    @property
    def now(self):
        return self.clock.now().wall

    def find(self, node, *kinds):
        """Return a current episode of one of the kinds on a node, or None."""
        return next((each for each in self.active if each.kind in kinds and node in each.nodes), None)

    def begin(self, kind, nodes, **fields):
        episode = Episode(kind, nodes, self.now, **fields)
        self.episodes.append(episode)
        self.active.append(episode)
        return episode

    def finish(self, episode):
        episode.end = self.now
        self.active = [each for each in self.active if each is not episode]

    def measure_log(self):
        return sum(map(len, self.lease.records.values()))

    def get_clock_error(self, node):
        return sum(each.amount for each in self.active if each.kind == "clock" and node in each.nodes)

    def get_leader(self):
        """Return the machine that the lease names, or None."""
        return get_machine(self.lease.record.holder.name) if self.lease.record else None

    def choose_hostname(self, machine):
        """Return the host name of a machine's next daemon. A container whose jobs still run has not been replaced."""
        if not self.plan.renames or machine not in self.current:
            return machine
        has_jobs = any(process.machine.name == machine for process in self.processes.values())
        restarts = sum(node.name == machine for node in self.nodes)
        return self.current[machine].life.hostname if has_jobs or restarts % 3 == 0 else f"{machine}{restarts}"

    async def boot(self, name):
        clock = VirtualClock.of_loop(wall=self.now + self.get_clock_error(name))
        self.current[name] = node = self.node_class(self, name, clock)
        self.nodes.append(node)
        self.context.run(self.tasks.start_soon, node.run)
        await anyio.sleep(0.013)

    async def wait_for_cue(self, cue):
        with anyio.move_on_after(12):
            await self._cues.setdefault(cue, anyio.Event()).wait()

    def give_cue(self, cue):
        """Wake the faults that wait for a cue. Return True if there were any."""
        if event := self._cues.pop(cue, None):
            asyncio.get_running_loop().call_soon(event.set, context=self.context)
        return event is not None

    def script(self, process):
        node, now = process.machine, self.now
        configs = (jobs for _, jobs in reversed(node.life.configs))
        job = next(jobs[process.job] for jobs in configs if process.job in jobs)
        fails = {"never": False, "always": True, "first": not process.attempt, "waves": now % 40 < 15}[job.fails]
        fails &= now < DUE + job.mended
        fails |= job.gated and any(start <= now <= end for start, end in self.gate_fails)
        fails |= bool(job.failing) and job.failing[0] <= process.at - DUE <= job.failing[1]
        number = sum(run.job.name == job.name for run, _ in self.runs) if job.lengths else 0
        process.lasts, process.exit_code = (*job.lengths[number:], job.lasts)[0] + 0.02, int(fails)
        run = Run(process.run_id, job, process.at, process.attempt, node.life, now, claimed=bool(process.fence))
        run.catch_up, run.clock_error = process.env["CRONSTABLE_CATCHUP"] == "1", self.get_clock_error(node.name)
        run.is_partial = bool(process.env.get("CUSTOMER"))
        self.runs.append((run, process))
        end = process.end

        def note_end(killed_by=None):
            if process.ended_at is None:
                run.end, run.code = self.now, process.exit_code if killed_by is None else None
                if run.code:
                    self.give_cue("failed")
            end(killed_by)

        process.end = note_end
        if fails:
            self.give_cue("failing")

    async def take_samples(self):
        while True:
            await anyio.sleep(1)
            for node in self.current.values():
                if node.is_running and not node.is_frozen:
                    node.take_sample()

    def collect(self, healed, last):
        """Return the evidence up to now."""
        manual = {row.record.key.run_id for row in self.rows if row.at is None}
        manual |= {getattr(each.answer, "detail", None) for each in self.asked if isinstance(each.command, StartRun)}
        for run, process in self.runs:
            if run.id in manual:
                run.at, run.stands_for = None, process.at
        return Evidence(
            self.plan,
            first=DUE + math.ceil(self.plan.begins),
            healed=healed,
            last=last,
            end=self.now,
            lives=[node.life for node in self.nodes],
            episodes=self.episodes,
            runs=[run for run, _ in self.runs],
            shown=list(self.rows),
            rows=list(self.rows) if self.state is None else self._read_rows(),
            messages=self.delivered,
            appends=self.appends,
            log=[self.written[record] for record in self.lease.records.values()],
            sightings=list(self.sightings),
            requests=self.asked,
            confirmed=self.confirmed,
        )

    def _read_rows(self):
        """Return the stored rows, each with the daemon that made it. A write that was repeated counts once."""

        def identify(record):
            return record.key.job, identify_row(record), record.outcome, record.skip_reason

        made, rows = {identify(row.record): row for row in reversed(self.rows)}, {}
        exact = {
            (*identify(row.record), row.life.hostname, row.record.skipped_count): row for row in reversed(self.rows)
        }
        machines = self.plan.machines if self.state == "local" else self.plan.machines[0]
        for machine, stream in [(each, name) for each in machines for name in self.get_contents(each).streams]:
            if stream.startswith("runs/"):
                for data in self.read_stream(stream, machine):
                    record = decode_run(stream.removeprefix("runs/"), data)
                    key = (*identify(record), record.node, record.skipped_count)
                    origin = (exact.get(key) if record.skipped_count else None) or made.get(identify(record))
                    life = origin.life if origin else self.current[get_machine(record.node)].life
                    rows[key] = Row(record, life, origin.made if origin else self.now, not origin)
        return list(rows.values())


class _GossipDaemon(GossipNode, Daemon):
    """A daemon with the shipped gossip election."""


class _GossipWorld(World, Gossip):
    node_class = _GossipDaemon


def make_world(plan):
    if plan.election != "gossip":
        return World(plan, election=plan.election)
    timeout, distribution = min(10, plan.interval - 1), "spread" if plan.spread else "single-leader"
    return _GossipWorld(plan, seed=plan.seed, interval=plan.interval, timeout=timeout, distribution=distribution)

"""Carries out the events of a plan: faults, and what people do. Any of them may overlap."""

import copy
import math
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import fields

import anyio

from cronstable.api import (
    CancelRun,
    DismissOccurrences,
    Done,
    Drain,
    Pause,
    PauseJobs,
    RerunOccurrence,
    Resume,
    ResumeJobs,
    StartRun,
    Undrain,
)
from cronstable.testing.clock import until
from cronstable.testing.memory import MemoryLease
from tests.daemons import DUE, make_job
from tests.seeded.edits import apply_edit
from tests.seeded.evidence import Request
from tests.seeded.plan import HOUR, LONGEST_STOP

ORIGIN = DUE + 0.3
LARGEST_RECORD = 32 << 10
CONFIRMATION = 5
"""The seconds that a pause lasts longer, because a follower waits for the leader."""
BALLAST = 400
"""The number of jobs that a large reload adds. Their names alone exceed ``LARGEST_RECORD``."""
REPAIRS = {
    "run": lambda job, _: StartRun(job),
    "run for the time": lambda job, key: StartRun(job, key, DUE),
    "run once": lambda job, key: StartRun(job, key, DUE, once=True),
    "run for a customer": lambda job, key: StartRun(job, key, DUE, (("CUSTOMER", "7"),)),
    "rerun": lambda job, _: RerunOccurrence(job),
    "rerun of the child": lambda *_: RerunOccurrence("receipt"),
    "cancel": lambda job, _: CancelRun(job),
    "dismiss": lambda job, _: DismissOccurrences(job, DUE, DUE, "done by hand"),
}
"""The commands for a job's occurrence at ``DUE``."""


async def _wait_for_thaw(node):
    await until(lambda: not (node.is_frozen and node.is_running), within=HOUR, every=0.25)


class Actor:
    """Has one method for each kind of event that does more than change how a store or the receiver answers."""

    def __init__(self, world):
        self.world, self.machines = world, world.plan.machines
        self._holds, self._deploying = Counter(), anyio.Lock()

    async def carry_out(self, event):
        await anyio.sleep(ORIGIN + event.at - self.world.now)
        if event.cue:
            await self.world.wait_for_cue(event.cue)
        if event.cue == "failed" and event.variant:
            await anyio.sleep(1.2)
        await getattr(self, event.kind.replace("-", "_"), self._disturb)(event, self._choose(event))

    def _choose(self, event):
        if event.target == "all" or event.kind in ("receiver", "no-room"):
            return self.machines
        if event.target not in ("leader", "follower"):
            return event.target
        leader = self.world.get_leader() or self.machines[0]
        return leader if event.target == "leader" else self.machines[self.machines.index(leader) - 1]

    @contextmanager
    def _episode(self, kind, nodes, **fields):
        episode = self.world.begin(kind, nodes, **fields)
        yield episode
        self.world.finish(episode)

    def _get_running(self, names):
        return [node for name in names if (node := self.world.current[name]).is_running]

    async def _disturb(self, event, names):
        silent = event.variant and event.kind.endswith(("outage", "cut-off"))
        with self._episode(event.kind, names, note="silent" if silent else ""):
            await anyio.sleep(event.length)

    # -- processes

    async def _take_down(self, names, *, kill=False, with_jobs=True):
        self._holds.update(names)
        nodes = self._get_running(names)
        for node in nodes:
            if kill:
                node.kill(with_jobs=with_jobs)
            elif node.life.stopping == math.inf:
                await _wait_for_thaw(node)
                if node.is_running and node.life.stopping == math.inf:
                    node.request_stop()
        with anyio.move_on_after(LONGEST_STOP):
            await until(lambda: not any(node.is_running for node in nodes), within=HOUR, every=0.1)
        for node in nodes:
            if node.is_running:
                node.kill()

    async def _bring_up(self, names):
        self._holds.subtract(names)
        for name in names:
            if not self._holds[name] and not self.world.current[name].is_running:
                await self.world.boot(name)

    async def _restart(self, names, length, **how):
        await self._take_down(names, **how)
        await anyio.sleep(length)
        await self._bring_up(names)

    async def kill(self, event, names):
        spares_jobs = event.variant and event.cue is None
        with self._episode("kill", names, note="its jobs live on" if spares_jobs else ""):
            await self._restart(names, event.length, kill=True, with_jobs=not spares_jobs)

    async def stop(self, event, names):
        with self._episode("stop", names):
            await self._restart(names, event.length)

    async def all_down(self, event, _):
        with self._episode("kill" if event.variant else "stop", self.machines):
            await self._restart(self.machines, event.length, kill=event.variant)

    async def freeze(self, event, names):
        nodes = self._get_running(names)
        with self._episode("freeze", names):
            for node in nodes:
                node.freeze()
            await anyio.sleep(event.length)
        for node in nodes:
            if not self.world.find(node.name, "freeze"):
                node.heal()

    # -- clocks

    @contextmanager
    def _wrong_clock(self, name, amount):
        with self._episode("clock", name, amount=amount):
            self.world.current[name].clock.step_wall(amount)
            yield
            self.world.current[name].clock.step_wall(-amount)

    async def clock(self, event, name):
        with self._wrong_clock(name, event.amount):
            await anyio.sleep(event.length)

    async def store_clock(self, event, _):
        """Let the election store and all nodes share one wrong clock, as on one machine."""
        with ExitStack() as clocks, self._episode("store-clock", self.machines, amount=event.amount):
            for name in self.machines:
                clocks.enter_context(self._wrong_clock(name, event.amount))
            await anyio.sleep(event.length)

    async def boot_clock(self, event, name):
        """Restart a node with a wrong clock, and in the variant with one more job."""
        with self._episode("stop", name):
            await self._take_down(name)
            if event.variant and not self._deploying.locked():
                self.world.specs = apply_edit(self.world.specs, "add", f"{event.at:g}".replace(".", "-"))
        with self._wrong_clock(name, event.amount):
            await self._bring_up(name)
            await anyio.sleep(event.length / 2)
        await anyio.sleep(event.length)
        await self._reload_all(0)

    # -- the election store

    def _restore(self, lease):
        for each in fields(lease):
            if each.name != "writes":
                setattr(self.world.lease, each.name, getattr(lease, each.name))

    async def rollback(self, event, _):
        """Forget the writes of some seconds. The episode is the period that is forgotten."""
        backup, start = copy.deepcopy(self.world.lease), self.world.now
        await anyio.sleep(event.length)
        # A backup without a log cannot be told from a new store.
        with self._episode("rollback" if backup.records else "new-store", self.machines) as episode:
            self._restore(backup)
        # In a log that allows gaps, only a lost renewal can show the rollback.
        self.world.allows_gaps = event.variant and event.length > 2
        episode.note, episode.amount = f"forgets {event.length:g} s", episode.end - start

    async def new_store(self, event, _):
        """Empty the store under the running nodes, or move the stopped cluster to an empty one."""
        if not event.variant:
            with self._episode("new-store", self.machines):
                return self._restore(MemoryLease())
        with self._episode("stop", self.machines):
            await self._take_down(self.machines)
            await anyio.sleep(event.length)
            with self._episode("new-store", self.machines):
                self._restore(MemoryLease())
            return await self._bring_up(self.machines)

    async def full(self, event, _):
        """Let the log grow no further. Trimming makes room."""
        with self._episode("full", self.machines):
            self.world.room = min(self.world.room, max(self.world.measure_log(), 2000))
            await anyio.sleep(event.length + 30)
        if not self.world.find(self.machines[0], "full"):
            self.world.room = math.inf

    async def large(self, event, _):
        """Limit the size of a record, and add many jobs for a while."""
        self.world.largest_record = LARGEST_RECORD
        async with self._deploying:
            with self._episode("large", self.machines):
                self.world.ballast = [make_job(f"{n}-{'x' * 90}", "0 0 1 7 *") for n in range(BALLAST)]
                await self._reload_all(0.5)
                await anyio.sleep(event.length)
                self.world.ballast = []
                await self._reload_all(0.5)

    # -- the operator

    async def _command(self, node, command):
        """Return a daemon's answer, or None if it gives none. The task of the call freezes with the node."""
        answers = []

        async def ask():
            try:
                answers.append(await node.do(command))
            except* RuntimeError:
                # A real request is cancelled with its daemon. This one has outlived it.
                if node.is_running:
                    raise

        if node.is_running and not node.is_frozen:
            self.world.tasks.start_soon(ask)
            await until(lambda: answers or not node.is_running, within=HOUR, every=0.02)
        return next(iter(answers), None)

    async def pause(self, event, names):
        """Pause a job through one node. It is resumed through another, or by its deadline."""
        world, name, node = self.world, event.job, self.world.current[names]
        if any(each.kind == "pause" and each.job == name for each in world.active):
            return
        if node.is_frozen or not node.is_running or name not in node.specs:
            return
        length = event.length + CONFIRMATION
        deadline, end = world.now + length, world.now + length * (0.7 if event.variant else 1)
        with self._episode("pause", node.name, job=name, amount=length):
            answer = await self._command(node, Pause(name, deadline, since=world.now))
            is_confirmed = getattr(answer, "confirmed", False) and world.now < end
            with self._episode("confirmed-pause" if is_confirmed else "unconfirmed-pause", node.name, job=name):
                await anyio.sleep(max(0, end - world.now))
            if event.variant:
                with self._episode("resumed", self.machines, job=name):
                    await self._command(world.current[self.machines[self.machines.index(names) - 1]], Resume(name))
                    await anyio.sleep(max(0, deadline - world.now))

    async def cancel(self, event, name):
        """Cancel a job through one node. The episode's amount is the number of runs that the answer reports."""
        with self._episode("cancel", self.machines, job=event.job) as episode:
            answer = await self._command(self.world.current[name], CancelRun(event.job, all_nodes=event.variant))
            episode.amount = answer.detail if isinstance(answer, Done) else 0

    async def drain(self, event, name):
        """Drain a node for a while, in the variant by force."""
        node = self.world.current[name]
        if self.world.find(name, "drain"):
            return
        with self._episode("drain", name):
            if isinstance(await self._command(node, Drain(event.variant)), Done):
                with self._episode("drained", name):
                    await anyio.sleep(event.length)
                await _wait_for_thaw(node)
                await self._command(node, Undrain())

    async def pause_jobs(self, event, _):
        """Pause one job or all through one node, and resume them through the other."""
        world, order = self.world, self._order(event.target)
        which = ((event.job,), ()) if event.job else ((), ("*",))
        with ExitStack() as pauses:
            for name in [event.job] if event.job else [job.name for job in world.specs]:
                pauses.enter_context(self._episode("pause", order[0], job=name))
            await world.current[order[0]].do(PauseJobs(*which, until=world.now + HOUR))
            await anyio.sleep(event.length)
            await world.current[order[-1]].do(ResumeJobs(*which))

    async def _request(self, name, command):
        node, start = self.world.current[name], self.world.now
        answer = await self._command(node, command)
        self.world.asked.append(Request(command, node.life, start, self.world.now, answer))

    async def start(self, event, name):
        """Start a job by hand, in the variant by force."""
        await self._request(name, StartRun(event.job, force=event.variant))

    async def repair(self, event, name):
        await self._request(name, REPAIRS[event.edit](event.job, f"key-{event.at}"))

    async def rerun(self, event, name):
        """Repeat the last occurrence but one of a job, or in the variant its newest."""
        node = self.world.current[name]
        if job := node.specs.get(event.job):
            at = job.find_newest(int(self.world.now) - (0 if event.variant else job.period))
            answer = await self._command(node, RerunOccurrence(job.name, at, force=True))
            self.world.confirmed |= {(e.job, e.scheduled_at, e.attempt) for e in getattr(answer, "reruns", ())}

    # -- deployments

    def _order(self, target):
        """Return the machines in the order of a deployment. A careful operator takes the leader last."""
        careful = sorted(self.machines, key=lambda name: name == self.world.get_leader())
        return {"follower": careful, "leader": careful[::-1]}.get(target, target)

    async def _reload_all(self, gap, target="follower"):
        for name in self._order(target):
            node = self.world.current[name]
            await _wait_for_thaw(node)
            if node.is_running:
                await node.reload()
            await anyio.sleep(gap)

    async def _deploy(self, event, roll_out):
        """Roll out an edit, and perhaps the former jobs after it."""
        async with self._deploying:
            before = self.world.specs
            editions = [(apply_edit(before, event.edit, event.job), 0), (before, event.undo)]
            for self.world.specs, wait in editions[: 2 if event.undo else 1]:
                await anyio.sleep(wait)
                with self._episode(event.kind, self.machines, note=f"{'undo ' * bool(wait)}{event.edit} {event.job}"):
                    await roll_out()

    async def reload(self, event, _):
        await self._deploy(event, lambda: self._reload_all(event.gap, event.target))

    async def rolling(self, event, _):
        async def roll_out():
            for name in self._order(event.target):
                await self._restart(name, event.length)
                await anyio.sleep(event.gap)

        await self._deploy(event, roll_out)

    async def redeploy(self, event, _):
        await self._deploy(event, lambda: self._restart(self.machines, event.length))

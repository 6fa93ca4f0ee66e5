"""Carries out the faults of a plan. Any of them may overlap."""

import copy
import math
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import fields

import anyio

from cronstable.api import CancelRun, Done, Drain, Pause, Resume, Undrain
from cronstable.testing.clock import until
from cronstable.testing.memory import MemoryLease
from tests.daemons import make_job
from tests.fates.plan import HOUR, LONGEST_STOP, apply_edit
from tests.fates.world import BEGINNING

LARGEST_RECORD = 32 << 10
CONFIRMATION = 5
"""The seconds that a pause lasts longer, because a follower waits for the leader."""
BALLAST = 400
"""The number of jobs that a large reload adds. Their names alone exceed ``LARGEST_RECORD``."""


async def _wait_for_thaw(node):
    await until(lambda: not (node.is_frozen and node.is_running), within=HOUR, every=0.25)


class Saboteur:
    """Has one method for each kind of fault that does more than change how a store or the receiver answers."""

    apply_edit = staticmethod(apply_edit)

    def __init__(self, world):
        self.world, self.machines = world, world.plan.machines
        self._holds, self._deploying = Counter(), anyio.Lock()

    async def inflict(self, fault):
        await anyio.sleep(BEGINNING + fault.at - self.world.now)
        if fault.cue:
            await self.world.wait_for_cue(fault.cue)
        if fault.cue == "failed" and fault.variant:
            await anyio.sleep(1.2)
        await getattr(self, fault.kind.replace("-", "_"), self._disturb)(fault, self._choose(fault))

    def _choose(self, fault):
        if fault.target == "all" or fault.kind in ("receiver", "no-room"):
            return self.machines
        leader = self.world.get_leader() or self.machines[0]
        return leader if fault.target == "leader" else self.machines[self.machines.index(leader) - 1]

    @contextmanager
    def _episode(self, kind, nodes, **fields):
        episode = self.world.begin(kind, nodes, **fields)
        yield episode
        self.world.finish(episode)

    def _get_running(self, names):
        return [node for name in names if (node := self.world.current[name]).is_running]

    async def _disturb(self, fault, names):
        silent = fault.variant and fault.kind.endswith(("outage", "cut-off"))
        with self._episode(fault.kind, names, note="silent" if silent else ""):
            await anyio.sleep(fault.length)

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

    async def kill(self, fault, names):
        spares_jobs = fault.variant and fault.cue is None
        with self._episode("kill", names, note="its jobs live on" if spares_jobs else ""):
            await self._restart(names, fault.length, kill=True, with_jobs=not spares_jobs)

    async def stop(self, fault, names):
        with self._episode("stop", names):
            await self._restart(names, fault.length)

    async def all_down(self, fault, _):
        with self._episode("kill" if fault.variant else "stop", self.machines):
            await self._restart(self.machines, fault.length, kill=fault.variant)

    async def freeze(self, fault, names):
        nodes = self._get_running(names)
        with self._episode("freeze", names):
            for node in nodes:
                node.pause()
            await anyio.sleep(fault.length)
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

    async def clock(self, fault, name):
        with self._wrong_clock(name, fault.amount):
            await anyio.sleep(fault.length)

    async def store_clock(self, fault, _):
        """Let the election store and all nodes share one wrong clock, as on one machine."""
        with ExitStack() as clocks, self._episode("store-clock", self.machines, amount=fault.amount):
            for name in self.machines:
                clocks.enter_context(self._wrong_clock(name, fault.amount))
            await anyio.sleep(fault.length)

    async def boot_clock(self, fault, name):
        """Restart a node with a wrong clock, and in the variant with one more job."""
        with self._episode("stop", name):
            await self._take_down(name)
            if fault.variant and not self._deploying.locked():
                self.world.specs = apply_edit(self.world.specs, "add", f"{fault.at:g}".replace(".", "-"))
        with self._wrong_clock(name, fault.amount):
            await self._bring_up(name)
            await anyio.sleep(fault.length / 2)
        await anyio.sleep(fault.length)
        await self._reload_all(0)

    # -- the election store

    def _restore(self, lease):
        for each in fields(lease):
            if each.name != "writes":
                setattr(self.world.lease, each.name, getattr(lease, each.name))

    async def rollback(self, fault, _):
        """Forget the writes of some seconds. The episode is the period that is forgotten."""
        backup, start = copy.deepcopy(self.world.lease), self.world.now
        await anyio.sleep(fault.length)
        # A backup without a log cannot be told from a new store.
        with self._episode("rollback" if backup.records else "new-store", self.machines) as episode:
            self._restore(backup)
        # In a log that allows gaps, only a lost renewal can show the rollback.
        self.world.allows_gaps = fault.variant and fault.length > 2
        episode.note, episode.amount = f"forgets {fault.length:g} s", episode.end - start

    async def new_store(self, fault, _):
        """Empty the store under the running nodes, or move the stopped cluster to an empty one."""
        if not fault.variant:
            with self._episode("new-store", self.machines):
                return self._restore(MemoryLease())
        with self._episode("stop", self.machines):
            await self._take_down(self.machines)
            await anyio.sleep(fault.length)
            with self._episode("new-store", self.machines):
                self._restore(MemoryLease())
            return await self._bring_up(self.machines)

    async def full(self, fault, _):
        """Let the log grow no further. Trimming makes room."""
        with self._episode("full", self.machines):
            self.world.room = min(self.world.room, max(self.world.measure_log(), 2000))
            await anyio.sleep(fault.length + 30)
        if not self.world.find(self.machines[0], "full"):
            self.world.room = math.inf

    async def large(self, fault, _):
        """Limit the size of a record, and add many jobs for a while."""
        self.world.largest_record = LARGEST_RECORD
        async with self._deploying:
            with self._episode("large", self.machines):
                self.world.ballast = [make_job(f"{n}-{'x' * 90}", "0 0 1 7 *") for n in range(BALLAST)]
                await self._reload_all(0.5)
                await anyio.sleep(fault.length)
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

    async def pause(self, fault, names):
        """Pause a job through one node. It is resumed through another, or by its deadline."""
        world, name, node = self.world, fault.job, self.world.current[names]
        if any(each.kind == "pause" and each.job == name for each in world.active):
            return
        if node.is_frozen or not node.is_running or name not in node.specs:
            return
        length = fault.length + CONFIRMATION
        deadline, end = world.now + length, world.now + length * (0.7 if fault.variant else 1)
        with self._episode("pause", node.name, job=name, amount=length):
            answer = await self._command(node, Pause(name, deadline, since=world.now))
            is_confirmed = getattr(answer, "confirmed", False) and world.now < end
            with self._episode("confirmed-pause" if is_confirmed else "unconfirmed-pause", node.name, job=name):
                await anyio.sleep(max(0, end - world.now))
            if fault.variant:
                with self._episode("resumed", self.machines, job=name):
                    await self._command(world.current[self.machines[self.machines.index(names) - 1]], Resume(name))
                    await anyio.sleep(max(0, deadline - world.now))

    async def cancel(self, fault, name):
        """Cancel a job through one node. The episode's amount is the number of runs that the answer reports."""
        with self._episode("cancel", self.machines, job=fault.job) as episode:
            answer = await self._command(self.world.current[name], CancelRun(fault.job, all_nodes=fault.variant))
            episode.amount = answer.detail if isinstance(answer, Done) else 0

    async def drain(self, fault, name):
        """Drain a node for a while, in the variant by force."""
        node = self.world.current[name]
        if self.world.find(name, "drain"):
            return
        with self._episode("drain", name):
            if isinstance(await self._command(node, Drain(fault.variant)), Done):
                with self._episode("drained", name):
                    await anyio.sleep(fault.length)
                await _wait_for_thaw(node)
                await self._command(node, Undrain())

    async def _reload_all(self, interval):
        for name in self._order():
            node = self.world.current[name]
            await _wait_for_thaw(node)
            if node.is_running:
                await node.reload()
            await anyio.sleep(interval)

    def _order(self):
        """Return the machines with the leader last, as a careful operator takes them."""
        return sorted(self.machines, key=lambda name: name == self.world.get_leader())

    async def _deploy(self, fault, roll_out):
        """Roll out an edit. One that takes a job away, and some of the others, are undone after a while."""
        async with self._deploying:
            before = self.world.specs
            editions = [self.apply_edit(before, fault.edit, fault.job)]
            if fault.edit in ("disable", "remove") or fault.variant:
                editions.append(before)
            for self.world.specs in editions:
                undoes = self.world.specs is before
                await anyio.sleep(8 + fault.length / 2 if undoes else 0)
                with self._episode(fault.kind, self.machines, note=f"{'undo ' * undoes}{fault.edit} {fault.job}"):
                    await roll_out()

    async def reload(self, fault, _):
        await self._deploy(fault, lambda: self._reload_all(fault.length / 10))

    async def rolling(self, fault, _):
        async def roll_out():
            for name in self._order()[:: 1 if fault.target == "leader" else -1]:
                await self._restart(name, min(fault.length / 4, 3))
                await anyio.sleep(4)

        await self._deploy(fault, roll_out)

    async def redeploy(self, fault, _):
        await self._deploy(fault, lambda: self._restart(self.machines, fault.length * 0.7))
